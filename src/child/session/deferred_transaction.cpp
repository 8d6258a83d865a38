#include "child/session/deferred_transaction.h"

#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"

#include <utility>

namespace pgbalancer {

char DeferredTransaction::status() const {
    switch (state_) {
    case State::deferred:
    case State::lost: return 'T';
    case State::failed:
    case State::failed_here: return 'E';
    default: return 'I';
    }
}

void DeferredTransaction::begin(PreparedStatementRef with, uint16_t primary_losses) {
    state_ = State::deferred;
    queried_ = false;
    read_nodes_ = 0;
    primary_losses_ = primary_losses;
    lost_reads_before_upgrade_ = false;
    lost_primary_ = -1;
    begin_ = std::move(with);
}

DeferredTransaction::Answer DeferredTransaction::on_command(const Classification &what, std::string_view text) {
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
        const Answer why = state_ == State::uncertain_batch ? Answer::uncertain : Answer::lost;
        const bool over = lost_batch() || (ends && !chains);
        state_ = over ? State::none : State::failed_here;
        return why;
    }
    if (ends && !chains) {
        const bool commits = deferred() && what.kind == StatementKind::commit;
        if (commits && local_settings() != nullptr && !local_settings()->can_commit()) {
            return Answer::none;
        }
        state_ = State::none;
        begin_ = {};
        return commits ? Answer::committed : Answer::rolled_back;
    }
    if (ends && failed() && begin_) {
        state_ = State::deferred;
        queried_ = false;
        read_nodes_ = 0;
        return Answer::rolled_back;
    }
    if (deferred()) {
        const bool plain = what.kind == StatementKind::begin && what.access == TransactionAccess::unspecified &&
                           what.isolation == TransactionIsolation::unspecified && keeps(text) && !has_options(text);
        return plain ? Answer::already_begun : Answer::none;
    }
    if (fails_on_server()) {
        return Answer::none;
    }
    // Savepoints were lost with the server. Report the loss again, so that the client retries the whole transaction.
    return !begin_ && what.kind == StatementKind::savepoint ? Answer::lost : Answer::aborted;
}

DeferredTransaction::Opening DeferredTransaction::open() {
    state_ = State::none;
    if (const std::shared_ptr<Kept> before = std::move(kept_); before && !before->rest_of_result.empty()) {
        keep_rest_of_result(before->rest_of_result);
    }
    return {.begin = std::exchange(begin_, {}), .queried = queried_, .bound = bound_};
}

DeferredTransaction::Kept &DeferredTransaction::make_kept() {
    if (!kept_) {
        kept_ = std::make_shared<Kept>();
    }
    return *kept_;
}

void DeferredTransaction::drop_empty_settings() {
    if (local_settings() != nullptr && local_settings()->empty()) {
        kept_->local.reset();
    }
}

void DeferredTransaction::drop_rest_of_result() {
    if (kept_->local) {
        kept_->rest_of_result.clear();
    } else {
        kept_.reset();
    }
}

void DeferredTransaction::note_failure() {
    if (deferred()) {
        state_ = State::failed;
    } else if (state_ == State::lost) {
        state_ = State::failed_here;
    } else if (lost_batch()) {
        state_ = State::none;
    }
}

Loss DeferredTransaction::refuse() {
    if (failed()) {
        return Loss::aborted;
    }
    const Loss why = state_ == State::uncertain_batch ? Loss::unknown : Loss::rolled_back;
    note_failure();
    return why;
}

// -- Answers to the client, and messages to the server.

bool DeferredTransaction::can_defer(const Session &session, const Classification &what, std::string_view text) {
    // The last two rules look at the server's transaction.
    return what.kind == StatementKind::begin && session.worker.config().lazy_begin && keeps(text) &&
           session.pins() == kNotPinned && !session.pool()->refuses_blocks() &&
           limits_of(session).transaction_timeout.count() == 0;
}

// Answers a transaction command without a server, in `out` and without ReadyForQuery. Returns false if a server must.
bool DeferredTransaction::run_command(Session &session, const StatementRef &statement, std::string_view text,
                                      std::string &out) {
    using Answer = DeferredTransaction::Answer;
    const Classification &what = statement->what();
    if (none()) {
        if (!can_defer(session, what, text)) {
            return false;
        }
        begin(intern_statement(session, text, std::string_view("\0\0", 2)), session.worker.topology().primary_losses());
        append_command_complete(out, starts_transaction(text) ? "START TRANSACTION" : "BEGIN");
        return true;
    }
    const Answer answer = on_command(what, text);
    if (none()) {
        end_transaction(session, answer == Answer::committed);
    }
    switch (answer) {
    case Answer::none: return false;
    case Answer::already_begun:
        append_notice(out, "WARNING", "25001", "there is already a transaction in progress");
        append_command_complete(out, starts_transaction(text) ? "START TRANSACTION" : "BEGIN");
        break;
    case Answer::committed: append_command_complete(out, "COMMIT"); break;
    case Answer::rolled_back: append_command_complete(out, "ROLLBACK"); break;
    case Answer::aborted: append_loss(session, out, Loss::aborted); break;
    case Answer::lost: append_loss(session, out, Loss::rolled_back); break;
    case Answer::uncertain: append_loss(session, out, Loss::unknown); break;
    }
    if (kept_ && (none() || answer == Answer::rolled_back)) {
        if (const std::shared_ptr<Kept> ended = std::move(kept_); ended->local) {
            out += ended->local->end(session, answer == Answer::committed);
        }
    }
    return true;
}

