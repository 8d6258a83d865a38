#include "failover/synchronous_policy.h"

#include "common/text.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/format.h>
#include <functional>
#include <ranges>
#include <tuple>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kStallUs = 3'000'000;   // a listed standby that confirms nothing for this long is released
constexpr int64_t kCatchUpUs = 1'000'000; // a standby is listed only if it receives new WAL within this time
constexpr int64_t kReloadUs = 2'000'000;  // a list that is not loaded after this time is set again
constexpr int64_t kSignalUs = 50'000;     // time for a sleeping server process to take up a reload
constexpr int64_t kKeeperReturnUs = 5'000'000;
constexpr int64_t kWatcherReturnUs = 60'000'000;
constexpr size_t kMaxNameBytes = 63;

bool can_be_listed(const StandbyFacts &standby) {
    const std::string &name = standby.name;
    return !standby.nosync && !name.empty() && name.size() <= kMaxNameBytes && name != "*" && !name.contains('"');
}

// Returns true if every WAL sender has loaded the list. A sender releases commits by the list that it has loaded.
bool have_senders_loaded(const PrimarySample &sample, const SynchronousNames &list) {
    return std::ranges::all_of(sample.senders, [&](const PrimarySample::Sender &sender) {
        const auto found = std::ranges::find_if(
            list.names, [&](const std::string &name) { return equals_ignoring_case(name, sender.name); });
        const auto place = found == list.names.end() ? 0 : found - list.names.begin() + 1;
        return sender.priority == place || (sender.priority == 0 && !sender.streams);
    });
}

} // namespace

SynchronousStep SynchronousPolicy::next(const Input &input) {
    const PrimarySample &sample = input.sample;
    findings_ = {};
    if (const std::optional<SynchronousStep> step = yield(input)) {
        return *step;
    }
    if (input.mode == SynchronousMode::off) {
        return turn_off(input);
    }
    if (!input.stored.is_managed) {
        return announce("");
    }
    for (const StandbyFacts &standby : input.standbys) {
        observe(input, standby);
    }
    const std::string stored(input.stored.list.view());
    const bool is_loaded = sample.list == stored && sample.in_files == stored;
    const bool may_change = sample.obstacle.empty();
    const std::string wanted = may_change ? wanted_list(input) : stored;
    if (may_change) {
        find_releasable(input, wanted);
    } else {
        findings_.problem = "synchronous_mode cannot work: " + sample.obstacle;
    }
    if (!is_loaded && (was_loaded_ || input.stored.holders.any())) {
        findings_.foreign_list = sample.list != stored ? sample.list : sample.in_files;
    }
    // The last answer of a crashing primary may already lack a sender. That must not cost the failover its holders.
    const bool is_confirmed = std::exchange(wanted_change_, wanted != stored) || input.stored.holders.none();
    findings_.is_changing = wanted_change_;
    if ((wanted_change_ && is_confirmed) || findings_.foreign_list || (!is_loaded && may_change && !input.is_own)) {
        replaced_list_ = is_loaded ? stored : replaced_list_;
        return announce(wanted);
    }
    if (!is_loaded) {
        return may_change ? set_list(input) : SynchronousStep{};
    }
    was_loaded_ = true;
    replaced_list_.clear();
    SynchronousPromise promise = input.stored;
    promise.holders = prove(input);
    promise.is_shared = is_shared(input) && promise.holders.any();
    if (promise != input.stored) {
        return {.kind = SynchronousStep::record, .promise = promise};
    }
    if (const int sleeper = take_sleeper(input); sleeper >= 0) {
        return {.kind = SynchronousStep::wake, .node = sleeper};
    }
    return {.kind = awaits_reply(sample) ? SynchronousStep::write : SynchronousStep::wait};
}

