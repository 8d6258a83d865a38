#include "child/session/deferred_transaction.h"

#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/statement_text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

char VirtualTransaction::status() const {
    switch (state_) {
    case State::deferred:
    case State::lost: return 'T';
    case State::failed:
    case State::failed_here: return 'E';
    default: return 'I';
    }
}

void VirtualTransaction::begin(PreparedStatementRef with) {
    state_ = State::deferred;
    queried_ = false;
    begin_ = std::move(with);
}

VirtualTransaction::Answer VirtualTransaction::on_command(const Classification &what, std::string_view text) {
    if (what.kind == StatementKind::multiple && what.ends_transaction &&
        (state_ == State::failed_here || (state_ == State::lost && what.begins_with_rollback))) {
        state_ = State::failed; // let a server run this text; with ROLLBACK first, the loss need not be reported
    }
    const bool ends = what.kind == StatementKind::commit || what.kind == StatementKind::rollback;
    const bool chains = (what.effects & kChain) != 0;
    if (state_ >= State::lost) {
        if (what.kind == StatementKind::rollback && !chains) {
            state_ = State::none;
            return Answer::rolled_back;
        }
        const Answer why = state_ == State::doubtful_batch ? Answer::uncertain : Answer::lost;
        const bool over = lost_batch() || (ends && !chains);
        state_ = over ? State::none : State::failed_here;
        return why;
    }
    if (ends && !chains) {
        const bool commits = deferred() && what.kind == StatementKind::commit;
        state_ = State::none;
        begin_ = {};
        return commits ? Answer::committed : Answer::rolled_back;
    }
    if (ends && failed() && begin_) {
        state_ = State::deferred;
        queried_ = false;
        return Answer::rolled_back;
    }
    if (deferred()) {
        const bool plain = what.kind == StatementKind::begin && what.access == TransactionAccess::unspecified &&
                           what.isolation == TransactionIsolation::unspecified && keeps(text) && !has_options(text);
        return plain ? Answer::begun_before : Answer::none;
    }
    if (fails_on_server()) {
        return Answer::none;
    }
    // Savepoints were lost with the server. Report the loss again, so that the client retries the whole transaction.
    return !begin_ && what.kind == StatementKind::savepoint ? Answer::lost : Answer::aborted;
}

VirtualTransaction::Opening VirtualTransaction::open() {
    state_ = State::none;
    return {.begin = std::exchange(begin_, {}), .queried = queried_, .bound = bound_};
}

void VirtualTransaction::note_failure() {
    if (deferred()) {
        state_ = State::failed;
    } else if (state_ == State::lost) {
        state_ = State::failed_here;
    } else if (lost_batch()) {
        state_ = State::none;
    }
}

Loss VirtualTransaction::refuse() {
    if (failed()) {
        return Loss::aborted;
    }
    const Loss why = state_ == State::doubtful_batch ? Loss::unknown : Loss::rolled_back;
    note_failure();
    return why;
}

// PART
// transactions that no server knows of yet: the deferred BEGIN, and how such a transaction ends.

// Returns the transaction status as the client sees it.
char Session::transaction_status() const {
    return server_ != nullptr ? server_->transaction_status() : virtual_.status();
}

// Answers a transaction command without a server, in `out` and without ReadyForQuery. Returns false if a server must.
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
    // BEGIN is sent without a Sync, so that the server also skips the client's statement if BEGIN fails.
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
        // A standby has run a query. This Parse takes a snapshot, so that a late SET TRANSACTION fails as it should.
        std::string query;
        MessageWriter(query).begin('P').string("").string("SELECT").u16(0).end();
        server_->send_copy(query);
        server_->expect(Reply::parse, Purpose::begin);
    }
    server_->set_unnamed({true, std::move(opening.begin)}); // the server's unnamed statement is not the client's now
    lease_.statements.begin_portal = !opening.bound;
}

// Opens a failed transaction on the primary, when the client continues a deferred transaction that failed on a standby.
// PostgreSQL can then give its exact errors, such as a syntax error or an unknown savepoint. The client's message is
// handled again afterwards.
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

// Records a message of a refused batch, to learn whether the batch opens a transaction. Returns false if more of the
// message must arrive first.
bool Session::look_at_refused(MessageHeader header, std::string_view data) {
    constexpr size_t kLongestNames = 8192; // bytes for a portal name and a statement name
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

// Marks a transaction that could not begin as failed, so that the client's next statements do not run outside it. That
// is impossible while the session has a server connection. The session then ends if the client has sent `more`. Returns
// false if the session has ended.
bool Session::refuse_transaction(bool more, const ClientError &error) {
    if (server_ == nullptr) {
        virtual_.fail_here();
    } else if (more) {
        end(error);
        return false;
    }
    return true;
}

// Fails the message that waits for a server connection, with an error from pgbalancer instead of from a server.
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
            end(error); // the Query is incomplete, so it is unknown whether it opens a transaction
            return;
        }
        const std::string_view text = until_nul(intake_.kept().substr(kHeaderBytes, header.body()));
        if (worker_.statements().classify(text, lex_rules())->what().opens_transaction &&
            !refuse_transaction(intake_.size() > header.total(), error)) {
            return;
        }
    }
    if (header.type != 'Q' && header.type != 'F') {
        discarding_ = true; // this also discards the message that waited
        refused_ = virtual_.none() ? std::make_unique<RefusedBatch>() : nullptr;
        reply(out);
    } else {
        end_answer(out, virtual_.status());
        reply(out);
        // Drop the message that waited, including any part of it that has not arrived yet.
        const size_t n = std::min(intake_.size(), header.total());
        intake_.drop(n);
        intake_.stream(header.total() - n, false);
    }
    process_buffered();
    worker_.to_clients().flush();
    update_interest();
}

} // namespace pgbalancer
