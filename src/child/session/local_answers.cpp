#include "child/session/local_answers.h"

#include "child/server/statement_replay.h"
#include "child/session/serving_worker.h"
#include "child/show/pooler_commands.h"
#include "child/state/statement_text.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int kMaxMessages = 6; // Parse, Describe, Bind, Describe, Execute, Sync
constexpr size_t kMaxMessageBytes = DeferredTransaction::kMaxText + 64;

// Returns the statement that this DEALLOCATE removes, if no server is needed for that. Returns null for any other
// command, in a failed transaction, and if the statement is unknown or exists on a server under the client's name.
const NamedStatement *deallocated_here(Session &session, const Classification &what) {
    if (what.kind != StatementKind::deallocate || session.transaction.failed()) {
        return nullptr;
    }
    const NamedStatement *named = session.statements.find_named(what.name);
    return named != nullptr && !named->has_client_name ? named : nullptr;
}

// Marks a transaction that could not begin as failed, so that the client's next statements do not run outside it. That
// is impossible while the session has a server connection, or listens. The session then ends if the client has sent
// `more`. Returns false if the session has ended.
bool refuse_transaction(Session &session, bool more, const ClientError &error) {
    if (session.server() == nullptr && !session.shares_channels()) {
        session.transaction.fail_here();
    } else if (more) {
        session.end(error);
        return false;
    }
    return true;
}

// Answers a transaction command, DEALLOCATE or SHOW POOL_… that is alone in its batch: [Parse,] Bind, [Describe,]
// Execute, Sync. Collects the messages and their replies. The session does not change until answer() is called.
class CommandBatch {
  public:
    explicit CommandBatch(Session &session)
        : session_(session), defers_(session_.server() == nullptr &&
                                     (!session_.transaction.none() || session_.worker.config().lazy_begin)) {}

    // Takes the next message. Returns false if the batch cannot be answered without a server.
    bool take(char type, FieldReader fields) {
        switch (type) {
        case 'P': return parse(fields);
        case 'B': return bind(fields);
        case 'D': return describe(fields);
        case 'E': return execute(fields);
        default: return false;
        }
    }
    // Whether the batch can be answered if Sync comes next.
    bool is_complete() const {
        if (!bound_) {
            return is_console_command_ && parsed_;
        }
        return executed_ && !(session_.transaction.failed() && kind() == StatementKind::begin);
    }
    // Whether the batch so far is a BEGIN. Drivers send it in one batch with the first statement. The BEGIN is answered
    // first if that statement may run on a standby, or is a command on a pgbalancer.* setting.
    bool is_begin() const { return executed_ && session_.transaction.none() && kind() == StatementKind::begin; }
    bool is_begin_before(FieldReader parse) const {
        (void)parse.string();
        return is_begin() && is_option_text(session_, parse.string());
    }
    // Whether the batch so far is a DEALLOCATE, which need not be alone in its batch. A server would have to prepare
    // the statement first, and that fails if DDL has made the statement invalid.
    bool is_deallocate() const { return executed_ && deallocated_ != nullptr; }
    // Whether to wait for the rest of an incomplete batch. If the client has stalled, waiting is right only where
    // PostgreSQL would send no error or warning before Sync or Flush either.
    bool awaits_rest() const {
        if (!session_.buffer.is_cut() || is_console_command_ || deallocated_ != nullptr) {
            return true;
        }
        const StatementKind kind = (bound_ ? bound_ : parsed_)->statement()->what().kind;
        return session_.transaction.none() ? kind == StatementKind::begin
                                           : kind == StatementKind::commit || kind == StatementKind::rollback;
    }
    // Runs the command and replies, with ReadyForQuery if `synced`. Returns false if a server must run the command.
    bool answer(bool synced);

  private:
    bool parse(FieldReader fields);
    bool bind(FieldReader fields);
    bool describe(FieldReader fields);
    bool execute(FieldReader fields);
    bool run();
    bool is_console_command(std::string_view text) const {
        return !session_.transaction.failed() && is_pooler_command(text);
    }
    StatementKind kind() const { return bound_->statement()->what().kind; }

    Session &session_;
    PreparedStatementRef parsed_;
    PreparedStatementRef bound_;
    std::string_view name_; // the statement name in the Parse
    std::string out_;       // the answers so far
    const NamedStatement *deallocated_ = nullptr;
    bool defers_;                     // transaction commands are answered here
    bool is_console_command_ = false; // the command is SHOW POOL_… or EXPLAIN ROUTE
    bool executed_ = false;
};

