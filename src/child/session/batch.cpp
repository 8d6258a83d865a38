// batch.cpp: the messages of the extended protocol. A *batch* is all messages up to a Sync.
//
// Parse and Bind take the same steps as a Query (statement.cpp). The client's statement names exist only in the
// session; StatementReplay replaces them with pgbalancer's names on the way to the server.
#include "child/reads/row_limits.h"
#include "child/server/statement_replay.h"
#include "child/session/local_resets.h"
#include "child/session/serving_worker.h"

#include <fmt/core.h>

#include <algorithm>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// The portal name and statement name of a Bind must end within this many bytes.
constexpr size_t kMaxNamesBytes = 8192;

// Returns PostgreSQL's error text for a malformed Close message, or an empty string if the message is valid.
std::string close_message_error(std::string_view body) {
    if (body.empty()) {
        return "no data left in message";
    }
    const size_t end = find_nul(body, 1);
    if (end == std::string_view::npos) {
        return "invalid string in message";
    }
    if (end + 1 != body.size()) {
        return "invalid message format";
    }
    if (body[0] != 'S' && body[0] != 'P') {
        return fmt::format("invalid CLOSE message subtype {}", unsigned{static_cast<unsigned char>(body[0])});
    }
    return {};
}

// Whether `statement` is an SQL EXECUTE of a statement that the client has prepared through the protocol.
bool executes_prepared(const PreparedStatement &statement, ClientStatements &prepared) {
    const Classification &what = statement.statement()->what();
    return what.kind == StatementKind::execute && prepared.find_named(what.name) != nullptr;
}

// What a statement of a batch may do, as far as that must be known before a server connection is leased for it.
struct StatementNeeds {
    uint32_t effects = 0;
    uint32_t moves = kPinSequence; // effects for access(); an unknown statement may read or advance a sequence
    ResetCheck reset = ResetCheck::ok;
};

struct BindMessage {
    MessageHeader header;
    std::string_view data; // the message, and whatever the client has sent after it
    std::string_view portal;
    std::string_view name;
    std::string_view values; // the rest of the body, as far as it has arrived

    // The offset in the message of the NUL that ends the statement name.
    size_t name_end() const { return kHeaderBytes + portal.size() + 1 + name.size(); }
};

// Works out what a statement needs from its server connection. `data` and `end` are as in check_reset_in_batch().
StatementNeeds needs_of(Session &session, const PreparedStatement &statement, std::string_view data, size_t end) {
    const StatementRef &what = statement.statement();
    const uint32_t effects = effects_of(session, what);
    session.sequences.note_reading(session, effects);
    return {.effects = effects,
            .moves = with_hidden_sequence_use(what, effects),
            .reset = (effects & (kResets | kResetsInside)) == 0
                         ? ResetCheck::ok
                         : check_reset_in_batch(session, what, effects, statement.text(), data, end)};
}

// Handles the Parse of a statement about other clients or about prepared statements. `data` begins with the Parse.
[[gnu::cold]] Step on_rare_parse(Session &session, const PreparedStatementRef &statement, uint32_t effects,
                                 std::string_view data) {
    if ((effects & kAboutClients) != 0) {
        size_t taken = 0;
        const Step step = intercept_batch(session, statement, data, taken);
        if (step == Step::done) {
            // Skip Bind and Execute, answered too.
            session.buffer.stream(taken - read_header(data.data()).total(), false);
        }
        if (step != Step::next) {
            return step;
        }
    }
    // Before an EXECUTE, wait for earlier replies, which decide whether the named statement exists.
    return executes_prepared(*statement, session.statements) && awaits_answers(session) ? Step::wait : Step::next;
}

// A number that changes when pgbalancer sees DDL. It is never 0.
uint16_t ddl_mark(const Session &session) {
    return static_cast<uint16_t>(session.worker.shared().ddl_generation().load() % UINT16_MAX + 1);
}

