// interception.cpp: statements about other clients of pgbalancer, which the server does not know.
//
// - pg_cancel_backend() and pg_terminate_backend() with a process id that pgbalancer has made up for a client. The
//   session asks the server whether its user may signal the target's role. The signal is then routed like a cancel
//   request, and the statement is answered when the signal has arrived.
// - DROP DATABASE, and other statements that need a database without sessions. The server sees only pooled connections,
//   which pgbalancer closes for such a statement. So pgbalancer counts the database's clients itself. Like PostgreSQL,
//   it gives them five seconds to disconnect, and then refuses the statement.
//
// Step::next means that the statement goes to the server like any other.
#include "child/server/statement_replay.h"
#include "child/session/serving_worker.h"
#include "common/text.h"
#include "sql/parsed_commands.h"

#include <chrono>
#include <fmt/core.h>
#include <functional>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// One statement as a client sent it: a Query, or the messages from Parse or Bind up to Execute. The fields are views of
// the client's bytes, read before the session handles any of the messages.
struct SingleStatement {
    enum class Read : uint8_t {
        whole,
        incomplete, // more bytes must arrive first
        other,      // the messages are not those of one statement with at most one parameter and one column
    };
    // Reads the statement's messages. `data` must begin with a Parse or Bind; the caller sets `text` and `types` first.
    Read read_batch(std::string_view data);

    // Returns $1 as an integer, if it is one. `cast` says that the statement casts $1, so its type need not be int4.
    std::optional<uint32_t> integer_parameter(bool cast) const;

    // Appends the replies that a server sends before it runs the statement. `column` names the boolean result column;
    // it is empty if the statement returns no rows.
    void append_preamble(std::string &out, std::string_view column) const;
    // Appends the remaining replies, for a result of one row with the value true.
    void append_true(std::string &out) const;

    std::string_view text;
    std::string_view types; // parameter types, encoded as in Parse
    bool is_query = true;

    // -- Only for the extended protocol.
    size_t bytes = 0;
    std::string messages; // the message types in order; 'D' is Describe of the statement, 'd' of the portal
    std::string_view name;
    std::string_view portal;
    std::optional<std::string_view> parameter;
    bool binary_parameter = false;
    bool binary_result = false;
    uint32_t max_rows = 0;
};

// Type OIDs from pg_type.dat.
constexpr uint32_t kBool = 16;
constexpr uint32_t kInt8 = 20;
constexpr uint32_t kInt4 = 23;

// Reads the format code of the only parameter or column. Returns false for several codes, or for an unknown code.
bool read_format(FieldReader &fields, bool &binary) {
    const uint16_t count = fields.u16();
    const uint16_t code = count == 1 ? fields.u16() : 0;
    binary = code == 1;
    return count <= 1 && code <= 1;
}

bool read_bind(FieldReader &fields, SingleStatement &single) {
    single.portal = fields.string();
    const std::string_view name = fields.string();
    if ((!single.messages.empty() && name != single.name) || !read_format(fields, single.binary_parameter)) {
        return false;
    }
    const uint16_t count = fields.u16();
    if (count == 1) {
        single.parameter = fields.bytes(fields.u32()); // NULL has the length -1, which makes `fields` fail
    }
    return count <= 1 && read_format(fields, single.binary_result);
}

// Reads one message. Returns its letter for SingleStatement::messages, or 0 if the message does not fit the statement.
char read_message(char type, FieldReader &fields, SingleStatement &single) {
    const bool bound = single.messages.contains('B');
    switch (type) {
    case 'P':
        single.name = fields.string();
        (void)fields.bytes(fields.rest().size()); // the caller has set text and types already
        return single.messages.empty() ? 'P' : '\0';
    case 'B': return !bound && read_bind(fields, single) ? 'B' : '\0';
    case 'D':
        if (static_cast<char>(fields.u8()) != (bound ? 'P' : 'S') ||
            fields.string() != (bound ? single.portal : single.name)) {
            return '\0';
        }
        return bound ? 'd' : 'D';
    case 'E': {
        const bool same = fields.string() == single.portal;
        single.max_rows = fields.u32();
        return bound && same ? 'E' : '\0';
    }
    default: return '\0';
    }
}

