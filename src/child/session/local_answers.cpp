// local_answers.cpp: commands that a session answers without a server: BEGIN, COMMIT or ROLLBACK of a deferred
// transaction (session_begin.cpp), DEALLOCATE, and SHOW POOL_….
#include "child/console/pooler_commands.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/statement_text.h"

namespace pgbalancer {

namespace {

constexpr int kMaxMessages = 6; // Parse, Describe, Bind, Describe, Execute, Sync
constexpr size_t kMaxMessageBytes = VirtualTransaction::kMaxText + 64;

} // namespace

// Whether pgbalancer may answer now: no server reply could be overtaken, and the server's transaction has not failed.
bool Session::may_answer_here() const {
    return server_ == nullptr || (server_->quiet() && server_->transaction_status() != 'E');
}

bool Session::on_local_command(std::string_view text) {
    if (!is_pooler_command(text)) {
        return false;
    }
    const PoolerAnswer answer = answer_pooler_command(text, asker());
    std::string out;
    answer.append_description(out);
    answer.append_rows(out);
    end_answer(out, transaction_status());
    reply(out);
    return true;
}

// Returns the statement that this DEALLOCATE removes, if no server is needed for that. Returns null for any other
// command, in a failed transaction, and if the statement is unknown or exists on a server under the client's name.
const NamedStatement *Session::deallocated_here(const Classification &what) {
    if (what.kind != StatementKind::deallocate || virtual_.failed()) {
        return nullptr;
    }
    const NamedStatement *named = statements_.find_named(what.name);
    return named != nullptr && !named->materialised ? named : nullptr;
}

bool Session::on_local_deallocate(const StatementRef &statement) {
    const NamedStatement *named = deallocated_here(statement->what());
    if (named == nullptr) {
        return false;
    }
    statements_.remove(named->name);
    statements_.remove({});
    std::string out;
    append_command_complete(out, "DEALLOCATE");
    end_answer(out, transaction_status());
    reply(out);
    return true;
}

// -- The same commands in the extended protocol, alone in a batch: [Parse,] Bind, [Describe,] Execute, Sync.

// Collects the messages of such a batch and their replies. The session does not change until answer() is called.
class Session::CommandBatch {
  public:
    explicit CommandBatch(Session &session)
        : session_(session), virtual_(session.virtual_),
          defers_(session.server_ == nullptr && (!virtual_.none() || session.worker_.config().lazy_begin)) {}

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
            return is_poolers_ && parsed_;
        }
        return executed_ && !(virtual_.failed() && kind() == StatementKind::begin);
    }
    // Whether the batch so far is a BEGIN, and `parse` is a command on a pgbalancer.* setting. Drivers send BEGIN in
    // the same batch. The BEGIN is then answered first, so that neither command needs a server.
    bool is_begin_before(FieldReader parse) const {
        if (!executed_ || !virtual_.none() || kind() != StatementKind::begin) {
            return false;
        }
        (void)parse.string();
        return session_.is_own_command(parse.string());
    }
    // Whether to wait for the rest of an incomplete batch. If the client has stalled, waiting is right only where
    // PostgreSQL would send no error or warning before Sync or Flush either.
    bool awaits_rest() const {
        if (!session_.intake_.is_cut() || is_poolers_ || deallocated_ != nullptr) {
            return true;
        }
        const StatementKind kind = (bound_ ? bound_ : parsed_)->statement()->what().kind;
        return virtual_.none() ? kind == StatementKind::begin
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
    bool is_poolers(std::string_view text) const { return !virtual_.failed() && is_pooler_command(text); }
    StatementKind kind() const { return bound_->statement()->what().kind; }

    Session &session_;
    const VirtualTransaction &virtual_;
    PreparedStatementRef parsed_;
    PreparedStatementRef bound_;
    std::string_view name_; // the statement name in the Parse
    std::string out_;       // the answers so far
    const NamedStatement *deallocated_ = nullptr;
    bool defers_;             // transaction commands are answered here
    bool is_poolers_ = false; // the command is SHOW POOL_… or EXPLAIN ROUTE
    bool executed_ = false;
};

