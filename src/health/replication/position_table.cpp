#include "health/replication/position_table.h"

#include "failover/history.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The largest lag that is attributed to a partly flushed record. Enough for a record with three full-page images.
constexpr uint64_t kLongRecordBytes = 32 << 10;

} // namespace

void PositionHistory::add(uint64_t lsn, int64_t time_us) {
    if (!samples_.empty() && lsn < samples_.back().lsn) {
        samples_.clear();
    }
    if (!samples_.empty() && lsn == samples_.back().lsn) {
        samples_.back().time_us = time_us;
        return;
    }
    samples_.push_back({.lsn = lsn, .time_us = time_us, .first_us = time_us});
    if (samples_.size() > kMaxSamples) {
        drop_one_sample();
    }
}

int64_t PositionHistory::time_of(uint64_t lsn) const {
    const auto beyond = std::ranges::upper_bound(samples_, lsn, {}, &Sample::lsn);
    return beyond == samples_.begin() ? 0 : std::prev(beyond)->time_us;
}

int64_t PositionHistory::time_beyond(uint64_t lsn) const {
    const auto beyond = std::ranges::upper_bound(samples_, lsn, {}, &Sample::lsn);
    return beyond == samples_.end() ? 0 : beyond->first_us;
}

// Removes the sample whose removal leaves the smallest time gap relative to its age.
void PositionHistory::drop_one_sample() {
    size_t least = 1;
    double least_gap = 0;
    for (size_t i = 1; i + 1 < samples_.size(); i++) {
        const int64_t gap = samples_[i + 1].time_us - samples_[i - 1].time_us;
        const int64_t age = samples_.back().time_us - samples_[i - 1].time_us;
        const double relative = static_cast<double>(gap) / static_cast<double>(age);
        if (i == 1 || relative < least_gap) {
            least = i;
            least_gap = relative;
        }
    }
    samples_.erase(samples_.begin() + static_cast<ptrdiff_t>(least));
}

PositionTable::PositionTable(std::vector<std::string> application_names)
    : names_(std::move(application_names)), positions_(names_.size()), standbys_(names_.size()) {}

void PositionTable::restart(int primary, uint64_t epoch) {
    primary_ = primary;
    epoch_ = epoch;
    timeline_ = 0;
    history_.clear();
    flushes_.clear();
    std::ranges::fill(positions_, NodePosition{.epoch = epoch});
    std::ranges::fill(standbys_, Standby{});
}

void PositionTable::take(int node, const PositionSample &sample) {
    // Discard the sample if the server's role differs from the role it is used in. A new epoch will follow soon.
    if (sample.in_recovery == (node == primary_) || sample.lsn == 0) {
        forget(node);
        position(node).delay_us = sample.reported_lag_us;
        if (node != primary_ && sample.has_senders) {
            standbys_[static_cast<size_t>(node)].sent_timeline = sample.timeline;
            compare();
        }
        return;
    }
    if (node == primary_) {
        take_primary(sample);
    } else {
        take_standby(node, sample);
    }
    compare();
}

void PositionTable::take_lsn(int node, const LsnSample &sample) {
    if (position(node).lsn == 0) {
        return; // the last whole sample was discarded, or dates from another primary
    }
    if (node == primary_) {
        history_.add(sample.lsn, sample.queried_us);
        flushes_.add(sample.flushed_lsn, sample.queried_us);
    } else {
        standbys_[static_cast<size_t>(node)].replayed_lsn = sample.lsn;
        standbys_[static_cast<size_t>(node)].queried_us = sample.queried_us;
    }
    compare();
}

bool PositionTable::has_following_standby() const {
    return primary_ >= 0 && std::ranges::any_of(standbys_, [this](const Standby &one) { return follows_primary(one); });
}

int64_t PositionTable::behind_since_us(int node, uint64_t lsn) const {
    const Standby &standby = standbys_[static_cast<size_t>(node)];
    return follows_primary(standby) && standby.replayed_lsn < lsn ? history_.time_beyond(standby.replayed_lsn) : 0;
}

bool PositionTable::is_flushed_within_record() const {
    return primary_ >= 0 && positions_[static_cast<size_t>(primary_)].flushed_lsn > flushed_record_lsn_;
}