// Returns the type of $1: the declared type, or int4, which the server would infer.
uint32_t parameter_type(std::string_view types) {
    FieldReader fields(types);
    const uint32_t declared = fields.u16() > 0 ? fields.u32() : 0;
    return declared != 0 ? declared : kInt4;
}

void append_description(std::string &out, std::string_view column, bool binary) {
    MessageWriter w(out);
    if (column.empty()) {
        w.begin('n').end();
    } else {
        w.begin('T').u16(1).string(column).u32(0).u16(0).u32(kBool).u16(1).u32(UINT32_MAX).u16(binary ? 1 : 0).end();
    }
}

SingleStatement::Read SingleStatement::read_batch(std::string_view data) {
    is_query = false;
    BatchReader reader(data);
    while (!messages.ends_with('E')) {
        const BatchReader::Step step = reader.next();
        if (step != BatchReader::Step::message) {
            return step == BatchReader::Step::incomplete ? Read::incomplete : Read::other;
        }
        FieldReader fields(reader.body());
        const char message = read_message(reader.type(), fields, *this);
        if (message == '\0' || !fields.ok() || !fields.rest().empty()) {
            return Read::other;
        }
        messages += message;
    }
    bytes = reader.bytes();
    return FieldReader(types).u16() <= (parameter ? 1 : 0) ? Read::whole : Read::other;
}

std::optional<uint32_t> SingleStatement::integer_parameter(bool cast) const {
    const uint32_t type = parameter_type(types);
    if (!parameter || (type != kInt4 && !cast)) {
        return std::nullopt;
    }
    if (!binary_parameter) {
        return parse_number<uint32_t>(*parameter);
    }
    FieldReader fields(*parameter);
    const uint32_t high = type == kInt8 ? fields.u32() : 0;
    const uint32_t low = fields.u32();
    const bool is_integer = (type == kInt4 || type == kInt8) && fields.ok() && fields.rest().empty();
    return is_integer && high == 0 ? std::optional(low) : std::nullopt;
}

void SingleStatement::append_preamble(std::string &out, std::string_view column) const {
    if (is_query && !column.empty()) {
        append_description(out, column, false);
    }
    for (const char message : messages) {
        MessageWriter w(out);
        switch (message) {
        case 'P': w.begin('1').end(); break;
        case 'B': w.begin('2').end(); break;
        case 'D':
            w.begin('t').u16(parameter ? 1 : 0);
            if (parameter) {
                w.u32(parameter_type(types));
            }
            w.end();
            append_description(out, column, false);
            break;
        case 'd': append_description(out, column, binary_result); break;
        default: break;
        }
    }
}

void SingleStatement::append_true(std::string &out) const {
    MessageWriter(out).begin('D').u16(1).u32(1).u8(binary_result ? 1 : 't').end();
    if (max_rows == 1) {
        MessageWriter(out).begin('s').end(); // PortalSuspended: at the row limit, a server does not look for more rows
    } else {
        append_command_complete(out, "SELECT 1");
    }
}

// How long check_signal() waits for a server connection when the role may signal the target anyway.
constexpr std::chrono::milliseconds kMaxPrivilegeCheckWait{1000};

// Answers to signal_privilege_query().
constexpr std::string_view kAllowed = "tt";
constexpr std::string_view kRoleDenied = "tf";

// Builds the query for whether the user may call the function and signal `role` (manual: Server Signaling Functions).
std::string signal_privilege_query(bool terminates, std::string_view role) {
    const std::string function = terminates ? "2096" : "2171"; // function OIDs from pg_proc.dat
    return "SELECT pg_catalog.has_function_privilege(" + function + R"sql(::pg_catalog.oid, 'EXECUTE'),
  EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) CURRENT_USER AND rolsuper)
  OR EXISTS (SELECT FROM pg_catalog.pg_roles WHERE NOT rolsuper
    AND (pg_catalog.pg_has_role(oid, 'USAGE') OR pg_catalog.pg_has_role('pg_signal_backend', 'USAGE'))
    AND rolname OPERATOR(pg_catalog.=) )sql" +
           unconverted_literal(role) + ")";
}