// Answers a lone Parse and Sync without a server, if all server connections are taken. Otherwise a program like pgbench
// would deadlock: its one thread waits for this answer while its other clients' transactions hold all connections.
// The less is known about the statement, the longer the Parse first waits for a connection.
bool on_local_parse(Session &session, std::string_view name, const PreparedStatementRef &statement,
                    std::string_view next) {
    constexpr uint16_t kWaitForTypesMs = 200;
    constexpr uint16_t kWaitForErrorsMs = 1000;
    uint16_t &wait_ms = session.this_lease.parse_wait_ms;
    const int64_t waited_ms = std::exchange(wait_ms, 0) != 0 ? session.worker.now_ms() - session.waiting_since_ms() : 0;
    if (session.server() != nullptr || session.transaction.failed() || name.empty() ||
        name.starts_with(kServerStatementPrefix) || !next.starts_with(std::string_view("S\0\0\0\4", kHeaderBytes)) ||
        session.statements.find_named(name) != nullptr) {
        return false;
    }
    if (!session.worker.pools().is_full(*session.pool())) {
        wait_ms = kWaitForTypesMs; // the connection that is being opened may go to another session
        return false;
    }
    if (waited_ms < kWaitForErrorsMs && !session.worker.pools().is_prepared_in(*session.pool(), *statement)) {
        wait_ms = kWaitForErrorsMs; // after that, the first use reports the statement's errors
        return false;
    }
    // PostgreSQL fixes the statement's types now, so they must be known from after the last DDL that concerns it.
    NamedStatement named(name, statement);
    if (depends_on_catalog(*statement)) {
        const CatalogFacts &facts = current_facts(session);
        const CatalogVersionShm &version = session.database().version;
        const int64_t defined_us =
            facts.loaded() ? statement->statement()->tables(facts).defined_us : version.changed_us.load();
        named.shape = session.worker.pools().shape_since(*session.pool(), *statement,
                                                         std::max(defined_us, version.any_table_us.load()));
        if (named.shape == 0 && waited_ms < kWaitForTypesMs) {
            wait_ms = kWaitForTypesMs; // after that, the first use fixes the types instead
            return false;
        }
        named.borrowed_at = ddl_mark(session);
    }
    session.statements.define(std::move(named));
    session.reply({kParseComplete, sizeof kParseComplete});
    return true;
}

// Whether the client parses a statement for later use, and does not describe it itself. `next` follows the Parse. An
// unnamed statement that is bound at once is hardly ever used again, and describing it would slow every query down.
bool is_kept_undescribed(std::string_view name, std::string_view next) {
    if (name.empty() && next.starts_with('B')) {
        return false;
    }
    BatchReader reader(next);
    return reader.next() != BatchReader::Step::message || reader.type() != 'D' || !reader.body().starts_with('S') ||
           until_nul(reader.body().substr(1)) != name;
}

[[gnu::always_inline]] inline size_t send_bind(Session &session, const BindMessage &bind) {
    session.this_lease.statements.begin_portal = session.this_lease.statements.begin_portal && !bind.portal.empty();
    session.server()->expect(Reply::bind);
    return start_streaming(session, bind.header, bind.data, true);
}

// Handles a Bind of a statement name that the client has not defined, or whose text pgbalancer does not know.
size_t bind_unknown(Session &session, const BindMessage &bind) {
    if (replay_for(session).hide(bind.name)) {
        return start_streaming(session, bind.header, bind.data, false);
    }
    note_unknown_statement(session, sent_kind(StatementKind::unknown) | kSentHiddenEnd);
    bump(count_route(session).others);
    return send_bind(session, bind);
}

// Returns CallTime::at_once if the messages after the Bind show that its portal runs before any other statement.
CallTime run_time_of(const BindMessage &bind) {
    BatchReader reader(bind.data.substr(std::min(bind.data.size(), bind.header.total())));
    while (reader.next() == BatchReader::Step::message) {
        if (reader.type() != 'D') {
            return reader.type() == 'E' && until_nul(reader.body()) == bind.portal ? CallTime::at_once
                                                                                   : CallTime::later;
        }
    }
    return CallTime::later;
}

// Returns the statement with saved sequence values in place of currval() and lastval(), or nullopt if nothing changes.
std::optional<ClientStatement> with_sequence_values(Session &session, const ClientStatement &asking, CallTime runs) {
    const std::string text =
        session.sequences.substitute(session, asking.statement->statement(), asking.statement->text(), runs);
    if (text.empty()) {
        return {};
    }
    ClientStatement other(intern_statement(session, text, asking.types(), &*asking.statement));
    other.shape = asking.shape;
    return other;
}

