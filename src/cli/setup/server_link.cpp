#include "cli/setup/server_link.h"

#include "pgclient/server_text.h"

namespace pgbalancer {

namespace {

Error failure_of(PGconn *connection, const LibpqAnswer &answer) {
    const char *message = PQresultErrorField(answer.get(), PG_DIAG_MESSAGE_PRIMARY);
    const char *sqlstate = PQresultErrorField(answer.get(), PG_DIAG_SQLSTATE);
    return {.message = tidy_message(message != nullptr ? message : PQerrorMessage(connection)),
            .sqlstate = sqlstate != nullptr ? sqlstate : ""};
}

} // namespace

Result<AnswerRows> ServerLink::ask(const std::string &statement, const std::vector<std::string> &values) const {
    std::vector<const char *> texts;
    texts.reserve(values.size());
    for (const std::string &value : values) {
        texts.push_back(value.c_str());
    }
    const LibpqAnswer answer(PQexecParams(connection_.get(), statement.c_str(), static_cast<int>(texts.size()), nullptr,
                                          texts.data(), nullptr, nullptr, 0));
    if (PQresultStatus(answer.get()) != PGRES_TUPLES_OK) {
        return failure_of(connection_.get(), answer);
    }
    AnswerRows rows(static_cast<size_t>(PQntuples(answer.get())));
    for (int row = 0; row < PQntuples(answer.get()); row++) {
        for (int column = 0; column < PQnfields(answer.get()); column++) {
            rows[static_cast<size_t>(row)].emplace_back(PQgetvalue(answer.get(), row, column));
        }
    }
    return rows;
}

// The server runs statements sent together as one transaction, unless they contain their own BEGIN and COMMIT.
Status ServerLink::run(const std::string &script) const {
    const LibpqAnswer answer(PQexec(connection_.get(), script.c_str()));
    const ExecStatusType status = PQresultStatus(answer.get());
    return status == PGRES_COMMAND_OK || status == PGRES_TUPLES_OK ? Status(Ok{})
                                                                   : failure_of(connection_.get(), answer);
}

} // namespace pgbalancer
