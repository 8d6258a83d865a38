#include "health/checks/readiness_checks.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "config/pool_capacity.h"
#include "health/checks/settings_stamp.h"
#include "pgclient/instances.h"
#include "pgclient/server_queries.h"
#include "pgclient/server_text.h"
#include "shm/names.h"

#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// The interval between rounds is long, because the server logs each refused login.
constexpr auto kRoundPeriod = 10s;
// How often to look for a change of any node's role or status. A change outdates the answers and starts a new round.
constexpr auto kLoginPollInterval = 1s;

constexpr auto kConditionsPollInterval = 250ms;
constexpr auto kConditionsPeriod = 10s;
constexpr auto kWaitingCommitsPeriod = 1s;
constexpr auto kCostlyConditionsPeriod = 5min;
constexpr auto kWaitAfterFailover = 1s;

} // namespace

bool NodeChanges::call_for_check() {
    if (Operation last; shared_.read_operation(shared_.last_operation(), last)) {
        const bool is_new = std::exchange(operation_, last.id) != last.id;
        if (last.kind == OperationKind::failover &&
            (last.state == OperationState::running || (is_new && last.state == OperationState::succeeded))) {
            waits_until_ = monotonic_now() + kWaitAfterFailover;
        }
    }
    return !must_wait() && shared_.nodes_generation() != generation_;
}

bool NodeChanges::must_wait() const { return monotonic_now() < waits_until_; }

// ---- LoginChecker ----

LoginChecker::LoginChecker(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                           int index)
    : loop_(loop), shared_(shared), addresses_(addresses), index_(index),
      connection_(loop, "pgbalancer logins", [this](const auto &failure) { on_failure(failure); }) {
    // Start from the previous health process's results, so that known problems are not logged again.
    (void)shared_.read_logins(index_, result_);
    configure(config);
}

void LoginChecker::configure(const Config &config) {
    config_ = config;
    connection_.close();
    attempts_ = required_logins(config_, backend());
    for (const LoginPurpose purpose : kLoginPurposes) {
        if (!needs_login(purpose, config_, backend())) {
            result_.of(purpose) = {};
        }
    }
    shared_.publish_logins(index_, result_);
    current_ = attempts_.size();
    began_ = 0ns;
    skips_status_ = false;
    period_.arm<&LoginChecker::poll>(loop_, kLoginPollInterval, this, true);
    poll();
}

void LoginChecker::poll() {
    if (addresses_.lookup(index_) == NodeTarget::Lookup::pending) {
        return; // configure() is called when the lookup ends
    }
    const bool idle = current_ == attempts_.size();
    const bool due = began_ == 0ns || monotonic_now() - began_ >= kRoundPeriod;
    // A standby cluster moves to another timeline without any change of its nodes.
    NodeObservation seen;
    const bool has_new_timeline = shared_.has_standby_leader() && result_.status_monotonic_us != 0 &&
                                  shared_.read_observation(index_, seen) && seen.outcome == CheckOutcome::answered &&
                                  seen.timeline > result_.server_status.timeline;
    if (idle && (changes_.call_for_check() || due || has_new_timeline)) {
        changes_.note_check();
        began_ = monotonic_now();
        current_ = 0;
        next_.arm<&LoginChecker::try_next>(loop_, 0us, this);
    }
}

void LoginChecker::try_next() {
    if (current_ == attempts_.size()) {
        return;
    }
    deadline_ = monotonic_now() + backend().health_check_timeout;
    connection_.open(addresses_.target(index_, backend(), attempts_[current_].login), deadline_, [this] { on_open(); });
}

void LoginChecker::on_open() {
    const RequiredLogin &needed = attempts_[current_];
    if (needed.is_for_operations() && !skips_status_) {
        connection_.query(kServerStatusQuery, deadline_, [this](const PGresult &result) { on_status(result); });
    } else if (needed.uses_auth_query()) {
        const auto on_result = [this](const PGresult &result) {
            if (check_result(result)) {
                conclude({.verdict = LoginVerdict::accepted});
            }
        };
        connection_.query(config_.auth_query, deadline_, on_result, {&needed.login.user, 1});
    } else {
        conclude({.verdict = LoginVerdict::accepted});
    }
}

