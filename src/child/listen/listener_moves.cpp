// listener_moves.cpp: when a listener joins or leaves the shared connection, and the steps of that move (listeners.h).
#include "child/listen/listeners.h"
#include "child/session/serving_worker.h"

#include <algorithm>
#include <chrono>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

// A move costs three round trips. So a listener keeps its connection this long, unless another session needs it.
constexpr int64_t kListenerKeepsMs = 1000;

// A busy listener would move twice for each statement. So it gets a turn, which ends early if its client pauses.
constexpr int64_t kListenerTurnMs = 20;
constexpr int64_t kListenerPauseMs = 5; // more than one step of the coarse clock

// PostgreSQL searches all channels of a connection for each new one. So joining can be slow at every attempt, and gets
// this much time unless the client or a hold waits.
constexpr int64_t kIdleJoinMs = 60'000;

// A payload that cannot be converted ends its server connection, which must not hit other listeners.
bool converts_encoding(const Session &session) {
    const std::string *of_server = session.server()->reported()->find("server_encoding");
    const std::string_view of_client = session.settings.client_encoding();
    return of_server == nullptr || (of_client != *of_server && of_client != "SQL_ASCII");
}

// Whether only its channels keep the session on its connection, and any connection of the pool can get them.
bool may_share_channels(const Session &session) {
    if (session.pins() != kPinnedByListen || !session.logged_in() || session.shares_channels() ||
        !session.this_lease.pending || session.this_lease.pending->keeps_channels) {
        return false;
    }
    ServerConnection &server = *session.server();
    const Pool &pool = server.pool();
    const ParameterSet &settings = *session.settings.now();
    return pool.target().hosts.size() <= 1 && !pool.is_for_standbys() && !pool.is_behind_pooler() &&
           !server.is_behind_proxy() && (pool.unpinned() & kPinnedByListen) == 0 && !server.close_needed() &&
           !server.keeps_locks() && !converts_encoding(session) && settings.find("idle_session_timeout") == nullptr &&
           settings.find("transaction_timeout") == nullptr &&
           std::ranges::count(server.inspection().connect_state, kPinnedByListen, &FoundState::reason) == 0;
}

bool is_idle_listener(const Session &session) {
    const ServerConnection &server = *session.server();
    return at_boundary(session) && is_pinned_and_idle(server) && session.buffer.rest() == 0 && !session.errors.any() &&
           !session.this_lease.may_leave_state() && !server.cancel_in_flight() &&
           !session.worker.pools().is_held(subpool_of(server));
}

ClientError cancelled_while_moving() { return {"57014", "canceling statement due to user request"}; }

// Passes on the notifications that deliver() has kept back. If the client's COPY is running, they wait for its end.
void notify_after_copy(Session &session, std::string notifications) {
    if (notifications.empty() || !session.is_open()) {
        return;
    }
    if (session.server() != nullptr && session.server()->expected().owes(Purpose::client)) {
        session.this_lease.make_pending().held_notifications = std::move(notifications);
    } else {
        session.worker.listeners().notify(session, notifications);
    }
}

} // namespace

bool ServingWorker::interrupt_listeners(ServerConnection &server) {
    Session *session = session_of(server);
    if (session == nullptr) {
        return server.is_shared() && server.quiet();
    }
    if (session->pins() != kPinnedByListen || !is_idle_listener(*session) ||
        session->this_lease.traces.ever_had(kPinSetting)) { // the session may be another user by now
        return false;
    }
    session->await(Wait::own_query);
    return true;
}

// -- Beginning a move.

void SharedListeners::note_pinned(Session &session) {
    session.this_lease.make_pending().listener_idle_ms = worker_.now_ms();
    is_due_ = true;
}

bool SharedListeners::may_join(const Session &session) const {
    return worker_.config().share_listeners && may_share_channels(session);
}