void PositionTable::take_primary(const PositionSample &sample) {
    if (timeline_ != 0 && sample.timeline != timeline_) {
        restart(primary_, epoch_);
    }
    timeline_ = sample.timeline;
    history_.add(sample.lsn, sample.queried_us);
    flushes_.add(sample.flushed_lsn, sample.queried_us);
    flushed_record_lsn_ =
        sample.flushed_pages_only ? std::min(flushed_record_lsn_, sample.flushed_lsn) : sample.flushed_lsn;
    position(primary_).lsn = sample.lsn;
    position(primary_).flushed_lsn = sample.flushed_lsn;
    position(primary_).received_lsn = sample.received_lsn; // of a standby leader
    position(primary_).timeline = sample.timeline;
    position(primary_).sampled_monotonic_us = sample.queried_us;
    note_senders(sample.senders);
}

void PositionTable::take_standby(int node, const PositionSample &sample) {
    NodePosition &now = position(node);
    if (sample.servers != now.servers) {
        forget(node); // what was known holds only for the former servers
    } else if (sample.lsn < now.lsn) {
        forget(node);
        return;
    }
    now.servers = sample.servers;
    now.lsn = sample.lsn;
    now.received_lsn = sample.received_lsn;
    now.receiver_pid = sample.receiver_pid;
    now.sampled_monotonic_us = sample.queried_us;
    now.replay_is_blocked = sample.replay_is_blocked;
    now.cancels_reads = sample.cancels_reads;
    Standby &standby = standbys_[static_cast<size_t>(node)];
    standby = {.timeline = sample.timeline,
               .receiver_pid = sample.receiver_pid,
               .former_receiver_pid = standby.receiver_pid,
               .receiver_is_hidden = sample.receiver_is_hidden,
               .replay_age_us = sample.replay_age_us,
               .caught_up_until_us = standby.caught_up_until_us,
               .replayed_lsn = sample.lsn,
               .queried_us = sample.queried_us,
               .doubted_pid = standby.doubted_pid};
}

void PositionTable::forget(int node) {
    const NodePosition before = position(node);
    position(node) = {.epoch = epoch_, .timeline = node == primary_ ? timeline_ : 0};
    standbys_[static_cast<size_t>(node)] = {};
    if (node == primary_) {
        history_.clear();
        flushes_.clear();
        note_senders({});
        compare();
    } else {
        position(node).replication_state = before.replication_state;
        position(node).replication_sync_state = before.replication_sync_state;
        position(node).stored_lsn = before.stored_lsn;
        position(node).stored_timeline = before.stored_timeline;
    }
}

void PositionTable::note_senders(const std::vector<WalSenderRow> &senders) {
    for (size_t node = 0; node < names_.size(); node++) {
        // Another sender, such as a base backup, may have the same name. The sender that streams is the standby's.
        const WalSenderRow *found = nullptr;
        for (const WalSenderRow &row : senders) {
            if (row.is_from(names_[node]) && (found == nullptr || row.state == "streaming")) {
                found = &row;
            }
        }
        positions_[node].replication_state.set(found != nullptr ? found->state : std::string());
        positions_[node].replication_sync_state.set(found != nullptr ? found->sync_state : std::string());
        // A standby that pgbalancer cannot reach may still confirm commits.
        if (found != nullptr && positions_[node].lsn == 0 && !may_split_record(found->flushed_lsn)) {
            positions_[node].stored_lsn = found->flushed_lsn;
            positions_[node].stored_timeline = timeline_;
        }
    }
}

// Returns true if the standby receives the primary's timeline. If a timeline is hidden, a WAL receiver that survives
// one period counts as accepted: the primary would keep rejecting a standby with a different history. If the receiver
// is hidden too, only HistoryChecker can find a standby with a different history.
bool PositionTable::follows_primary(const Standby &standby) const {
    if (standby.receiver_pid == 0) {
        return standby.receiver_is_hidden;
    }
    return standby.timeline != 0 && timeline_ != 0 ? standby.timeline == timeline_
                                                   : standby.receiver_pid == standby.former_receiver_pid;
}