// Returns true while another pgbalancer would take over if this one stopped. It may be restarting.
bool SynchronousPolicy::is_shared(const Input &input) {
    if (input.sample.sees_watcher || (input.stored.is_shared && !watcher_seen_us_)) {
        watcher_seen_us_ = input.sample.time_us;
    }
    return watcher_seen_us_ && input.sample.time_us - *watcher_seen_us_ < kWatcherReturnUs;
}

// Returns the step for a session that must not manage the list now.
std::optional<SynchronousStep> SynchronousPolicy::yield(const Input &input) {
    const PrimarySample &sample = input.sample;
    const auto is_operators = [&](const std::string &list) {
        return list != input.stored.list.view() && list != replaced_list_ && parse_synchronous_names(list).is_operators;
    };
    const bool may_yield = input.mode == SynchronousMode::automatic;
    // A keeper that lost its session, as when the primary restarted, gets time to return.
    const SynchronousNames loaded = parse_synchronous_names(sample.list);
    const bool is_others_list = !input.stored.is_managed && loaded.is_managed();
    keeper_seen_us_ = sample.sees_keeper || !keeper_seen_us_ ? sample.time_us : *keeper_seen_us_;
    const bool may_return = is_others_list && sample.time_us - *keeper_seen_us_ < kKeeperReturnUs;
    if (may_yield && sample.is_watcher && (sample.sees_keeper ? !sample.keeper_works : may_return)) {
        findings_.is_second = !input.stored.is_managed;
        return SynchronousStep{};
    }
    // The pgbalancer that has set the list may be cut off together with the standby, and promote it.
    const auto confirms = [&](const PrimarySample::Sender &one) { return one.streams && loaded.lists(one.name); };
    const bool may_be_replaced = is_others_list && std::ranges::none_of(sample.senders, confirms);
    findings_.is_second = may_yield && sample.is_watcher && (sample.sees_keeper || may_be_replaced);
    if (sample.is_watcher && !findings_.is_second) {
        findings_.is_changing = true;
        return SynchronousStep{.kind = SynchronousStep::claim};
    }
    const bool is_ceded = findings_.is_second || is_operators(sample.list) || is_operators(sample.in_files);
    if (!may_yield || (!is_ceded && (input.stored.is_managed || sample.obstacle.empty()))) {
        return std::nullopt;
    }
    if (input.stored.is_managed) {
        return SynchronousStep{.kind = SynchronousStep::record};
    }
    findings_.problem = is_ceded ? "" : sample.obstacle;
    if (findings_.is_second && !sample.sees_keeper) {
        findings_.problem = "commits wait for a standby that another pgbalancer has chosen (if that pgbalancer is gone "
                            "for good, set synchronous_mode = on)";
    }
    // Nothing would release a standby from a list that pgbalancer has left behind.
    const bool is_left = is_ceded && !findings_.is_second && !sample.list.empty() && !is_operators(sample.list);
    return SynchronousStep{.kind = is_left ? SynchronousStep::reload : SynchronousStep::wait};
}

// A standby that has failed to connect, as during a restart of the primary, sleeps for wal_retrieve_retry_interval.
// Returns the index of a listed standby that may be asleep, once for each absence, or -1.
int SynchronousPolicy::take_sleeper(const Input &input) {
    const SynchronousNames listed = parse_synchronous_names(input.sample.list);
    for (const StandbyFacts &standby : input.standbys) {
        Progress &progress = progress_.at(standby.node);
        if (listed.lists(standby.name) && !standby.is_lost && !progress.is_connected &&
            !std::exchange(progress.was_woken, true)) {
            return standby.node;
        }
    }
    return -1;
}

// PostgreSQL releases waiting commits only when a standby replies. A newly listed standby that already has their WAL
// would not reply until wal_receiver_status_interval has passed.
bool SynchronousPolicy::awaits_reply(const PrimarySample &sample) {
    const auto level = std::ranges::count_if(sample.senders, [&](const PrimarySample::Sender &sender) {
        return sender.priority > 0 && sender.flushed_lsn == sample.flushed_lsn;
    });
    const bool waits = sample.commits_wait && level > 0 && level >= parse_synchronous_names(sample.list).needed;
    return std::exchange(awaited_lsn_, waits ? sample.flushed_lsn : 0) == sample.flushed_lsn && waits;
}