void SharedListeners::choose_joiners() {
    Pools &pools = worker_.pools();
    std::map<const Pool *, std::vector<Session *>> candidates;
    for (int slot = 0; slot < pools.slot_count() && worker_.config().share_listeners; slot++) {
        const ServerConnection *server = pools.at(slot);
        if (server != nullptr && server->session() != nullptr && may_share_channels(*session_of(*server))) {
            candidates[&server->pool()].push_back(session_of(*server));
        }
    }
    const auto is_slow = [this](const auto &item) {
        const Shared &shared = item.second;
        return shared.has_failed || (!shared.connection->quiet() && worker_.now_ms() - shared.sent_ms >= kSlowMarkerMs);
    };
    has_candidates_ = false;
    for (const auto &[pool, sessions] : candidates) {
        const auto [first, last] = shared_.equal_range(pool);
        // A single listener would free no connection, and would need a second one for its statements.
        if (first == last ? sessions.size() == 1 : std::any_of(first, last, is_slow)) {
            continue;
        }
        has_candidates_ = true;
        for (Session *session : sessions) {
            const bool has_rested =
                worker_.now_ms() - session->this_lease.pending->listener_idle_ms >= kListenerKeepsMs;
            if (is_idle_listener(*session) &&
                (has_rested || (pools.is_wanted(*session->server()) && !keeps_turn(*session)))) {
                prepare_to_join(*session, first == last);
            }
        }
    }
}

bool SharedListeners::keeps_turn(const Session &session) {
    const PendingWork &pending = *session.this_lease.pending;
    if (worker_.now_ms() >= std::min(pending.listener_turn_ends_ms, pending.listener_idle_ms + kListenerPauseMs)) {
        return false;
    }
    if (!pause_timer_.pending()) {
        pause_timer_.arm<&SharedListeners::on_pause_over>(worker_.loop(), std::chrono::milliseconds(kListenerPauseMs),
                                                          this);
    }
    return true;
}

void SharedListeners::prepare_to_join(Session &session, bool is_first) {
    if (is_first && worker_.pools().save_sequences(*session.server())) { // no session can ask a shared connection
        return;
    }
    if (session.this_lease.traces.ever_had((kProbedEffects | kDdl) & ~kPinListen)) {
        session.this_lease.own_query.set_goal(OwnQuery::Goal::join); // most transactions of a pin are not probed
        begin_probe(session, ProbedSettings::all);
    } else {
        join(session);
    }
}

void SharedListeners::join(Session &session) {
    if (session.pins() == kNotPinned) { // a function has run UNLISTEN
        session.finish_lease();
    } else if (may_share_channels(session)) {
        Listener &listener = listeners_[&session];
        listener.session = &session;
        session.set_shares_channels(true);
        begin_move(listener);
        run_move_query(session, channels_query() + listen_statement(marker_channel_));
    }
}

void SharedListeners::leave(Session &session) {
    is_due_ = true;
    Listener &listener = listeners_.at(&session);
    listener.is_busy = listener.is_busy || worker_.now_ms() - listener.joined_ms < kListenerPauseMs;
    if (!ensure_server(session)) {
        return;
    }
    begin_move(listener);
    run_move_query(session,
                   channels_query() + listen_only_statements(listener.channels) + listen_statement(marker_channel_));
}

void SharedListeners::begin_move(Listener &listener) {
    listener.move = std::make_unique<Move>(store_);
    listener.move->began_ms = worker_.now_ms();
    moving_.insert(listener.session);
    listener.session->await(Wait::listener);
    if (std::exchange(listener.is_cancelled, false)) {
        listener.session->this_lease.own_query.postpone_cancel();
    }
    listener.session->server()->set_listening(ServerConnection::Listening::moving);
    listener.session->server()->resume_reading();
}

void SharedListeners::run_move_query(Session &session, std::string_view statements) {
    session.server()->submit({.sql = fmt::format("{}{}", kWithoutTimeouts, statements)},
                             for_session(*session.server(), [](Session &same, OwnAnswer &answer) {
                                 same.worker.listeners().on_move_query(same, answer);
                             }));
}