[[gnu::always_inline]] inline size_t send_bind_renamed(Session &session, const BindMessage &bind,
                                                       std::string_view server_name) {
    ServerConnection &server = *session.server();
    session.this_lease.statements.begin_portal = session.this_lease.statements.begin_portal && !bind.portal.empty();
    server.expect(Reply::bind, Purpose::client, server.add_bound(bind.name));
    char head[kHeaderBytes] = {'B'};
    write_u32(head + 1, static_cast<uint32_t>(bind.header.length - bind.name.size() + server_name.size()));
    server.send_copy({head, sizeof head});
    server.send_copy(bind.data.substr(kHeaderBytes, bind.portal.size() + 1));
    server.send_copy(server_name);
    const size_t n = std::min(bind.data.size(), bind.header.total());
    server.send(bind.data.substr(bind.name_end(), n - bind.name_end()));
    session.buffer.stream(bind.header.total() - n, true);
    return n;
}

[[gnu::always_inline]] inline size_t bind_known(Session &session, const BindMessage &bind, ClientStatement &named,
                                                const StatementNeeds &next) {
    if (next.reset == ResetCheck::refuse) {
        refuse_reset(session);
        return start_streaming(session, bind.header, bind.data, false);
    }
    if (replay_for(session).refuse_parameters(bind.name, *named.statement, bind.values, session.settings.lex_rules())) {
        return start_streaming(session, bind.header, bind.data, false);
    }
    std::optional<ClientStatement> answer = session.sequences.can_substitute(next.effects)
                                                ? with_sequence_values(session, named, run_time_of(bind))
                                                : std::nullopt;
    ClientStatement &used = answer ? *answer : named;
    switch (replay_for(session).prepare(answer ? "numbers" : bind.name, used)) {
    case StatementReplay::Ready::yes: break;
    case StatementReplay::Ready::comparing: session.await(Wait::own_query); return 0;
    case StatementReplay::Ready::refused: return start_streaming(session, bind.header, bind.data, false);
    }
    const PreparedStatement &statement = *used.statement;
    switch (session.sequences.access(session, next.effects, statement.statement(), statement.text())) {
    case SequenceAccess::own:
    case SequenceAccess::ahead: break;
    case SequenceAccess::wait: return 0;
    case SequenceAccess::foreign:
        force_error(*session.server(), "55000", "lastval is not yet defined in this session");
        return start_streaming(session, bind.header, bind.data, false);
    }
    note_effects(session, statement.statement(), next.effects, statement.text(), bind.values);
    if (session.this_lease.reads_in_block) {
        session.transaction.local_settings()->note_bind(session, statement.statement(), statement.text(), used.types(),
                                                        bind.values);
    }
    if (session.this_lease.pending) {
        session.this_lease.pending->named.note_bind(bind.portal, (next.effects & (kSetsSetting | kResets)) != 0);
    }
    session.this_lease.traces.note_bound(bind.portal, statement.statement()->what().kind);
    count_statement_sent(session, statement.statement(), statement.text());
    const bool has_clients_name = (bind.name.empty() && !answer) || used.has_client_name;
    return has_clients_name ? send_bind(session, bind) : send_bind_renamed(session, bind, statement.server_name());
}

// Makes the session wait, and returns true, while an unanswered SQL command may still remove prepared statements.
bool deallocation_under_way(Session &session) {
    return (session.this_lease.traces.may(kDeallocatesAll) || session.this_lease.statements.deallocating) &&
           awaits_answers(session);
}

// Returns the client's statement of this name, or null. Sets `wait` if the result depends on outstanding replies.
ClientStatement *statement_named(Session &session, std::string_view name, bool &wait) {
    if (deallocation_under_way(session)) {
        wait = true;
        return nullptr;
    }
    ClientStatement *known =
        session.server() == nullptr ? session.statements.find(name) : replay_for(session).find(name, wait);
    if (wait) {
        session.await(Wait::outcome);
    }
    // A borrowed shape may be older than DDL that bypassed pgbalancer, so it counts only if DDL has followed the Parse.
    if (known != nullptr && known->borrowed_at != 0 && std::exchange(known->borrowed_at, 0) == ddl_mark(session)) {
        known->shape = 0;
    }
    return known;
}

// Whether the server may be about to ask for COPY data. It ignores a Sync during the COPY, but answers that Sync if the
// COPY fails first, and no reply tells which has happened. So on_sync() waits, and sends no Sync during a COPY.
bool may_begin_copy_in(const Session &session) {
    const ExpectationQueue &owed = session.server()->expected();
    return session.last_statement() && session.last_statement()->what().kind == StatementKind::copy_from &&
           !owed.empty() && (owed.back().reply == Reply::execute || owed.back().reply == Reply::query);
}