using CommandKind = DatabaseCommand::Action;

// As in PostgreSQL's CountOtherDBBackends().
constexpr int64_t kLongestWaitMs = 5000;
constexpr std::chrono::milliseconds kRetryInterval{100};

// Builds a query for whether the database exists and the user has the privilege. If not, the server's error applies.
std::string database_privilege_query(const DatabaseCommand &command) {
    const char *templates = command.action == CommandKind::copy   ? " OR datistemplate"
                            : command.action == CommandKind::drop ? " AND NOT datistemplate"
                                                                  : "";
    return fmt::format(
        "SELECT EXISTS (SELECT FROM pg_catalog.pg_database WHERE (pg_catalog.pg_has_role(datdba, 'USAGE'){})"
        " AND datname OPERATOR(pg_catalog.=) {})",
        templates, unconverted_literal(command.database));
}

std::string users_detail(uint32_t count) {
    return count == 1 ? "There is 1 other session using the database."
                      : fmt::format("There are {} other sessions using the database.", count);
}

// Returns the state saved for this statement, or a new state if the statement is handled for the first time.
Interception &interception_of(Session &session, const SingleStatement &single) {
    const std::hash<std::string_view> hash;
    const uint64_t subject = hash(single.text) ^ hash(single.parameter.value_or(""));
    if (!session.interception || session.interception->subject != subject) {
        session.interception = std::make_unique<Interception>(session);
        session.interception->subject = subject;
        session.interception->since_ms = session.worker.now_ms();
    }
    return *session.interception;
}

// Answers the statement with true in `column`, or with `error`. `column` is empty for a statement without rows.
Step answer_statement(Session &session, const SingleStatement &single, std::string_view column, const Error *error,
                      std::string_view detail = {}) {
    std::string out;
    single.append_preamble(out, column);
    if (error == nullptr) {
        single.append_true(out);
    }
    if (single.is_query) {
        session.statements.remove({});
    }
    if (session.server() == nullptr) {
        if (error != nullptr) {
            session.worker.counters().count_error(error->sqlstate);
            append_error(out, "ERROR", error->sqlstate, error->message, detail);
            session.transaction.note_failure();
            session.errors.skip_to_sync(!single.is_query);
        }
        if (single.is_query) {
            end_answer(session, out, session.transaction.status());
        }
        session.reply(out);
        return Step::done;
    }
    // The server's ReadyForQuery ends the answer, so the server must know of the transaction and of its failure.
    session.reply(out);
    open_deferred_transaction(session);
    if (error != nullptr) {
        force_error(*session.server(), error->sqlstate, error->message, detail);
    }
    if (single.is_query) {
        end_query_by_sync(session);
    }
    return Step::done;
}

Step answer_cancelled(Session &session, const SingleStatement &single, std::string_view column) {
    const Error cancelled{"canceling statement due to user request", "57014"};
    return answer_statement(session, single, column, &cancelled);
}

// Returns nullopt if all earlier messages are answered and pgbalancer may answer the statement. Otherwise returns the
// step to take instead. `column` is as in answer_statement().
std::optional<Step> obstacle_to_answer(Session &session, const SingleStatement &single, std::string_view column) {
    if (awaits_answers(session)) {
        return Step::wait;
    }
    if (const std::optional<Error> failure = interception_of(session, single).failure) {
        return answer_statement(session, single, column, &*failure);
    }
    if (session.this_lease.own_query.take_cancel()) {
        return answer_cancelled(session, single, column);
    }
    if (session.server() == nullptr) {
        return std::nullopt;
    }
    // Outside a transaction block the check would commit what has been run since the last Sync.
    const bool would_commit = session.server()->open_batch() && session.server()->transaction_status() == 'I' &&
                              session.this_lease.traces.sent() != 0 &&
                              !session.this_lease.traces.has_sent(sent_kind(StatementKind::begin));
    return would_commit || server_must_answer(session) ? std::optional(Step::next) : std::nullopt;
}