void SharedListeners::on_move_query(Session &session, const OwnAnswer &answer) {
    is_due_ = true;
    Listener &listener = listeners_.at(&session);
    if (listener.move->stage == Move::Stage::opening) {
        on_opened(listener, answer.error ? std::nullopt : read_channels(answer.value()));
    } else if (answer.error) {
        end_listener(session, "its channels could not be moved");
    } else {
        on_moved(listener);
    }
}

// Called when the own connection listens to the markers.
void SharedListeners::on_opened(Listener &listener, std::optional<FoundChannels> found) {
    Session &session = *listener.session;
    if (listener.is_on_shared && (!found || found->server != listener.shared->server)) {
        deliver(listener);
        end_listener(session, found ? "its server has changed" : "its channels could not be moved");
        return;
    }
    if (!listener.is_on_shared) {
        // Another process ID than at login shows a pooler in between.
        if (!found || found->pid != session.server()->server_pid() || found->channels.size() > kMaxSharedChannels) {
            session.this_lease.make_pending().keeps_channels = true;
            end_move(listener, false);
            return;
        }
        listener.channels = std::move(found->channels);
        std::erase(listener.channels, marker_channel_);
        const auto [first, last] = shared_.equal_range(session.pool());
        const auto same =
            std::find_if(first, last, [&](const auto &one) { return one.second.server == found->server; });
        if (same == last) {
            share_own_connection(listener, std::move(found->server));
            return;
        }
        subscribe(listener, same->second);
    }
    listener.move->stage = Move::Stage::marking;
    listener.move->marker = next_marker_;
    listener.shared->needs_marker = true;
}

// The source is also the target, so this move needs no marker.
void SharedListeners::share_own_connection(Listener &listener, std::string server) {
    Session &session = *listener.session;
    ServerConnection &connection = *session.server();
    if (connection.has_sequences_of(session) && session.sequences.need_saving(session)) {
        // prepare_to_join() has expected a shared connection. It saves the values next time if there is none.
        session.this_lease.make_pending().keeps_channels = shared_.contains(session.pool());
        end_move(listener, false);
        return;
    }
    Shared &shared = shared_.emplace(session.pool(), Shared())->second;
    shared.connection = &connection;
    shared.server = std::move(server);
    subscribe(listener, shared);
    shared.changed.clear();
    listener.is_on_shared = true;
    listener.is_cancelled = session.this_lease.own_query.take_cancel();
    clear_move(listener);
    session.set_pins(kNotPinned);
    session.end_lease(Session::LeaseEnd::shared);
    session.resume_input();
}

// The reverse of share_own_connection(), for a listener that waits. The pool may have no other connection for it.
void SharedListeners::give_to_last_listener(Shared &shared) {
    Listener &listener = **shared.listeners.begin();
    Session &session = *listener.session;
    ServerConnection &connection = *shared.connection;
    if (!session.waiting() || !connection.fits(session) || connection.close_needed() ||
        worker_.pools().is_held(subpool_of(connection))) {
        return;
    }
    unsubscribe(listener);
    erase(shared);
    session.stop_waiting(); // so that on_lease() handles no input
    session.on_lease(connection);
    session.restore_listen_pin();
    begin_move(listener);
    listener.is_on_shared = false;
    listener.move->stage = Move::Stage::ending;
    run_move_query(session, listen_only_statements(listener.channels));
}

// -- Ending a move.

void SharedListeners::on_marker(ServerConnection &server, uint32_t sender, uint64_t number) {
    for (Session *session : moving_) {
        const Listener &listener = listeners_.at(session);
        Move &move = *listener.move;
        if (move.stage != Move::Stage::marking || number < move.marker ||
            sender != listener.shared->connection->server_pid() ||
            (&server != session->server() && &server != listener.shared->connection)) {
            continue;
        }
        (server.is_shared() == listener.is_on_shared ? move.source_has_passed : move.target_has_passed) = true;
        if (move.source_has_passed && listener.is_on_shared) {
            session->restore_listen_pin(); // from here on, the session ends if its own connection is lost
        }
    }
}