int32_t row_limit_of(std::string_view execute, std::string_view portal) {
    return static_cast<int32_t>(
        FieldReader(execute.substr(std::min(execute.size(), kHeaderBytes + portal.size() + 1))).u32());
}

bool describe_statement(Session &session, std::string_view name, std::string_view message) {
    ServerConnection &server = *session.server();
    bool wait = false;
    ClientStatement *named = statement_named(session, name, wait);
    if (wait) {
        return false;
    }
    if (named == nullptr || !named->statement) {
        if (!replay_for(session).hide(name)) {
            server.expect(Reply::describe_statement);
            server.send(message);
        }
        return true;
    }
    keep_for_rerun(session, name);
    switch (replay_for(session).prepare(name, *named)) {
    case StatementReplay::Ready::yes: break;
    case StatementReplay::Ready::comparing: session.await(Wait::own_query); return false;
    case StatementReplay::Ready::refused: return true;
    }
    ReplyNote note;
    note.name = name;
    note.statement = named->statement;
    note.unnamed = name.empty();
    server.expect(Reply::describe_statement, Purpose::client, server.add_note(std::move(note)));
    if (name.empty() || named->has_client_name) {
        server.send(message);
        return true;
    }
    std::string renamed;
    MessageWriter(renamed).begin('D').u8('S').string(named->statement->server_name()).end();
    server.send_copy(renamed);
    return true;
}

} // namespace

StatementReplay replay_for(Session &session) {
    return {*session.server(), session.statements, session.this_lease.statements};
}

PreparedStatementRef intern_statement(Session &session, std::string_view text, std::string_view types,
                                      const PreparedStatement *original) {
    if (const LocalSettings *local = session.transaction.local_settings()) {
        local->apply_parse_context(session);
    }
    const PreparedStatementTable::Context context{
        .settings = session.this_lease.statements.parse_context(*session.settings.now()),
        .rules = original != nullptr ? original->rules() : session.settings.lex_rules(),
        .catalog_generation = session.worker.shared().ddl_generation().load(std::memory_order_acquire),
        .now_ms = session.worker.turn_ms(),
        .literal_settings = original != nullptr ? original->literal_settings() : literal_settings_of(session),
        .likely = session.statements.last_scanned() ? session.statements.last_scanned()
                                                    : session.statements.unnamed().statement};
    if (text.size() > kLongestRead) [[unlikely]] {
        return intern_long_statement(session, text, types, context);
    }
    return session.worker.prepared().intern(text, types, context, session.worker.statements());
}

// Prepares the statements that this SQL refers to under the client's own names, so that the server finds them.
void prepare_by_client_names(Session &session, const Classification &what) {
    if (!only_deallocates(what) && (session.unpinned() & kPinnedByUnknown) != 0) {
        return; // the names would stay on a connection that the session does not keep
    }
    // In a failed transaction a Parse would fail, and with it a Query that begins with ROLLBACK.
    if (session.server()->transaction_status() != 'E') {
        const StatementReplay::Made made = replay_for(session).materialise(what);
        session.this_lease.barrier = session.this_lease.barrier || made.any;
        session.this_lease.traces.add(made.pins_session ? kPinSession : kNoEffect);
    }
    if (!only_deallocates(what)) {
        session.statements.use_real_names();
    }
}

