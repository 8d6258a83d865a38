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

std::vector<std::string> row_of(const PGresult &answer, int number) {
    std::vector<std::string> row;
    row.reserve(static_cast<size_t>(PQnfields(&answer)));
    for (int column = 0; column < PQnfields(&answer); column++) {
        row.emplace_back(PQgetvalue(&answer, number, column));
    }
    return row;
}

std::vector<std::string> only_row(const PGresult &answer) {
    return PQntuples(&answer) == 1 ? row_of(answer, 0) : std::vector<std::string>();
}

} // namespace

LoginChecker::LoginChecker(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                           int index)
    : loop_(loop), shared_(shared), addresses_(addresses), index_(index),
      connection_(loop, "pgbalancer logins", static_cast<NodeConnection::Owner &>(*this)) {
    // Start from the previous health process's results, so that known problems are not logged again.
    (void)shared_.read_logins(index_, result_);
    configure(config);
}

void LoginChecker::configure(const Config &config) {
    config_ = config;
    timeout_.disarm();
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
        begin_round();
    }
}

void LoginChecker::begin_round() {
    nodes_generation_ = shared_.nodes_generation();
    began_ = monotonic_now();
    current_ = 0;
    next_.arm<&LoginChecker::try_next>(loop_, 0us, this);
}

void LoginChecker::try_next() {
    if (current_ == attempts_.size()) {
        return;
    }
    const BackendConfig &backend = config_.backends[static_cast<size_t>(index_)];
    question_ = Question::standing;
    timeout_.arm<&LoginChecker::on_timeout>(loop_, backend.health_check_timeout, this);
    connection_.open(addresses_.target(index_, backend, attempts_[current_].login));
}

void LoginChecker::on_connection_open() {
    if (attempts_[current_].operates()) {
        ask(Question::standing);
    } else if (attempts_[current_].asks_passwords()) {
        question_ = Question::password;
        const char *user[] = {attempts_[current_].login.user.c_str()};
        connection_.ask(config_.auth_query.c_str(), user);
    } else {
        conclude({.verdict = LoginVerdict::accepted});
    }
}

void LoginChecker::ask(Question question) {
    question_ = question;
    connection_.ask(question == Question::standing    ? kStandingQuestion
                    : question == Question::timelines ? kTimelinesQuestion
                                                      : right_to_configure_question(connection_.server_version()));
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
    const int rows = PQresultStatus(&answer) == PGRES_TUPLES_OK ? PQntuples(&answer) : 0;
    for (int row = rows - 1; row >= 0 && history.count < history.ends.size(); row--) {
        history.ends[history.count++] = read_timeline_end(row_of(answer, row));
    }
    shared_.publish_timelines(history);
}

void LoginChecker::on_connection_answer(const PGresult &answer) {
    if (question_ == Question::timelines && connection_.stage() == NodeConnection::Stage::idle) {
        note_timelines(answer);
        ask(Question::right_to_configure);
        return;
    }
    if (PQresultStatus(&answer) != PGRES_TUPLES_OK || connection_.stage() != NodeConnection::Stage::idle) {
        conclude(judge_error(attempts_[current_], answer));
        return;
    }
    if (question_ == Question::password) {
        conclude({.verdict = LoginVerdict::accepted});
        return;
    }
    const std::vector<std::string> row = only_row(answer);
    if (question_ == Question::standing) {
        if (const auto standing = read_standing(row)) {
            result_.standing = *standing;
            result_.standing_monotonic_us = monotonic_now_us();
        }
        ask(knows_timelines() ? Question::right_to_configure : Question::timelines);
        return;
    }
    conclude(judge_rights(config_, row.size() == 1 && row[0] == "t", result_.standing.may_promote));
}

void LoginChecker::on_connection_failed(const NodeConnection::Failure &failure) {
    conclude(failure.during == NodeConnection::Stage::connecting
                 ? judge_refusal(failure.message, failure.needs_password)
                 : LoginOpinion{});
}

void LoginChecker::on_timeout() { conclude({}); }

// Ends the test of the current login. With the verdict `unknown`, the previous result is kept.
void LoginChecker::conclude(const LoginOpinion &opinion) {
    const auto &[state, error, is_silent] = opinion;
    timeout_.disarm();
    connection_.close();
    const NeededLogin &attempt = attempts_[current_];
    if (attempt.operates() &&
        (state == LoginVerdict::refused || (state == LoginVerdict::powerless && question_ == Question::standing))) {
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
    const std::string who = "node " + std::to_string(node.id) + " (" + node.hostname + ":" + std::to_string(node.port) +
                            "): the login of " + std::string(name_of(purpose));
    if (now.is_bad() && (known.state != now.state || !(known.error == now.error))) {
        log_at(LogLevel::warning, "{} {}: {}", who,
               state == LoginVerdict::refused ? "is refused" : "cannot run a needed query", now.error.bytes);
    } else if (!now.is_bad() && known.is_bad()) {
        log_at(LogLevel::notice, "{} works again", who);
    }
    known = now;
}

} // namespace pgbalancer
