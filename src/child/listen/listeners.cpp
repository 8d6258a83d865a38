// listeners.cpp: the connections that listeners share, and the way of a notification from there to the clients.
#include "child/listen/listeners.h"

#include "child/session/serving_worker.h"
#include "common/log.h"
#include "common/passwords.h"
#include "common/text.h"

#include <algorithm>
#include <fmt/core.h>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

// A burst of notifications reaches each client in few pieces. This bounds the memory for that, for all clients.
constexpr size_t kMaxGatheredBytes = 4 << 20;

// One bulk UPDATE can notify faster than any client reads. So a worker has a reserve, in units of listener_buffer_size.
constexpr size_t kReserveBuffers = 32;

// A client gets its backlog in pieces of this size. What its socket refuses of a piece is the client's own copy.
constexpr size_t kBacklogPieceBytes = 64 << 10;

// The keepalives of all listeners cause at most one query in this time.
constexpr int64_t kKeepAliveMs = 100;

// Whether the session's next message is a COPY TO that leaves no transaction open.
bool waits_to_copy_out(const Session &session) {
    BatchReader reader(session.buffer.kept());
    if (reader.next() != BatchReader::Step::message || reader.type() != 'Q') {
        return false;
    }
    const StatementRef statement = classify_for(session, until_nul(reader.body()));
    return statement->what().copies_out && !statement->what().opens_transaction;
}

} // namespace

SharedListeners::SharedListeners(ServingWorker &worker)
    : worker_(worker), marker_channel_(fmt::format("pgbalancer_{:016x}", random_u64())) {}

SharedListeners::Listener *SharedListeners::find(Session *session) {
    const auto at = listeners_.find(session);
    return at != listeners_.end() ? &at->second : nullptr;
}

void SharedListeners::forget(Session &session) {
    if (Listener *listener = find(&session)) {
        unsubscribe(*listener);
        moving_.erase(&session);
        listeners_.erase(&session);
    }
    session.set_shares_channels(false);
}

void SharedListeners::tick() {
    is_due_ = true;
    for (auto &[pool, shared] : shared_) {
        shared.connection->publish_listeners(static_cast<uint32_t>(shared.listeners.size()));
    }
}

// Does all that can wait for the end of the turn, so that one marker and one send serve many events.
void SharedListeners::advance() {
    deliver_all();
    limit_backlogs();
    for (Session *session : std::vector(moving_.begin(), moving_.end())) {
        if (Listener *listener = find(session); listener != nullptr && listener->move) {
            check_move(*listener);
        }
    }
    is_due_ = false;
    for (auto next = shared_.begin(); next != shared_.end();) {
        Shared &shared = (next++)->second;
        ServerConnection &connection = *shared.connection;
        if (!connection.quiet()) {
            continue;
        }
        if (shared.listeners.empty()) {
            erase(shared);
            connection.end_sharing();
        } else if (shared.needs_marker || shared.needs_query || !shared.changed.empty()) {
            send_changes(shared);
        } else if (shared.listeners.size() == 1) {
            give_to_last_listener(shared);
        }
    }
    choose_joiners();
}

// -- The shared connections.

SharedListeners::Shared &SharedListeners::shared_of(const ServerConnection &server) {
    auto at = shared_.lower_bound(&server.pool());
    while (at->second.connection != &server) {
        ++at;
    }
    return at->second;
}

void SharedListeners::erase(const Shared &shared) {
    std::erase_if(shared_, [gone = &shared](const auto &item) { return &item.second == gone; });
}

std::vector<Session *> SharedListeners::sessions_of(const Shared &shared) {
    std::vector<Session *> sessions;
    std::ranges::transform(shared.listeners, std::back_inserter(sessions), &Listener::session);
    return sessions;
}

void SharedListeners::subscribe(Listener &listener, Shared &shared) {
    listener.shared = &shared;
    shared.listeners.insert(&listener);
    for (const std::string &name : listener.channels) {
        const auto [channel, is_new] = shared.channels.try_emplace(name);
        channel->second.insert(&listener);
        if (is_new) {
            shared.changed.insert(name);
        }
    }
}