bool DeferredTransaction::answer_query(Session &session, const StatementRef &statement, std::string_view text) {
    if (none() && statement->what().kind != StatementKind::begin) {
        return false;
    }
    std::string out;
    if (!run_command(session, statement, text, out)) {
        return false;
    }
    session.statements.remove({});
    note_bound(false);
    send_answer(session, std::move(out), status());
    if (none()) {
        bump(session.pool()->counters().transactions);
    }
    bump(session.pool()->counters().queries);
    return true;
}

// Opens the transaction on the primary. For a read with local settings, opens a block that lasts only for that read.
void DeferredTransaction::send_begin(Session &session) {
    ServerConnection &server = *session.server();
    session.this_lease.traces.follow(sent_kind(StatementKind::begin));
    // BEGIN is sent without a Sync, so that the server also skips the client's statement if BEGIN fails.
    run_unnamed(server, begin_->text(), Purpose::begin);
    count_deferred_begin(session, begin_->statement());
    if (LocalSettings *local = local_settings()) {
        local->repeat(session);
        session.this_lease.settings_ahead = true;
    }
    if (session.node_choice.is_read()) {
        session.this_lease.reads_in_block = true;
        return;
    }
    const Opening opening = open();
    if (opening.queried) {
        // A standby has run a query. This Parse takes a snapshot, so that a late SET TRANSACTION fails as it should.
        std::string query;
        MessageWriter(query).begin('P').string("").string("SELECT").u16(0).end();
        server.send_copy(query);
        server.expect(Reply::parse, Purpose::begin);
    }
    session.this_lease.statements.begin_portal = !opening.bound;
}

// Opens a failed transaction on the primary, when the client continues a deferred transaction that failed on a standby.
// PostgreSQL can then give its exact errors, such as a syntax error or an unknown savepoint. The client's message is
// handled again afterwards.
void DeferredTransaction::fail_on_server(Session &session) {
    if (!ensure_server(session)) {
        return;
    }
    std::string sql;
    if (has_savepoint()) { // the client may roll back to it, and go on
        send_begin(session);
        session.server()->submit({}, for_session(*session.server(), require_success));
    } else {
        const PreparedStatementRef begin = open().begin;
        sql.append(begin ? begin->text() : "BEGIN").append(";\n");
    }
    sql.append("RELEASE ").append(kNoStatement);
    run_own_query(session, {.sql = sql, .purpose = Purpose::fail, .is_verbatim = true}, [](Session &same, OwnAnswer &) {
        (void)same.this_lease.own_query.take_cancel(); // drop a postponed cancel: its statement fails anyway
        same.resume(Wait::own_query);
    });
}

// Whether the new primary may lack a commit that the transaction has read.
bool DeferredTransaction::has_lost_reads(const Topology &nodes) const {
    return lost_reads_before_upgrade_ || (read_nodes_ & nodes.nodes_ahead_since(primary_losses_)) != 0;
}

// Loses a transaction that has lost reads. A write that follows from such a read would otherwise be committed. Called
// before a message is handled.
void DeferredTransaction::check_reads(Session &session) {
    if (session.node_choice.is_read()) {
        return; // the running read ends first
    }
    const Topology &nodes = session.worker.topology();
    const bool is_lost = begin_ && has_lost_reads(nodes);
    primary_losses_ = nodes.primary_losses();
    lost_reads_before_upgrade_ = false;
    if (!is_lost) {
        return;
    }
    session.end_lease(Session::LeaseEnd::abandoned); // the message may have waited for the new primary
    session.node_choice.end();
    state_ = deferred() ? State::lost : State::failed_here;
    begin_ = {};
}

void DeferredTransaction::carry(StateArchive &archive, Session &session) {
    archive.choice(1, state_,
                   {State::none, State::deferred, State::failed, State::failed_here, State::lost, State::lost_batch,
                    State::uncertain_batch});
    const std::string_view text = archive.text(2, begin_ ? begin_->text() : std::string_view());
    if (archive.is_restoring() && !text.empty()) {
        begin_ = intern_statement(session, text, std::string_view("\0\0", 2));
    }
    archive.field(3, queried_);
    archive.field(4, bound_);
    archive.record(5, local_settings() != nullptr, [&] {
        if (archive.is_restoring()) {
            begin_local_settings(session.settings.reported());
        }
        local_settings()->carry(archive, session);
    });
    const std::string_view rest = archive.text(6, kept_ ? kept_->rest_of_result : std::string_view());
    if (archive.is_restoring() && !rest.empty()) {
        keep_rest_of_result(std::string(rest));
    }
    const Topology &nodes = session.worker.topology();
    const bool lost_reads = archive.value(7, !none() && has_lost_reads(nodes));
    if (archive.is_restoring()) { // nodes may have other indexes now, and each worker has its own count
        read_nodes_ = queried_ ? kAllNodeBits : NodeBits{0};
        primary_losses_ = nodes.primary_losses();
        lost_reads_before_upgrade_ = lost_reads;
    }
    archive.require(begin_ || !deferred());
}

} // namespace pgbalancer
