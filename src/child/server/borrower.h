// borrower.h: all that pools and server connections know of sessions.
//
// What they read for each transaction is data, and the rest are virtual functions. Session is the only Borrower, and
// ServingWorker implements Borrowers. A callback may end the lease, or close the connection that calls it.
#pragma once

#include "child/protocol/endpoint.h"
#include "child/protocol/pipeline.h"
#include "child/state/client_settings.h"
#include "child/state/prepared_statement.h"
#include "child/state/probe.h"

#include <span>

namespace pgbalancer {

class Pool;
class ServerConnection;
struct ConnectionInfo;

enum class Phase : uint8_t {
    proxied,        // waiting for the proxy's header with the client's address
    startup,        // waiting for the first packet
    handshake,      // in the TLS handshake
    authenticating, // waiting for an answer to an authentication request
    refused,        // the password was wrong; the error is delayed (login_failure_delay)
    login,          // authenticated; waiting for a server, which supplies the parameters to report
    ready,
    console, // logged in to the console, which needs no server
    closing, // sends the pending output, then closes
    closed,
};

// Refers to a session that may have ended by the time it is needed.
struct SessionId {
    uint32_t index;
    uint64_t identity;
    bool operator==(const SessionId &) const = default;
};

// A session that uses sequences. `identity` is never reused; 0 means no session.
struct SequenceUser {
    uint64_t identity;
    uint32_t index; // the session's index in the worker
    uint32_t draws; // how many of the session's transactions may have advanced a sequence, on any connection
};

// What the server process reported before the connection ended.
enum class Termination : uint8_t {
    none,                 // nothing, or a crash
    with_server_shutdown, // the process was terminated, as all are when the server shuts down
    alone,                // the process was terminated on purpose, and the server keeps running
};

// What a lease would leave on its connection if the session ended now.
struct Leftovers {
    bool is_mid_message;    // the server has only a part of the client's message
    bool will_commit;       // the running work should finish, because it will be committed
    bool has_state;         // which DISCARD ALL removes
    bool has_lasting_state; // which it does not remove
    bool has_temp_objects;
    bool has_locks;         // a statement may have taken an advisory lock
    bool has_unprobed_code; // a function or a trigger may have run during a pin, when no probe follows
};

class Borrower : public Endpoint {
  public:
    const ClientSettings &client_settings;
    ClientStatements &client_statements;
    uint32_t max_row_bytes = UINT32_MAX; // pgbalancer.max_row_size
    uint32_t sequence_draws = 0;         // see SequenceUser; unless 0, some connection may hold the session's values

    uint32_t index() const { return index_; }
    // Identifies the session. Unlike the index, the identity is never reused, and it is never 0.
    uint64_t identity() const { return identity_; }
    Phase phase() const { return phase_; }
    bool logged_in() const { return phase_ == Phase::ready; }
    bool is_open() const { return phase_ != Phase::closed && phase_ != Phase::closing; }
    Pool *pool() const { return pool_; }
    ServerConnection *server() const { return server_; } // null between leases
    uint16_t pins() const { return pins_; }
    bool is_replication() const { return (pins_ & kPinnedByReplication) != 0; }
    SessionId id() const { return {index_, identity_}; }
    SequenceUser sequence_user() const { return {identity_, index_, sequence_draws}; }
    int64_t activity_ms() const { return activity_ms_; }
    int64_t waiting_since_ms() const { return waiting_since_ms_; }
    // Whether the session survives the loss of its server. A session that is not pinned loses at most a transaction.
    bool outlives_server() const { return phase_ == Phase::ready && pins_ == kNotPinned; }
    // From now on the session stays in this worker, because a connection here has its advisory locks.
    void note_lent_locks() { has_lent_locks_ = true; }

    // -- For the pools.
    virtual bool is_kept_waiting() const = 0; // for a connection, or for the end of a hold on its own connection
    // The index of the node on which the session needs a connection; -1 stands for the primary until one is known.
    virtual int wanted_node() const = 0;
    virtual size_t buffered_bytes() const = 0;
    virtual bool will_read_sequences() const = 0;
    virtual const ParameterSetRef &required_startup() const = 0; // of a connection; empty if any will do
    // The custom settings that may stay visible on the connection as empty strings, although the session lacks them.
    virtual std::span<const std::string> harmless_leftovers() const = 0;
    virtual void on_lease(ServerConnection &server) = 0;
    // No server connection can be opened. `report_body` is an ErrorResponse body from the server or from pgbalancer.
    virtual void on_lease_failed(std::string_view report_body) = 0;
    // The session decides again what it waits for, such as after a change of nodes. It keeps its waiting time.
    virtual void retry_wait() = 0;
    // Ends the wait: the session's statement, or its login, fails with `error`.
    virtual void give_up_waiting(ClientError error) = 0;
    // Moves a session without a server connection to the successor of its pool (Pool::is_replaced()).
    virtual void change_pool(Pool &successor) = 0;
    virtual void on_hold_ended() = 0;
    virtual void on_server_outdated() = 0; // its connection is to be replaced
    // These three concern a session that is pinned and idle, while others wait.
    virtual bool may_join_listeners() const = 0;
    virtual bool end_sequence_pin(bool is_urgent) = 0; // returns false if the session keeps its connection
    virtual void give_way() = 0;