void SharedListeners::unsubscribe(Listener &listener) {
    Shared *shared = std::exchange(listener.shared, nullptr);
    if (shared == nullptr) {
        return;
    }
    shared->listeners.erase(&listener);
    for (const std::string &name : listener.channels) {
        std::unordered_set<Listener *> &others = shared->channels[name];
        others.erase(&listener);
        if (others.empty()) {
            shared->channels.erase(name);
            shared->changed.insert(name);
        }
    }
    is_due_ = true;
}

// The new channels and the marker commit together, so the connection gets all that follows the marker.
void SharedListeners::send_changes(Shared &shared) {
    if (shared.has_failed && worker_.now_ms() - shared.sent_ms < kSlowMarkerMs) {
        return;
    }
    std::string sql(kWithoutTimeouts);
    shared.changing = std::exchange(shared.changed, {});
    for (const std::string &name : shared.changing) {
        sql += shared.channels.contains(name) || name == marker_channel_ ? listen_statement(name)
                                                                         : unlisten_statement(name);
    }
    if (std::exchange(shared.needs_marker, false)) {
        sql += fmt::format("SET LOCAL synchronous_commit TO off;NOTIFY {}, '{}'", marker_channel_, next_marker_++);
    }
    shared.needs_query = false;
    shared.sent_ms = worker_.now_ms();
    shared.connection->submit({.sql = sql}, [this, &shared](OwnAnswer &answer) {
        if (answer.is_lost) {
            return; // on_shared_closed() has erased `shared`
        }
        is_due_ = true;
        shared.has_failed = answer.error.has_value();
        if (shared.has_failed) {
            shared.changed.merge(shared.changing);
            shared.needs_marker = true;
        }
        shared.changing.clear();
    });
}

void SharedListeners::keep_alive(Session &session) {
    Shared *shared = listeners_.at(&session).shared;
    if (shared != nullptr && worker_.now_ms() - shared->sent_ms >= kKeepAliveMs) {
        shared->needs_query = is_due_ = true;
    }
}

void SharedListeners::on_shared_closed(ServerConnection &server) {
    deliver_all();
    const Shared &shared = shared_of(server);
    const std::vector<Session *> sessions = sessions_of(shared);
    for (Session *session : sessions) { // first, or a connection that one of them returns could go to another
        session->stop_waiting();
    }
    for (Session *session : sessions) {
        end_listener(*session, "the server connection was lost");
    }
    erase(shared);
}

void SharedListeners::evict(ServerConnection &server, std::string_view why) {
    deliver_all();
    std::vector<Session *> sessions = sessions_of(shared_of(server));
    std::erase_if(sessions, [this](Session *session) { return moving_.contains(session); }); // until the next tick
    if (!sessions.empty()) {
        log_at(LogLevel::warning, "database {}: each of {} listeners is disconnected because {}", server.pool().name(),
               sessions.size(), why);
    }
    for (Session *session : sessions) {
        end_listener(*session, why);
    }
}

void end_listener(Session &session, std::string_view why) {
    session.end({"57P01", fmt::format("terminating connection because {}", why),
                 "The session has used LISTEN, and may have missed notifications.", "Reconnect."});
}

// -- Delivery.

void SharedListeners::on_notification(ServerConnection &server, uint32_t sender, std::string_view channel_and_payload) {
    is_due_ = true;
    FieldReader fields(channel_and_payload);
    const std::string_view name = fields.string();
    if (name == marker_channel_) {
        on_marker(server, sender, number_or_zero<uint64_t>(fields.string()));
        return;
    }
    // A session gets its own notifications with the commit, while it is pinned. So no sender needs to be replaced here.
    std::string message;
    MessageWriter(message).begin('A').u32(sender).bytes(channel_and_payload).end();
    if (server.is_shared()) {
        const Shared &shared = shared_of(server);
        if (const auto channel = shared.channels.find(name); channel != shared.channels.end()) {
            for (Listener *listener : channel->second) {
                take(*listener, true, message);
            }
        }
    } else if (Listener *listener = find(session_of(server))) {
        take(*listener, false, message);
    }
    if (gathered_bytes_ >= kMaxGatheredBytes) {
        deliver_all();
    }
}

void SharedListeners::take(Listener &listener, bool is_from_shared, std::string_view message) {
    Move *move = listener.move.get();
    if (is_from_shared != listener.is_on_shared) {
        if (move != nullptr && move->target_has_passed) {
            move->held.push(message);
        }
    } else if (move == nullptr || !move->source_has_passed) {
        if (listener.gathered.empty()) {
            to_deliver_.push_back(listener.session);
        }
        listener.gathered += message;
        gathered_bytes_ += message.size();
    }
}