bool on_parse(Session &session, std::string_view message, std::string_view data) {
    FieldReader fields(message.substr(kHeaderBytes));
    const std::string_view name = fields.string();
    const std::string_view text = fields.string();
    PreparedStatementRef statement;
    StatementNeeds next;
    if (fields.ok() && (session.server() == nullptr || !session.server()->skipping())) {
        statement = intern_statement(session, text, fields.rest());
        session.note_statement(statement->statement());
        if (statement->statement()->what().pooler_setting &&
            is_option_command(session, *statement->statement(), text)) {
            if (const Step step = session.options.on_parse(session, name, statement); step != Step::next) {
                return step == Step::done;
            }
        }
        if ((statement->statement()->what().effects & kMayUnpin) != 0) [[unlikely]] {
            if (const std::optional<size_t> taken = answer_reset_batch(session, data)) {
                session.buffer.stream(*taken - std::min(*taken, message.size()), false); // skips the other messages
                return *taken != 0;
            }
        }
        next = needs_of(session, *statement, data, message.size());
        if (next.reset == ResetCheck::wait) { // ResetCheck::refuse is no error here; a later Bind is refused
            return false;
        }
        if ((next.effects & (kNamesPrepared | kAboutClients)) != 0) {
            if (const Step step = on_rare_parse(session, statement, next.effects, data); step != Step::next) {
                return step == Step::done;
            }
        } else if (on_local_parse(session, name, statement, data.substr(message.size()))) {
            return true;
        }
    }
    if (!ensure_server_for_batch(session, data)) {
        return false;
    }
    if (session.server()->skipping()) {
        session.server()->send(message);
        return true;
    }
    const SequenceAccess sequences = session.sequences.access(
        session, next.moves | kOpaque, statement ? statement->statement() : StatementRef(), text, data);
    if (sequences != SequenceAccess::own && !session.sequences.restore_for_batch(session, sequences, data)) {
        return false; // wait for sequence values, which later statements of the batch may read
    }
    open_deferred_transaction(session);
    if (!fields.ok()) {
        session.server()->expect(Reply::parse); // the Parse is malformed; the server reports the error
        session.server()->send(message);
        return true;
    }
    keep_for_rerun(session, name);
    if (!name.empty() && deallocation_under_way(session)) {
        return false;
    }
    if ((next.effects & kNamesPrepared) != 0 && executes_prepared(*statement, session.statements)) {
        // The server finds the columns of EXECUTE while it parses.
        prepare_by_client_names(session, statement->statement()->what());
    }
    if (session.worker.config().log_min_duration_statement.count() >= 0) { // a Parse can wait for a lock, too
        memory_of(*session.server()).log.note_sent(session, statement->statement(), text);
    }
    switch (replay_for(session).parse(name, statement, message)) {
    case StatementReplay::Parsed::sent:
        if (is_kept_undescribed(name, data.substr(message.size()))) {
            replay_for(session).record_shape(name);
        }
        break;
    case StatementReplay::Parsed::refused:
        log_client(LogLevel::error, session, fmt::format("prepared statement '{}' was already prepared", name));
        break;
    case StatementReplay::Parsed::waits: session.await(Wait::outcome); return false;
    case StatementReplay::Parsed::pins_session: session.this_lease.traces.add(kPinSession); break;
    }
    if (!name.empty()) {
        session.pool()->count_prepared(&PoolCountersShm::client_parses);
    }
    return true;
}