// ---- Choosing the standbys ----

void SynchronousPolicy::SenderCheck::take(const PrimarySample::Sender &sender, const StandbyFacts &standby,
                                          int64_t now_us) {
    if (standby.receiver_pid != 0 && standby.asked_us > first_us) {
        is_stranger = is_stranger || (receiver_us != 0 && receiver_pid != standby.receiver_pid);
        receiver_pid = standby.receiver_pid;
        receiver_us = standby.asked_us;
    }
    if (standby.own_lsn != 0 && standby.asked_us > confirmed_us) {
        is_stranger = is_stranger || standby.own_lsn < confirmed_lsn;
        confirmed_lsn = 0;
    }
    if (confirmed_lsn == 0 && sender.streams) {
        confirmed_lsn = sender.flushed_lsn;
        confirmed_us = now_us;
    }
}

void SynchronousPolicy::observe(const Input &input, const StandbyFacts &standby) {
    const PrimarySample &sample = input.sample;
    const int64_t now_us = sample.time_us;
    const Progress first{.worked_us = now_us, .goal_lsn = sample.flushed_lsn, .goal_us = now_us};
    Progress &progress = progress_.try_emplace(standby.node, first).first->second;
    const auto has_name = [&](const auto &other) { return equals_ignoring_case(other.name, standby.name); };
    const auto sender = std::ranges::find_if(sample.senders, has_name);
    const bool is_connected = sender != sample.senders.end();
    const bool has_twin = std::ranges::count_if(sample.senders, has_name) > 1;
    const bool is_new = is_connected && std::exchange(progress.pid, sender->pid) != sender->pid;
    // A diverged standby streams for a moment at each attempt, and may report more WAL than the primary has.
    progress.streams =
        is_connected && sender->streams && sender->flushed_lsn != 0 && sender->flushed_lsn <= sample.flushed_lsn;
    progress.is_connected = is_connected;
    progress.was_woken = progress.was_woken && !progress.streams;
    const uint64_t before = std::exchange(progress.flushed_lsn, progress.streams ? sender->flushed_lsn : 0);
    auto checks = std::exchange(progress.checks, {});
    bool has_stranger = false;
    bool may_be_twin = has_twin; // of two senders, the node's own may be the one that has ended
    for (const PrimarySample::Sender &one : sample.senders | std::views::filter(has_name)) {
        SenderCheck check = checks.try_emplace(one.pid, SenderCheck{.first_us = now_us}).first->second;
        check.take(one, standby, now_us);
        check.twin_us = std::exchange(check.has_twin, has_twin) ? now_us : check.twin_us;
        has_stranger = has_stranger || check.is_stranger;
        may_be_twin = may_be_twin || (check.receiver_us != 0 && check.receiver_us < check.twin_us);
        progress.checks.emplace(one.pid, check);
    }
    if ((has_stranger || (has_twin && standby.is_up)) && !standby.nosync) {
        findings_.namesakes.set(standby.node);
        findings_.problem =
            fmt::format("node {} cannot be a synchronous standby: several WAL receivers are called \"{}\"", standby.id,
                        standby.name);
    }
    // A receiver that connects while the node does not answer may be a copy of that server.
    progress.is_doubtful = may_be_twin || has_stranger || std::ranges::count_if(input.standbys, has_name) > 1 ||
                           (standby.is_lost && (is_new || progress.is_doubtful));
    const bool has_reached_goal = progress.streams && progress.flushed_lsn >= progress.goal_lsn;
    if (has_reached_goal || progress.flushed_lsn > before) {
        progress.worked_us = now_us;
    }
    progress.keeps_up =
        has_reached_goal && (now_us - progress.goal_us <= kCatchUpUs || progress.flushed_lsn == sample.flushed_lsn);
    if (has_reached_goal || !progress.streams) {
        progress.goal_lsn = sample.flushed_lsn;
        progress.goal_us = now_us;
    }
}