bool Session::CommandBatch::parse(FieldReader fields) {
    const std::string_view name = fields.string();
    const std::string_view text = fields.string();
    if (parsed_ || bound_ || !fields.ok()) {
        return false;
    }
    is_poolers_ = is_poolers(text);
    const bool transactional = defers_ && (!virtual_.none() || may_be_begin(text));
    if (!transactional && !is_poolers_ && !may_be_deallocate(text)) {
        return false;
    }
    if (!name.empty() && ((!is_poolers_ && !virtual_.refuses()) || session_.statements_.find_named(name) != nullptr)) {
        return false;
    }
    name_ = name;
    parsed_ = session_.intern(text, fields.rest());
    out_.append(kParseComplete, sizeof kParseComplete);
    return true;
}

bool Session::CommandBatch::bind(FieldReader fields) {
    const std::string_view portal = fields.string();
    const std::string_view name = fields.string();
    if (bound_ || !portal.empty() || !fields.ok()) {
        return false;
    }
    if (parsed_ && name == name_) {
        bound_ = parsed_;
    } else if (const ClientStatement *named = session_.statements_.find(name); named != nullptr) {
        bound_ = named->statement;
    }
    if (!bound_) {
        return false;
    }
    is_poolers_ = is_poolers(bound_->text());
    deallocated_ = session_.deallocated_here(bound_->statement()->what());
    if (!is_poolers_ && deallocated_ == nullptr && !(defers_ && is_transaction_command(kind()))) {
        return false;
    }
    out_.append(kBindComplete, sizeof kBindComplete);
    return true;
}

bool Session::CommandBatch::describe(FieldReader fields) {
    const uint8_t kind = fields.u8();
    const std::string_view name = fields.string();
    if (kind == 'S' && is_poolers_ && parsed_ && !bound_ && name == name_) {
        MessageWriter(out_).begin('t').u16(0).end();
    } else if (kind != 'P' || !bound_ || executed_ || !name.empty()) {
        return false;
    }
    if (is_poolers_) {
        answer_pooler_command((bound_ ? bound_ : parsed_)->text(), session_.asker()).append_description(out_);
    } else {
        MessageWriter(out_).begin('n').end();
    }
    return true;
}

bool Session::CommandBatch::execute(FieldReader fields) {
    if (!bound_ || executed_ || !fields.string().empty()) {
        return false;
    }
    executed_ = true;
    return true;
}

// Runs the command itself. Returns false if a server must run it.
bool Session::CommandBatch::run() {
    if (is_poolers_) {
        if (executed_) {
            answer_pooler_command(bound_->text(), session_.asker()).append_rows(out_);
        }
        return true;
    }
    if (deallocated_ != nullptr) {
        session_.statements_.remove(deallocated_->name);
        append_command_complete(out_, "DEALLOCATE");
        return true;
    }
    if (!session_.virtual_command(bound_->statement(), bound_->text(), out_)) {
        return false;
    }
    session_.virtual_.note_bound(true);
    return true;
}

bool Session::CommandBatch::answer(bool synced) {
    if (!run()) {
        return false;
    }
    if (parsed_) {
        session_.statements_.define({name_, parsed_});
    }
    if (synced) {
        session_.end_answer(out_, session_.transaction_status());
    }
    session_.reply(out_);
    return true;
}

// A cheap pre-check. Returns false only if on_command_batch() cannot answer a batch that begins with this Parse.
bool Session::may_be_command_batch(std::string_view parse) const {
    if (!may_answer_here()) {
        return false;
    }
    if (server_ == nullptr && !virtual_.none()) {
        return true;
    }
    FieldReader fields(parse.substr(kHeaderBytes));
    (void)fields.string();
    const std::string_view text = fields.rest(); // includes the bytes after the text; only the beginning matters
    return may_be_begin(text) || may_be_pooler_command(text) ||
           (!statements_.named().empty() && may_be_deallocate(text));
}

// Tries to answer a whole batch. Returns the bytes consumed, 0 to wait for more, or nullopt to handle it as usual.
std::optional<size_t> Session::on_command_batch(std::string_view data) {
    CommandBatch batch(*this);
    size_t pos = 0;
    for (int messages = 1;; messages++) {
        const std::string_view rest = data.substr(pos);
        const bool has_header = rest.size() >= kHeaderBytes;
        const MessageHeader header = has_header ? read_header(rest.data()) : MessageHeader{};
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

} // namespace pgbalancer
