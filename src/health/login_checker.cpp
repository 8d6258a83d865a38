#include "health/login_checker.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/words.h"
#include "pgclient/server_queries.h"
#include "shm/names.h"

#include <algorithm>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// The interval between rounds is long, because the server logs each refused login.
constexpr auto kRoundPeriod = 10s;
// How often to look for a change of any node's role or status. A change outdates the answers and starts a new round.
constexpr auto kLookPeriod = 1s;

} // namespace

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
    const BackendConfig &backend = config_.backends[static_cast<size_t>(index_)];
    attempts_ = needed_logins(config_, backend);
    for (const LoginPurpose purpose : kLoginPurposes) {
        if (!needs_login(purpose, config_, backend)) {
            result_.of(purpose) = {};
        }
    }
    shared_.publish_logins(index_, result_);
    current_ = attempts_.size();
    began_ = 0ns;
    period_.arm<&LoginChecker::look>(loop_, kLookPeriod, this, true);
    look();
}

void LoginChecker::look() {
    if (addresses_.lookup(index_) == NodeTarget::Lookup::pending) {
        return; // configure() is called when the lookup ends
    }
    const bool idle = current_ == attempts_.size();
    const bool due = began_ == 0ns || monotonic_now() - began_ >= kRoundPeriod;
    if (idle && (due || shared_.nodes_generation() != nodes_generation_)) {
        nodes_generation_ = shared_.nodes_generation();
        began_ = monotonic_now();
        current_ = 0;
        next_.arm<&LoginChecker::try_next>(loop_, 0us, this);
    }
}

void LoginChecker::try_next() {
    if (current_ == attempts_.size()) {
        return;
    }
    const BackendConfig &backend = config_.backends[static_cast<size_t>(index_)];
    deadline_ = monotonic_now() + backend.health_check_timeout;
    connection_.open(addresses_.target(index_, backend, attempts_[current_].login), deadline_, [this] { on_open(); });
}

void LoginChecker::on_open() {
    const NeededLogin &needed = attempts_[current_];
    if (needed.operates()) {
        connection_.query(kStandingQuestion, deadline_, [this](const PGresult &result) { on_status(result); });
    } else if (needed.asks_passwords()) {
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
    conclude(judge_error(attempts_[current_], result_primary_error(&result)));
    return false;
}

void LoginChecker::on_status(const PGresult &result) {
    if (judge_error(attempts_[current_], result_primary_error(&result)).verdict == LoginVerdict::powerless) {
        result_.standing_monotonic_us = 0; // a failover could not read the server's position either
    }
    if (!check_result(result)) {
        return;
    }
    if (const auto status = read_standing(result_single_row(result))) {
        result_.standing = *status;
        result_.standing_monotonic_us = monotonic_now_us();
    }
    if (knows_timelines()) {
        query_rights();
        return;
    }
    connection_.query(kTimelinesQuestion, deadline_, [this](const PGresult &timelines) {
        if (connection_.is_idle()) {
            note_timelines(timelines);
            query_rights();
        } else {
            conclude(judge_error(attempts_[current_], result_primary_error(&timelines)));
        }
    });
}

void LoginChecker::query_rights() {
    connection_.query(right_to_configure_question(connection_.server_version()), deadline_,
                      [this](const PGresult &result) {
                          if (check_result(result)) {
                              const bool may_configure = result_single_row(result) == std::vector<std::string>{"t"};
                              conclude(judge_rights(config_, may_configure, result_.standing.may_promote));
                          }
                      });
}

// Returns true if the timeline history need not be read. Only the primary's history counts, and timeline 1 has none.
bool LoginChecker::knows_timelines() const {
    TimelineHistory known;
    return result_.standing.timeline <= 1 || shared_.primary_node() != index_ ||
           (shared_.read_timelines(known) && known.timeline == result_.standing.timeline);
}

// A failed query publishes an empty history, so that it is not repeated: the server logs each permission error.
void LoginChecker::note_timelines(const PGresult &answer) {
    TimelineHistory history;
    history.timeline = result_.standing.timeline;
    const Rows rows = PQresultStatus(&answer) == PGRES_TUPLES_OK ? result_rows(answer) : Rows();
    for (auto row = rows.rbegin(); row != rows.rend() && history.count < history.ends.size(); ++row) {
        history.ends[history.count++] = read_timeline_end(*row);
    }
    shared_.publish_timelines(history);
}

void LoginChecker::on_failure(const NodeConnection::Failure &failure) {
    const bool login_failed = failure.during == NodeConnection::Stage::connecting && !failure.timed_out;
    conclude(login_failed ? judge_refusal(failure.message, failure.needs_password) : LoginOpinion{});
}

// Ends the test of the current login. With the verdict `unknown`, the previous result is kept.
void LoginChecker::conclude(const LoginOpinion &opinion) {
    const auto &[state, error, is_silent] = opinion;
    connection_.close();
    const NeededLogin &attempt = attempts_[current_];
    if (attempt.operates() && state == LoginVerdict::refused) {
        result_.standing_monotonic_us = 0;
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
    now.error.set(shortened(error, now.error.kMost));
    const BackendConfig &node = config_.backends[static_cast<size_t>(index_)];
    const std::string login =
        fmt::format("node {} ({}:{}): the login of {}", node.id, node.hostname, node.port, name_of(purpose));
    if (now.is_bad() && (known.state != now.state || !(known.error == now.error))) {
        log_at(LogLevel::warning, "{} {}: {}", login,
               state == LoginVerdict::refused ? "is refused" : "cannot run a needed query", now.error.bytes);
    } else if (!now.is_bad() && known.is_bad()) {
        log_at(LogLevel::notice, "{} works again", login);
    }
    known = now;
}

} // namespace pgbalancer
