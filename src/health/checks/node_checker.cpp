#include "health/checks/node_checker.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "config/other_site.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/core.h>
#include <string_view>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// The short check interval for a starting server and for a missing primary, which may be restarting. Clients are
// waiting for such a server.
constexpr auto kFastCheckPeriod = 200ms;
constexpr int kMaxDoublings = 16;
constexpr auto kFailureReportSpacing = 100ms;
constexpr auto kLoginPeriod = 10s;
constexpr auto kManagedLoginPeriod = 3s; // at a primary that another manager may replace behind the same address
constexpr auto kSlowAttemptTime = 1s;
constexpr auto kLookupInterval = 10ms;
constexpr std::chrono::milliseconds kOtherAddressesDelay = 2s; // an attempt's head start before the other addresses
constexpr auto kManyServersMemory = 10min; // how long a name counts as leading to many servers after it last rotated

// A waking server is silent or starting. A provider's proxy in front of it may report an internal error.
bool is_still_waking(const AttemptResult &result) {
    return result.outcome == CheckOutcome::failed || result.outcome == CheckOutcome::starting ||
           result.login_unanswered || find_sqlstate(result.error) == "XX000";
}

std::string no_new_connections_text(std::string_view reason) {
    return fmt::format("the server accepts no new connections: {}", reason);
}

} // namespace

// ---- Policy ----

CheckPlan plan_after_attempt(CheckOutcome outcome, int retries, bool writes_wait, const CheckSettings &settings) {
    if (outcome == CheckOutcome::failed && retries < settings.max_retries) {
        const auto longest = std::max(settings.period, settings.retry_delay);
        return {.concluded = false,
                .next_in = std::min(settings.retry_delay * (1 << std::min(retries, kMaxDoublings)), longest)};
    }
    if (outcome == CheckOutcome::starting || (outcome == CheckOutcome::failed && writes_wait)) {
        return {.concluded = true, .next_in = std::min<std::chrono::milliseconds>(settings.period, kFastCheckPeriod)};
    }
    return {.concluded = true, .next_in = settings.period};
}

std::chrono::milliseconds delay_after_failure_report(std::chrono::nanoseconds since_last_check) {
    const auto passed = std::chrono::duration_cast<std::chrono::milliseconds>(since_last_check);
    return std::max<std::chrono::milliseconds>(kFailureReportSpacing - passed, 0ms);
}

bool login_is_due(const LoginRecord &record, bool suspected) {
    return suspected || record.failures > 0 || record.since_last >= kLoginPeriod;
}

bool refuses_logins(const LoginRecord &record, int max_retries) { return record.failures > max_retries; }

CheckOutcome outcome_of_unanswered_login(bool answers_other_connections) {
    return answers_other_connections ? CheckOutcome::alive : CheckOutcome::failed;
}

// ---- NodeChecker ----

NodeChecker::NodeChecker(EventLoop &loop, SharedState &shared, AddressBook &addresses, const Config &config, int index,
                         Owner &owner)
    : loop_(loop), shared_(shared), addresses_(addresses), owner_(owner), index_(index),
      search_(loop, [this] { address_switch_timer_.arm<&NodeChecker::use_found_address>(loop_, 0us, this); }),
      login_search_(loop, [this] { address_switch_timer_.arm<&NodeChecker::use_found_address>(loop_, 0us, this); }),
      attempt_(
          loop, [this](const auto &result) { on_attempt_result(result); }, [this] { suspect(); }),
      login_(loop, "pgbalancer health", [this](const auto &failure) { on_login_failure(failure); }) {
    // Continue the previous health process's statistics. Its last outcome counts as already reported.
    if (shared_.read_observation(index_, observation_)) {
        reported_ = observation_;
    }
    configure(config);
    begin_attempt();
}