// Usually only the portal and statement names of a Bind are examined; the values pass through.
size_t on_bind(Session &session, MessageHeader header, std::string_view data) {
    const std::string_view body = data.substr(kHeaderBytes, header.body());
    const size_t portal_end = find_nul(body);
    const size_t name_end = portal_end == std::string_view::npos ? portal_end : find_nul(body, portal_end + 1);
    if (name_end == std::string_view::npos) {
        if (data.size() >= header.total() || body.size() > kMaxNamesBytes) {
            session.end({"08P01", "invalid message format"});
        }
        return 0;
    }
    if (portal_end == 0) {
        session.transaction.close_portal();
    }
    if (may_answer_here(session)) {
        if (const auto taken = on_command_batch(session, data)) {
            return *taken;
        }
    }
    const BindMessage bind{.header = header,
                           .data = data,
                           .portal = body.substr(0, portal_end),
                           .name = body.substr(portal_end + 1, name_end - portal_end - 1),
                           .values = body.substr(name_end + 1)};
    bool undecided = false;
    ClientStatement *named = statement_named(session, bind.name, undecided);
    if (undecided) {
        return 0;
    }
    if (session.options.in_use()) {
        if (const Step step = session.options.on_bind(session, bind.portal, bind.name); step != Step::next) {
            return step == Step::wait ? 0 : start_streaming(session, header, data, false);
        }
    }
    const PreparedStatement *statement = named != nullptr && named->statement ? &*named->statement : nullptr;
    if (statement != nullptr) {
        session.note_statement(statement->statement());
    } else {
        session.note_statement({});
    }
    StatementNeeds next;
    if (statement != nullptr && (session.server() == nullptr || !session.server()->skipping())) {
        if ((statement->statement()->what().effects & kMayUnpin) != 0) [[unlikely]] {
            if (const std::optional<size_t> taken = answer_reset_batch(session, data)) {
                return *taken;
            }
        }
        next = needs_of(session, *statement, data, header.total());
        // A parameter may have the name for set_config().
        const bool lacks_values =
            (next.effects & (kSetsSetting | kSetsLocally)) != 0 && data.size() < header.total() && is_buffered(header);
        if (next.reset == ResetCheck::wait || lacks_values) {
            return 0;
        }
        if ((next.effects & (kNamesPrepared | kAboutClients)) != 0) {
            size_t taken = 0;
            if (((next.effects & kNamesPrepared) != 0 && awaits_answers(session)) ||
                ((next.effects & kAboutClients) != 0 &&
                 intercept_batch(session, named->statement, data, taken) != Step::next)) {
                return taken;
            }
            if (statement->statement()->what().kind == StatementKind::deallocate && !server_must_answer(session)) {
                if (const auto answered = on_command_batch(session, data)) {
                    return *answered;
                }
            }
        }
    }
    if (!ensure_server_for_batch(session, data)) {
        return 0;
    }
    if (session.server()->skipping()) {
        return start_streaming(session, header, data, true);
    }
    const SequenceAccess sequences = session.sequences.access(
        session, next.moves | kOpaque, statement != nullptr ? statement->statement() : StatementRef(),
        statement != nullptr ? statement->text() : std::string_view(), data);
    if (sequences != SequenceAccess::own && !session.sequences.restore_for_batch(session, sequences, data)) {
        return 0; // wait for sequence values, as in on_parse()
    }
    open_deferred_transaction(session);
    if (statement != nullptr && statement->statement()->what().repeatable_statements != 0 &&
        session.worker.schema_changes().before_sending(session, statement->statement()->what(), data) == Step::wait) {
        return 0;
    }
    const size_t taken = statement != nullptr ? bind_known(session, bind, *named, next) : bind_unknown(session, bind);
    if (!bind.name.empty() && taken != 0) { // a Bind that waits is handled again
        session.pool()->count_prepared(&PoolCountersShm::binds);
    }
    return taken;
}

bool on_describe(Session &session, std::string_view message, std::string_view data) {
    const std::string_view body = message.substr(kHeaderBytes);
    const std::string_view name = body.empty() ? body : until_nul(body.substr(1));
    if (session.options.in_use() && !body.empty()) {
        if (const Step step = session.options.on_describe(session, body[0], name); step != Step::next) {
            return step == Step::done;
        }
    }
    if (!ensure_server_for_batch(session, data)) {
        return false;
    }
    if (session.server()->skipping()) {
        session.server()->send(message);
        return true;
    }
    open_deferred_transaction(session);
    if (!body.empty() && body[0] == 'S') {
        return describe_statement(session, name, message);
    }
    replay_for(session).drop_begin_portal();
    session.server()->expect(Reply::describe_portal);
    session.server()->send(message);
    return true;
}

bool on_execute(Session &session, std::string_view message) {
    const std::string_view portal = until_nul(message.substr(kHeaderBytes));
    if (session.options.in_use()) {
        if (const Step step = session.options.on_execute(session, portal); step != Step::next) {
            return step == Step::done;
        }
    }
    if (session.transaction.rest_of_result() != nullptr && portal.empty()) [[unlikely]] {
        if (const Step step = continue_result(session, row_limit_of(message, portal)); step != Step::next) {
            return step == Step::done;
        }
    }
    if (!ensure_server(session)) {
        return false;
    }
    if (!session.server()->skipping()) {
        open_deferred_transaction(session);
        replay_for(session).drop_begin_portal();
        session.this_lease.traces.note_executed(portal);
        session.this_lease.changes.note_sent(session);
        if (session.this_lease.pending) {
            session.this_lease.pending->named.note_execute(portal);
        }
        session.server()->expect(Reply::execute);
    }
    session.server()->send(message);
    if (session.node_choice.is_read() && row_limit_of(message, portal) != 0) {
        guard_row_limit(session, portal);
    }
    return true;
}