// Returns true if the query has returned rows and the connection is still usable. Otherwise ends the login's test.
bool LoginChecker::check_result(const PGresult &result) {
    if (PQresultStatus(&result) == PGRES_TUPLES_OK && connection_.is_idle()) {
        return true;
    }
    conclude(classify_query_error(config_, attempts_[current_], result_primary_error(&result)));
    return false;
}

void LoginChecker::on_status(const PGresult &result) {
    if (is_lasting_refusal(result_primary_error(&result))) {
        result_.status_monotonic_us = 0; // a failover could not read the server's position either
        skips_status_ = !promotes_standbys(config_);
    }
    if (!check_result(result)) {
        return;
    }
    if (const auto status = parse_server_status(result_single_row(result))) {
        result_.server_status = *status;
        result_.status_monotonic_us = monotonic_now_us();
    }
    if (has_timeline_history()) {
        query_privileges();
        return;
    }
    connection_.query(kTimelinesQuery, deadline_, [this](const PGresult &timelines) {
        if (connection_.is_idle()) {
            note_timelines(timelines);
            query_privileges();
        } else {
            conclude(classify_query_error(config_, attempts_[current_], result_primary_error(&timelines)));
        }
    });
}

void LoginChecker::query_privileges() {
    const char *text = configure_privilege_query(connection_.server_version());
    connection_.query(text, deadline_, [this](const PGresult &result) {
        if (check_result(result)) {
            const bool may_configure = result_single_row(result) == std::vector<std::string>{"t"};
            conclude(check_failover_privileges(config_, may_configure, result_.server_status.may_promote));
        }
    });
}

// Returns true if the timeline history need not be read. Only the primary's history counts, and timeline 1 has none.
bool LoginChecker::has_timeline_history() const {
    TimelineHistory known;
    return result_.server_status.timeline <= 1 || shared_.primary_node() != index_ ||
           (shared_.read_timelines(known) && known.timeline == result_.server_status.timeline);
}

// A failed query publishes an empty history, so that it is not repeated: the server logs each permission error.
void LoginChecker::note_timelines(const PGresult &answer) {
    TimelineHistory history;
    history.timeline = result_.server_status.timeline;
    const Rows rows = PQresultStatus(&answer) == PGRES_TUPLES_OK ? result_rows(answer) : Rows();
    for (auto row = rows.rbegin(); row != rows.rend() && history.count < history.ends.size(); ++row) {
        history.ends[history.count++] = parse_timeline_end(*row);
    }
    shared_.publish_timelines(history);
}

void LoginChecker::on_failure(const NodeConnection::Failure &failure) {
    const bool login_failed = failure.during == NodeConnection::Stage::connecting && !failure.timed_out;
    conclude(login_failed ? classify_login_failure(failure.message, failure.needs_password) : LoginTestResult{});
}

// Ends the test of the current login. With the verdict `unknown`, the previous result is kept.
void LoginChecker::conclude(const LoginTestResult &test_result) {
    const auto &[state, error, accepts_no_logins] = test_result;
    connection_.close();
    const RequiredLogin &attempt = attempts_[current_];
    if (attempt.is_for_operations() && state == LoginVerdict::refused) {
        result_.status_monotonic_us = 0;
    }
    if (state != LoginVerdict::unknown) {
        for (const LoginPurpose purpose : attempt.purposes) {
            // A missing privilege concerns only the login's last purpose, such as operations. A refusal concerns all.
            const bool bad = state == LoginVerdict::refused || purpose == attempt.purposes.back();
            note(purpose, bad ? state : LoginVerdict::accepted, bad ? error : std::string());
        }
        shared_.publish_logins(index_, result_);
    }
    current_++;
    next_.arm<&LoginChecker::try_next>(loop_, 0us, this);
}