void NodeChecker::configure(const Config &config) {
    const BackendConfig &backend = config.backends[static_cast<size_t>(index_)];
    settings_ = {.period = backend.health_check_period,
                 .max_retries = backend.health_check_max_retries,
                 .retry_delay = backend.health_check_retry_delay};
    timeout_ = backend.health_check_timeout;
    node_number_ = backend.id;
    is_flagged_many_ = backend.many_servers;
    allows_failover_ = backend.allow_to_failover;
    is_in_standby_cluster_ = is_standby_cluster(config);
    expects_forks_ = expects_forks_ && promotes_standbys(config);
    const std::vector<NodeTarget> before = std::exchange(targets_, {});
    for (const LoginPurpose purpose : kLoginPurposes) {
        if (purpose != LoginPurpose::health && !needs_login(purpose, config, backend)) {
            continue;
        }
        NodeTarget target = addresses_.target(index_, backend, login_for(purpose, config, backend));
        if (!std::ranges::contains(targets_, target)) {
            targets_.push_back(std::move(target));
        }
    }
    target_ = targets_ == before ? target_ : 0;
    new_targets_ = new_targets_ || (!before.empty() && targets_ != before);
}

// A login is also tried if TLS files are configured. They are read at each login, and may have been replaced.
void NodeChecker::try_new_settings() {
    const ServerTls &tls = targets_.front().tls;
    const bool changed = std::exchange(new_targets_, false) || !tls.ca_cert.empty() || !tls.cert.empty();
    is_new_ = !checked_;
    attempt_.retry_refused_functions();
    if (is_new_) {
        reload_attempt_pending_ = reload_attempt_started_ =
            true; // a new node's first attempt already uses the new settings
    } else if (changed && observation_.outcome != CheckOutcome::failed) {
        reload_attempt_pending_ = true;
        reload_attempt_started_ = reload_attempt_done_ = false;
        suspect();
    }
}

// Without health_check_user, a refusal of the check's login is normal.
std::string NodeChecker::login_problem() const {
    const bool refused = observation_.outcome == CheckOutcome::alive && !targets_.front().user.empty();
    const bool not_found = is_new_ && checked_ && observation_.outcome == CheckOutcome::failed;
    const bool fails = observation_.refuses_logins || failed_logins_ > 0 || refused || not_found;
    return fails ? std::string(observation_.last_error.view()) : std::string();
}

void NodeChecker::note_history(const StandbyHistory &history) {
    if (history != observation_.history) {
        if (history.verdict == HistoryVerdict::diverged && observation_.history.verdict != history.verdict) {
            forget_forks(); // a standby may have changed its timeline unnoticed
        }
        observation_.history = history;
        publish();
    }
}

void NodeChecker::note_forks(const Forks &forks) {
    observation_.forks = forks;
    observation_.awaits_forks = expects_forks_ = false;
    publish();
    owner_.on_check_concluded();
}

void NodeChecker::forget_forks() {
    observation_.forks = {};
    history_changes_++;
}

void NodeChecker::suspect() {
    suspected_ = true;
    if (attempt_.running()) {
        suspected_again_ = true;
    } else if (retries_ == 0) {
        next_.arm<&NodeChecker::begin_attempt>(loop_, delay_after_failure_report(monotonic_now() - check_ended_), this);
    }
}

// An attempt is restarted only once, so that a check ends even if the addresses keep changing.
void NodeChecker::check_new_address() {
    if (checked_ && !observation_.name_has_moved && has_name_moved()) {
        observation_.name_has_moved = true; // at once, because the new address may take long to answer
        publish();
    }
    if (attempt_.running() && !std::exchange(other_address_, true)) {
        check_again();
    } else {
        suspect();
    }
}

// Returns true if the host name no longer resolves to the address at which a server has last answered.
bool NodeChecker::has_name_moved() const {
    const std::string_view last = observation_.address.view();
    const std::string &addresses = addresses_.addresses(index_);
    return !last.empty() && !addresses.empty() && !fmt::format(",{},", addresses).contains(fmt::format(",{},", last));
}

void NodeChecker::begin_attempt() {
    next_.disarm();
    if (targets_[target_].lookup == NodeTarget::Lookup::pending) {
        next_.arm<&NodeChecker::begin_attempt>(loop_, kLookupInterval, this);
        return;
    }
    suspected_again_ = false;
    must_report_ = std::exchange(suspected_, false);
    attempt_began_ = monotonic_now();
    check_began_ = retries_ == 0 ? attempt_began_ : check_began_;
    reload_attempt_pending_ = tries_new_settings();
    reload_attempt_started_ = reload_attempt_pending_;
    answers_before_ = shared_.answers(index_);
    try_login(must_report_ || names_may_be_moving());
    refused_.reset();
    refusals_ = 0;
    search_.start(targets_[target_], std::min(timeout_ / 2, kOtherAddressesDelay));
    attempt_.start(targets_[target_], timeout_);
    slow_attempt_timer_.arm<&NodeChecker::on_slow_attempt>(loop_, kSlowAttemptTime, this, true);
}

