#include "child/session/server_loss.h"

#include "child/session/serving_worker.h"
#include "common/clock.h"

#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

// Effects that leave session state even if the transaction is rolled back.
constexpr uint32_t kOutlivesRollback = kPinAdvisoryLock | kPinPrepare | kPinLoad;

constexpr uint32_t kMayWrite =
    kOpaque | kRunsCode | kVolatile | kPinSequence | kSerialInsert | kDdl | kAltersDefaults | kPinSetting | kPinSession;

constexpr SentKinds kWritesNothing =
    sent_kind(StatementKind::empty) | sent_kind(StatementKind::read) | sent_kind(StatementKind::begin) |
    sent_kind(StatementKind::commit) | sent_kind(StatementKind::rollback) | sent_kind(StatementKind::savepoint) |
    sent_kind(StatementKind::set) | sent_kind(StatementKind::set_local) | sent_kind(StatementKind::reset) |
    sent_kind(StatementKind::show) | sent_kind(StatementKind::discard) | sent_kind(StatementKind::prepare) |
    sent_kind(StatementKind::deallocate) | sent_kind(StatementKind::declare_cursor) |
    sent_kind(StatementKind::fetch_or_close) | sent_kind(StatementKind::listen) | sent_kind(StatementKind::unlisten) |
    sent_kind(StatementKind::lock);

constexpr SentKinds kCommits = kSentEnds & ~sent_kind(StatementKind::rollback);

constexpr SentKinds kAboutTransactions = kSentTraces | kSentHiddenEnd | kSentSeveral | kSentCommitsInside | kSentWrites;

// What a resent statement may be and do. Users' volatile code is left out, because a rollback may not undo its work.
constexpr SentKinds kResentKinds =
    sent_kind(StatementKind::begin) | sent_kind(StatementKind::empty) | sent_kind(StatementKind::read) |
    sent_kind(StatementKind::write) | sent_kind(StatementKind::show) | sent_kind(StatementKind::set_local) |
    sent_kind(StatementKind::savepoint) | sent_kind(StatementKind::lock) | kSentTraces | kSentWrites;
constexpr uint32_t kResentEffects =
    kMovesSequences | kTransactionControl | kLocks | kNow | kNodeBound | kVolatile | kSetsLocally | kShowsSetting;

bool writes(SentKinds sent) { return (sent & ~(kWritesNothing | kAboutTransactions)) != 0; }

bool has(SentKinds sent, StatementKind kind) { return (sent & sent_kind(kind)) != 0; }

// Whether the client cannot know if its transaction has ended. Such a client must not be told that it has, because
// its next statement may be meant for that transaction.
bool leaves_transaction_state_unknown(const LossView &view) {
    if (!view.owed) {
        return false;
    }
    const bool hidden_end = (view.sent & kSentHiddenEnd) != 0;
    const bool commits_and_goes_on = has(view.sent, StatementKind::commit) && (view.effects & kChain) != 0;
    return (hidden_end && (view.in_block || has(view.sent, StatementKind::unknown))) || commits_and_goes_on;
}

// Appends the success reply, without rows, for one expected reply.
void append_success(std::string &out, Reply reply, std::string_view tag) {
    switch (reply) {
    case Reply::parse: MessageWriter(out).begin('1').end(); break;
    case Reply::bind: MessageWriter(out).begin('2').end(); break;
    case Reply::describe_statement: MessageWriter(out).begin('t').u16(0).end(); [[fallthrough]];
    case Reply::describe_portal: MessageWriter(out).begin('n').end(); break;
    case Reply::close:
    case Reply::close_locally: MessageWriter(out).begin('3').end(); break;
    case Reply::query:
    case Reply::execute: append_command_complete(out, tag); break;
    default: break;
    }
}

// A summary of the replies that the lost server still owed.
struct Owed {
    bool any = false;
    bool single = false; // as `one`, and with only one statement
    bool one = false;    // the replies belong to one Query, or to one batch with its Sync
    bool work = false;   // some reply is for a message other than Sync or Close
    bool probing = false;
    bool failing = false; // fail_on_server() was opening a failed transaction on the server