// A marker waits for NOTIFY's lock, which a commit holds while it waits for a synchronous standby.
void SharedListeners::check_move(Listener &listener) {
    Session &session = *listener.session;
    Move &move = *listener.move;
    if (move.stage != Move::Stage::marking) {
        return;
    }
    if (move.source_has_passed) {
        if (move.target_has_passed) {
            listener.gathered += move.held.pop();
            end_move(listener, !listener.is_on_shared);
        }
        return;
    }
    const bool is_awaited = session.may_have_input() || worker_.pools().is_held(subpool_of(*session.server()));
    const int64_t join_ms = is_awaited ? kSlowMarkerMs : kIdleJoinMs;
    const int64_t limit_ms = listener.is_on_shared ? limits_of(session).query_wait_timeout.count() : join_ms;
    if (listener.is_on_shared && session.this_lease.own_query.take_cancel()) {
        move.error = cancelled_while_moving();
        end_move(listener, true);
    } else if (limit_ms > 0 && worker_.now_ms() - move.began_ms >= limit_ms) {
        if (listener.is_on_shared) {
            move.error = ClientError{"53300", "timed out moving the session's channels to a server connection",
                                     "The server did not complete a NOTIFY within query_wait_timeout."};
        }
        end_move(listener, listener.is_on_shared);
    }
}

// Makes one of the two connections the only source.
void SharedListeners::end_move(Listener &listener, bool is_on_shared) {
    Move &move = *listener.move;
    move.stage = Move::Stage::ending;
    move.source_has_passed = move.target_has_passed = false;
    listener.is_on_shared = is_on_shared;
    deliver(listener);
    if (!is_on_shared) {
        unsubscribe(listener);
    }
    run_move_query(*listener.session, is_on_shared ? listen_only_statements({}) : unlisten_statement(marker_channel_));
}

void SharedListeners::clear_move(Listener &listener) {
    listener.move.reset();
    moving_.erase(listener.session);
    listener.session->end_wait(Wait::listener);
}

void SharedListeners::on_moved(Listener &listener) {
    Session &session = *listener.session;
    std::optional<ClientError> error = std::move(listener.move->error);
    listener.is_cancelled = session.this_lease.own_query.take_cancel();
    if (session.buffer.size() >= kHeaderBytes && std::exchange(listener.is_cancelled, false)) {
        error = cancelled_while_moving();
    }
    deliver(listener);
    clear_move(listener);
    session.server()->set_listening(ServerConnection::Listening::no);
    std::string undelivered;
    if (listener.is_on_shared) {
        listener.joined_ms = worker_.now_ms();
        session.set_pins(kNotPinned);
        session.end_lease(Session::LeaseEnd::finished);
    } else {
        session.this_lease.make_pending().listener_turn_ends_ms =
            listener.is_busy ? worker_.now_ms() + kListenerTurnMs : 0;
        undelivered = std::move(listener.gathered);
        forget(session);
        note_pinned(session);
        report_settings(session);
        session.node_choice.set_route(
            {.node = session.primary(), .reason = session.has_standbys() ? RouteReason::pinned : RouteReason::single});
    }
    if (error) {
        session.give_up_waiting(std::move(*error));
    } else {
        session.resume_input();
    }
    notify_after_copy(session, std::move(undelivered));
}

// A session that is not pinned yet stays on the shared connection, and tries another connection of its own.
void SharedListeners::call_off_move(Session &session) {
    ServerConnection &own = *session.server();
    own.set_listening(ServerConnection::Listening::no);
    own.mark_stale("listener has left"); // it may still have the channels
    if (Listener *listener = find(&session)) {
        deliver(*listener);
        clear_move(*listener);
    }
}

} // namespace pgbalancer