void on_privilege_check(Session &session, OwnAnswer &answer) {
    if (session.interception) {
        session.interception->failure = answer.error;
        std::erase(session.interception->checked.emplace(answer.text()), kNextColumn);
    }
    session.resume(Wait::own_query);
}

// Runs `sql`, which returns one row of booleans. The statement is handled again when the Interception has the result.
Step check_at_server(Session &session, const std::string &sql) {
    if (ensure_server(session)) {
        if (session.transaction.deferred() && session.transaction.local_settings() != nullptr) {
            open_deferred_transaction(session); // SET LOCAL ROLE decides the privilege
            session.server()->submit({}, for_session(*session.server(), require_success));
        }
        run_own_query(session, {.sql = sql}, on_privilege_check);
    }
    return Step::wait;
}

Step retry_after(Session &session, std::chrono::milliseconds time) {
    session.interception->timer.arm<&Interception::end_pause>(session.worker.loop(), time, session.interception.get());
    session.await(Wait::interception);
    return Step::wait;
}

// Checks the privilege on the server. Applications cancel slow statements, which may hold all server connections. A
// role may always signal itself, and a superuser any role, so these skip the check if it would have to wait.
Step check_signal(Session &session, const BackendSignal &signal, std::string_view role) {
    const bool may_anyway = role == session.pool()->user() || session.settings.was_reported("is_superuser", "on");
    if (session.server() == nullptr && may_anyway && !session.settings.has_role() &&
        session.transaction.local_settings() == nullptr) {
        const bool all_taken = session.worker.counters().active_connections.load(std::memory_order_relaxed) >=
                               session.worker.shared().max_pool();
        if (all_taken || session.pool()->is_paused() || session.worker.pools().is_held(session.primary())) {
            session.interception->checked = kAllowed;
            return retry_after(session, {});
        }
        if (!session.interception->timer.pending()) {
            session.interception->timer.arm<&Interception::stop_waiting_to_check>(
                session.worker.loop(), kMaxPrivilegeCheckWait, session.interception.get());
        }
    }
    return check_at_server(session, signal_privilege_query(signal.terminates, role));
}

Step intercept_signal(Session &session, const SingleStatement &single, const BackendSignal &signal) {
    const std::optional<uint32_t> pid = signal.pid ? signal.pid : single.integer_parameter(signal.cast);
    if (!pid || *pid < kLowestOwnPid || (signal.pid && single.parameter)) {
        return Step::next;
    }
    if (const auto step = obstacle_to_answer(session, single, signal.column)) {
        return *step;
    }
    Interception &state = interception_of(session, single);
    if (state.has_signalled) {
        return answer_statement(session, single, signal.column, nullptr);
    }
    const auto target = session.worker.shared().find_client(*pid);
    if (!target) {
        // The target may be moving between workers, so look again. If it is still missing, the server answers.
        return std::exchange(state.lookup_retried, true) ? Step::next : retry_after(session, kHandoverTime);
    }
    if (target->info.server != SharedState::name_key(session.pool()->target().qualified({}))) {
        return Step::next; // the target is a client of another server, whose roles this server does not know
    }
    if (!state.checked) {
        return check_signal(session, signal, target->info.server_user.view());
    }
    if (*state.checked == kRoleDenied) {
        const Error denied{signal.terminates ? "permission denied to terminate process"
                                             : "permission denied to cancel query",
                           "42501"};
        return answer_statement(session, single, signal.column, &denied);
    }
    if (*state.checked != kAllowed) {
        return Step::next; // the user may not call the function; the server reports that error
    }
    if (target->cancel_key == session.registration.cancel_key() && !signal.terminates) {
        return answer_cancelled(session, single, signal.column);
    }
    state.cancel_key = target->cancel_key;
    state.terminates = signal.terminates;
    // Send the signal from a timer, because it may resume another session of this worker, or end this session.
    state.timer.arm<&Interception::send_signal>(session.worker.loop(), std::chrono::microseconds(0),
                                                session.interception.get());
    session.await(Wait::interception);
    return Step::wait;
}