bool on_close(Session &session, std::string_view message) {
    const std::string_view body = message.substr(kHeaderBytes);
    const bool of_statement = !body.empty() && body[0] == 'S';
    const std::string_view name = body.empty() ? body : until_nul(body.substr(1));
    if (session.server() != nullptr && session.server()->skipping()) {
        session.server()->send(message);
        return true;
    }
    if (const std::string wrong = close_message_error(body); !wrong.empty()) {
        session.errors.fail_message(session, "08P01", wrong);
        return true;
    }
    if (!of_statement && name.empty()) {
        session.transaction.close_portal();
    }
    bool wait = false;
    const bool exists = of_statement && !name.empty() && statement_named(session, name, wait) != nullptr;
    if (wait) {
        return false;
    }
    if (session.server() == nullptr) {
        // Without a server connection, the client has no portals, and its statements exist only in the session.
        if (of_statement) {
            session.statements.remove(name);
        }
        session.reply({kCloseComplete, sizeof kCloseComplete});
        return true;
    }
    open_deferred_transaction(session);
    if (of_statement) {
        keep_for_rerun(session, name);
        replay_for(session).close(name, exists, message);
    } else {
        session.server()->expect(Reply::close);
        session.server()->send(message);
    }
    return true;
}

// Whether on_sync() waits for a COPY to begin, and the client has sent CopyData behind that Sync.
bool has_pipelined_copy_data(const Session &session) {
    return session.server() != nullptr && may_begin_copy_in(session) && session.buffer.size() > kHeaderBytes &&
           session.buffer.kept()[kHeaderBytes] == 'd';
}

bool on_sync(Session &session, std::string_view message) {
    if (session.server() == nullptr) {
        if (message.size() != kHeaderBytes) {
            // A malformed Sync still ends the batch.
            session.errors.fail_message(session, "08P01", "invalid message format");
        }
        if (session.options.in_use() && session.transaction.none()) {
            session.options.end_transaction(session, !session.errors.skips_to_sync());
        }
        session.errors.skip_to_sync(false);
        std::string out;
        if (session.transaction.lost_batch()) {
            append_loss(session, out, session.transaction.refuse());
        }
        send_answer(session, std::move(out), session.transaction.status());
        return true;
    }
    session.errors.skip_to_sync(false); // the wait of a pinned session may have failed
    if (may_begin_copy_in(session) && awaits_answers(session)) {
        return false;
    }
    if (!session.server()->copying_in()) {
        session.server()->send(message);
        if (RouteReport *report = session.options.report()) {
            report->note_reason(route_reason(session));
        }
        session.server()->stop_skipping();
        session.server()->expect(Reply::sync);
        keep_route(session); // the next batch stays on this connection
        await_barrier(session);
    }
    return true;
}

bool on_flush(Session &session, std::string_view message) {
    if (message.size() != kHeaderBytes &&
        (session.server() == nullptr || !(session.server()->skipping() || session.server()->copying_in()))) {
        session.errors.fail_message(session, "08P01", "invalid message format");
        return true;
    }
    if (session.node_choice.is_read() && session.node_choice.left() == message.size()) {
        flush_read(session);
    } else if (session.server() != nullptr) {
        session.server()->send(message);
        session.server()->deliver_local_replies();
    }
    return true;
}

// Whether the session uses its connection only for a batch without Sync that has prepared, described or closed
// statements, and is fully answered. asyncpg's prepare() leaves such a batch open for as long as the client is idle.
bool has_only_prepared(const Session &session) {
    const ServerConnection *server = session.server();
    return server != nullptr && (server->open_batch() || session.pins() == kNotPinned) && !server->has_portal() &&
           server->expected().empty() && server->transaction_status() == 'I' && session.transaction.none() &&
           session.buffer.can_proceed() && session.buffer.empty() && session.buffer.rest() == 0 &&
           !session.node_choice.is_read() && !session.options.has_open_changes();
}

// Ends such a batch on the server, so that the lease can end. Nothing has run, so the Sync commits nothing. The client
// gets no ReadyForQuery; its batch goes on with the next message, perhaps on another connection.
void end_preparing_batch(Session &session) {
    if (session.server()->skipping()) {
        session.server()->stop_skipping();
        session.errors.skip_to_sync(true);
    }
    run_own_query(session, {}, [](Session &same, OwnAnswer &) {
        same.end_wait(Wait::own_query);
        same.this_lease.own_query.set_goal(OwnQuery::Goal::unpin);
        if (same.relay('I')) {
            release_ready(same);
            deliver_cancel(same);
        } else {
            (void)same.this_lease.own_query.release(); // an earlier request of the pipeline needs a probe
        }
    });
}

} // namespace pgbalancer