// After a refusal, tries the next login and returns true. If all are refused, health_check_user's error counts.
bool NodeChecker::try_next_login(const AttemptResult &result) {
    if (result.outcome != CheckOutcome::alive || refusals_ + 1 >= targets_.size()) {
        return false;
    }
    refused_ = target_ == 0 || !refused_ ? result : *refused_;
    refusals_++;
    target_ = (target_ + 1) % targets_.size();
    attempt_.start(targets_[target_], timeout_);
    return true;
}

// ---- Other addresses ----

// The address search runs in parallel with the attempt, so a lost server is detected as early as with a single address.
bool NodeChecker::try_another_address(const AttemptResult &result) {
    const bool failed = result.outcome == CheckOutcome::failed;
    const bool first = !std::exchange(other_address_, false);
    if (failed && first && !search_.found().empty()) {
        addresses_.prefer(index_, search_.found());
        other_address_ = true;
        begin_attempt();
        return true;
    }
    if (failed && result.login_unanswered && monotonic_now() - attempt_began_ < timeout_ / 2) {
        search_.start(targets_[target_], 0ms); // the first address has closed the connection
    } else {
        search_.stop();
    }
    return false;
}

// Switches to the found address, but not while an attempt waits on a connection that has worked: it may only be slow.
void NodeChecker::use_found_address() {
    if (const std::string address = login_search_.found(); !address.empty()) {
        login_search_.stop();
        addresses_.prefer(index_, address);
    }
    if ((!attempt_.running() || attempt_.is_logging_in()) && !search_.found().empty()) {
        addresses_.prefer(index_, search_.found());
    }
}

// ---- New connections ----

// Starts a test login if one is due: a new connection that is closed at once. The test is needed because the attempt's
// persistent connection keeps working when the postmaster hangs or cannot fork.
// An attempt without a persistent connection logs in anyway, so it needs none.
void NodeChecker::try_login(bool suspected) {
    const auto now = monotonic_now();
    if (attempt_.keeps_connection() && !login_.is_busy() &&
        login_is_due({.failures = failed_logins_, .since_last = now - login_tried_},
                     suspected || observation_.is_full)) {
        login_tried_ = now;
        login_search_.start(targets_[target_], std::min(timeout_ / 2, kOtherAddressesDelay));
        // Retest a full server with the first login. A superuser's login could get a reserved connection, and hide that
        // the server is still full.
        login_.open(targets_[observation_.is_full ? 0 : target_], now + timeout_, [this] { identify_server(); });
    }
}

// ---- Other servers ----
//
// A proxy or a Kubernetes service can lead to another server while its address stays the same, and while the attempt's
// persistent connection still reaches the former server. So each test login asks which server it has reached.

// Returns true while there is no primary, or while two nodes are primaries. Also returns true every few seconds for a
// primary that another manager replaces, because commits on the former primary are lost.
bool NodeChecker::names_may_be_moving() const {
    bool is_unsettled = shared_.primary_node() < 0 || (shared_.primary_node() == index_ && !allows_failover_ &&
                                                       monotonic_now() - login_tried_ >= kManagedLoginPeriod);
    NodeSnapshot node;
    for (int i = 0; i < shared_.node_count() && !is_unsettled; i++) {
        is_unsettled = shared_.read_node(i, node) &&
                       (node.fault == NodeFault::second_primary || node.fault == NodeFault::older_timeline);
    }
    return is_unsettled && observation_.server != 0;
}

// On its persistent connection, the attempt may be waiting for a hanging server, to which the address no longer leads.
void NodeChecker::on_slow_attempt() {
    if (!attempt_.running() || attempt_.is_logging_in()) {
        slow_attempt_timer_.disarm();
    } else if (observation_.server != 0) {
        login_.close();
        try_login(true);
    }
}