    explicit Owed(const ExpectationQueue &expected) {
        int statements = 0;
        int ends = 0;
        for (size_t i = 0; i < expected.size(); i++) {
            const Expectation &e = expected.at(i);
            probing |= e.purpose == Purpose::probe;
            failing |= e.purpose == Purpose::fail;
            if (e.purpose == Purpose::client && e.reply != Reply::copy_end) {
                any = true;
                work |= e.reply != Reply::sync && e.reply != Reply::close && e.reply != Reply::close_locally;
                statements += e.reply == Reply::query || e.reply == Reply::execute || e.reply == Reply::function_call;
                ends += ends_with_ready(e.reply);
            }
        }
        one = ends == 1 && ends_with_ready(expected.at(expected.size() - 1).reply);
        single = one && statements == 1;
    }
};

// State of the client's transaction when the server connection was lost, as far as it is known.
struct Interrupted {
    Loss loss;
    bool in_block;
    bool failed;     // the transaction block had failed, and the client knows that
    bool ends_block; // the client awaits the reply to the command that ends the block
    bool rolls_back;
    bool several; // several pipelined transactions were in progress
};

Interrupted interrupted(const Session &session, const ServerConnection &server, const Owed &owed) {
    Traces traces = session.this_lease.traces;
    if (session.this_lease.reads_in_block) {
        traces.forget_ends(); // the deferred transaction fails, so a COMMIT after the read does not run
    }
    // Whether a COMMIT or ROLLBACK tag proves that the transaction ended. ROLLBACK TO has the same tag as ROLLBACK.
    using ReportedEnd = ServerConnection::ReportedEnd;
    const bool over_by_tag =
        traces.has_sent(kSentEnds) && !traces.may(kChain) && !traces.has_sent(sent_kind(StatementKind::savepoint));
    // The transaction is over if only ReadyForQuery was missing, or if pgbalancer was holding back a ReadyForQuery
    // with status 'I'. The server sends the COMMIT tag only when the commit is complete, synchronous standbys included.
    const bool ended = over_by_tag && server.reported_end() == ReportedEnd::last && !owed.work;
    const bool holds_ready = session.this_lease.own_query.held_ready() != 0;
    const bool over = ended || (holds_ready && server.transaction_status() == 'I');
    // Statements that ran after the transaction's end, up to Sync, were a separate transaction.
    const bool another = over_by_tag && server.reported_end() == ReportedEnd::before;

    Interrupted was;
    was.in_block =
        owed.failing ||
        (!another && (server.transaction_status() != 'I' || traces.has_sent(sent_kind(StatementKind::begin))));
    was.failed = owed.failing || (!another && server.transaction_status() == 'E');
    // An unanswered end command ends the block. It is the last statement; otherwise `several` would apply.
    was.ends_block = owed.any && traces.has_sent(kSentPlainEnds) && !traces.may(kChain);
    was.rolls_back = was.failed || traces.has_sent(sent_kind(StatementKind::rollback));
    // If only the end of a batch was unanswered, the last command tag shows which transaction was affected.
    was.several = traces.has_sent(kSentSeveral) && owed.any && (owed.work || server.reported_end() == ReportedEnd::no);
    // A Query is committed when the last of its statements is answered. A Citus worker commits before its coordinator.
    const CatalogFacts &facts = session.database().facts;
    const bool may_have_citus = facts.loaded() ? facts.snapshot().functions.contains("citus_set_coordinator_host")
                                               : session.pool()->refusals().any();
    const bool completed = may_have_citus || server.reported_end() != ReportedEnd::no ||
                           server.completed() >= (owed.one ? traces.query_size() : uint32_t{1});
    const bool awaits_probe = session.pins() == kPinnedByCatalog; // that pin only postpones a probe
    was.loss = decide_loss({.pinned = session.pins() != kNotPinned && !awaits_probe,
                            .probing = owed.probing || awaits_probe || (ended && !was.rolls_back),
                            .in_block = was.in_block,
                            .failed = was.failed,
                            .owed = owed.any || holds_ready,
                            .single = owed.single,
                            .copying = server.copying_in(),
                            .several = was.several,
                            .completed = completed,
                            .termination = server.termination(),
                            .sent = traces.sent(),
                            .effects = traces.effects()});
    if (over && was.loss != Loss::session) {
        was.loss = Loss::finished;
    }
    return was;
}

// Ends the session after a loss. `several` means that several transactions were in progress, with unknown outcomes.
void end_with_server(Session &session, bool several) {
    constexpr const char *kMessage = "terminating connection because the server connection was lost";
    if (several) {
        session.end({"57P01", kMessage,
                     "Several transactions were in progress, and each may or may not have been committed.",
                     "Reconnect, and check which changes exist before you retry the transactions."});
        return;
    }
    const std::string why =
        session.pins() != kNotPinned ? fmt::format(" ({})", pin_reason_text(session.pins())) : std::string();
    session.end({"57P01", kMessage,
                 fmt::format("The server connection held session state that cannot be restored{}.", why),
                 "Reconnect. If a transaction was in progress, check whether it was committed."});
}

