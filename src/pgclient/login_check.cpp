#include "pgclient/login_check.h"

#include "pgclient/blocking_login.h"
#include "pgclient/server_error.h"
#include "pgclient/standing.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

std::vector<NeededLogin> needed_logins(const Config &config, const BackendConfig &backend) {
    std::vector<NeededLogin> needed;
    for (const LoginPurpose purpose : kLoginPurposes) {
        if (!needs_login(purpose, config, backend)) {
            continue;
        }
        ServerLogin login = login_for(purpose, config, backend);
        const auto same = std::ranges::find(needed, login, &NeededLogin::login);
        if (same != needed.end() && purpose != LoginPurpose::passwords) { // never merged: auth_query needs its own test
            same->purposes.push_back(purpose);
        } else {
            needed.push_back({.login = std::move(login), .purposes = {purpose}});
        }
    }
    return needed;
}

// Errors of class 53, such as too many connections, do not show whether the login is valid.
LoginOpinion judge_refusal(std::string_view message, bool needs_password) {
    const std::string_view sqlstate = find_sqlstate(message);
    const bool answers = needs_password || classify_refusal(sqlstate) == ProbeOutcome::alive;
    return {.verdict = answers && !sqlstate.starts_with("53") ? LoginVerdict::refused : LoginVerdict::unknown,
            .reason = tidy_message(message),
            .is_silent = !answers};
}

LoginOpinion judge_error(const NeededLogin &asker, const PGresult &answer) {
    const char *sqlstate = PQresultErrorField(&answer, PG_DIAG_SQLSTATE);
    const char *message = PQresultErrorField(&answer, PG_DIAG_MESSAGE_PRIMARY);
    // The operator writes auth_query, so any class 42 error counts there. Otherwise only a missing privilege counts.
    const std::string_view kind = asker.asks_passwords() ? "42" : "42501";
    const bool forbidden = sqlstate != nullptr && std::string_view(sqlstate).starts_with(kind);
    return {.verdict = forbidden ? LoginVerdict::powerless : LoginVerdict::unknown,
            .reason = tidy_message(message == nullptr ? "" : message)};
}

LoginOpinion judge_rights(const Config &config, bool may_configure, bool may_promote) {
    std::string missing = missing_right(config, may_configure, may_promote);
    return {.verdict = missing.empty() ? LoginVerdict::accepted : LoginVerdict::powerless,
            .reason = std::move(missing)};
}

namespace {

LibpqAnswer ask(const LoginAttempt &attempt, const char *question, const char *value = nullptr) {
    return LibpqAnswer(PQexecParams(attempt.connection.get(), question, value != nullptr ? 1 : 0, nullptr, &value,
                                    nullptr, nullptr, 0));
}

bool has_rows(const LibpqAnswer &answer) { return PQresultStatus(answer.get()) == PGRES_TUPLES_OK; }

LoginOpinion without_answer(const LoginAttempt &attempt, const NeededLogin &asker, const LibpqAnswer &answer) {
    return answer != nullptr ? judge_error(asker, *answer)
                             : LoginOpinion{.reason = tidy_message(PQerrorMessage(attempt.connection.get()))};
}

std::vector<std::string> first_row(const PGresult &answer) {
    std::vector<std::string> row;
    for (int column = 0; PQntuples(&answer) > 0 && column < PQnfields(&answer); column++) {
        row.emplace_back(PQgetvalue(&answer, 0, column));
    }
    return row;
}

} // namespace

LoginOpinion try_login(const Config &config, const BackendConfig &backend, const NeededLogin &needed,
                       std::chrono::milliseconds patience) {
    const LoginAttempt attempt = log_in(backend, needed.login, patience);
    if (!attempt.problem.empty()) {
        return judge_refusal(attempt.problem, attempt.needs_password);
    }
    if (needed.asks_passwords()) {
        const LibpqAnswer answer = ask(attempt, config.auth_query.c_str(), needed.login.user.c_str());
        return has_rows(answer) ? LoginOpinion{.verdict = LoginVerdict::accepted}
                                : without_answer(attempt, needed, answer);
    }
    if (!needed.operates()) {
        return {.verdict = LoginVerdict::accepted};
    }
    const LibpqAnswer standing = ask(attempt, kStandingQuestion);
    if (!has_rows(standing)) {
        return without_answer(attempt, needed, standing);
    }
    const LibpqAnswer right = ask(attempt, right_to_configure_question(PQserverVersion(attempt.connection.get())));
    if (!has_rows(right)) {
        return without_answer(attempt, needed, right);
    }
    const auto read = read_standing(first_row(*standing));
    return judge_rights(config, first_row(*right) == std::vector<std::string>{"t"}, read && read->may_promote);
}

} // namespace pgbalancer