void NodeChecker::identify_server() {
    // libpq passes over an address that refuses connections, but workers use only the published one.
    if (login_.address() != observation_.address.view() && !observation_.many_servers) {
        on_login_tried({});
        check_again();
        return;
    }
    if (observation_.server == 0) {
        on_login_tried({});
        return;
    }
    const auto on_result = [this](const PGresult &result) {
        const std::vector<std::string> row = result_single_row(result);
        on_login_tried({});
        if (row.size() == 2 && number_or_zero<uint64_t>(row[0]) != observation_.server) {
            on_other_server(number_or_zero<uint64_t>(row[0]), row[1] == "t");
        }
    };
    login_.query(fmt::format("SELECT {}, pg_catalog.pg_is_in_recovery()", kServerId), monotonic_now() + timeout_,
                 on_result);
}

// The check follows the address to the other server. But the address may also lead to several standbys. So the check
// stays with a standby until NodeServers has given it up, unless the other server is a primary that is needed.
void NodeChecker::on_other_server(uint64_t server, bool in_recovery) {
    NodePosition position;
    const bool is_covered = shared_.read_position(index_, position) && position.servers.contains(observation_.server);
    const bool is_needed = !in_recovery && !is_flagged_many_ && shared_.primary_node() < 0;
    if (observation_.in_recovery && (is_covered || observation_.many_servers) && !is_needed) {
        shared_.note_uncovered_server(index_, server);
        return;
    }
    check_again();
}

// Starts a check at once, over a new connection.
void NodeChecker::check_again() {
    attempt_.stop();
    suspected_ = true;
    begin_attempt();
}

// Stores which server has answered. A host name that returns to a standby which it has left rotates between standbys.
void NodeChecker::note_server(const AttemptResult &result) {
    const auto now = monotonic_now();
    if (!result.in_recovery) {
        returned_at_ = 0ns;
    } else if (observation_.in_recovery && result.server != observation_.server) {
        returned_at_ = former_standbys_.contains(result.server) ? now : returned_at_;
        former_standbys_.add(observation_.server);
    }
    NodePosition position;
    const bool has_several =
        result.in_recovery && shared_.read_position(index_, position) && position.servers.has_several();
    observation_.many_servers =
        is_flagged_many_ || has_several || (returned_at_ != 0ns && now - returned_at_ < kManyServersMemory);
    observation_.server = result.server;
    observation_.address.set(result.address);
}

void NodeChecker::on_login_failure(const NodeConnection::Failure &failure) {
    if (failure.timed_out) {
        on_login_tried("a test login timed out");
        return;
    }
    // A server that refuses this user, or has too many connections, has still handled the new connection.
    on_login_tried(failure.is_refusal() ? "" : tidy_message(failure.message),
                   has_too_many_connections(failure.message));
}

// `refusal` says why the server refuses every connection, or is empty. `is_full` means too many connections.
void NodeChecker::on_login_tried(const std::string &refusal, bool is_full) {
    login_.close();
    if (refusal.empty()) {
        login_search_.stop();
    }
    const bool was_full = std::exchange(observation_.is_full, is_full);
    failed_logins_ = refusal.empty() ? 0 : failed_logins_ + 1;
    const bool before = observation_.refuses_logins;
    observation_.refuses_logins = refuses_logins({.failures = failed_logins_}, settings_.max_retries);
    if (!refusal.empty()) {
        observation_.last_error.set(shortened(no_new_connections_text(refusal), observation_.last_error.kMaxBytes));
    }
    if (before != observation_.refuses_logins || was_full != is_full) {
        publish();
    }
}

// Returns true if the server has answered on other, existing connections since the last attempt began.
bool NodeChecker::answers_other_connections() const {
    NodePosition position;
    const auto began_us = std::chrono::duration_cast<std::chrono::microseconds>(attempt_began_).count();
    return shared_.answers(index_) > answers_before_ ||
           (shared_.read_position(index_, position) && position.sampled_monotonic_us > began_us);
}