// Sets the state of the client's transaction after the loss: ended or failed.
void lose_transaction(Session &session, const Interrupted &was) {
    if (!session.transaction.none()) { // the transaction is deferred: it has only read, on standbys
        session.transaction.note_failure();
    } else if (was.loss == Loss::finished || was.loss == Loss::unknown || !was.in_block || was.ends_block) {
        end_transaction(session, was.loss == Loss::finished && !was.rolls_back);
    } else {
        session.transaction.fail_here();
    }
}

// Records the loss for a client that awaits no reply. The client's next statement gets the error.
void remember_loss(Session &session, const Interrupted &was) {
    switch (was.loss) {
    case Loss::unknown: session.transaction.lose(DeferredTransaction::State::uncertain_batch); break;
    case Loss::rolled_back:
        if (!was.failed) {
            session.transaction.lose(was.in_block ? DeferredTransaction::State::lost
                                                  : DeferredTransaction::State::lost_batch);
        }
        break;
    case Loss::unnoticed:
    case Loss::finished:
    case Loss::terminated:
    case Loss::aborted:
    case Loss::session: break;
    }
}

// Clears the state of the lost lease, and returns it.
Lease forget_server(Session &session) {
    session.node_choice.end();
    session.set_pins(session.pins() & static_cast<uint16_t>(~kPinnedByCatalog));
    return std::exchange(session.this_lease, {});
}

// Whether the unanswered read is repeated. A read may have crashed its server, so it is repeated only once for that
// reason. It is no suspect if pgbalancer itself has dropped the connection.
bool repeats_lost_read(const Session &session, const ServerConnection &server) {
    return session.pins() == kNotPinned && server.termination() != Termination::alone &&
           (server.given_up() || !session.node_choice.is_retried());
}

// Repeats a read outside a transaction, of which the client has received nothing. A suspect runs on the primary.
void run_again(Session &session, const std::string &batch, bool is_suspect) {
    forget_server(session);
    if (is_suspect && !session.worker.pools().isolated()) {
        (void)session.node_choice.retry();
    }
    session.buffer.put_back(batch);
    session.handle_input();
}

// Continues on another server connection. The lost one had run nothing for the client, so the client notices nothing.
void try_elsewhere(Session &session) {
    const int64_t limit = session.worker.config().connect_timeout.count();
    const bool wants = session.phase() == Phase::login || !session.buffer.empty();
    if (wants && limit > 0 && session.worker.now_ms() - session.waiting_since_ms() >= limit) {
        session.errors.fail_waiting(
            session,
            {"08006", "server closed the connection unexpectedly",
             "Every server connection tried within connect_timeout was closed before the session could use it.",
             "See the server's log."});
        return;
    }
    session.repeat_server_request(true);
}

// Sends the client the replies that the lost server owed, in their order.
void send_owed_replies(Session &session, const ServerConnection &server, const Lease &lost, const Interrupted &was) {
    Loss loss = was.loss;
    const char status = session.transaction.status();
    bool has_error = lost.traces.failed() || server.skipping(); // the first batch has already had its error
    const ExpectationQueue &expected = server.expected();
    std::string out;
    const auto fail = [&] {
        if (!std::exchange(has_error, true)) {
            if (loss == Loss::terminated) {
                session.worker.counters().count_error(read_report(server.fatal_error()).sqlstate);
                append_error_as(out, "ERROR", server.fatal_error());
            } else {
                append_loss(session, out, loss);
            }
            loss = status == 'E' ? Loss::aborted : loss; // later statements of the failed block get 25P02
        }
    };
    const bool done = loss == Loss::finished;
    // `open` means that the next Sync needs an error first. A server that shuts down may answer every statement of the
    // first batch without committing. A ReadyForQuery alone would then look like a success.
    const bool may_look_committed = may_have_written(lost.traces.sent(), lost.traces.effects()) || status == 'E';
    bool open =
        loss == Loss::unknown || ((loss == Loss::rolled_back || loss == Loss::terminated) && may_look_committed);
    for (size_t i = 0; i < expected.size(); i++) {
        const Expectation &e = expected.at(i);
        if (e.purpose != Purpose::client || e.reply == Reply::copy_end) {
            continue;
        }
        const bool ours = e.reply == Reply::sync && i + 1 == expected.size() && lost.sync_is_ours;
        if (done) {
            append_success(out, e.reply, was.rolls_back ? "ROLLBACK" : "COMMIT");
        } else if (e.reply != Reply::sync || open) {
            fail();
        }
        open = !ends_with_ready(e.reply) || ours;
        if (!open) {
            end_answer(session, out, status);
            has_error = false;
        }
    }
    if (lost.own_query.held_ready() != 0) {
        if (!done && server.transaction_status() != 'E') {
            fail();
        }
        end_answer(session, out, status);
        open = false;
    }
    session.errors.skip_to_sync(open && !done);
    session.reply(out);
}