void LoginChecker::note(LoginPurpose purpose, LoginVerdict state, const std::string &error) {
    LoginResult &known = result_.of(purpose);
    LoginResult now{.state = state, .error = {}};
    now.error.set(shortened(error, now.error.kMaxBytes));
    const std::string login = fmt::format("node {} ({}:{}): the login of {}", backend().id, backend().hostname,
                                          backend().port, name_of(purpose));
    if (now.is_bad() && (known.state != now.state || !(known.error == now.error))) {
        log_at(LogLevel::warning, "{} {}: {}", login,
               state == LoginVerdict::refused ? "is refused" : "cannot run a needed query", now.error.bytes);
    } else if (!now.is_bad() && known.is_bad()) {
        log_at(LogLevel::notice, "{} works again", login);
    }
    known = now;
}

// ---- ConditionWatch ----

// A failed connection is not logged here, because the health check reports a server that does not answer.
ConditionWatch::ConditionWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                               int index)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), index_(index),
      connection_(
          loop, "pgbalancer conditions", [this](const auto &) { commits_wait_ = false; },
          "-c search_path=pg_catalog,pg_temp") {
    period_.arm<&ConditionWatch::poll>(loop_, kConditionsPollInterval, this, true);
}

void ConditionWatch::query_again() {
    connection_.close();
    queried_at_ = 0ns;
    costly_queried_at_ = 0ns;
}

// Returns the login with the most rights that the server has accepted. Refused logins are not repeated here.
std::optional<LoginPurpose> ConditionWatch::working_login() const {
    NodeLogins logins;
    if (shared_.read_logins(index_, logins)) {
        for (const LoginPurpose purpose : {LoginPurpose::operations, LoginPurpose::positions, LoginPurpose::health}) {
            const LoginVerdict verdict = logins.of(purpose).state;
            if (verdict == LoginVerdict::accepted || verdict == LoginVerdict::powerless) {
                return purpose;
            }
        }
    }
    return std::nullopt;
}

// Returns 0 unless synchronous_mode needs the name of the standby's WAL receiver.
int ConditionWatch::receiver_pid() const {
    NodePosition position;
    const bool matters = shared_.synchronous().record.read().promise.is_managed && !backend().many_servers;
    return matters && shared_.read_position(index_, position) ? position.receiver_pid : 0;
}

void ConditionWatch::poll() {
    const auto passed = monotonic_now() - queried_at_;
    const bool busy = !connection_.is_closed();
    const int receiver = receiver_pid();
    const bool due = queried_at_ == 0ns || passed >= kConditionsPeriod || (changes_.call_for_check() && !busy) ||
                     (!busy && receiver != 0 && receiver != receiver_pid_ && !changes_.must_wait()) ||
                     (!busy && commits_wait_ && passed >= kWaitingCommitsPeriod);
    const auto purpose = due ? working_login() : std::nullopt;
    if (!purpose || addresses_.lookup(index_) == NodeTarget::Lookup::pending) {
        return;
    }
    queried_at_ = monotonic_now();
    receiver_pid_ = receiver;
    changes_.note_check();
    connection_.close(); // abandons a query that has not been answered for a whole period
    connection_.open(addresses_.target(index_, backend(), login_for(*purpose, config_, backend())),
                     NodeConnection::kNoDeadline, [this] { begin_queries(); });
}

void ConditionWatch::begin_queries() {
    // Repeat the costly queries once a superuser logs in. Right after the start, only a lesser login may have worked.
    const bool was_superuser = std::exchange(queried_as_superuser_, connection_.is_superuser());
    const bool costly = costly_queried_at_ == 0ns || queried_at_ - costly_queried_at_ >= kCostlyConditionsPeriod ||
                        (queried_as_superuser_ && !was_superuser);
    costly_queried_at_ = costly ? queried_at_ : costly_queried_at_;
    if (costly) {
        refused_.clear();
    }
    asked_stamp_.clear();
    if (!connection_.is_superuser() || (!costly && stored_stamp_.empty())) {
        choose_conditions(costly, true);
        return;
    }
    // One condition reads both the files and the defaults of roles and databases.
    const std::string query = fmt::format(
        "SELECT concat(({}), sha256(textsend(string_agg(s::text, '' ORDER BY s::text)))) FROM pg_db_role_setting s",
        kSettingsStamp);
    connection_.query(query, NodeConnection::kNoDeadline, [this, costly](const PGresult &result) {
        const std::vector<std::string> row = result_single_row(result);
        asked_stamp_ = row.empty() ? "" : row.front();
        if (connection_.is_idle()) {
            choose_conditions(costly, costly || asked_stamp_ != stored_stamp_);
        }
    });
}