AttemptResult NodeChecker::apply_login_state(AttemptResult result) {
    if (result.login_unanswered) {
        result.outcome = outcome_of_unanswered_login(answers_other_connections() && !has_name_moved());
    }
    if (result.new_connection || result.outcome == CheckOutcome::failed) {
        login_.close();
        login_tried_ = monotonic_now();
        failed_logins_ = 0;
        observation_.refuses_logins =
            (result.login_unanswered || result.refuses_all_users) && result.outcome == CheckOutcome::alive;
        observation_.is_full = result.is_full || (refused_ && refused_->is_full);
    }
    if (observation_.refuses_logins && !result.error.empty()) {
        result.error = no_new_connections_text(result.error);
    }
    return result;
}

// ---- Checks ----

void NodeChecker::on_attempt_result(const AttemptResult &seen) {
    if (try_next_login(seen) || try_another_address(seen)) {
        return;
    }
    const bool known = seen.outcome == CheckOutcome::answered || seen.outcome == CheckOutcome::starting;
    const AttemptResult result = apply_login_state(refused_ && !known && target_ != 0 ? *refused_ : seen);
    reload_attempt_done_ = reload_attempt_started_;
    const auto now = monotonic_now();
    if (now < waking_until_ && is_still_waking(result)) {
        next_.arm<&NodeChecker::begin_attempt>(loop_, kFastCheckPeriod, this);
        return;
    }
    waking_until_ = 0ns;
    const int primary = shared_.primary_node();
    const CheckPlan plan = plan_after_attempt(result.outcome, retries_, primary < 0 || primary == index_, settings_);
    if (!plan.concluded) {
        retries_++;
        observation_.retries++;
        observation_.max_retries = std::max(observation_.max_retries, static_cast<uint32_t>(retries_));
        log_at(LogLevel::info, "node {}: {}; retrying the health check ({} of {})", node_number_, result.error,
               retries_, settings_.max_retries);
        next_.arm<&NodeChecker::begin_attempt>(loop_, plan.next_in, this);
        return;
    }
    retries_ = 0;
    check_ended_ = now;
    count(result, std::chrono::duration_cast<std::chrono::microseconds>(now - attempt_began_));
    next_.arm<&NodeChecker::begin_attempt>(loop_, plan.next_in, this);
    if (suspected_again_) {
        suspect();
    }
    conclude(result);
}

// Adds a finished check to the node's statistics.
void NodeChecker::count(const AttemptResult &result, std::chrono::microseconds duration) {
    const bool success = result.outcome == CheckOutcome::answered || result.outcome == CheckOutcome::alive;
    observation_.checks++;
    observation_.last_check_us = wall_now_us();
    observation_.last_duration_us = duration.count();
    if (!success) {
        observation_.last_failure_us = observation_.last_check_us;
        observation_.failures++;
        observation_.consecutive_failures++;
        return;
    }
    observation_.min_duration_us = observation_.successes == 0
                                       ? duration.count()
                                       : std::min(observation_.min_duration_us, int64_t{duration.count()});
    observation_.max_duration_us = std::max(observation_.max_duration_us, int64_t{duration.count()});
    observation_.total_duration_us += duration.count();
    observation_.last_success_us = observation_.last_check_us;
    observation_.successes++;
    observation_.consecutive_failures = 0;
}

// Stores the server's timeline and position. Call it while the observation still describes the previous answer.
void NodeChecker::note_wal(const AttemptResult &result) {
    const bool may_be_restarted = result.server == 0 ? result.new_connection : result.server != observation_.server;
    // When a standby leader stops receiving, its control file may still name an earlier timeline.
    const bool keeps_timeline = is_in_standby_cluster_ && result.in_recovery && !may_be_restarted;
    const uint32_t timeline = std::max(result.timeline, keeps_timeline ? observation_.timeline : 0);
    if (may_be_restarted || timeline != observation_.timeline || result.in_recovery != observation_.in_recovery) {
        forget_forks();
    }
    observation_.timeline = timeline;
    observation_.timeline_may_lag = result.in_recovery && !result.streaming.has_value() &&
                                    (result.receiver_pid != 0 || (result.refused & ServerFunction::wal_receiver) != 0);
    observation_.lsn = result.lsn;
    observation_.asked_monotonic_us = std::chrono::duration_cast<std::chrono::microseconds>(attempt_began_).count();
    observation_.promoted_lsn = result.promoted_lsn;
    observation_.next_xid = result.next_xid;
    if (!result.in_recovery && result.lsn != 0 && shared_.primary_node() == index_) {
        shared_.note_primary_position({.node = index_,
                                       .server = result.server,
                                       .timeline = result.timeline,
                                       .lsn = result.lsn,
                                       .answered_monotonic_us = monotonic_now_us()});
    }
}