Step intercept_database_command(Session &session, const SingleStatement &single, const DatabaseCommand &command) {
    if (command.action == CommandKind::drop_by_force) {
        // The server checks the privilege. If the drop succeeds, on_command_complete() ends the database's clients.
        if (awaits_answers(session) || !ensure_server(session)) {
            return Step::wait;
        }
        session.this_lease.make_pending().dropped_by_force = session.pool()->target().qualified(command.database);
        return Step::next;
    }
    const uint32_t clients = session.worker.shared().count_clients(session.pool()->target().qualified(command.database),
                                                                   session.registration.cancel_key());
    const bool in_block =
        session.transaction_status() != 'I' || session.this_lease.traces.has_sent(sent_kind(StatementKind::begin));
    const bool server_refuses = (in_block && command.action != CommandKind::rename) ||
                                (command.database == session.pool()->database() && command.action != CommandKind::copy);
    if ((clients == 0 && !session.interception) || server_refuses) {
        return Step::next;
    }
    if (const auto step = obstacle_to_answer(session, single, {})) {
        return *step;
    }
    const Interception &state = interception_of(session, single);
    if (clients == 0 || (state.checked && *state.checked != "t")) {
        return Step::next;
    }
    if (!state.checked) {
        return check_at_server(session, database_privilege_query(command));
    }
    if (session.worker.now_ms() - state.since_ms < kLongestWaitMs) {
        return retry_after(session, kRetryInterval);
    }
    const Error in_use{fmt::format("{}database \"{}\" is being accessed by other users",
                                   command.action == CommandKind::copy ? "source " : "", command.database),
                       "55006"};
    return answer_statement(session, single, {}, &in_use, users_detail(clients));
}

Step intercept(Session &session, const SingleStatement &single) {
    Step step = Step::next;
    if (!session.transaction.failed() && !session.node_choice.is_read() && !session.node_choice.is_chosen()) {
        if (const auto signal = read_backend_signal(single.text)) {
            step = intercept_signal(session, single, *signal);
        } else if (const auto command = read_database_command(single.text)) {
            step = intercept_database_command(session, single, *command);
        }
    }
    if (step != Step::wait) {
        session.interception.reset();
    }
    return step;
}

} // namespace

Step intercept_query(Session &session, std::string_view text) {
    SingleStatement single;
    single.text = text;
    return intercept(session, single);
}

// `data` begins with the statement's Parse or Bind. On Step::done, the first `taken` bytes have been answered.
Step intercept_batch(Session &session, const PreparedStatementRef &statement, std::string_view data, size_t &taken) {
    SingleStatement single;
    single.text = statement->text();
    single.types = statement->types();
    const SingleStatement::Read read = single.read_batch(data);
    if (read != SingleStatement::Read::whole) {
        return read == SingleStatement::Read::incomplete && !session.buffer.is_cut() ? Step::wait : Step::next;
    }
    const bool parses = single.messages.starts_with('P');
    if (parses && session.statements.find_named(single.name) != nullptr) {
        return Step::next; // the statement name is in use, so the Parse fails in the usual way
    }
    const Step step = intercept(session, single);
    if (step == Step::done) {
        if (parses) {
            session.statements.define({single.name, statement});
        }
        taken = single.bytes;
    }
    return step;
}

void Interception::end_pause() { session.resume(Wait::interception); }

void Interception::stop_waiting_to_check() {
    if (session.waiting()) {
        session.stop_waiting();
        checked = kAllowed;
        session.resume_input();
    }
}

void Interception::send_signal() { session.worker.route_cancel(session, cancel_key, terminates); }

} // namespace pgbalancer
