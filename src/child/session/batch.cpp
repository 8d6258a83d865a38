// batch.cpp: the messages of the extended protocol: Parse, Bind, Describe, Execute and Close.
// The client's statement names are replaced by pgbalancer's names on the way to the server.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "sql/parameter_count.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// The portal name and statement name of a Bind must end within this many bytes.
constexpr size_t kMaxNamesBytes = 8192;

// Returns PostgreSQL's error text for a malformed Close message, or an empty string if the message is valid.
std::string flaw_in_close(std::string_view body) {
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
        return "invalid CLOSE message subtype " + std::to_string(static_cast<unsigned char>(body[0]));
    }
    return {};
}

// Whether `statement` is an SQL EXECUTE of a statement that the client has prepared through the protocol.
bool executes_prepared(const PreparedStatement &statement, ClientStatements &prepared) {
    const Classification &what = statement.statement()->what();
    return what.kind == StatementKind::execute && prepared.find_named(what.name) != nullptr;
}

} // namespace

// What a statement of a batch may do, as far as that must be known before a server connection is leased for it.
struct Session::Foreseen {
    uint32_t effects = 0;
    uint32_t moves = kPinSequence; // effects for own_sequences(); an unknown statement may read or advance a sequence
    Birth birth = Birth::right;
};

// Works out what a statement needs from its server connection. `data` and `end` are as in birth_in_batch().
Session::Foreseen Session::foresee(const PreparedStatement &statement, std::string_view data, size_t end) {
    const StatementRef &what = statement.statement();
    const uint32_t effects = effects_of(what);
    note_question(effects);
    return {.effects = effects,
            .moves = hidden_moves(what, effects),
            .birth = birth_in_batch(what, effects, statement.text(), data, end)};
}

bool Session::on_parse(std::string_view message, std::string_view data) {
    FieldReader fields(message.substr(kHeaderBytes));
    const std::string_view name = fields.string();
    const std::string_view text = fields.string();
    PreparedStatementRef statement;
    Foreseen next;
    if (fields.ok() && (server_ == nullptr || !server_->skipping())) {
        statement = intern(text, fields.rest());
        if (statement->statement()->what().pooler_setting && concerns_own(*statement->statement(), text)) {
            if (const Step step = on_own_parse(name, statement); step != Step::next) {
                return step == Step::done;
            }
        }
        next = foresee(*statement, data, message.size());
        if (next.birth == Birth::wait) { // Birth::wrong is no error here; a later Bind is refused
            return false;
        }
        if ((next.effects & (kNamesPrepared | kAboutClients)) != 0) {
            if (const Step step = on_rare_parse(statement, next.effects, data); step != Step::next) {
                return step == Step::done;
            }
        } else if (on_local_parse(name, statement, data.substr(message.size()))) {
            return true;
        }
    }
    if (!ensure_server_for_batch(data)) {
        return false;
    }
    if (server_->skipping()) {
        server_->send(message);
        return true;
    }
    const Sequences sequences =
        own_sequences(next.moves | kOpaque, statement ? statement->statement() : StatementRef(), text);
    if (sequences != Sequences::own && !has_numbers_for_batch(sequences, data.substr(message.size()))) {
        return false; // wait for sequence values, which later statements of the batch may read
    }
    open_deferred_transaction();
    if (!fields.ok()) {
        server_->expect(Reply::parse); // the Parse is malformed; the server reports the error
        server_->send(message);
        return true;
    }
    keep_for_rerun(name);
    if (!name.empty() && deallocation_under_way()) {
        return false;
    }
    if ((next.effects & kNamesPrepared) != 0 && executes_prepared(*statement, statements_)) {
        name_prepared(statement->statement()->what()); // the server finds the columns of EXECUTE while it parses
    }
    switch (preparing().parse(name, statement, message)) {
    case Preparing::Parsed::sent: break;
    case Preparing::Parsed::waits: intake_.await(Wait::outcome); return false;
    case Preparing::Parsed::to_stay: lease_.footprint.add(kPinSession); break;
    }
    return true;
}

// Handles the Parse of a statement about other clients or about prepared statements. `data` begins with the Parse.
Session::Step Session::on_rare_parse(const PreparedStatementRef &statement, uint32_t effects, std::string_view data) {
    if ((effects & kAboutClients) != 0) {
        size_t taken = 0;
        const Step step = intercept_batch(statement, data, taken);
        if (step == Step::done) {
            intake_.stream(taken - read_header(data.data()).total(), false); // skip Bind and Execute, answered too
        }
        if (step != Step::next) {
            return step;
        }
    }
    // Before an EXECUTE, wait for earlier replies, which decide whether the named statement exists.
    return executes_prepared(*statement, statements_) && awaits_answers() ? Step::wait : Step::next;
}

