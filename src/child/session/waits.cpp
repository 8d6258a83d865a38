// waits.cpp: dropping waits, cancel requests and holds, and the check that each wait will end.
#include "child/reads/site_lag_limit.h"
#include "child/session/serving_worker.h"
#include "common/assertion.h"

#include <bit>
#include <poll.h>

namespace pgbalancer {

namespace {

Wait first_of(Waits kinds) { return static_cast<Wait>(std::countr_zero(kinds)); }

void withdraw(Session &session, Wait kind) {
    ServingWorker &worker = session.worker;
    switch (kind) {
    case Wait::lease: worker.pools().withdraw(session); break;
    case Wait::replay: worker.replay_waits().withdraw(session); break;
    case Wait::listener: worker.listeners().call_off_move(session); break;
    case Wait::schema_change: worker.schema_changes().forget(session); break;
    case Wait::interception: session.interception->timer.disarm(); [[fallthrough]];
    case Wait::cancel: worker.forget_cancel(session); break;
    case Wait::lookup:
        worker.pools().auth_query().forget(session.id());
        worker.checks().forget(session.index(), session.identity());
        worker.lookups().forget(session.identity());
        break;
    // These are in no queue. A console command stays in force.
    case Wait::console:
    case Wait::hold:
    case Wait::own_query:
    case Wait::sequences:
    case Wait::ready:
    case Wait::outcome:
    case Wait::queue:
    case Wait::server:
    case Wait::client:
    case Wait::refusal: break;
    }
}

// Whether an owed reply, an entry in a queue, a socket event or a timer will end the wait.
bool will_end(Session &session, Wait kind, bool is_queued) {
    ServingWorker &worker = session.worker;
    const ServerConnection *server = session.server();
    switch (kind) {
    case Wait::lease: return is_queued;
    case Wait::hold: return server != nullptr && worker.pools().is_held(subpool_of(*server));
    case Wait::replay: return worker.replay_waits().has(session);
    case Wait::sequences: return worker.sequences().is_fetching(session);
    case Wait::listener: return server != nullptr && server->listening() == ServerConnection::Listening::moving;
    case Wait::interception: return session.interception->timer.pending() || worker.awaits_cancel(session);
    case Wait::schema_change: return worker.schema_changes().will_continue(session);
    case Wait::own_query:
    case Wait::ready:
    case Wait::outcome:
    case Wait::queue: return server != nullptr && !server->expected().empty();
    case Wait::server:
        return server != nullptr && (server->blocked() || server->broken() || server->awaits_shutdown_check());
    case Wait::client: return session.blocked() || session.broken();
    case Wait::console: return worker.runs_console_command(session);
    case Wait::lookup:
        return worker.pools().auth_query().has(session.id()) || worker.lookups().has(session.identity()) ||
               worker.checks().has(session.identity());
    case Wait::refusal: return session.phase() == Phase::refused; // see check_limits()
    case Wait::cancel: return worker.awaits_cancel(session);
    }
    return false;
}

// Whether the session holds back its statement until the server has answered the statement's Parse.
bool awaits_parse(const Session &session) {
    const ServerConnection &server = *session.server();
    return session.buffer.is_waiting_for(Wait::outcome) && server.open_batch() && !server.has_portal() &&
           !server.expected().owes_ready();
}

} // namespace

void assert_waits(ServingWorker &worker) {
    std::vector<char> is_queued(worker.session_slots());
    worker.pools().mark_waiters(is_queued);
    worker.for_each_session([&is_queued](Session &session) {
        Waits kinds = session.buffer.waits();
        assert_invariant(kinds != 0 || session.reads_client() || !session.logged_in() || must_finish_first(session));
        for (; kinds != 0; kinds &= kinds - 1) {
            if (!will_end(session, first_of(kinds), is_queued[session.index()] != 0)) {
                fail_assertion(fmt::format("will_end() for the wait number {}", std::countr_zero(kinds)).c_str(),
                               __FILE__, __LINE__);
            }
        }
    });
}

void Session::drop_waits(Waits kinds) {
    while (const Waits left = buffer.waits() & kinds) {
        end_wait(first_of(left));
        withdraw(*this, first_of(left));
    }
}

void Session::give_up_waiting(ClientError error) {
    if (phase_ != Phase::ready && phase_ != Phase::login) {
        return;
    }
    const bool was_held = buffer.is_waiting_for(Wait::hold);
    drop_waits(kWaitsWith<&WaitRules::cancel, WaitRules::Cancel::fails>);
    if (was_held && pins_ == kNotPinned && !this_lease.may_leave_state()) {
        end_lease(LeaseEnd::abandoned); // the lease is unused, so no reply would end it
    }
    // The detail may name a database or a host. Before the login is complete, PostgreSQL converts nothing either.
    if (phase_ == Phase::ready) {
        error.detail = in_client_encoding(error.detail, settings.client_encoding());
    }
    count_failed_wait(*this, error.sqlstate);
    errors.fail_waiting(*this, error);
}

// -- Holds. A session without a server connection waits for their end in the pool's queue.

// Whether the session may begin new work on its server connection. If not, it waits or has ended.
bool Session::may_start() {
    // After RECONNECT or a changed entry, a pinned session must not go on writing to the former server.
    if (server_->close_needed() && is_pinned_and_idle(*server_)) {
        take_pinned_connection(*this);
        return false;
    }
    if (pins_ == kNotPinned && worker.pools().hold().is_only_for_upgrade()) {
        return true; // the upgrade waits for the end of this lease
    }
    if (worker.pools().has_pass(identity_)) {
        return true;
    }
    // During a hold, a pinned session keeps its server connection, but starts nothing new on it. The console's PAUSE
    // lets sessions in session mode continue.
    if ((worker.pools().is_held(server_->node()) && !server_->busy() && !server_->mid_reply()) ||
        (pool_->is_paused() && is_pinned_and_idle(*server_))) {
        waiting_since_ms_ = worker.turn_ms();
        await(Wait::hold);
        return false;
    }
    return !worker.topology().any_exceeds_site_lag() || !stops_for_site_lag(*this);
}

// -- Cancel requests.

bool Session::cancel(const CancelSender &sender) {
    bump(worker.counters().cancels);
    this_lease.was_cancelled = server_ != nullptr;
    if (waits_with<&WaitRules::cancel, WaitRules::Cancel::fails>() && phase_ == Phase::ready) {
        give_up_waiting({"57014", "canceling statement due to user request"});
        return false;
    }
    if (worker.schema_changes().cancel(*this)) {
        return false;
    }
    if (this_lease.own_query.held_ready() != 0) {
        return false; // the statement has finished, so PostgreSQL would ignore the cancel too
    }
    if (waits_with<&WaitRules::cancel, WaitRules::Cancel::postponed>()) {
        pollfd input{.fd = fd_.get(), .events = POLLIN, .revents = 0};
        if ((pins_ & kPinnedByListen) != 0 && buffer.empty() && poll(&input, 1, 0) == 0 &&
            !server_->expected().owes(Purpose::client)) {
            return false; // the listener is idle, and its next statement must not be hit
        }
        this_lease.own_query.postpone_cancel(); // the cancel is for the client's statement, which is not sent yet
        return false;
    }
    // pgbalancer does not know what a replication connection runs, so its cancel requests are always forwarded.
    if (server_ == nullptr || (server_->expected().empty() && !is_replication())) {
        return false;
    }
    CancelRequests &requests = worker.pools().cancels();
    constexpr int64_t kJustSentMs = 1000;
    const bool is_delayed = worker.turn_ms() - server_->waited_until_ms() < kJustSentMs || awaits_parse(*this);
    return is_delayed ? requests.send_for_delayed(*server_, sender) : requests.send(*server_, sender);
}

// Repeats a cancel request that the server process may have ignored. The request stays due until its statement is sent.
void repeat_cancel(Session &session) {
    session.worker.pools().cancels().repeat_if_due(*session.server(), awaits_parse(session));
}

// Whether a cancel request has been postponed, and the lease has run nothing for the client. The statement is then not
// sent at all, because a server process ignores a cancel request that arrives before it has read the statement.
bool is_cancelled_unsent(const Session &session) {
    const Lease &lease = session.this_lease;
    const ServerConnection *server = session.server();
    return lease.own_query.has_cancel() && lease.own_query.held_ready() == 0 && !lease.may_leave_state() &&
           session.phase() == Phase::ready && session.pins() == kNotPinned && !session.buffer.empty() &&
           server != nullptr && server->quiet() && server->transaction_status() == 'I';
}

// Fails such a statement like one that is cancelled in the pool's queue. Returns true if it did.
bool fail_if_cancelled_unsent(Session &session) {
    if (!is_cancelled_unsent(session)) {
        return false;
    }
    report_settings(session);
    session.end_lease(Session::LeaseEnd::finished);
    session.give_up_waiting({"57014", "canceling statement due to user request"});
    return true;
}

// Forwards a cancel request that arrived during an internal query. The request waits until no internal query runs,
// because the client's statement is not sent before that.
void deliver_cancel(Session &session) {
    if (!session.waits_with<&WaitRules::cancel, WaitRules::Cancel::postponed>() &&
        session.this_lease.own_query.take_cancel() && session.server() != nullptr && !session.server()->quiet()) {
        session.worker.pools().cancels().send_for_delayed(*session.server());
    }
}

// A cancel request's connection is closed only here, after the request has taken effect. PostgreSQL does the same, and
// drivers send their next statement when that connection closes.
void Session::on_cancel_done() {
    if (buffer.is_waiting_for(Wait::interception)) {
        interception->has_signalled = true;
        resume(Wait::interception);
    } else {
        close();
    }
}

} // namespace pgbalancer