// Returns the session to where it was before it sent `input`.
void take_back_input(Session &session, const ServerConnection &server, const InputCopy &input) {
    forget_server(session);
    session.transaction = memory_of(server).transaction_before;
    session.buffer.stream(0, false); // a message that was being streamed is handled again from its start
    session.buffer.put_back(input.bytes());
}

// Whether a transaction that was rolled back had only sent statements that another primary may run.
bool may_resend(Session &session, const ServerConnection &server) {
    const DeferredTransaction &before = memory_of(server).transaction_before;
    const Traces &traces = session.this_lease.traces;
    const CatalogFacts &facts = session.database().facts;
    const bool has_seen_nothing = server.unanswered_input() != nullptr && server.transaction_status() == 'I' &&
                                  !traces.failed() && !server.skipping();
    const bool stays_in_transaction = !traces.has_sent(~kResentKinds) && !traces.may(~kResentEffects) &&
                                      facts.loaded() && !facts.snapshot().reaches_other_databases;
    return has_seen_nothing && stays_in_transaction && before.deferred() && !before.is_resent() &&
           !session.this_lease.was_cancelled && server.node() != kPlainNode && session.worker.topology().size() > 1;
}

void on_server_lost(Session &session, const ServerConnection &server) {
    if (const InputCopy *unread = server.unread_input()) {
        take_back_input(session, server, *unread);
        try_elsewhere(session);
        return;
    }
    const Owed owed(server.expected());
    if (const std::string *read = server.unanswered_read();
        read != nullptr && owed.one && repeats_lost_read(session, server)) {
        const std::string batch = *read;
        run_again(session, batch, !server.given_up() || session.node_choice.is_retried());
        return;
    }
    const Interrupted was = interrupted(session, server, owed);
    log_at(LogLevel::debug, "session {}: server connection lost (kind of loss: {})", session.index(),
           static_cast<int>(was.loss));
    if (was.loss == Loss::session) {
        end_with_server(session, was.several);
        return;
    }
    if (was.loss == Loss::rolled_back && owed.any && may_resend(session, server)) {
        take_back_input(session, server, *server.unanswered_input());
        session.transaction.resend_after(server.node());
        session.repeat_server_request(false);
        return;
    }
    if (was.loss == Loss::unknown) {
        // A later read must see the possible commit.
        note_write(session.node_choice.memory(), monotonic_now_us(), was.in_block);
    }
    const Lease lost = forget_server(session);
    if (was.loss == Loss::unnoticed) {
        try_elsewhere(session);
        return;
    }
    lose_transaction(session, was);
    if (owed.any || lost.own_query.held_ready() != 0) {
        send_owed_replies(session, server, lost, was);
    } else if (server.skipping()) {
        session.errors.skip_to_sync(true);
    } else {
        remember_loss(session, was);
    }
    session.worker.to_clients().flush();
    session.handle_input();
}

} // namespace

SentKinds sent_kind(const Classification &what) {
    if (what.only_queries) {
        return sent_kind(StatementKind::read);
    }
    SentKinds kinds = sent_kind(what.kind);
    if (what.kind == StatementKind::unknown || (what.kind == StatementKind::multiple && what.ends_transaction)) {
        kinds |= kSentHiddenEnd;
    }
    return kinds | (what.opens_transaction ? sent_kind(StatementKind::begin) : 0) |
           (what.commits_inside ? kSentCommitsInside : 0);
}

SentKinds followed_by(SentKinds sent, uint32_t effects, SentKinds next) {
    const bool wrote = may_have_written(sent, effects);
    const bool several =
        (sent & kSentEnds) != 0 || (has(next, StatementKind::begin) && !has(sent, StatementKind::begin) && wrote);
    return sent | next | (several ? kSentSeveral : 0);
}

bool may_have_written(SentKinds sent, uint32_t effects) { return writes(sent) || (effects & kMayWrite) != 0; }