bool CommandBatch::parse(FieldReader fields) {
    const std::string_view name = fields.string();
    const std::string_view text = fields.string();
    if (parsed_ || bound_ || !fields.ok()) {
        return false;
    }
    is_console_command_ = is_console_command(text);
    const bool transactional = defers_ && (!session_.transaction.none() || may_be_begin(text));
    if (!transactional && !is_console_command_ && !may_be_deallocate(text)) {
        return false;
    }
    if (!name.empty() && ((!is_console_command_ && !session_.transaction.refuses()) ||
                          session_.statements.find_named(name) != nullptr)) {
        return false;
    }
    name_ = name;
    parsed_ = intern_statement(session_, text, fields.rest());
    out_.append(kParseComplete, sizeof kParseComplete);
    return true;
}

bool CommandBatch::bind(FieldReader fields) {
    const std::string_view portal = fields.string();
    const std::string_view name = fields.string();
    if (bound_ || !portal.empty() || !fields.ok()) {
        return false;
    }
    if (parsed_ && name == name_) {
        bound_ = parsed_;
    } else if (const ClientStatement *named = session_.statements.find(name); named != nullptr) {
        bound_ = named->statement;
    }
    if (!bound_) {
        return false;
    }
    is_console_command_ = is_console_command(bound_->text());
    deallocated_ = deallocated_here(session_, bound_->statement()->what());
    if (!is_console_command_ && deallocated_ == nullptr && !(defers_ && is_transaction_command(kind()))) {
        return false;
    }
    out_.append(kBindComplete, sizeof kBindComplete);
    return true;
}

bool CommandBatch::describe(FieldReader fields) {
    const uint8_t kind = fields.u8();
    const std::string_view name = fields.string();
    if (kind == 'S' && is_console_command_ && parsed_ && !bound_ && name == name_) {
        MessageWriter(out_).begin('t').u16(0).end();
    } else if (kind != 'P' || !bound_ || executed_ || !name.empty()) {
        return false;
    }
    if (is_console_command_) {
        answer_pooler_command((bound_ ? bound_ : parsed_)->text(), console_context(session_)).append_description(out_);
    } else {
        MessageWriter(out_).begin('n').end();
    }
    return true;
}

bool CommandBatch::execute(FieldReader fields) {
    if (!bound_ || executed_ || !fields.string().empty()) {
        return false;
    }
    executed_ = true;
    return true;
}

// Runs the command itself. Returns false if a server must run it.
bool CommandBatch::run() {
    if (is_console_command_) {
        if (executed_) {
            answer_pooler_command(bound_->text(), console_context(session_)).append_rows(out_);
        }
        return true;
    }
    if (deallocated_ != nullptr) {
        session_.statements.remove(deallocated_->name);
        append_command_complete(out_, "DEALLOCATE");
        return true;
    }
    if (!session_.transaction.run_command(session_, bound_->statement(), bound_->text(), out_)) {
        return false;
    }
    session_.transaction.note_bound(true);
    return true;
}

bool CommandBatch::answer(bool synced) {
    if (!run()) {
        return false;
    }
    session_.note_statement((bound_ ? bound_ : parsed_)->statement());
    if (parsed_) {
        session_.statements.define({name_, parsed_});
    }
    if (synced) {
        end_answer(session_, out_, session_.transaction_status());
        bump(session_.pool()->counters().queries);
    }
    session_.reply(out_);
    return true;
}

} // namespace

void end_answer(Session &session, std::string &out, char status) {
    session.options.append_reports(session, out);
    append_ready(out, status);
}

// Sends an answer from pgbalancer itself: `out`, the reports that the client wants, then ReadyForQuery.
void send_answer(Session &session, std::string &&out, char status) {
    end_answer(session, out, status);
    session.reply(out);
}

// Ends a Query that pgbalancer has answered or failed on the server. A Sync makes the server supply the ReadyForQuery.
void end_query_by_sync(Session &session) {
    session.server()->send_sync();
    session.server()->expect(Reply::sync);
}

// Whether pgbalancer may answer now: no server reply could be overtaken, and the server's transaction has not failed.
bool may_answer_here(const Session &session) {
    return session.server() == nullptr || (session.server()->quiet() && session.server()->transaction_status() != 'E');
}

// Makes the session wait, and returns true, while the server owes replies to earlier messages.
bool awaits_answers(Session &session) {
    if (session.server() == nullptr) {
        return false;
    }
    session.server()->deliver_local_replies();
    if (session.server()->expected().empty() || session.server()->copying_in()) {
        return false;
    }
    session.server()->send_flush();
    session.await(Wait::outcome);
    return true;
}

// Whether the server must get the message instead: during a COPY, after an error in a batch, or in a failed block.
bool server_must_answer(const Session &session) {
    return session.server() != nullptr && (session.server()->copying_in() || session.server()->skipping() ||
                                           session.server()->transaction_status() == 'E');
}

bool answer_console_command(Session &session, std::string_view text) {
    if (!is_pooler_command(text)) {
        return false;
    }
    const PoolerAnswer answer = answer_pooler_command(text, console_context(session));
    std::string out;
    answer.append_description(out);
    answer.append_rows(out);
    send_answer(session, std::move(out), session.transaction_status());
    return true;
}