    // -- For the leased connection.
    virtual void describe(ConnectionInfo &info) const = 0;
    virtual Leftovers leftovers(const ServerConnection &server) const = 0;
    virtual bool changes_data() const = 0; // the lease has run a statement that is not known to be a read
    // Whether listener_buffer_size applies. The connection is then read even if the client is slow.
    virtual bool buffers_notifications() const = 0;
    virtual bool needs_former_settings(const PreparedStatement &statement) const = 0;
    // Returns false if the session sends the Sync that the server waits for, once the client's message is complete.
    virtual bool may_send_sync() = 0;
    virtual void on_server_blocked(bool is_blocked) = 0;
    virtual void on_server_needs_input() = 0; // the server skips messages until Sync, or has begun COPY IN
    virtual void on_bound() = 0;
    virtual void on_command_complete(std::string_view body) = 0;
    virtual void on_portal_suspended() = 0;
    virtual void on_large_row() = 0;
    virtual void on_notification(std::optional<uint32_t> sender, std::string_view rest) = 0; // nullopt: its own
    virtual void on_failure(const ServerReport &report, bool is_forced) = 0; // also if the statement will run again
    // The client gets the error, with `shown_sqlstate`. Returns a hint to add.
    virtual std::string_view on_error(const ServerReport &report, std::string_view shown_sqlstate) = 0;
    // Both return true if the message is to be forwarded.
    virtual bool on_parameter_status(std::string_view name, std::string_view value) = 0;
    virtual bool on_batch_end(Reply request, bool was_rolled_back) = 0;
    virtual void after_ready() = 0;        // after each ReadyForQuery
    virtual void resume_after_query() = 0; // pgbalancer has the answer for which the client's message waits
    virtual void on_replies_drained() = 0;
    virtual void on_server_closed(ServerConnection &server, std::string_view why) = 0;

  protected:
    Borrower(SessionId id, const ClientSettings &settings, ClientStatements &statements)
        : client_settings(settings), client_statements(statements), identity_(id.identity), index_(id.index) {}
    ~Borrower() = default;

    uint64_t identity_;
    Pool *pool_ = nullptr;
    ServerConnection *server_ = nullptr;
    int64_t activity_ms_ = 0;
    int64_t waiting_since_ms_ = 0;
    uint32_t index_;
    uint16_t pins_ = kNotPinned;
    Phase phase_ = Phase::startup;
    bool has_lent_locks_ = false;
};

// Holds back a statement's replies while the statement may still be repeated on the same server.
class ReplyHolder {
  public:
    virtual bool holds(size_t bytes) const = 0;             // whether a reply of this size would be held
    virtual bool hold(std::string_view message) = 0;        // returns false if the caller must pass the message on
    virtual bool withholds(const ServerReport &report) = 0; // returns true if the client must not get the error

  protected:
    ~ReplyHolder() = default;
};

// The sessions of a worker. These calls concern sessions that use a connection without having leased it.
class Borrowers {
  public:
    virtual Borrower *find(const SessionId &id) = 0; // null if the session has ended
    virtual void end_sessions_of_removed_databases() = 0;
    virtual void on_connection_closed(ServerConnection &server) = 0;

    // -- Sequence values. The first two return true if the connection is now busy with saving the values.
    virtual bool save_sequences(ServerConnection &server, const Borrower *next) = 0;
    virtual bool fetch_sequences(ServerConnection &server) = 0; // for Inspection::sequences_wanted
    virtual bool is_saving_sequences() const = 0;

    // -- Connections that listeners share, or that a listener moves from or to.
    virtual void on_notification(ServerConnection &server, uint32_t sender, std::string_view channel_and_payload) = 0;
    virtual void evict_listeners(ServerConnection &server, std::string_view why) = 0;
    // Returns true if only idle listeners use the connection. The caller must then send a query, for which they wait.
    virtual bool interrupt_listeners(ServerConnection &server) = 0;

  protected:
    ~Borrowers() = default;
};

inline constexpr std::string_view kIsToBeReplaced = "its server connection is to be replaced";
inline constexpr std::string_view kIsWaitedFor = "other clients have waited for its server connection";

} // namespace pgbalancer
