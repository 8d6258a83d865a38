// listeners.h: idle sessions that only LISTEN share one server connection of their pool.
//
// A *listener* runs every statement pinned, on a connection of its own that has its channels. So PostgreSQL itself
// decides what LISTEN, UNLISTEN and NOTIFY do. An idle listener *joins* the shared connection and returns its own.
// It *leaves* before its next statement. The first listener's own connection becomes the shared one.
//
// Joining and leaving are the same *move*, from a source connection to a target connection:
//   1. Both connections listen to the session's channels, and to a private channel.
//   2. The shared connection sends a *marker* on the private channel. One marker serves all moves that wait.
//   3. The client gets what precedes the marker from the source, and the rest from the target. All server processes
//      read one queue in commit order, so nothing is lost or repeated.
//   4. The own connection drops the channels that it no longer needs.
// A move can be called off until the source has passed the marker.
//
// If a client's socket is full, its further notifications wait in a *backlog*. The worker stores such a notification
// once for all clients. A session handles no message until its backlog is sent, like a server process that cannot send.
//
// One SharedListeners per worker; nothing blocks. listeners.cpp has the shared connections and the delivery, and
// listener_moves.cpp has the moves.
#pragma once

#include "child/listen/notification_queue.h"
#include "child/protocol/wire.h"
#include "child/state/channels.h"
#include "common/event_loop.h"

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <vector>

namespace pgbalancer {

class Pool;
class ServerConnection;
class ServingWorker;
class Session;
class StateArchive;
struct OwnAnswer;

class SharedListeners {
  public:
    explicit SharedListeners(ServingWorker &worker);

    // -- Called by the worker.
    void between_turns(bool has_waiters) {
        if (is_due_ || (has_candidates_ && has_waiters)) {
            advance();
        }
    }
    void tick();

    // -- Called by sessions.
    // LISTEN has pinned the session, or a transaction of such a session has ended.
    void note_pinned(Session &session);
    // Begins to join. The session's state must be known, by a probe if necessary.
    void join(Session &session);
    // Gets a session with shares_channels() a connection of its own. The session waits, and its message stays.
    void leave(Session &session);
    // An idle listener has sent a lone Sync, as Npgsql does to stay connected. That restarts idle_session_timeout.
    void keep_alive(Session &session);
    // The session has lost or given up its own connection during a move.
    void call_off_move(Session &session);
    void forget(Session &session);
    // Whether this pinned session can give up its connection to a shared one, without losing anything.
    bool may_join(const Session &session) const;

    // -- Backlogs. A session with a backlog is always blocked().
    // Sends NotificationResponse messages to the client, or adds them to its backlog.
    void notify(Session &session, std::string_view messages);
    bool has_backlog(Session &session) const { return backlogs_.contains(&session); }
    // Sends from the backlog, if there is one, until the client's socket is full.
    void send_backlog(Session &session);
    void drop_backlog(Session &session) { backlogs_.erase(&session); }

    // -- Events of a shared connection, or of a listener's own connection during a move.
    void on_notification(ServerConnection &server, uint32_t sender, std::string_view channel_and_payload);
    void on_shared_closed(ServerConnection &server);
    // Takes the shared connection from its listeners, and disconnects them.
    void evict(ServerConnection &server, std::string_view why);

    // -- Upgrades. No listener may be moving, and the shared connections must be at rest.
    void carry_shared(StateArchive &archive, ServerConnection &server); // reading makes `server` a shared connection
    // Returns the connection of a session with shares_channels().
    ServerConnection *connection_of(Session &session) const { return listeners_.at(&session).shared->connection; }
    void carry_listener(StateArchive &archive, Session &session, ServerConnection &shared);
    std::string undelivered(Session &session) const; // for notify()

  private:
    static constexpr int64_t kSlowMarkerMs = 1000; // after this time, sessions stay pinned instead of joining

    struct Listener;
    struct Shared {
        ServerConnection *connection = nullptr;
        std::string server; // FoundChannels::server
        std::unordered_set<Listener *> listeners;
        std::map<std::string, std::unordered_set<Listener *>, std::less<>> channels;
        std::set<std::string> changed;  // channels that need a LISTEN or UNLISTEN
        std::set<std::string> changing; // those in the running query
        bool needs_marker = false;
        bool needs_query = false; // any query, for keep_alive()
        bool has_failed = false;  // the last query
        int64_t sent_ms = 0;      // of the last query
    };
    struct Move {
        enum class Stage : uint8_t { opening, marking, ending };
        explicit Move(NotificationStore &store) : held(store) {}

        Stage stage = Stage::opening;
        int64_t began_ms = 0;
        uint64_t marker = 0; // the first marker with at least this number counts
        bool source_has_passed = false;
        bool target_has_passed = false;
        NotificationQueue held;           // from the target, until the source has passed the marker
        std::optional<ClientError> error; // for the waiting statement, if leaving was called off
    };
    struct Listener {
        Session *session = nullptr;
        Shared *shared = nullptr;  // null unless it has the session's channels, or is about to get them
        bool is_on_shared = false; // which connection is the source
        bool is_cancelled = false; // the statement that was still in the socket when the session joined
        bool is_busy = false;      // its next statement came as soon as it had joined
        int64_t joined_ms = 0;
        std::vector<std::string> channels;
        std::string gathered; // for the client, until the end of the turn
        std::unique_ptr<Move> move;
    };

    // listeners.cpp
    void advance();
    Listener *find(Session *session);
    Shared &shared_of(const ServerConnection &server);
    static std::vector<Session *> sessions_of(const Shared &shared);
    void subscribe(Listener &listener, Shared &shared);
    void unsubscribe(Listener &listener);
    void send_changes(Shared &shared);
    void erase(const Shared &shared);
    void take(Listener &listener, bool is_from_shared, std::string_view message);
    void deliver(Listener &listener);
    void deliver_all();
    void limit_backlogs();

    // listener_moves.cpp
    void choose_joiners();
    bool keeps_turn(const Session &session);
    void on_pause_over() { is_due_ = true; }
    void prepare_to_join(Session &session, bool is_first);
    void begin_move(Listener &listener);
    static void run_move_query(Session &session, std::string_view statements);
    void on_move_query(Session &session, const OwnAnswer &answer);
    void on_opened(Listener &listener, std::optional<FoundChannels> found);
    void share_own_connection(Listener &listener, std::string server);
    void on_marker(ServerConnection &server, uint32_t sender, uint64_t number);
    void check_move(Listener &listener);
    void end_move(Listener &listener, bool is_on_shared);
    void clear_move(Listener &listener);
    void on_moved(Listener &listener);
    void give_to_last_listener(Shared &shared);

    ServingWorker &worker_;
    const std::string marker_channel_;
    uint64_t next_marker_ = 1;
    NotificationStore store_;
    std::unordered_map<Session *, NotificationQueue> backlogs_; // none is empty
    std::multimap<const Pool *, Shared> shared_; // several for a pool only if its host name has led to several servers
    std::unordered_map<Session *, Listener> listeners_;
    std::set<Session *> moving_;
    std::vector<Session *> to_deliver_; // may have ended since
    size_t gathered_bytes_ = 0;
    TimerEvent pause_timer_;
    bool is_due_ = false;
    bool has_candidates_ = false; // a pinned listener would join if another session needed its connection
};

// Ends a listener that would otherwise miss notifications unnoticed.
void end_listener(Session &session, std::string_view why);

} // namespace pgbalancer