// pg_dump asks this only to leave out the rows of unlogged tables, which it does without a word. With the answer of a
// primary, it fails at such a table and names it, unless the user has given --no-unlogged-table-data.
bool answer_dump_on_standby(Session &session, std::string_view text) {
    const std::string *name = session.settings.application_name();
    if (text != "SELECT pg_catalog.pg_is_in_recovery()" || name == nullptr || *name != "pg_dump" ||
        session.transaction.failed() || !may_answer_here(session)) {
        return false;
    }
    constexpr uint32_t kBoolType = 16;
    std::string out;
    MessageWriter w(out);
    w.begin('T').u16(1).string("pg_is_in_recovery").u32(0).u16(0).u32(kBoolType).u16(1).u32(UINT32_MAX).u16(0).end();
    w.begin('D').u16(1).u32(1).bytes("f").end();
    append_command_complete(out, "SELECT 1");
    send_answer(session, std::move(out), session.transaction_status());
    return true;
}

bool answer_deallocate(Session &session, const StatementRef &statement) {
    const NamedStatement *named = deallocated_here(session, statement->what());
    if (named == nullptr) {
        return false;
    }
    session.statements.remove(named->name);
    session.statements.remove({});
    std::string out;
    append_command_complete(out, "DEALLOCATE");
    send_answer(session, std::move(out), session.transaction_status());
    return true;
}

// A cheap pre-check. Returns false only if on_command_batch() cannot answer a batch that begins with this Parse.
bool may_be_command_batch(const Session &session, std::string_view parse) {
    if (!may_answer_here(session)) {
        return false;
    }
    if (session.server() == nullptr && !session.transaction.none()) {
        return true;
    }
    FieldReader fields(parse.substr(kHeaderBytes));
    (void)fields.string();
    const std::string_view text = fields.rest(); // includes the bytes after the text; only the beginning matters
    return may_be_begin(text) || may_be_pooler_command(text) ||
           (!session.statements.named().empty() && may_be_deallocate(text));
}

// Tries to answer a whole batch. Returns the bytes consumed, 0 to wait for more, or nullopt to handle it as usual.
std::optional<size_t> on_command_batch(Session &session, std::string_view data) {
    CommandBatch batch(session);
    size_t pos = 0;
    for (int messages = 1;; messages++) {
        const std::string_view rest = data.substr(pos);
        const bool has_header = rest.size() >= kHeaderBytes;
        const MessageHeader header = has_header ? read_header(rest.data()) : MessageHeader{};
        if (((header.type == 'P' || header.type == 'B' || header.type == 'Q') && batch.is_begin() &&
             session.has_standbys()) ||
            (batch.is_deallocate() && (header.type != 'S' || !may_answer_here(session)))) {
            return batch.answer(false) ? std::optional(pos) : std::nullopt;
        }
        if (has_header && (check_frontend_header(header) != FrontendCheck::ok || header.total() > kMaxMessageBytes ||
                           messages > kMaxMessages)) {
            return {};
        }
        if (!has_header || rest.size() < header.total()) {
            // Wait for the rest only if an earlier message has shown that this may be a command batch.
            return pos > 0 && batch.awaits_rest() ? std::optional<size_t>(0) : std::nullopt;
        }
        const FieldReader fields(rest.substr(kHeaderBytes, header.body()));
        if (header.type == 'P' && batch.is_begin_before(fields)) {
            return batch.answer(false) ? std::optional(pos) : std::nullopt;
        }
        pos += header.total();
        if (header.type == 'S') {
            return header.body() == 0 && batch.is_complete() && batch.answer(true) ? std::optional(pos) : std::nullopt;
        }
        if (!batch.take(header.type, fields)) {
            return {};
        }
    }
}

// -- Errors.

// Fails a message of the extended protocol with an error. The following messages are skipped up to Sync.
void LocalErrors::fail_message(Session &session, std::string_view sqlstate, std::string_view message) {
    if (session.server() != nullptr) {
        force_error(*session.server(), sqlstate, message);
        return;
    }
    discarding_ = true;
    session.worker.counters().count_error(sqlstate);
    std::string out;
    append_error(out, "ERROR", sqlstate, message);
    session.reply(out);
    session.transaction.note_failure();
}