// Returns the names of the best standbys. A listed standby keeps its place among equals, because each change leaves
// a moment without a failover.
std::vector<std::string> SynchronousPolicy::choose(const Input &input) const {
    const SynchronousNames listed = parse_synchronous_names(input.stored.list.view());
    const SynchronousNames loaded = parse_synchronous_names(input.sample.list);
    std::vector<const StandbyFacts *> fit;
    std::vector<const StandbyFacts *> streaming;
    for (const StandbyFacts &standby : input.standbys) {
        const Progress &progress = progress_.at(standby.node);
        if (!can_be_listed(standby) || input.sample.time_us - progress.worked_us >= kStallUs) {
            continue;
        }
        const bool works = listed.lists(standby.name)
                               ? progress.streams || !standby.is_lost // a standby that answers may soon connect again
                               : progress.streams && standby.is_up && (progress.keeps_up || loaded.lists(standby.name));
        if (works && !standby.is_leaving && !progress.is_doubtful) {
            fit.push_back(&standby);
        } else if (progress.streams) {
            streaming.push_back(&standby);
        }
    }
    // In strict mode, any standby that streams is better than commits that wait.
    const bool is_last_resort = fit.empty() && input.mode == SynchronousMode::strict;
    std::vector<const StandbyFacts *> &best = is_last_resort ? streaming : fit;
    std::ranges::sort(best, {}, [&](const StandbyFacts *standby) {
        const Progress &progress = progress_.at(standby->node);
        return std::tuple(!progress.streams, standby->is_leaving, standby->nofailover, standby->is_delayed,
                          -int64_t{standby->priority}, !standby->is_up, !listed.lists(standby->name),
                          UINT64_MAX - progress.flushed_lsn, standby->id);
    });
    best.resize(std::min<size_t>(best.size(), is_last_resort ? 1 : input.count));
    std::vector<std::string> names;
    std::ranges::transform(best, std::back_inserter(names), &StandbyFacts::name);
    return names;
}

std::string SynchronousPolicy::wanted_list(const Input &input) const {
    const std::string_view stored = input.stored.list.view();
    const SynchronousNames listed = parse_synchronous_names(stored);
    std::vector<std::string> names = choose(input);
    if (names.empty() && input.mode == SynchronousMode::strict) {
        // The lost standbys stay listed. They keep every commit, and can be promoted when they return.
        const bool lists_nosync = std::ranges::any_of(
            input.standbys, [&](const StandbyFacts &standby) { return standby.nosync && listed.lists(standby.name); });
        return std::string(stored.empty() || lists_nosync ? kAwaitNoStandby : stored);
    }
    const auto is_new = [&](const std::string &name) { return !listed.lists(name); };
    if (!listed.is_operators && names.size() == listed.names.size() && std::ranges::none_of(names, is_new)) {
        return std::string(stored);
    }
    // The others keep their order behind the new names. So their priorities show when they have loaded a longer list.
    const SynchronousNames chosen{.names = names};
    std::erase_if(names, std::not_fn(is_new));
    std::ranges::copy_if(listed.names, std::back_inserter(names),
                         [&](const std::string &name) { return chosen.lists(name); });
    return names.empty()
               ? ""
               : fmt::format("FIRST {} (\"{}\", {})", names.size(), fmt::join(names, "\", \""), kManagedListMark);
}

void SynchronousPolicy::find_releasable(const Input &input, const std::string &wanted) {
    const SynchronousNames coming = parse_synchronous_names(wanted);
    const SynchronousNames loaded = parse_synchronous_names(input.sample.list);
    for (const StandbyFacts &standby : input.standbys) {
        findings_.releasable[standby.node] =
            coming.lists(standby.name) ? !standby.is_leaving : loaded.lists(standby.name);
    }
}