bool may_commit(SentKinds sent) { return (sent & kCommits) != 0; }

bool will_be_committed(SentKinds sent, bool in_block, bool complete) {
    const bool wrote = writes(sent) || (sent & kSentWrites) != 0;
    return complete && wrote && (!in_block || may_commit(sent));
}

Loss decide_loss(const LossView &view) {
    // The session ends if the lost server process held state that cannot be rebuilt, or if that is not known.
    if (view.pinned || view.several || leaves_transaction_state_unknown(view) || (view.effects & kPinSession) != 0 ||
        (view.probing && (view.sent & kSentTraces) != 0) ||
        (view.in_block && (view.effects & kOutlivesRollback) != 0)) {
        return Loss::session;
    }
    const bool commits_inside = !view.in_block && (view.sent & kSentCommitsInside) != 0;
    if (!view.owed) {
        const bool noticed = view.in_block || (view.sent & ~(kSentTraces | kSentWrites)) != 0;
        return commits_inside ? Loss::unknown : noticed ? Loss::rolled_back : Loss::unnoticed;
    }
    const bool wrote = may_have_written(view.sent, view.effects);
    const bool commits = may_commit(view.sent);
    // A rollback has the same result without the server. A COMMIT after reads gets no success, because DDL that
    // pgbalancer has not noticed yet can make a read write.
    if (view.single && view.in_block && (view.effects & kChain) == 0 &&
        (has(view.sent, StatementKind::rollback) || (has(view.sent, StatementKind::commit) && view.failed))) {
        return Loss::finished;
    }
    if (view.in_block && view.failed) {
        return Loss::aborted;
    }
    // A commit without an answer may have happened, unless the server reported its termination before it completed.
    const bool may_be_done = view.in_block ? commits && wrote : commits || (wrote && !view.copying);
    const bool undone = view.termination != Termination::none && !view.completed;
    if (commits_inside || (may_be_done && !undone)) {
        return Loss::unknown;
    }
    return view.termination == Termination::alone ? Loss::terminated : Loss::rolled_back;
}

// -- What the session does after the loss.

void Session::on_server_closed(ServerConnection &server, std::string_view why) {
    end_lease(LeaseEnd::lost);
    if (this_lease.used_sequence) {
        sequences.on_lost(*this);
    }
    if (phase_ == Phase::ready && read_can_go_elsewhere(*this, server)) {
        run_on_primary(*this, server);
        handle_input();
        return;
    }
    if (server.lost() && !server.mid_reply()) {
        if (phase_ == Phase::ready) {
            on_server_lost(*this, server);
            return;
        }
        if (phase_ == Phase::login) {
            forget_server(*this);
            try_elsewhere(*this);
            return;
        }
    }
    if (why.empty()) {
        if (phase_ == Phase::ready || phase_ == Phase::login) {
            end_with({}); // the server's own error has already been passed to the client
        }
        return;
    }
    end_with(why);
}

bool confirm_resend(Session &session) {
    if (session.primary() != session.transaction.lost_primary()) {
        return true;
    }
    // The pool may not have noticed yet that this connection is dead too.
    run_own_query(session, {.sql = "SELECT"}, [](Session &same, OwnAnswer &) {
        report_settings(same);
        same.end_lease(Session::LeaseEnd::finished);
        same.worker.shared().pool_wait(same.pool()->row()).count_error("08006", kPlainNode);
        same.errors.fail_waiting(same, rollback_error());
    });
    return false;
}

ClientError rollback_error() {
    return {"40001", "transaction was rolled back because the server connection was lost",
            "Nothing in the transaction was committed.", "Retry the transaction."};
}

void append_loss(Session &session, std::string &out, Loss loss) {
    session.worker.counters().count_error(loss == Loss::unknown ? "08007" : loss == Loss::aborted ? "25P02" : "40001");
    if (loss != Loss::aborted) {
        session.worker.shared().pool_wait(session.pool()->row()).count_error("08006", kPlainNode);
    }
    switch (loss) {
    case Loss::unknown:
        append_error(out, "ERROR", "08007", "server connection was lost before the commit was confirmed",
                     "The transaction may or may not have been committed.",
                     "Check whether the changes exist before you retry the transaction.");
        break;
    case Loss::aborted:
        append_error(out, "ERROR", "25P02",
                     "current transaction is aborted, commands ignored until end of transaction block");
        break;
    default: append_error(out, "ERROR", rollback_error()); break;
    }
}

} // namespace pgbalancer