void ConditionWatch::choose_conditions(bool costly, bool reads_files) {
    read_files_ = reads_files;
    const bool monitor = may_monitor(last_answers(shared_, index_));
    asked_ = conditions_in({.superuser = connection_.is_superuser(), .costly = costly, .monitor = monitor});
    std::erase_if(asked_, [&](std::string_view condition) {
        return refused_.contains(condition) ||
               (!reads_files && conditions_query(backend(), std::span(&condition, 1)).contains("pg_file_settings"));
    });
    queries_.assign(1, asked_);
    answers_.clear();
    send_query();
}

void ConditionWatch::send_query() {
    connection_.query(conditions_query(backend(), queries_.back()), NodeConnection::kNoDeadline,
                      [this](const PGresult &result) { on_result(result); });
}

void ConditionWatch::on_result(const PGresult &result) {
    const std::span<const std::string_view> conditions = queries_.back();
    queries_.pop_back();
    if (PQresultStatus(&result) == PGRES_TUPLES_OK) {
        answers_.merge(read_answers(result_rows(result)));
    } else if (conditions.size() > 1) {
        for (size_t i = 0; i < conditions.size(); i++) {
            queries_.push_back(conditions.subspan(i, 1));
        }
    } else {
        refused_.insert(conditions.begin(), conditions.end());
        if (promotes_standbys(config_) && !std::exchange(failure_logged_, true)) {
            log_at(LogLevel::warning, "could not read the settings of node {}: {}", backend().id, result_error(result));
        }
    }
    if (queries_.empty()) {
        connection_.close();
        store();
    } else if (connection_.is_idle()) {
        send_query();
    }
}

void ConditionWatch::store() {
    if (answers_.empty()) { // the server has a problem that does not depend on the question
        refused_.clear();
        return;
    }
    failure_logged_ = failure_logged_ && !refused_.empty();
    if (Answers earlier = last_answers(shared_, index_); reported_role(earlier) == reported_role(answers_)) {
        std::erase_if(earlier, [this](const auto &answer) { return refused_.contains(answer.first); });
        answers_.merge(earlier); // keeps the earlier answers to costly queries that were skipped this time
    } else if (!earlier.empty()) {
        costly_queried_at_ = 0ns;
        if (!read_files_) { // the answers of the former role are dropped, so these would be incomplete
            queried_at_ = 0ns;
            return;
        }
    }
    stored_stamp_ = asked_stamp_;
    store_answers(shared_, index_, answers_);
    log_changes();
}

void ConditionWatch::log_changes() {
    std::map<std::string_view, std::string> now;
    commits_wait_ = false;
    for (const Problem &problem : find_problems(last_answers(shared_, config_))) {
        if (problem.node != index_ || !(problem.danger || concerns_operator(config_, problem))) {
            continue;
        }
        commits_wait_ = commits_wait_ || problem.prevents(kHindersCommits);
        now[problem.condition] = problem.message;
        // The supervisor logs a danger once, with its event. The figures in the message keep changing.
        if (!problem.danger && logged_[problem.condition] != problem.message) {
            log_at(problem.prevents(kDegradesHealth) ? LogLevel::warning : LogLevel::notice, "node {}: {}",
                   backend().id, problem.text());
        }
    }
    std::string_view limits = answers_["limits"]; // lines of names and values, beginning with max_connections
    if (reported_role(answers_) == NodeRole::primary && take_until(limits, '\n') == "max_connections") {
        const std::vector<int64_t> others = pool_capacities(config_, shared_.instances().others());
        if (const auto excess = find_pool_excess(config_, number_or_zero<int>(take_until(limits, '\n')), others)) {
            now["pool_sizes"] = excess->text;
            if (logged_["pool_sizes"] != excess->text) {
                log_at(LogLevel::warning, "{}", excess->text);
            }
        }
    }
    for (const auto &[condition, message] : logged_) {
        if (!now.contains(condition)) {
            log_at(LogLevel::notice, "node {}: problem resolved: {}", backend().id, message);
        }
    }
    logged_ = std::move(now);
}

} // namespace pgbalancer
