#include "health/condition_watch.h"

#include "common/clock.h"
#include "common/log.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kConditionsLook = 250ms;
constexpr auto kConditionsPeriod = 10s;
constexpr auto kWaitingCommitsPeriod = 1s;
constexpr auto kCostlyConditionsPeriod = 5min;

} // namespace

// A failed connection is not logged here, because the health check reports a server that does not answer.
ConditionWatch::ConditionWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                               int index)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), index_(index),
      connection_(
          loop, "pgbalancer conditions", [this](const auto &) { commits_wait_ = false; },
          "-c search_path=pg_catalog,pg_temp") {
    period_.arm<&ConditionWatch::look>(loop_, kConditionsLook, this, true);
}

void ConditionWatch::ask_again() {
    connection_.close();
    asked_at_ = 0ns;
    costly_asked_at_ = 0ns;
}

// The login with the most rights that the server has accepted. Refused logins are not repeated here.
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

void ConditionWatch::look() {
    const auto passed = monotonic_now() - asked_at_;
    const bool busy = !connection_.is_closed();
    const bool due = asked_at_ == 0ns || passed >= kConditionsPeriod ||
                     (!busy && shared_.nodes_generation() != nodes_generation_) ||
                     (!busy && commits_wait_ && passed >= kWaitingCommitsPeriod);
    const auto purpose = due ? working_login() : std::nullopt;
    if (!purpose || addresses_.lookup(index_) == NodeTarget::Lookup::pending) {
        return;
    }
    asked_at_ = monotonic_now();
    nodes_generation_ = shared_.nodes_generation();
    const BackendConfig &backend = config_.backends[static_cast<size_t>(index_)];
    connection_.close(); // abandons a query that has not been answered for a whole period
    connection_.open(addresses_.target(index_, backend, login_for(*purpose, config_, backend)),
                     NodeConnection::kNoDeadline, [this] { send_query(); });
}

void ConditionWatch::send_query() {
    // Repeat the costly queries once a superuser logs in. Right after the start, only a lesser login may have worked.
    const bool was_superuser = std::exchange(asked_as_superuser_, connection_.is_superuser());
    const bool costly = costly_asked_at_ == 0ns || asked_at_ - costly_asked_at_ >= kCostlyConditionsPeriod ||
                        (asked_as_superuser_ && !was_superuser);
    costly_asked_at_ = costly ? asked_at_ : costly_asked_at_;
    const QuestionScope scope{.superuser = connection_.is_superuser(), .costly = costly};
    connection_.query(conditions_question(config_.backends[static_cast<size_t>(index_)], scope),
                      NodeConnection::kNoDeadline, [this](const PGresult &result) { on_result(result); });
}

void ConditionWatch::on_result(const PGresult &result) {
    connection_.close();
    if (PQresultStatus(&result) != PGRES_TUPLES_OK || PQnfields(&result) != 2) {
        if (!std::exchange(failure_logged_, true)) {
            log_at(LogLevel::warning, "could not read the settings of node {}: {}",
                   config_.backends[static_cast<size_t>(index_)].id, tidy_message(PQresultErrorMessage(&result)));
        }
        return;
    }
    failure_logged_ = false;
    Answers answers;
    for (int row = 0; row < PQntuples(&result); row++) {
        answers[PQgetvalue(&result, row, 0)] = PQgetvalue(&result, row, 1);
    }
    if (Answers earlier = last_answers(shared_, index_); role_in(earlier) == role_in(answers)) {
        answers.merge(earlier); // keeps the earlier answers to costly queries that were skipped this time
    } else if (!earlier.empty()) {
        costly_asked_at_ = 0ns;
    }
    store_answers(shared_, index_, answers);
    log_changes();
}

void ConditionWatch::log_changes() {
    const int id = config_.backends[static_cast<size_t>(index_)].id;
    std::map<std::string_view, std::string> now;
    commits_wait_ = false;
    for (const Problem &problem : find_problems(last_answers(shared_, config_))) {
        if (problem.node != index_) {
            continue;
        }
        commits_wait_ = commits_wait_ || problem.prevents(kHindersCommits);
        now[problem.condition] = problem.message;
        if (logged_[problem.condition] != problem.message) {
            log_at(problem.prevents(kDegradesHealth) ? LogLevel::warning : LogLevel::notice, "node {}: {}", id,
                   problem.text());
        }
    }
    for (const auto &[condition, message] : logged_) {
        if (!now.contains(condition)) {
            log_at(LogLevel::notice, "node {}: problem resolved: {}", id, message);
        }
    }
    logged_ = std::move(now);
}

} // namespace pgbalancer
