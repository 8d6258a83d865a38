#include "child/login/auth_query_answer.h"

#include "pgclient/server_error.h"

#include <utility>

namespace pgbalancer {

FetchedSecret read_auth_query_answer(const PGresult &answer, std::string_view user) {
    const auto nobody = [](std::string why) { return FetchedSecret{.secret = {}, .why_not = std::move(why)}; };
    if (PQresultStatus(&answer) != PGRES_TUPLES_OK) {
        const std::string said = tidy_message(PQresultErrorMessage(&answer));
        return nobody("auth_query failed: " + (said.empty() ? "the statement is not a query that returns rows" : said));
    }
    const int columns = PQnfields(&answer);
    if (columns != 2 && columns != 3) {
        return nobody("auth_query must return two or three columns, not " + std::to_string(columns));
    }
    if (PQntuples(&answer) == 0 || (PQntuples(&answer) == 1 && PQgetisnull(&answer, 0, 0) != 0)) {
        return nobody("auth_query returned no row for the user");
    }
    if (PQntuples(&answer) > 1 || user != PQgetvalue(&answer, 0, 0)) {
        return nobody("auth_query returned a row for a different user, or more than one row");
    }
    if (PQgetisnull(&answer, 0, 1) != 0) {
        return nobody("auth_query returned no password: the user has none, or the password has expired");
    }
    Result<Secret> secret = parse_secret(PQgetvalue(&answer, 0, 1));
    if (!secret) {
        return nobody("auth_query returned an unusable password: " + secret.error().message);
    }
    const std::string_view may_log_in = columns == 3 ? PQgetvalue(&answer, 0, 2) : "t";
    return {.secret = std::move(*secret), .why_not = {}, .may_log_in = may_log_in == "t"};
}

} // namespace pgbalancer