// Fails the message that waits for a server connection, with an error from pgbalancer instead of from a server.
void LocalErrors::fail_waiting(Session &session, const ClientError &cause) {
    const ClientError error = session.transaction.is_resent() && cause.sqlstate != "57014" ? rollback_error() : cause;
    if (session.phase() != Phase::ready || session.buffer.empty()) {
        session.end(error);
        return;
    }
    session.worker.counters().count_error(error.sqlstate);
    session.buffer.forget_classified();
    session.interception.reset();
    session.note_stall(false, 0);
    session.this_lease.parse_wait_ms = 0;
    session.worker.schema_changes().forget(session);
    session.node_choice.end();
    if (session.transaction.deferred()) {
        session.transaction.fail_here();
    }
    std::string out;
    append_error(out, "ERROR", error);
    const MessageHeader header = read_header(session.buffer.kept().data());
    if (header.type == 'Q' && session.transaction.none()) {
        if (session.buffer.size() < header.total()) {
            session.end(error); // the Query is incomplete, so it is unknown whether it opens a transaction
            return;
        }
        const std::string_view text = until_nul(session.buffer.kept().substr(kHeaderBytes, header.body()));
        if (classify_for(session, text)->what().opens_transaction &&
            !refuse_transaction(session, session.buffer.size() > header.total(), error)) {
            return;
        }
    }
    if (header.type != 'Q' && header.type != 'F') {
        discarding_ = true; // this also discards the message that waited
        refused_ = session.transaction.none() ? std::make_unique<RefusedBatch>() : nullptr;
        session.reply(out);
    } else {
        send_answer(session, std::move(out), session.transaction.status());
        // Drop the message that waited, including any part of it that has not arrived yet.
        const size_t n = std::min(session.buffer.size(), header.total());
        session.buffer.drop(n);
        session.buffer.stream(header.total() - n, false);
    }
    session.process_buffered();
    session.worker.to_clients().flush();
    session.update_interest();
}

// Handles a message that follows an error or a lost transaction. Returns nullopt if the message is handled as usual.
std::optional<size_t> LocalErrors::on_message(Session &session, MessageHeader header, std::string_view data) {
    if (discarding_ && header.type != 'S') {
        return refused_ && !scan_refused(session, header, data) ? 0 : start_streaming(session, header, data, false);
    }
    const auto refused = std::move(refused_);
    if (refused && refused->leaves_open() &&
        !refuse_transaction(session, data.size() > header.total(),
                            {"57P01", "terminating connection because a transaction could not begin",
                             "The client had already sent more statements for that transaction.",
                             "Reconnect and retry the transaction."})) {
        return 0;
    }
    return session.transaction.refuses() ? refuse_in_failed_transaction(session, header, data) : std::nullopt;
}

// Records a message of a refused batch, to learn whether the batch opens a transaction. Returns false if more of the
// message must arrive first.
bool LocalErrors::scan_refused(Session &session, MessageHeader header, std::string_view data) {
    constexpr size_t kLongestNames = 8192; // bytes for a portal name and a statement name
    const std::string_view body = data.substr(kHeaderBytes, header.body());
    const bool understood = is_buffered(header);
    if (data.size() < header.total() && (header.type == 'P' ? understood : body.size() < kLongestNames)) {
        return false;
    }
    FieldReader fields(body);
    const std::string_view first = fields.string();
    if (header.type == 'P') {
        auto does = RefusedBatch::Effect::nothing;
        if (understood) {
            does = RefusedBatch::effect_of(classify_for(session, fields.string())->what());
        }
        refused_->parse(first, does);
    } else if (header.type == 'B') {
        const std::string_view name = fields.string();
        const ClientStatement *before = session.statements.find(name);
        if (const RefusedBatch::Effect *parsed = refused_->parsed(name)) {
            refused_->bind(first, *parsed);
        } else if (before != nullptr && before->statement) {
            refused_->bind(first, RefusedBatch::effect_of(before->statement->statement()->what()));
        }
    } else if (header.type == 'E') {
        refused_->execute(first);
    }
    return true;
}

// Refuses a message in a failed transaction that no server has, unless the message ends the transaction. If possible,
// the failed transaction is opened on a server instead. Returns nullopt if the message is handled as usual.
std::optional<size_t> LocalErrors::refuse_in_failed_transaction(Session &session, MessageHeader header,
                                                                std::string_view data) {
    switch (header.type) {
    case 'P':
    case 'B':
        if (session.server() != nullptr) {
            break;
        }
        if (const auto taken = on_command_batch(session, data)) {
            return taken;
        }
        break;
    case 'Q':
        if (is_buffered(header)) {
            return {}; // answer_query() handles the Query
        }
        break;
    case 'D':
    case 'E':
    case 'F': break;
    default: return {};
    }
    if (session.transaction.fails_on_server()) {
        session.transaction.fail_on_server(session);
        return 0;
    }
    std::string out;
    append_loss(session, out, session.transaction.refuse());
    if (header.type == 'Q' || header.type == 'F') {
        end_answer(session, out, session.transaction.status());
    } else {
        discarding_ = true;
    }
    session.reply(out);
    return start_streaming(session, header, data, false);
}

} // namespace pgbalancer