// Answers a lone Parse and Sync without a server, if all server connections are taken and a server has accepted the
// statement before. Otherwise a program like pgbench would deadlock: its one thread waits for this answer while its
// other clients' transactions hold all connections.
bool Session::on_local_parse(std::string_view name, const PreparedStatementRef &statement, std::string_view next) {
    if (server_ != nullptr || virtual_.failed() || name.empty() || name.starts_with(kServerStatementPrefix) ||
        !next.starts_with(std::string_view("S\0\0\0\4", kHeaderBytes)) || statements_.find_named(name) != nullptr ||
        !worker_.pools().is_prepared_where_all_are_taken(*pool_, *statement)) {
        return false;
    }
    statements_.define({name, statement});
    reply({kParseComplete, sizeof kParseComplete});
    return true;
}

// Waits until the server's description of a statement is compared with the one that the client saw. The message is then
// handled again.
void Session::await_comparison() {
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

// -- Bind. Only the portal and statement names are examined; the values pass through.

struct Session::BindMessage {
    MessageHeader header;
    std::string_view data; // the message, and whatever the client has sent after it
    std::string_view portal;
    std::string_view name;
    std::string_view values; // the rest of the body, as far as it has arrived

    // The offset in the message of the NUL that ends the statement name.
    size_t name_end() const { return kHeaderBytes + portal.size() + 1 + name.size(); }
};

size_t Session::on_bind(MessageHeader header, std::string_view data) {
    const std::string_view body = data.substr(kHeaderBytes, header.body());
    const size_t portal_end = find_nul(body);
    const size_t name_end = portal_end == std::string_view::npos ? portal_end : find_nul(body, portal_end + 1);
    if (name_end == std::string_view::npos) {
        if (data.size() >= header.total() || body.size() > kMaxNamesBytes) {
            protocol_violation("invalid message format");
        }
        return 0;
    }
    if (may_answer_here()) {
        if (const auto taken = on_command_batch(data)) {
            return *taken;
        }
    }
    const BindMessage bind{.header = header,
                           .data = data,
                           .portal = body.substr(0, portal_end),
                           .name = body.substr(portal_end + 1, name_end - portal_end - 1),
                           .values = body.substr(name_end + 1)};
    bool undecided = false;
    const ClientStatement *named = statement_named(bind.name, undecided);
    if (undecided) {
        return 0;
    }
    if (own_) {
        if (const Step step = on_own_bind(bind.portal, bind.name); step != Step::next) {
            return step == Step::wait ? 0 : start_streaming(header, data, false);
        }
    }
    const PreparedStatement *statement = named != nullptr && named->statement ? &*named->statement : nullptr;
    Foreseen next;
    if (statement != nullptr && (server_ == nullptr || !server_->skipping())) {
        next = foresee(*statement, data, header.total());
        if (next.birth == Birth::wait) {
            return 0;
        }
        if ((next.effects & (kNamesPrepared | kAboutClients)) != 0) {
            size_t taken = 0;
            if (((next.effects & kNamesPrepared) != 0 && awaits_answers()) ||
                ((next.effects & kAboutClients) != 0 && intercept_batch(named->statement, data, taken) != Step::next)) {
                return taken;
            }
        }
    }
    if (!ensure_server_for_batch(data)) {
        return 0;
    }
    if (server_->skipping()) {
        return start_streaming(header, data, true);
    }
    const Sequences sequences =
        own_sequences(next.moves | kOpaque, statement != nullptr ? statement->statement() : StatementRef(),
                      statement != nullptr ? statement->text() : std::string_view());
    if (sequences != Sequences::own &&
        !has_numbers_for_batch(sequences, data.substr(std::min(data.size(), header.total())))) {
        return 0; // wait for sequence values, as in on_parse()
    }
    open_deferred_transaction();
    return statement != nullptr ? bind_known(bind, *named, next) : bind_unknown(bind);
}

// Handles a Bind of a statement name that the client has not defined, or whose text pgbalancer does not know.
size_t Session::bind_unknown(const BindMessage &bind) {
    if (preparing().hide(bind.name)) {
        return start_streaming(bind.header, bind.data, false);
    }
    note_unknown_statement(sent_kind(StatementKind::unknown) | kSentHiddenEnd);
    count_unread_sent();
    return send_bind(bind);
}

[[gnu::always_inline]] inline size_t Session::bind_known(const BindMessage &bind, const ClientStatement &named,
                                                         const Foreseen &next) {
    if (next.birth == Birth::wrong) {
        refuse_reset();
        return start_streaming(bind.header, bind.data, false);
    }
    if (preparing().refuse_parameters(bind.name, *named.statement, bind.values, lex_rules())) {
        return start_streaming(bind.header, bind.data, false);
    }
    const std::optional<ClientStatement> answer = may_be_answered(next.effects) ? with_numbers(named) : std::nullopt;
    const ClientStatement &used = answer ? *answer : named;
    switch (preparing().prepare(answer ? "numbers" : bind.name, used)) {
    case Preparing::Ready::yes: break;
    case Preparing::Ready::comparing: await_comparison(); return 0;
    case Preparing::Ready::refused: return start_streaming(bind.header, bind.data, false);
    }
    const PreparedStatement &statement = *used.statement;
    switch (own_sequences(next.effects, statement.statement(), statement.text())) {
    case Sequences::own:
    case Sequences::ahead: break;
    case Sequences::wait: return 0;
    case Sequences::foreign:
        force_error(*server_, "55000", "lastval is not yet defined in this session");
        return start_streaming(bind.header, bind.data, false);
    }
    note_effects(statement.statement(), next.effects, statement.text());
    lease_.footprint.note_bound(bind.portal, statement.statement()->what().kind);
    count_statement_sent(statement.statement(), statement.text());
    const bool has_clients_name = (bind.name.empty() && !answer) || used.materialised;
    return has_clients_name ? send_bind(bind) : send_bind_renamed(bind, statement.server_name());
}

// Returns the statement with saved sequence values in place of currval() and lastval(), or nullopt if nothing changes.
std::optional<ClientStatement> Session::with_numbers(const ClientStatement &asking) {
    const std::string text = answered(asking.statement->statement(), asking.statement->text());
    if (text.empty()) {
        return {};
    }
    ClientStatement other(intern(text, asking.statement->types()));
    other.shape = asking.shape;
    return other;
}

[[gnu::always_inline]] inline size_t Session::send_bind(const BindMessage &bind) {
    lease_.statements.begin_portal = lease_.statements.begin_portal && !bind.portal.empty();
    server_->expect(Reply::bind);
    return start_streaming(bind.header, bind.data, true);
}

[[gnu::always_inline]] inline size_t Session::send_bind_renamed(const BindMessage &bind, std::string_view server_name) {
    lease_.statements.begin_portal = lease_.statements.begin_portal && !bind.portal.empty();
    server_->expect(Reply::bind, Purpose::client, server_->add_bound(bind.name));
    char head[kHeaderBytes] = {'B'};
    write_u32(head + 1, static_cast<uint32_t>(bind.header.length - bind.name.size() + server_name.size()));
    server_->send_copy({head, sizeof head});
    server_->send_copy(bind.data.substr(kHeaderBytes, bind.portal.size() + 1));
    server_->send_copy(server_name);
    const size_t n = std::min(bind.data.size(), bind.header.total());
    server_->send(bind.data.substr(bind.name_end(), n - bind.name_end()));
    intake_.stream(bind.header.total() - n, true);
    return n;
}

// -- Describe, Execute, Close

bool Session::on_describe(std::string_view message, std::string_view data) {
    const std::string_view body = message.substr(kHeaderBytes);
    const std::string_view name = body.empty() ? body : until_nul(body.substr(1));
    if (own_ && !body.empty()) {
        if (const Step step = on_own_describe(body[0], name); step != Step::next) {
            return step == Step::done;
        }
    }
    if (!ensure_server_for_batch(data)) {
        return false;
    }
    if (server_->skipping()) {
        server_->send(message);
        return true;
    }
    open_deferred_transaction();
    if (!body.empty() && body[0] == 'S') {
        return describe_statement(name, message);
    }
    preparing().drop_begin_portal();
    server_->expect(Reply::describe_portal);
    server_->send(message);
    return true;
}

bool Session::describe_statement(std::string_view name, std::string_view message) {
    bool wait = false;
    const ClientStatement *named = statement_named(name, wait);
    if (wait) {
        return false;
    }
    if (named == nullptr || !named->statement) {
        if (!preparing().hide(name)) {
            server_->expect(Reply::describe_statement);
            server_->send(message);
        }
        return true;
    }
    keep_for_rerun(name);
    switch (preparing().prepare(name, *named)) {
    case Preparing::Ready::yes: break;
    case Preparing::Ready::comparing: await_comparison(); return false;
    case Preparing::Ready::refused: return true;
    }
    Note note;
    note.name = name;
    note.statement = named->statement;
    note.unnamed = name.empty();
    server_->expect(Reply::describe_statement, Purpose::client, server_->add_note(std::move(note)));
    if (name.empty() || named->materialised) {
        server_->send(message);
        return true;
    }
    std::string renamed;
    MessageWriter(renamed).begin('D').u8('S').string(named->statement->server_name()).end();
    server_->send_copy(renamed);
    return true;
}

bool Session::on_execute(std::string_view message) {
    const std::string_view portal = until_nul(message.substr(kHeaderBytes));
    if (own_) {
        if (const Step step = on_own_execute(portal); step != Step::next) {
            return step == Step::done;
        }
    }
    if (!ensure_server()) {
        return false;
    }
    if (!server_->skipping()) {
        open_deferred_transaction();
        preparing().drop_begin_portal();
        lease_.footprint.note_executed(portal);
        server_->expect(Reply::execute);
    }
    server_->send(message);
    return true;
}

bool Session::on_close(std::string_view message) {
    const std::string_view body = message.substr(kHeaderBytes);
    const bool of_statement = !body.empty() && body[0] == 'S';
    const std::string_view name = body.empty() ? body : until_nul(body.substr(1));
    if (server_ != nullptr && server_->skipping()) {
        server_->send(message);
        return true;
    }
    if (const std::string wrong = flaw_in_close(body); !wrong.empty()) {
        refuse_message(wrong);
        return true;
    }
    bool wait = false;
    const bool exists = of_statement && !name.empty() && statement_named(name, wait) != nullptr;
    if (wait) {
        return false;
    }
    if (server_ == nullptr) {
        // Without a server connection, the client has no portals, and its statements exist only in the session.
        if (of_statement) {
            statements_.remove(name);
        }
        reply({kCloseComplete, sizeof kCloseComplete});
        return true;
    }
    open_deferred_transaction();
    if (of_statement) {
        keep_for_rerun(name);
        preparing().close(name, exists, message);
    } else {
        server_->expect(Reply::close);
        server_->send(message);
    }
    return true;
}

// -- Batches that the client leaves incomplete.

// Replies are outstanding that the server may keep back until a Sync comes.
bool Session::in_open_batch() const {
    return intake_.may_go_on() && server_ != nullptr && !mid_message() && !server_->expected().empty() &&
           !server_->ends_by_itself() && !server_->copying_in();
}

// Sends Flush once. The replies show whether the server is still working on the batch, or waits for the client.
void Session::flush_open_batch() {
    if (!server_->asked_to_flush()) {
        server_->note_flush();
        (void)on_flush({kFlush, sizeof kFlush});
        worker_.to_servers().flush();
        worker_.to_clients().flush();
    }
}

// Whether complete messages are buffered because the first of them cannot be handled without the end of the batch.
bool Session::awaits_rest_of_batch() const {
    return intake_.may_go_on() && !intake_.is_cut() && intake_.rest() == 0 && intake_.size() >= kHeaderBytes &&
           intake_.size() >= read_header(intake_.kept().data()).total();
}

// Handles an incomplete batch without looking ahead. PostgreSQL sends an error, a notice or CopyInResponse without a
// Sync or Flush, and the client may be waiting for that.
void Session::go_on_with_part() {
    intake_.cut();
    process_buffered();
    update_interest();
}

// PART
// interning a client's prepared statements and finding them by name. The client's names exist
// only in the session.

PreparedStatementRef Session::intern(std::string_view text, std::string_view types) {
    const PreparedStatementTable::Context context{.settings = lease_.statements.meaning(*settings_.now()),
                                                  .rules = lex_rules(),
                                                  .catalog_generation =
                                                      worker_.shared().ddl_generation().load(std::memory_order_acquire),
                                                  .now_ms = worker_.now_ms(),
                                                  .likely = ahead_ ? ahead_ : statements_.unnamed().statement};
    return worker_.prepared().intern(text, types, context, worker_.statements());
}

// Makes the session wait, and returns true, while an unanswered SQL command may still remove prepared statements.
bool Session::deallocation_under_way() {
    return (lease_.footprint.may(kDeallocatesAll) || lease_.statements.deallocating) && awaits_answers();
}

bool Session::awaits_answers() {
    if (server_ == nullptr) {
        return false;
    }
    server_->deliver_local_replies();
    if (server_->expected().empty() || server_->copying_in()) {
        return false;
    }
    server_->send_flush();
    intake_.await(Wait::outcome);
    return true;
}

// Returns the client's statement of this name, or null. Sets `wait` if the result depends on outstanding replies.
ClientStatement *Session::statement_named(std::string_view name, bool &wait) {
    if (deallocation_under_way()) {
        wait = true;
        return nullptr;
    }
    if (server_ == nullptr) {
        return statements_.find(name);
    }
    ClientStatement *known = preparing().find(name, wait);
    if (wait) {
        intake_.await(Wait::outcome);
    }
    return known;
}

} // namespace pgbalancer