// A rival that stops answering may still send WAL. So the doubt lasts until the standby has another WAL receiver, or is
// exactly at the primary's position.
void PositionTable::note_rivals() {
    const bool has_rival = timeline_ != 0 && std::ranges::any_of(standbys_, [this](const Standby &other) {
                               return other.sent_timeline > timeline_;
                           });
    for (Standby &standby : standbys_) {
        if (has_rival && standby.timeline == 0) {
            standby.doubted_pid = standby.receiver_pid;
        } else if (standby.doubted_pid != 0 && (standby.doubted_pid != standby.receiver_pid ||
                                                standby.replayed_lsn == position(primary_).flushed_lsn)) {
            standby.doubted_pid = 0;
        }
    }
}

// Recomputes each standby's lag and freshness from the latest samples.
void PositionTable::compare() {
    note_rivals();
    const uint64_t end = primary_ >= 0 ? position(primary_).flushed_lsn : 0;
    for (size_t node = 0; node < positions_.size(); node++) {
        NodePosition &standby = positions_[node];
        if (static_cast<int>(node) == primary_ || standby.lsn == 0) {
            continue;
        }
        Standby &more = standbys_[node];
        const bool awaits_rest = awaits_end_of_record(standby);
        const uint64_t replayed = awaits_rest ? end : standby.lsn;
        if (follows_primary(more)) {
            more.caught_up_until_us = std::max(more.caught_up_until_us, flushes_.time_of(replayed));
            standby.timeline = standby.stored_timeline = timeline_;
            standby.stored_lsn =
                std::max(more.replayed_lsn, may_split_record(standby.received_lsn) ? 0 : standby.received_lsn);
            standby.fresh_until_us = std::max(standby.fresh_until_us, history_.time_of(more.replayed_lsn));
            const PositionHistory &commits = commits_are_flushed_ ? flushes_ : history_;
            standby.confirmed_until_us = std::max(standby.confirmed_until_us, commits.time_of(more.replayed_lsn));
            standby.replayed_lsn = more.replayed_lsn;
            standby.received_until_us =
                std::max(standby.received_until_us, flushes_.time_of(std::max(standby.lsn, standby.received_lsn)));
        }
        if (more.doubted_pid != 0) {
            standby.fresh_until_us = standby.confirmed_until_us = 0;
        }
        standby.proven_lag_us = end != 0 ? proven_lag_of(more) : -1;
        standby.lag_bytes = end > replayed ? end - replayed : 0;
        standby.delay_us = awaits_rest ? 0 : delay_of(standby, more);
    }
}

int64_t PositionTable::proven_lag_of(const Standby &standby) const {
    if (!follows_primary(standby) || standby.receiver_is_hidden || standby.doubted_pid != 0) {
        return -1; // no short query would confirm the standby
    }
    const int64_t since_us = flushes_.time_beyond(standby.replayed_lsn);
    return since_us == 0 ? 0 : std::max<int64_t>(standby.queried_us - since_us, 0);
}

// Returns true if the standby lags only by a record that the primary has partly flushed, which cannot be replayed yet.
bool PositionTable::awaits_end_of_record(const NodePosition &standby) const {
    const uint64_t end = primary_ >= 0 ? positions_[static_cast<size_t>(primary_)].flushed_lsn : 0;
    return is_flushed_within_record() && standby.received_lsn == end && standby.lsn >= flushed_record_lsn_ &&
           standby.lsn + kLongRecordBytes >= end;
}

// Returns the lag in microseconds, or -1 if unknown. The age of the last replayed transaction is too high when the
// primary writes after an idle period. So the lag is capped at the time since the standby was last caught up.
int64_t PositionTable::delay_of(const NodePosition &standby, const Standby &more) const {
    if (standby.lag_bytes == 0 && standby.received_lsn <= standby.lsn) {
        return 0;
    }
    int64_t latest_us = standby.sampled_monotonic_us;
    if (primary_ >= 0) {
        latest_us = std::max(latest_us, positions_[static_cast<size_t>(primary_)].sampled_monotonic_us);
    }
    int64_t delay_us = -1;
    if (more.replay_age_us >= 0) {
        delay_us = more.replay_age_us + latest_us - standby.sampled_monotonic_us;
    }
    if (more.caught_up_until_us != 0) {
        const int64_t bound_us = std::max<int64_t>(latest_us - more.caught_up_until_us, 0);
        delay_us = delay_us < 0 ? bound_us : std::min(delay_us, bound_us);
    }
    return delay_us;
}

// A potential standby counts too: it can replace a synchronous one and confirm commits between two samples.
static bool is_waited_for(const WalSenderRow &sender) {
    return sender.sync_state == "sync" || sender.sync_state == "quorum" || sender.sync_state == "potential";
}