// ---- The three steps ----

SynchronousStep SynchronousPolicy::announce(const std::string &list) {
    set_us_.reset();
    was_loaded_ = was_reset_ = is_overdue_ = false;
    in_force_us_.reset();
    barrier_lsn_ = 0;
    findings_.is_changing = true;
    SynchronousStep step{.kind = SynchronousStep::record, .promise = {.is_managed = true}};
    step.promise.list.set(list);
    return step;
}

SynchronousStep SynchronousPolicy::set_list(const Input &input) {
    const bool waits = set_us_ && input.sample.time_us - *set_us_ < kReloadUs;
    is_overdue_ = is_overdue_ || (set_us_ && !waits);
    findings_.is_changing = !is_overdue_;
    if (is_overdue_) {
        findings_.problem = "the primary does not load the new synchronous_standby_names; see that server's log";
        findings_.releasable.reset();
    }
    if (waits) {
        return {};
    }
    set_us_ = input.sample.time_us;
    return {.kind = SynchronousStep::set, .promise = input.stored};
}

// A new receiver may stream under a new name. A sender with the former name then serves another server.
bool SynchronousPolicy::has_current_name(const StandbyFacts &standby) const {
    const auto is_named_receiver = [&](const SenderCheck &check) {
        return check.receiver_us > check.twin_us && check.receiver_pid == standby.named_receiver_pid;
    };
    return !standby.named_receiver_pid ||
           std::ranges::all_of(progress_.at(standby.node).checks | std::views::values, is_named_receiver);
}

// Returns the standbys that have every acknowledged commit. The session has loaded the stored list.
NodeSet SynchronousPolicy::prove(const Input &input) {
    const PrimarySample &sample = input.sample;
    const SynchronousNames listed = parse_synchronous_names(sample.list);
    const bool has_doubt = std::ranges::any_of(input.standbys, [&](const StandbyFacts &standby) {
        return listed.lists(standby.name) && progress_.at(standby.node).is_doubtful;
    });
    if (has_doubt || sample.has_rivals || !sample.obstacle.empty() || !have_senders_loaded(sample, listed)) {
        in_force_us_.reset();
        barrier_lsn_ = 0;
        // Two receivers with one name can fill two places, so no listed standby is sure to confirm a commit.
        return has_doubt ? NodeSet() : input.stored.holders;
    }
    if (barrier_lsn_ == 0 && sample.checkpointer_is_current) {
        in_force_us_ = in_force_us_.value_or(sample.time_us);
        barrier_lsn_ = sample.time_us - *in_force_us_ >= kSignalUs ? sample.flushed_lsn : 0;
        findings_.is_changing = true;
    }
    NodeSet holders = input.stored.holders;
    for (const StandbyFacts &standby : input.standbys) {
        if (barrier_lsn_ != 0 && listed.lists(standby.name) && standby.is_up && has_current_name(standby) &&
            progress_.at(standby.node).flushed_lsn >= barrier_lsn_) {
            holders.set(standby.node);
        }
    }
    return holders;
}

SynchronousStep SynchronousPolicy::turn_off(const Input &input) {
    if (!input.is_own || input.stored != SynchronousPromise{.is_managed = true}) {
        return announce("");
    }
    findings_.is_changing = true;
    was_loaded_ = false;
    if (!input.sample.obstacle.empty()) {
        findings_.problem = "synchronous_standby_names was not reset: " + input.sample.obstacle;
    } else if (input.sample.has_rivals) {
        return {};
    } else if (!std::exchange(was_reset_, true)) {
        return {.kind = SynchronousStep::reset};
    }
    return {.kind = SynchronousStep::record};
}

} // namespace pgbalancer
