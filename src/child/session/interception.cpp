#include "child/pool/pool.h"
#include "child/protocol/batch_reader.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/lone_statement.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/sequences.h"
#include "common/number_text.h"
#include "sql/about_clients.h"

namespace pgbalancer {

namespace {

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

bool read_bind(FieldReader &fields, LoneStatement &lone) {
    lone.portal = fields.string();
    const std::string_view name = fields.string();
    if ((!lone.messages.empty() && name != lone.name) || !read_format(fields, lone.binary_parameter)) {
        return false;
    }
    const uint16_t count = fields.u16();
    if (count == 1) {
        lone.parameter = fields.bytes(fields.u32()); // NULL has the length -1, which makes `fields` fail
    }
    return count <= 1 && read_format(fields, lone.binary_result);
}

// Reads one message. Returns its letter for LoneStatement::messages, or 0 if the message does not fit the statement.
char read_message(char type, FieldReader &fields, LoneStatement &lone) {
    const bool bound = lone.messages.find('B') != std::string::npos;
    switch (type) {
    case 'P':
        lone.name = fields.string();
        (void)fields.bytes(fields.rest().size()); // the caller has set text and types already
        return lone.messages.empty() ? 'P' : '\0';
    case 'B': return !bound && read_bind(fields, lone) ? 'B' : '\0';
    case 'D':
        if (static_cast<char>(fields.u8()) != (bound ? 'P' : 'S') ||
            fields.string() != (bound ? lone.portal : lone.name)) {
            return '\0';
        }
        return bound ? 'd' : 'D';
    case 'E': {
        const bool same = fields.string() == lone.portal;
        lone.most_rows = fields.u32();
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

} // namespace

LoneStatement::Read LoneStatement::read_batch(std::string_view data) {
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

std::optional<uint32_t> LoneStatement::integer_parameter(bool cast) const {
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

void LoneStatement::append_preamble(std::string &out, std::string_view column) const {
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

void LoneStatement::append_true(std::string &out) const {
    MessageWriter(out).begin('D').u16(1).u32(1).u8(binary_result ? 1 : 't').end();
    if (most_rows == 1) {
        MessageWriter(out).begin('s').end(); // PortalSuspended: at the row limit, a server does not look for more rows
    } else {
        append_command_complete(out, "SELECT 1");
    }
}

// PART
// statements that are about other clients of pgbalancer.
//
// The server does not know those clients. session_signals.cpp and session_database_use.cpp implement the statements.
// This file has what both need: waiting, asking the server whether the user has the privilege, and answering in the
// server's place. Step::next means that the statement goes to the server like any other.

Session::Step Session::intercept_query(std::string_view text) {
    LoneStatement lone;
    lone.text = text;
    return intercept(lone);
}

Session::Step Session::intercept_batch(const PreparedStatementRef &statement, std::string_view data, size_t &taken) {
    LoneStatement lone;
    lone.text = statement->text();
    lone.types = statement->types();
    const LoneStatement::Read read = lone.read_batch(data);
    if (read != LoneStatement::Read::whole) {
        return read == LoneStatement::Read::incomplete && !intake_.is_cut() ? Step::wait : Step::next;
    }
    const bool parses = lone.messages.starts_with('P');
    if (parses && statements_.find_named(lone.name) != nullptr) {
        return Step::next; // the statement name is in use, so the Parse fails in the usual way
    }
    const Step step = intercept(lone);
    if (step == Step::done) {
        if (parses) {
            statements_.define({lone.name, statement});
        }
        taken = lone.bytes;
    }
    return step;
}

Session::Step Session::intercept(const LoneStatement &lone) {
    Step step = Step::next;
    if (!virtual_.failed() && !destination_.is_read() && !destination_.is_chosen()) {
        if (const auto signal = read_backend_signal(lone.text)) {
            step = intercept_signal(lone, *signal);
        } else if (const auto command = read_database_command(lone.text)) {
            step = intercept_database_command(lone, *command);
        }
    }
    if (step != Step::wait) {
        interception_.reset();
    }
    return step;
}

// Returns the state saved for this statement, or a new state if the statement is handled for the first time.
Interception &Session::interception_of(const LoneStatement &lone) {
    const std::hash<std::string_view> hash;
    const uint64_t subject = hash(lone.text) ^ hash(lone.parameter.value_or(""));
    if (!interception_ || interception_->subject != subject) {
        interception_ = std::make_unique<Interception>();
        interception_->subject = subject;
        interception_->since_ms = worker_.now_ms();
    }
    return *interception_;
}

// Returns nullopt if all earlier messages are answered and pgbalancer may answer the statement. Otherwise returns the
// step to take instead. `column` is as in answer_lone().
std::optional<Session::Step> Session::hinders_answer(const LoneStatement &lone, std::string_view column) {
    if (awaits_answers()) {
        return Step::wait;
    }
    if (const std::optional<Error> failure = interception_of(lone).failure) {
        return answer_lone(lone, column, &*failure);
    }
    if (lease_.exchange.take_cancel()) {
        const Error cancelled{"canceling statement due to user request", "57014"};
        return answer_lone(lone, column, &cancelled);
    }
    if (server_ == nullptr) {
        return std::nullopt;
    }
    // Outside a transaction block the check would commit what has been run since the last Sync.
    const bool would_commit = server_->open_batch() && server_->transaction_status() == 'I' &&
                              lease_.footprint.sent() != 0 &&
                              !lease_.footprint.has_sent(sent_kind(StatementKind::begin));
    return would_commit || server_answers_own() ? std::optional(Step::next) : std::nullopt;
}

// Runs `sql`, which returns one row of booleans. The statement is handled again when the Interception has the result.
Session::Step Session::check_at_server(const std::string &sql) {
    if (ensure_server()) {
        server_->send_internal_query(sql, Purpose::check);
        worker_.to_servers().flush();
        intake_.await(Wait::exchange);
    }
    return Step::wait;
}

void Session::on_check(const std::string *answer, const Error &error) {
    if (interception_ && answer != nullptr) {
        std::erase(interception_->checked.emplace(*answer), kNextColumn);
    } else if (interception_) {
        interception_->failure = error;
    }
    resume(Wait::exchange);
}

Session::Step Session::pause(std::chrono::milliseconds time) {
    interception_->timer.arm<&Session::end_pause>(worker_.loop(), time, this);
    intake_.await(Wait::exchange);
    return Step::wait;
}

void Session::end_pause() {
    // If replies are pending, the server connection was replaced during the pause. Its answer resumes the session.
    if (server_ == nullptr || server_->expected().empty()) {
        resume(Wait::exchange);
    }
}

// Answers the statement with true in `column`, or with `error`. `column` is empty for a statement without rows.
Session::Step Session::answer_lone(const LoneStatement &lone, std::string_view column, const Error *error,
                                   std::string_view detail) {
    std::string out;
    lone.append_preamble(out, column);
    if (error == nullptr) {
        lone.append_true(out);
    }
    if (lone.is_query) {
        statements_.remove({});
    }
    if (server_ == nullptr) {
        if (error != nullptr) {
            bump(worker_.counters().errors);
            append_error(out, "ERROR", error->sqlstate, error->message, detail);
            virtual_.note_failure();
            discarding_ = !lone.is_query;
        }
        if (lone.is_query) {
            end_answer(out, virtual_.status());
        }
        reply(out);
        return Step::done;
    }
    // The server's ReadyForQuery ends the answer, so the server must know of the transaction and of its failure.
    reply(out);
    open_deferred_transaction();
    if (error != nullptr) {
        force_error(*server_, error->sqlstate, error->message, detail);
    }
    if (lone.is_query) {
        server_->send_sync();
        server_->expect(Reply::sync);
    }
    return Step::done;
}

// PART
// pg_cancel_backend() and pg_terminate_backend() with a process id that pgbalancer has made up for
// a client.
//
// No server process has that id. The session asks the server whether its user may signal the target's role. The signal
// is then routed like a cancel request, and the statement is answered when the signal has arrived.

namespace {

using Signal = Interception::Signal;

// How long check_signal() waits for a server connection when the role may signal the target anyway.
constexpr std::chrono::milliseconds kLongestWaitToCheck{1000};

// Answers to signal_question().
constexpr std::string_view kAllowed = "tt";
constexpr std::string_view kRoleDenied = "tf";

// Builds the query for whether the user may call the function and signal `role` (manual: Server Signaling Functions).
std::string signal_question(bool terminates, std::string_view role) {
    const std::string function = terminates ? "2096" : "2171"; // function OIDs from pg_proc.dat
    return "SELECT pg_catalog.has_function_privilege(" + function + R"sql(::pg_catalog.oid, 'EXECUTE'),
  EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) CURRENT_USER AND rolsuper)
  OR EXISTS (SELECT FROM pg_catalog.pg_roles WHERE NOT rolsuper
    AND (pg_catalog.pg_has_role(oid, 'USAGE') OR pg_catalog.pg_has_role('pg_signal_backend', 'USAGE'))
    AND rolname OPERATOR(pg_catalog.=) )sql" +
           unconverted_literal(role) + ")";
}

} // namespace

Session::Step Session::intercept_signal(const LoneStatement &lone, const BackendSignal &signal) {
    const std::optional<uint32_t> pid = signal.pid ? signal.pid : lone.integer_parameter(signal.cast);
    if (!pid || *pid < kLowestOwnPid || (signal.pid && lone.parameter)) {
        return Step::next;
    }
    if (const auto step = hinders_answer(lone, signal.column)) {
        return *step;
    }
    Interception &state = interception_of(lone);
    if (state.signal == Signal::done) {
        return answer_lone(lone, signal.column, nullptr);
    }
    const auto target = worker_.shared().find_client(*pid);
    if (!target) {
        // The target may be moving between workers, so look again. If it is still missing, the server answers.
        return std::exchange(state.looked_twice, true) ? Step::next : pause(kHandoverTime);
    }
    if (!state.checked) {
        return check_signal(signal, target->info.server_user.view());
    }
    if (*state.checked == kRoleDenied) {
        const Error denied{signal.terminates ? "permission denied to terminate process"
                                             : "permission denied to cancel query",
                           "42501"};
        return answer_lone(lone, signal.column, &denied);
    }
    if (*state.checked != kAllowed) {
        return Step::next; // the user may not call the function; the server reports that error
    }
    if (target->cancel_key == registration_.cancel_key() && !signal.terminates) {
        const Error cancelled{"canceling statement due to user request", "57014"};
        return answer_lone(lone, signal.column, &cancelled);
    }
    state.cancel_key = target->cancel_key;
    state.terminates = signal.terminates;
    // Send the signal from a timer, because it may resume another session of this worker, or end this session.
    state.timer.arm<&Session::send_signal>(worker_.loop(), std::chrono::microseconds(0), this);
    intake_.await(Wait::exchange);
    return Step::wait;
}

// Checks the privilege on the server. Applications cancel slow statements, which may hold all server connections. A
// role may always signal itself, and a superuser any role, so these skip the check if it would have to wait.
Session::Step Session::check_signal(const BackendSignal &signal, std::string_view role) {
    const bool may_anyway = role == pool_->user() || settings_.was_told("is_superuser", "on");
    if (server_ == nullptr && may_anyway && !settings_.has_role()) {
        const bool all_taken =
            worker_.counters().active_connections.load(std::memory_order_relaxed) >= worker_.shared().sizes().max_pool;
        if (all_taken || worker_.pools().bars(worker_.pools().primary())) {
            interception_->checked = kAllowed;
            return pause({});
        }
        if (!interception_->timer.pending()) {
            interception_->timer.arm<&Session::stop_waiting_to_check>(worker_.loop(), kLongestWaitToCheck, this);
        }
    }
    return check_at_server(signal_question(signal.terminates, role));
}

void Session::stop_waiting_to_check() {
    if (is_open() && waiting()) {
        worker_.pools().withdraw(*this);
        interception_->checked = kAllowed;
        resume(Wait::lease);
    }
}

void Session::send_signal() {
    if (is_open()) {
        interception_->signal = Signal::sent;
        worker_.route_cancel(*this, interception_->cancel_key, interception_->terminates);
    }
}

void Session::on_signal_done() {
    if (!interception_ || interception_->signal != Signal::sent) {
        return;
    }
    if (intake_.waits_for(Wait::exchange)) {
        interception_->signal = Signal::done;
        end_pause();
    } else {
        interception_->signal = Signal::unsent; // the server connection was lost, and perhaps the statement with it
    }
}

// PART
// DROP DATABASE, and other statements that need a database without sessions.
//
// The server sees only pooled connections, which pgbalancer closes for such a statement. So pgbalancer counts the
// database's clients itself. Like PostgreSQL, it gives them five seconds to disconnect, and then refuses the statement.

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