bool SynchronousSet::take_standby(int node, const PositionSample &sample) {
    if (!sample.in_recovery || sample.received_lsn == 0) {
        note_lost(node);
        return false;
    }
    asking_.insert(node);
    if (!listed_.contains(node)) {
        return false;
    }
    members_.nodes[node] = true;
    if (node < std::ssize(present_.members.nodes)) {
        present_.members.nodes[node] = true; // so its loss before the primary's next sample counts as a change
    }
    return true;
}

void SynchronousSet::note_listed(int primary, const SynchronousNames &names,
                                 const std::vector<std::string> &application_names) {
    listed_.clear();
    for (int node = 0; node < std::ssize(application_names) && names.needed > 0; node++) {
        if (node != primary && !application_names[node].empty() && names.lists(application_names[node])) {
            listed_.insert(node);
        }
    }
}

void SynchronousSet::take(int primary, const PositionSample &sample,
                          const std::vector<std::string> &application_names) {
    const size_t count = application_names.size();
    const uint32_t needed = sample.synchronous.needed;
    Present now{.primary = primary,
                .timeline = sample.timeline,
                .members = {.nodes = std::vector<bool>(count), .num_sync = needed}};
    note_listed(primary, sample.synchronous, application_names);
    if (needed == 0) { // replication is asynchronous
        members_ = now.members;
        present_ = now;
        doubt_ = SynchronousWarning::none;
        return;
    }
    for (const int node : listed_) {
        now.members.nodes[node] = asking_.contains(node);
    }
    std::vector<uint64_t> flushed(count);
    std::vector<std::string> unmatched = application_names;
    uint32_t unknown = 0; // synchronous standbys that are not nodes: they confirm commits, but cannot be queried
    for (const WalSenderRow &sender : sample.senders) {
        if (!is_waited_for(sender)) {
            continue;
        }
        for (size_t node = 0; node < count; node++) {
            if (sender.is_from(application_names[node])) {
                now.members.nodes[node] = true;
                flushed[node] = std::max(flushed[node], sender.flushed_lsn);
            }
        }
        // A copy of a standby may have kept its name. Each node accounts for only one sender.
        const auto named =
            std::ranges::find_if(unmatched, [&](const std::string &name) { return sender.is_from(name); });
        if (named == unmatched.end()) {
            unknown++;
        } else {
            unmatched.erase(named);
        }
    }
    doubt_ = unknown >= needed ? SynchronousWarning::unknown_standbys : SynchronousWarning::none;
    now.members.num_sync = unknown < needed ? needed - unknown : 0;
    // An unknown name may belong to any node that is not connected under its own name.
    for (size_t node = 0; node < count && unknown >= needed; node++) {
        const auto is_node = [&](const WalSenderRow &sender) { return sender.is_from(application_names[node]); };
        now.members.nodes[node] = now.members.nodes[node] ||
                                  (static_cast<int>(node) != primary && std::ranges::none_of(sample.senders, is_node));
    }

    const bool adds_listed = present_.members.num_sync == 0 && doubt_ == SynchronousWarning::none;
    if (now != present_) {
        present_ = now;
        changed_lsn_ = sample.flushed_lsn;
    }
    const auto caught_up =
        std::ranges::count_if(flushed, [this](uint64_t lsn) { return lsn != 0 && lsn >= changed_lsn_; });
    // Without pg_monitor, the position of a standby that matches no node stays 0.
    const auto may_be_level = [this](const WalSenderRow &sender) {
        return is_waited_for(sender) && (sender.flushed_lsn == 0 || sender.flushed_lsn >= changed_lsn_);
    };
    if (unknown < needed ? static_cast<uint64_t>(caught_up) >= now.members.num_sync
                         : std::ranges::any_of(sample.senders, may_be_level)) {
        members_ = now.members;
        return;
    }
    members_.nodes.resize(count);
    for (size_t node = 0; node < count; node++) {
        const bool listed = listed_.contains(static_cast<int>(node));
        members_.nodes[node] = members_.nodes[node] || now.members.nodes[node] || (adds_listed && listed);
    }
    members_.num_sync = std::min(members_.num_sync, now.members.num_sync);
}

} // namespace pgbalancer