// Stores the final result of a check in the observation, and publishes it.
void NodeChecker::conclude(const AttemptResult &result) {
    if (result.outcome != CheckOutcome::failed) {
        observation_.silent_since_monotonic_us = 0;
    } else if (observation_.silent_since_monotonic_us == 0) {
        observation_.silent_since_monotonic_us =
            std::chrono::duration_cast<std::chrono::microseconds>(check_began_).count();
    }
    // A server that answers over a new connection may have been restarted with other data. With many servers, new
    // connections are normal, and PositionTable checks the timeline of each server. A diverged one may be gone by now.
    const bool may_be_restarted = result.new_connection && (!observation_.many_servers ||
                                                            observation_.history.verdict == HistoryVerdict::diverged);
    if (result.outcome == CheckOutcome::answered && (may_be_restarted || !result.in_recovery)) {
        observation_.history = {};
    }
    observation_.outcome = result.outcome;
    observation_.shut_down =
        result.outcome != CheckOutcome::answered && (observation_.shut_down || attempt_.was_terminated());
    if (result.outcome == CheckOutcome::answered) {
        note_wal(result);
        note_server(result);
        observation_.in_recovery = result.in_recovery;
        observation_.server_version = result.server_version;
        observation_.system_identifier = result.system_identifier;
        observation_.replication = result.replication;
        // If the WAL receiver's status is hidden, it counts as working once it survives a check. A rejected one exits.
        const bool same = !checked_ || result.receiver_pid == receiver_pid_ || observation_.many_servers;
        const bool assumed = result.in_recovery && (result.refused & ServerFunction::wal_receiver) != 0;
        observation_.receiving = assumed || (result.receiver_pid != 0 && result.streaming.value_or(same));
        observation_.refused = result.refused;
        observation_.source = result.source;
        receiver_pid_ = result.receiver_pid;
    } else {
        observation_.last_error.set(shortened(result.error, observation_.last_error.kMaxBytes));
    }
    if (result.outcome == CheckOutcome::alive && !result.address.empty() &&
        result.address != observation_.address.view()) {
        observation_.address.set(result.address);
        observation_.server = 0;
    }
    const bool has_answered = result.outcome == CheckOutcome::answered || result.outcome == CheckOutcome::alive;
    observation_.name_has_moved = !has_answered && has_name_moved();
    observation_.awaits_forks = expects_forks_ && result.outcome == CheckOutcome::answered &&
                                observation_.timeline > 1 && observation_.forks.timeline == 0 &&
                                !observation_.many_servers;
    publish();
    checked_ = true;
    owner_.on_check_concluded();
}

// Writes the observation to shared memory, and notifies the owner if it has changed.
void NodeChecker::publish() {
    shared_.publish_observation(index_, observation_);
    const bool changed =
        must_report_ || !checked_ || observation_.outcome != reported_.outcome ||
        observation_.in_recovery != reported_.in_recovery || !(observation_.address == reported_.address) ||
        observation_.system_identifier != reported_.system_identifier || observation_.timeline != reported_.timeline ||
        observation_.receiving != reported_.receiving || observation_.last_error != reported_.last_error ||
        observation_.refuses_logins != reported_.refuses_logins || observation_.history != reported_.history ||
        observation_.server != reported_.server || observation_.many_servers != reported_.many_servers ||
        observation_.forks != reported_.forks || observation_.lsn < reported_.lsn ||
        observation_.next_xid < reported_.next_xid || observation_.replication != reported_.replication ||
        observation_.name_has_moved != reported_.name_has_moved ||
        observation_.awaits_forks != reported_.awaits_forks || observation_.source != reported_.source;
    if (changed && owner_.report(index_)) {
        reported_ = observation_;
    }
}

} // namespace pgbalancer
