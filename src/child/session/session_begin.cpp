// session_begin.cpp: Session in a transaction that no server knows of yet: the deferred BEGIN, and what ends it.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/setting_names.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

// As the client knows it.
char Session::transaction_status() const {
    return server_ != nullptr ? server_->transaction_status() : virtual_.status();
}

// Takes a transaction command that no server needs to hear of. `out` receives the answer without ReadyForQuery.
bool Session::virtual_command(const StatementRef &statement, std::string_view text, std::string &out) {
    using Answer = VirtualTransaction::Answer;
    const Classification &what = statement->what();
    if (virtual_.none()) {
        if (what.kind != StatementKind::begin || !worker_.config().lazy_begin || !VirtualTransaction::keeps(text) ||
            pins_ != kNotPinned) {
            return false;
        }
        virtual_.begin(intern(text, std::string_view("\0\0", 2)));
        append_command_complete(out, starts_transaction(text) ? "START TRANSACTION" : "BEGIN");
        return true;
    }
    const Answer answer = virtual_.on_command(what, text);
    if (virtual_.none()) {
        end_transaction(answer == Answer::committed);
    }
    switch (answer) {
    case Answer::none: return false;
    case Answer::begun_before:
        append_notice(out, "WARNING", "25001", "there is already a transaction in progress");
        append_command_complete(out, starts_transaction(text) ? "START TRANSACTION" : "BEGIN");
        break;
    case Answer::committed: append_command_complete(out, "COMMIT"); break;
    case Answer::rolled_back: append_command_complete(out, "ROLLBACK"); break;
    case Answer::aborted: append_loss(out, Loss::aborted); break;
    case Answer::lost: append_loss(out, Loss::rolled_back); break;
    case Answer::uncertain: append_loss(out, Loss::unknown); break;
    }
    return true;
}

bool Session::on_virtual_query(const StatementRef &statement, std::string_view text) {
    if (virtual_.none() && statement->what().kind != StatementKind::begin) {
        return false;
    }
    std::string out;
    if (!virtual_command(statement, text, out)) {
        return false;
    }
    statements_.remove({});
    virtual_.note_bound(false);
    end_answer(out, virtual_.status());
    reply(out);
    if (virtual_.none()) {
        bump(worker_.counters().transactions);
    }
    return true;
}

void Session::send_deferred_begin() {
    VirtualTransaction::Opening opening = virtual_.open();
    lease_.footprint.follow(sent_kind(StatementKind::begin));
    // Without a Sync: should it fail, the server skips what follows as well.
    std::string messages;
    MessageWriter w(messages);
    w.begin('P').string("").string(opening.begin->text()).u16(0).end();
    w.begin('B').string("").string("").u16(0).u16(0).u16(0).end();
    w.begin('E').string("").u32(0).end();
    server_->send_copy(messages);
    server_->expect(Reply::parse, Purpose::begin);
    server_->expect(Reply::bind, Purpose::begin);
    server_->expect(Reply::execute, Purpose::begin);
    if (opening.queried) {
        // PostgreSQL refuses some of SET TRANSACTION when the transaction has taken a snapshot, as Parse does here.
        std::string query;
        MessageWriter(query).begin('P').string("").string("SELECT").u16(0).end();
        server_->send_copy(query);
        server_->expect(Reply::parse, Purpose::begin);
    }
    server_->set_unnamed({true, std::move(opening.begin)}); // none of the client's
    lease_.statements.begin_portal = !opening.bound;
}

// A transaction of which no server has heard failed with a read on a standby, and the client goes on in it. PostgreSQL
// has more to say of that than that it failed: what is wrong with a statement, or which savepoint there is none of. So
// it becomes a failed transaction of the primary's. The message comes again when it is one.
void Session::fail_on_server() {
    if (!ensure_server()) {
        return;
    }
    const PreparedStatementRef begin = virtual_.open().begin;
    std::string sql(begin ? begin->text() : "BEGIN");
    sql.append(";\nRELEASE ").append(kNoStatement);
    server_->send_internal_query(sql, Purpose::fail);
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

// A message of a batch that was refused. False: more of it must come.
bool Session::look_at_refused(MessageHeader header, std::string_view data) {
    constexpr size_t kLongestNames = 8192; // of a portal and a statement
    const std::string_view body = data.substr(kHeaderBytes, header.body());
    const bool understood = header.total() <= kMaxUnderstoodBytes;
    if (data.size() < header.total() && (header.type == 'P' ? understood : body.size() < kLongestNames)) {
        return false;
    }
    FieldReader fields(body);
    const std::string_view first = fields.string();
    if (header.type == 'P') {
        auto does = RefusedBatch::Does::nothing;
        if (understood) {
            does = RefusedBatch::does(worker_.statements().classify(fields.string(), lex_rules())->what());
        }
        refused_->parse(first, does);
    } else if (header.type == 'B') {
        const std::string_view name = fields.string();
        const ClientStatement *before = statements_.find(name);
        if (const RefusedBatch::Does *parsed = refused_->parsed(name)) {
            refused_->bind(first, *parsed);
        } else if (before != nullptr && before->statement) {
            refused_->bind(first, RefusedBatch::does(before->statement->statement()->what()));
        }
    } else if (header.type == 'E') {
        refused_->execute(first);
    }
    return true;
}

// A transaction that could not begin counts as a failed one: what the client has sent behind it is meant for it. One
// that is tied to its server connection cannot have such; it ends where there is `more`. False: it has ended.
bool Session::refuse_transaction(bool more, const ClientError &error) {
    if (server_ == nullptr) {
        virtual_.fail_here();
    } else if (more) {
        end(error);
        return false;
    }
    return true;
}

// An error of ours in the place of the server's, while the session waits for a server connection.
void Session::fail_locally(const ClientError &error) {
    if (phase_ != Phase::ready || intake_.empty()) {
        end(error);
        return;
    }
    bump(worker_.counters().errors);
    waiting_statement_ = {};
    interception_.reset();
    destination_.end();
    if (virtual_.deferred()) {
        virtual_.fail_here();
    }
    std::string out;
    append_error(out, "ERROR", error);
    const MessageHeader header = read_header(intake_.kept().data());
    if (header.type == 'Q' && virtual_.none()) {
        if (intake_.size() < header.total()) {
            end(error); // what the rest of a long text would do cannot be told
            return;
        }
        const std::string_view text = until_nul(intake_.kept().substr(kHeaderBytes, header.body()));
        if (worker_.statements().classify(text, lex_rules())->what().opens_transaction &&
            !refuse_transaction(intake_.size() > header.total(), error)) {
            return;
        }
    }
    if (header.type != 'Q' && header.type != 'F') {
        discarding_ = true; // the message that waited, too
        refused_ = virtual_.none() ? std::make_unique<RefusedBatch>() : nullptr;
        reply(out);
    } else {
        end_answer(out, virtual_.status());
        reply(out);
        // The message that waited is consumed; of a large one the rest is still to come.
        const size_t n = std::min(intake_.size(), header.total());
        intake_.drop(n);
        intake_.stream(header.total() - n, false);
    }
    process_buffered();
    worker_.to_clients().flush();
    update_interest();
}

} // namespace pgbalancer
