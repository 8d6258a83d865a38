// session_database_use.cpp: DROP DATABASE, and other statements that need a database without sessions.
//
// The server sees only pooled connections, which pgbalancer closes for such a statement. So pgbalancer counts the
// database's clients itself. Like PostgreSQL, it gives them five seconds to disconnect, and then refuses the statement.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/lone_statement.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "sql/about_clients.h"

namespace pgbalancer {

namespace {

using CommandKind = DatabaseCommand::Does;

// As in PostgreSQL's CountOtherDBBackends().
constexpr int64_t kLongestWaitMs = 5000;
constexpr std::chrono::milliseconds kLookAgainAfter{100};

// Builds a query for whether the database exists and the user has the privilege. If not, the server's error applies.
std::string database_question(const DatabaseCommand &command) {
    const std::string templates = command.does == CommandKind::copy   ? " OR datistemplate"
                                  : command.does == CommandKind::drop ? " AND NOT datistemplate"
                                                                      : "";
    return "SELECT EXISTS (SELECT FROM pg_catalog.pg_database WHERE (pg_catalog.pg_has_role(datdba, 'USAGE')" +
           templates + ") AND datname OPERATOR(pg_catalog.=) " + unconverted_literal(command.database) + ")";
}

std::string users_detail(uint32_t count) {
    return count == 1 ? "There is 1 other session using the database."
                      : "There are " + std::to_string(count) + " other sessions using the database.";
}

} // namespace

Session::Step Session::intercept_database_command(const LoneStatement &lone, const DatabaseCommand &command) {
    if (command.does == CommandKind::drop_by_force) {
        // The server checks the privilege. If the drop succeeds, on_command_complete() ends the database's clients.
        if (awaits_answers() || !ensure_server()) {
            return Step::wait;
        }
        lease_.to_settle().dropped_by_force = command.database;
        return Step::next;
    }
    const uint32_t clients = worker_.shared().count_clients(command.database, registration_.cancel_key());
    const bool in_block = transaction_status() != 'I' || lease_.footprint.has_sent(sent_kind(StatementKind::begin));
    const bool server_refuses = (in_block && command.does != CommandKind::rename) ||
                                (command.database == pool_->database() && command.does != CommandKind::copy);
    if ((clients == 0 && !interception_) || server_refuses) {
        return Step::next;
    }
    if (const auto step = hinders_answer(lone, {})) {
        return *step;
    }
    const Interception &state = interception_of(lone);
    if (clients == 0 || (state.checked && *state.checked != "t")) {
        return Step::next;
    }
    if (!state.checked) {
        return check_at_server(database_question(command));
    }
    if (worker_.now_ms() - state.since_ms < kLongestWaitMs) {
        return pause(kLookAgainAfter);
    }
    const Error in_use{(command.does == CommandKind::copy ? "source database \"" : "database \"") + command.database +
                           "\" is being accessed by other users",
                       "55006"};
    return answer_lone(lone, {}, &in_use, users_detail(clients));
}

} // namespace pgbalancer