// PostgreSQL sends no notification while a statement runs. Node's pg-copy-streams relies on that: it discards the
// notifications that arrive between its Query and CopyDone.
void SharedListeners::deliver(Listener &listener) {
    if (!listener.gathered.empty() &&
        (listener.gathered.size() > worker_.config().listener_buffer_size || !waits_to_copy_out(*listener.session))) {
        notify(*listener.session, std::exchange(listener.gathered, {}));
        listener.session->note_activity();
        worker_.to_clients().flush();
    }
}

void SharedListeners::deliver_all() {
    gathered_bytes_ = 0;
    for (Session *session : std::exchange(to_deliver_, {})) {
        if (Listener *listener = find(session)) {
            deliver(*listener);
            if (!listener->gathered.empty()) { // the COPY may fail while it waits
                to_deliver_.push_back(session);
            }
        }
    }
}

// -- Backlogs.

void SharedListeners::notify(Session &session, std::string_view messages) {
    if (!session.blocked() && messages.size() <= kBacklogPieceBytes) {
        session.reply(messages);
        return;
    }
    backlogs_.try_emplace(&session, store_).first->second.push(messages);
    send_backlog(session);
    is_due_ = true; // for limit_backlogs()
}

void SharedListeners::send_backlog(Session &session) {
    const auto backlog = backlogs_.find(&session);
    while (backlog != backlogs_.end() && !session.blocked()) {
        session.reply(backlog->second.pop(kBacklogPieceBytes));
        worker_.to_clients().flush();
        if (backlog->second.empty()) {
            backlogs_.erase(backlog);
            return;
        }
    }
}

// While the reserve is full, ends the session that is furthest behind, unless that is within listener_buffer_size.
void SharedListeners::limit_backlogs() {
    const uint64_t buffer_bytes = worker_.config().listener_buffer_size;
    while (store_.bytes() / kReserveBuffers >= buffer_bytes) {
        std::map<Session *, uint64_t> unread;
        for (const auto &[session, backlog] : backlogs_) {
            unread[session] += backlog.bytes();
        }
        for (Session *session : moving_) {
            unread[session] += listeners_.at(session).move->held.bytes();
        }
        const auto slowest = std::ranges::max_element(unread, {}, [](const auto &item) { return item.second; });
        if (slowest == unread.end() || slowest->second <= buffer_bytes) {
            return;
        }
        Session &session = *slowest->first;
        log_at(LogLevel::warning, "session {}: disconnecting client {}, which does not read its notifications",
               session.index(), session.client_address());
        session.end({"54000", "terminating connection because the client does not read its notifications",
                     "The unread notifications exceed listener_buffer_size.", "Reconnect."});
    }
}

// -- Upgrades.

// The connection goes on receiving, and gets this worker's channel for markers with its next query.
void SharedListeners::carry_shared(StateArchive &archive, ServerConnection &server) {
    if (archive.is_restoring()) {
        shared_.emplace(&server.pool(), Shared())->second.connection = &server;
        server.begin_sharing();
    }
    Shared &shared = shared_of(server);
    std::vector<std::string> changed(shared.changed.begin(), shared.changed.end());
    changed.push_back(marker_channel_);
    archive.field(1, shared.server);
    archive.field(2, changed);
    if (archive.is_restoring()) {
        shared.changed.insert(changed.begin(), changed.end());
        is_due_ = true;
    }
}

void SharedListeners::carry_listener(StateArchive &archive, Session &session, ServerConnection &shared) {
    Listener &listener = listeners_[&session];
    archive.field(2, listener.channels); // the caller has field 1
    if (archive.is_restoring()) {
        archive.require(std::set(listener.channels.begin(), listener.channels.end()).size() ==
                        listener.channels.size());
        listener.session = &session;
        listener.is_on_shared = true;
        session.set_shares_channels(true);
        subscribe(listener, shared_of(shared));
    }
}

std::string SharedListeners::undelivered(Session &session) const {
    const auto backlog = backlogs_.find(&session);
    const auto listener = listeners_.find(&session);
    return (backlog != backlogs_.end() ? backlog->second.copy() : "") +
           (listener != listeners_.end() ? listener->second.gathered : "");
}

} // namespace pgbalancer
