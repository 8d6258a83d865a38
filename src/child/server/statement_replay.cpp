#include "child/server/statement_replay.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "common/text.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <fmt/core.h>
#include <string>
#include <utility>

namespace pgbalancer {

namespace {

// True if $n in this kind of statement is a parameter of the statement itself. In PREPARE, for example, it is not.
bool takes_parameters(StatementKind kind) {
    switch (kind) {
    case StatementKind::read:
    case StatementKind::write:
    case StatementKind::explain:
    case StatementKind::declare_cursor:
    case StatementKind::call: return true;
    default: return false;
    }
}

// `shape` selects the parameter types (PreparedStatement::types_for()).
void send_parse(ServerConnection &server, std::string_view name, const PreparedStatementRef &statement, Purpose purpose,
                uint32_t note, uint64_t shape = 0) {
    const std::string &types = statement->types_for(shape);
    const std::string_view text(statement->text().c_str(), statement->text().size() + 1); // may be megabytes long
    const char nul = '\0';
    char head[kHeaderBytes] = {'P'};
    write_u32(head + 1, static_cast<uint32_t>(4 + name.size() + 1 + text.size() + types.size()));
    for (const std::string_view part : {{head, sizeof head}, name, {&nul, 1}, text, std::string_view(types)}) {
        server.send_copy(part);
    }
    server.expect(Reply::parse, purpose, note);
}

void send_close(ServerConnection &server, std::string_view name, Purpose purpose, uint32_t note) {
    std::string message;
    MessageWriter(message).begin('C').u8('S').string(name).end();
    server.send_copy(message);
    server.expect(Reply::close, purpose, note);
}

// Returns a query that is fetched in two halves. The first half sets each of kLiteralSettings to its entry in `values`.
// The second half restores the present values, which the server has read before the first row. All changes are local to
// the transaction, so the client's own SET and SET LOCAL keep their effect.
std::string literal_settings_query(std::string_view values) {
    std::string names;
    std::string former;
    std::string present;
    for (const std::string_view name : kLiteralSettings) {
        const std::string_view comma = names.empty() ? "" : ", ";
        names += fmt::format("{}'{}'", comma, name);
        former += quote_literal(take_until(values, '\0')) + ", ";
        present += fmt::format("{}pg_catalog.current_setting('{}')", comma, name);
    }
    return fmt::format("SELECT pg_catalog.set_config(n, v, true) FROM ROWS FROM (pg_catalog.unnest(ARRAY[{0}, {0}]), "
                       "pg_catalog.unnest(ARRAY[{1}{2}])) s(n, v)",
                       names, former, present);
}

// Like send_parse(), for a statement that the client has prepared earlier. If the session has changed its settings
// since, a portal sets the former values for this Parse only. That needs no round trip, and works inside a batch.
void send_parse_again(ServerConnection &server, std::string_view name, const ClientStatement &known, Purpose purpose,
                      uint32_t note, bool with_former_settings) {
    if (!with_former_settings) {
        send_parse(server, name, known.statement, purpose, note, known.shape);
        return;
    }
    constexpr std::string_view kName = "_pgb_literals";
    std::string before;
    MessageWriter w(before);
    w.begin('C').u8('S').string(kName).end(); // an error may have skipped the last Close
    w.begin('P').string(kName).string(literal_settings_query(known.statement->literal_settings())).u16(0).end();
    w.begin('B').string(kName).string(kName).u16(0).u16(0).u16(0).end();
    w.begin('E').string(kName).u32(std::size(kLiteralSettings)).end();
    server.send_copy(before);
    for (const Reply reply : {Reply::close, Reply::parse, Reply::bind, Reply::execute}) {
        server.expect(reply, Purpose::literals);
    }
    send_parse(server, name, known.statement, purpose, note, known.shape);
    std::string after;
    MessageWriter(after).begin('E').string(kName).u32(0).end();
    MessageWriter(after).begin('C').u8('P').string(kName).end();
    server.send_copy(after);
    server.expect(Reply::execute, Purpose::literals);
    server.expect(Reply::close, Purpose::literals);
    send_close(server, kName, Purpose::literals, 0);
}

ReplyNote note_about(const PreparedStatementRef &statement, std::string_view client_name = {}) {
    ReplyNote note;
    note.statement = statement;
    note.name = client_name;
    return note;
}

// Sends Close for a statement that was already removed from the server connection's list.
void evict(ServerConnection &server, const PreparedStatementRef &statement, uint32_t version) {
    ReplyNote note = note_about(statement);
    note.version = version;
    send_close(server, statement->server_name(), Purpose::evict, server.add_note(std::move(note)));
}

void make_room(ServerConnection &server) {
    for (auto oldest = server.statements().evict(); oldest.statement; oldest = server.statements().evict()) {
        evict(server, oldest.statement, oldest.version);
    }
}

// Adds a client's or pgbalancer's statement to the server connection's list. Returns the note for its Parse.
uint32_t add_statement(ServerConnection &server, const PreparedStatementRef &statement, uint32_t version) {
    const uint32_t number = server.add_note(note_about(statement));
    server.statements().add(statement, version, number, server.batch());
    return number;
}

// Sends Describe for pgbalancer's own use. With Purpose::prepare, the answer becomes the shape of the client's
// statement.
void send_describe(ServerConnection &server, std::string_view client_name, const PreparedStatementRef &statement,
                   Purpose purpose) {
    ReplyNote note = note_about(statement, client_name);
    note.unnamed = client_name.empty();
    std::string message;
    MessageWriter(message).begin('D').u8('S').string(note.unnamed ? "" : statement->server_name()).end();
    server.send_copy(message);
    server.expect(Reply::describe_statement, purpose, server.add_note(std::move(note)));
}

} // namespace

bool is_analyzed(const Classification &what) { return what.runs_query || takes_parameters(what.kind); }

bool depends_on_catalog(const PreparedStatement &statement) {
    const Classification &what = statement.statement()->what();
    return is_analyzed(what) || what.kind == StatementKind::unknown;
}

void send_execute(ServerConnection &server, std::string_view name, std::optional<std::string_view> parameter) {
    std::string messages;
    MessageWriter w(messages);
    w.begin('B').string("").string(name).u16(0).u16(parameter ? 1 : 0);
    if (parameter) {
        w.u32(static_cast<uint32_t>(parameter->size())).bytes(*parameter);
    }
    w.u16(0).end();
    w.begin('E').string("").u32(0).end();
    server.send_copy(messages);
}

void send_unnamed(ServerConnection &server, std::string_view text, std::optional<std::string_view> parameter) {
    std::string parse;
    MessageWriter(parse).begin('P').string("").string(text).u16(0).end();
    server.send_copy(parse);
    send_execute(server, {}, parameter);
    server.set_unnamed({.exists = true, .statement = {}});
}

void run_unnamed(ServerConnection &server, std::string_view text, Purpose purpose,
                 std::optional<std::string_view> parameter) {
    send_unnamed(server, text, parameter);
    for (const Reply reply : {Reply::parse, Reply::bind, Reply::execute}) {
        server.expect(reply, purpose);
    }
}

void run_prepared(ServerConnection &server, const PreparedStatementRef &statement, Purpose purpose) {
    if (server.statements().touch(*statement) == nullptr) {
        make_room(server);
        send_parse(server, statement->server_name(), statement, purpose,
                   add_statement(server, statement, statement->version()));
    }
    send_execute(server, statement->server_name());
    server.expect(Reply::bind, purpose);
    server.expect(Reply::execute, purpose);
}

void force_error(ServerConnection &server, std::string_view sqlstate, std::string_view message, std::string_view detail,
                 std::string_view hint) {
    ReplyNote note;
    append_error(note.substitute, "ERROR", sqlstate, message, detail, hint);
    std::string bind;
    MessageWriter(bind).begin('B').string("").string(kNoStatement).u16(0).u16(0).u16(0).end();
    server.send_copy(bind);
    server.expect(Reply::bind, Purpose::client, server.add_note(std::move(note)));
}

ClientStatement *StatementReplay::find(std::string_view name, bool &wait) {
    if (name.empty()) {
        wait = server_.unnamed_undecided();
        return wait ? nullptr : &client_.unnamed();
    }
    NamedStatement *named = client_.find_named(name);
    if (named == nullptr) {
        return nullptr;
    }
    wait = (named->undecided != 0 && named->batch != server_.batch()) || is_undecided(*named->statement);
    return wait || (named->undecided != 0 && named->closed) ? nullptr : named;
}

// True if the statement's existence on the server connection depends on an earlier, unanswered batch.
bool StatementReplay::is_undecided(const PreparedStatement &statement) const {
    const auto *there = server_.statements().touch(statement);
    return there != nullptr && there->undecided != 0 && there->batch != server_.batch();
}

// -- Forwarding the client's Parse and Close messages.

StatementReplay::Parsed StatementReplay::parse_unnamed(const PreparedStatementRef &statement,
                                                       std::string_view message) {
    const uint32_t note = server_.change_unnamed(client_.unnamed(), {true, statement, statement->version()});
    client_.unnamed() = ClientStatement(statement);
    server_.expect(Reply::parse, Purpose::client, note);
    server_.send(message);
    return Parsed::sent;
}

StatementReplay::Parsed StatementReplay::parse_named(std::string_view name, const PreparedStatementRef &statement,
                                                     std::string_view message) {
    bool wait = false;
    const ClientStatement *old = find(name, wait);
    if (wait || is_undecided(*statement)) {
        return Parsed::waits;
    }
    NamedStatement named(name, statement);
    named.batch = server_.batch();
    ReplyNote note = note_about(statement, name);
    if (client_.real_names() && !name.starts_with(kServerStatementPrefix) && (old == nullptr || old->has_client_name)) {
        uint32_t number = 0;
        if (old == nullptr) {
            note.statement = {};
            number = server_.add_note(std::move(note));
            named.undecided = number;
            named.has_client_name = true;
            client_.define(std::move(named));
        }
        server_.expect(Reply::parse, Purpose::client, number);
        server_.send(message);
        return Parsed::pins_session;
    }
    if (old != nullptr) {
        // Parse the text first: an error in the statement takes precedence over the duplicate name.
        send_parse(server_, kNoStatement, statement, Purpose::prepare, 0);
        send_close(server_, kNoStatement, Purpose::evict, 0);
        force_error(server_, "42P05", fmt::format("prepared statement \"{}\" already exists", name));
        return Parsed::refused;
    }
    if (const auto *there = server_.statements().touch(*statement)) {
        // Parse the statement again, as the client asked: the objects that it refers to may have changed.
        const uint32_t version = there->version;
        server_.statements().remove(*statement);
        evict(server_, statement, version);
    } else {
        make_room(server_);
        server_.pool().count_prepared(&PoolCountersShm::server_parses);
    }
    named.undecided = server_.add_note(std::move(note));
    server_.statements().add(statement, named.version, named.undecided, named.batch);
    send_parse(server_, statement->server_name(), statement, Purpose::client, named.undecided);
    client_.define(std::move(named));
    return Parsed::sent;
}

void StatementReplay::record_shape(std::string_view name) {
    const ClientStatement *known = client_.find(name);
    if (known != nullptr && known->statement && known->shape == 0 && !known->has_client_name &&
        depends_on_catalog(*known->statement)) {
        send_describe(server_, name, known->statement, Purpose::prepare);
    }
}

void StatementReplay::close(std::string_view name, bool exists, std::string_view message) {
    NamedStatement *named = exists ? client_.find_named(name) : nullptr;
    if (named != nullptr && !named->has_client_name) {
        ReplyNote note = note_about(named->statement, name);
        note.shape = named->shape;
        note.version = named->version;
        named->closed = true;
        named->undecided = server_.add_note(std::move(note));
        named->batch = server_.batch();
        server_.expect_locally(Reply::close_locally, named->undecided);
        return;
    }
    uint32_t note = 0;
    if (named != nullptr) {
        client_.remove(name);
    } else if (name.empty()) {
        note = drop_unnamed();
    } else if (name.starts_with(kServerStatementPrefix)) {
        server_.expect_locally(Reply::close_locally, 0);
        return;
    }
    server_.expect(Reply::close, Purpose::client, note);
    server_.send(message);
}

// -- Work needed before a client's message is forwarded.

StatementReplay::Ready StatementReplay::prepare(std::string_view name, ClientStatement &known) {
    if (known.has_client_name) {
        return Ready::yes;
    }
    const uint64_t parse_context = here_.other_parse_context(*known.statement, *server_.settings());
    LeaseStatements::OnServer there;
    bool just_parsed = false;
    if (name.empty()) {
        const Unnamed &last = server_.unnamed();
        there = {.exists = last.statement == known.statement, .version = last.version, .shape = last.shape};
    } else if (const auto *prepared = server_.statements().touch(*known.statement)) {
        there = {.exists = true, .version = prepared->version_for(parse_context), .shape = prepared->shape};
        just_parsed = prepared->undecided != 0;
        if (known.shape == 0 && !just_parsed && depends_on_catalog(*known.statement)) {
            there.version = 0; // this use fixes the types, so they must be the current ones
        }
    }
    const LeaseStatements::Need need = here_.need_of(known, there);
    if (need == LeaseStatements::Need::parse_and_compare && !name.empty() && there.shape != 0 &&
        there.shape != known.shape && separate(known)) {
        return prepare(name, known);
    }
    const Ready ready = need == LeaseStatements::Need::nothing ? Ready::yes : make_ready(name, known, need, there);
    if (known.shape == 0 && !name.empty() && !just_parsed) {
        record_shape(name); // pgbalancer has answered the client's Parse itself
    }
    if (parse_context != 0 && !name.empty() && is_analyzed(known.statement->statement()->what())) {
        server_.statements().reserve(*known.statement, parse_context);
    }
    return ready;
}

// Sessions that prepared a text before and after a migration can need different parameter types. They would replace
// each other's statement at every use, so this session gets a statement that declares its types. Returns true if it
// did.
bool StatementReplay::separate(ClientStatement &known) {
    if (known.types() == known.statement->types()) {
        return false;
    }
    Worker &worker = server_.worker();
    PreparedStatementRef typed = worker.prepared().with_types(*known.statement, known.types(), worker.statements());
    if (is_undecided(*typed)) {
        return false;
    }
    known.version = typed->version();
    known.statement = std::move(typed);
    return true;
}

StatementReplay::Ready StatementReplay::make_ready(std::string_view name, const ClientStatement &known,
                                                   LeaseStatements::Need need, LeaseStatements::OnServer there) {
    using Need = LeaseStatements::Need;
    const bool unnamed = name.empty();
    const PreparedStatementRef &statement = known.statement;
    if (need == Need::refusal) {
        force_error(server_, "0A000", kResultTypeHasChanged);
        return Ready::refused;
    }
    const bool serves_once = unnamed && here_.other_parse_context(*statement, *server_.settings()) != 0;
    const uint32_t version = serves_once ? 0 : here_.version_of(known);
    const bool with_former_settings = server_.session()->needs_former_settings(*statement);
    uint32_t note = 0;
    if (unnamed) {
        note = server_.change_unnamed(known, {true, statement, version});
    } else {
        if (there.exists) {
            server_.statements().remove(*statement);
            evict(server_, statement, there.version);
        } else {
            make_room(server_);
            server_.pool().count_prepared(&PoolCountersShm::server_parses);
        }
        note = add_statement(server_, statement, version);
    }
    send_parse_again(server_, unnamed ? std::string_view() : statement->server_name(), known,
                     need == Need::parse ? Purpose::prepare : Purpose::compare, note, with_former_settings);
    if (need == Need::parse) {
        return Ready::yes;
    }
    send_describe(server_, name, statement, Purpose::compare);
    server_.send_flush();
    here_.note_compared(*statement);
    return Ready::comparing;
}

bool StatementReplay::hide(std::string_view name) {
    if (name.starts_with(kServerStatementPrefix)) {
        force_error(server_, "26000", fmt::format("prepared statement \"{}\" does not exist", name));
        return true;
    }
    if (name.empty() && server_.unnamed().exists && !client_.unnamed().has_client_name) {
        send_close(server_, {}, Purpose::evict, server_.change_unnamed(client_.unnamed(), {}));
    }
    return false;
}

bool StatementReplay::refuse_parameters(std::string_view name, const PreparedStatement &statement,
                                        std::string_view values, const LexRules &rules) {
    if (server_.transaction_status() != 'E' || statement.statement()->is_long()) {
        return false;
    }
    FieldReader fields(values);
    (void)fields.bytes(size_t{2} * fields.u16()); // skip the format codes
    const uint32_t given = fields.u16();
    const uint32_t typed = FieldReader(statement.types()).u16();
    const uint32_t in_text = parameter_count(statement.text(), rules);
    const uint32_t wanted = std::max(typed, in_text);
    if (!fields.ok() || given == wanted || (in_text > 0 && !takes_parameters(statement.statement()->what().kind))) {
        return false;
    }
    force_error(server_, "08P01",
                fmt::format("bind message supplies {} parameters, but prepared statement \"{}\" requires {}", given,
                            name, wanted));
    return true;
}

uint32_t StatementReplay::drop_unnamed() {
    if (server_.surely_no_unnamed(client_.unnamed())) {
        return 0;
    }
    const uint32_t note = server_.change_unnamed(client_.unnamed(), {});
    client_.remove({});
    return note;
}

void StatementReplay::drop_begin_portal() {
    if (!std::exchange(here_.begin_portal, false)) {
        return;
    }
    std::string message;
    MessageWriter(message).begin('C').u8('P').string("").end();
    server_.send_copy(message);
    server_.expect(Reply::close, Purpose::begin);
}

StatementReplay::Made StatementReplay::materialise(const Classification &what) {
    Made made;
    const auto make = [&](NamedStatement &named) {
        if (!named.has_client_name && !named.closed) {
            ReplyNote note = note_about({}, named.name);
            note.materialise = true;
            send_parse_again(server_, named.name, named, Purpose::prepare, server_.add_note(std::move(note)),
                             server_.session()->needs_former_settings(*named.statement));
            named.has_client_name = true;
            made.any = true;
            made.pins_session |= !only_deallocates(what); // DEALLOCATE removes it; see settle_traces()
        }
    };
    if (here_.deallocating) {
        made.pins_session = true; // the previous DEALLOCATE was skipped
        here_.deallocating.reset();
    }
    if (only_deallocates(what) || what.kind == StatementKind::execute || what.kind == StatementKind::explain ||
        what.kind == StatementKind::prepare) {
        if (NamedStatement *named = client_.find_named(what.name)) {
            make(*named);
            if (only_deallocates(what)) {
                here_.deallocating = std::make_unique<std::string>(what.name);
                made.any = true;
            }
            return made;
        }
        if (what.kind != StatementKind::explain) {
            return made;
        }
    }
    // A statement that can see all prepared statements must see the client's and no others.
    close_shared_statements(server_);
    for (NamedStatement &named : client_.named()) {
        make(named);
    }
    return made;
}

void close_shared_statements(ServerConnection &server) {
    for (auto shared = server.statements().take_any(); shared.statement; shared = server.statements().take_any()) {
        evict(server, shared.statement, shared.version);
    }
}

} // namespace pgbalancer
