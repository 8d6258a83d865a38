// pool.h: the server connections of one worker, and the sessions that wait for one.
//
// A Pool is shared by all sessions of one (database name, server user). A Subpool is a pool's connections to one node;
// a pool of a plain server has a single Subpool, for kPlainNode. Pools owns all pools and the worker's slots: at most
// max_pool server connections over all pools and nodes. Within a subpool, waiting sessions are served in arrival order.
// Between subpools, an idle connection is closed when another subpool needs its slot (yields_slot), and a busy subpool
// cannot starve a subpool without connections. Not every connection fits every session (ServerConnection::fits), so a
// session whose connection is still being opened can be overtaken by a session that fits an existing one. During a
// hold, all sessions that need the node wait (pool_pause.cpp). Single-threaded; nothing blocks.
//
// Pools has several source files, because all of its work changes the same slots and queues; README.md lists them.
#pragma once

#include "child/base/write_right_policy.h"
#include "child/server/server_closing.h"
#include "child/server/server_connection.h"
#include "child/server/server_login.h"
#include "child/state/database.h"
#include "child/state/parameter_set.h"
#include "common/event_loop.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

namespace pgbalancer {

class Pool;
class ServingWorker;
class Session;
class Worker;

// -- Whether an unused server connection is closed for another subpool when all of a worker's slots are taken.
//
// Closing a connection and opening another costs far more than a transaction. If a waiting subpool could take any
// briefly idle connection, busy subpools would constantly take slots from each other. So subpools converge to equal
// shares, and beyond that a slot moves only after its connection has been idle for a while. These functions are pure.

// A connection that has been idle this long gives its slot to any subpool that needs one.
inline constexpr int64_t kYieldWhenIdleMs = 100;

// Whether an idle connection gives its slot to a subpool with waiters. `has` counts the connections of its own subpool,
// itself included, and `needy_has` those of the waiting subpool. Both include connections that are being opened.
constexpr bool yields_slot(int has, int needy_has, int64_t idle_ms) {
    return needy_has == 0 || has > needy_has + 1 || idle_ms >= kYieldWhenIdleMs;
}

// How long a subpool's first waiter may be overtaken by the waiters of a subpool that keeps its connections busy.
inline constexpr int64_t kMaxOvertakenMs = 50;

// Between the subpools of one pool, demand moves back and forth with the lag of the standbys. A connection there counts
// as idle only after this time, or when a session of the other subpool has waited for kMaxOvertakenMs.
inline constexpr int64_t kIdleInPoolMs = 2000;
constexpr int64_t idle_within_pool(int64_t idle_ms, int64_t needy_waited_ms) {
    return idle_ms >= kIdleInPoolMs || needy_waited_ms >= kMaxOvertakenMs ? idle_ms : 0;
}

// How long a busy subpool leaves room at a full server to others. A subpool that was refused tries again within two
// ticks.
inline constexpr int64_t kYieldMs = 300;

// A subpool's claim to a slot.
struct SlotClaim {
    int connections = 0;    // including connections that are being opened
    int64_t waited_ms = -1; // how long the subpool's first waiter has waited; -1 if no session waits
};

// Which of two subpools with waiters gets a slot first: the one with fewer connections, then the one that has waited
// longer.
constexpr bool comes_before(SlotClaim one, SlotClaim other) {
    return one.connections != other.connections ? one.connections < other.connections : one.waited_ms > other.waited_ms;
}

// Whether a connection that `owner` has just released is closed to make room for `needy`. The length of the owner's
// queue counts only for its last connection: otherwise a pool with many clients would make all pools wait as long.
constexpr bool is_taken_over(SlotClaim owner, SlotClaim needy) {
    if (!yields_slot(owner.connections, needy.connections, 0)) {
        return false;
    }
    if (owner.waited_ms < 0) {
        return true;
    }
    if (owner.connections == 1) {
        return needy.waited_ms >= owner.waited_ms + kMaxOvertakenMs;
    }
    // A subpool that has connections first waits for kMaxOvertakenMs, because one of its own may be free sooner.
    return needy.connections == 0 || needy.waited_ms >= kMaxOvertakenMs;
}

// How long an accepted login admits new clients. SECURITY.md promises ten seconds.
inline constexpr int64_t kLoginValidMs = 8000;
// If the last result is older than this, a new client starts the next check. The client waits for that check only if
// the result is also older than kLoginValidMs.
inline constexpr int64_t kLoginRecheckMs = 5000;

// Whether one node still accepts the logins of one pool.
//
// PostgreSQL looks at pg_hba.conf, the password, LOGIN, CONNECT and connection limits only when a connection is opened.
// A new client that is served by pooled connections would escape all of that. So it is admitted only if the server has
// accepted a login of its pool in the last seconds. Every connection that the pool opens counts. If there was none, a
// *login check* opens a connection for this purpose alone and closes it again.
//
// A member of each Subpool; Pools runs the checks (pool_login_checks.cpp). Times are Worker::now_ms().
struct LoginCheck {
    enum class Result : uint8_t {
        none,
        accepted,
        refused,
        full, // the server has no free connection, and the subpool has no open one
    };
    enum class Stage : uint8_t {
        none,
        logs_in,
        // The server is full or does not answer the login, so the check reads the catalog over a pooled connection.
        awaits_connection,
        reads_catalog,
    };

    bool is_newer_than(int64_t ms) const { return result != Result::none && as_of_ms >= ms; }
    // The result of a login that began earlier than the last one is ignored.
    void note(Result found, int64_t login_began_ms) {
        if (login_began_ms >= as_of_ms) {
            result = found;
            as_of_ms = login_began_ms;
        }
    }

    Result result = Result::none;
    int64_t as_of_ms = 0;     // when the login that gave `result` began
    std::string refusal;      // with Result::refused: body of the ErrorResponse
    ParameterSetRef reported; // what the server reported at the last login without startup settings; may be null

    // -- The check in progress, or the last one.
    Stage stage = Stage::none;
    bool blocks_reads = false; // reads avoid this standby: a client was admitted without a recent result from it
    int64_t began_ms = 0;
    std::unique_ptr<ServerConnection> connection; // exists during Stage::logs_in
    std::string failure;                          // why the check's login failed: body of an ErrorResponse
};

// The delay before the next attempt after a connection to the primary could not be opened, or was lost. For a standby,
// see kRetryStandbyMs in pool_opening.cpp.
inline constexpr int64_t kRetryConnectMs = 100;
inline constexpr int64_t kRetryRefusedMs = 2000; // longer after a refused login, because the server logs each one
// If a login takes longer than this, the worker reports the node as suspect, long before connect_timeout.
inline constexpr int64_t kSlowLoginMs = 1000;

// The connections of one pool to one node, and the sessions that wait for one of them.
struct Subpool {
    Pool *pool = nullptr;
    int node = -1;                        // index in the node table; -1 stands for the primary until one is known
    std::vector<ServerConnection *> idle; // most recently used last
    std::deque<Session *> waiters;
    int open = 0; // number of connections, including those being opened
    int opening = 0;
    int inspecting = 0;                  // connections that are free again soon; see pool_queries.cpp
    int64_t retry_ms = 0;                // no connection is opened before this time
    int64_t failing_since_ms = 0;        // since when connecting fails; 0 if the last attempt succeeded
    int64_t failed_ms = 0;               // when the last attempt failed
    PlaceLimit lacks = PlaceLimit::none; // the limit that refused the last attempt to take a place
    int64_t place_retry_ms = 0;          // no further attempt is made before this time, unless a place is returned
    int64_t claimed_ms = 0;              // when a place was last claimed
    int64_t replication_ms = 0;          // when a replication client last found no place
    int64_t room_wanted_ms = 0;          // when request_room() last asked for room under a role's or database's limit
    bool yields = false;                 // until retry_ms, close the next released connection to make room
    std::string last_error;
    LoginCheck check;

    bool is_connected() const { return open > opening; }
    bool served() const { return static_cast<size_t>(opening) + static_cast<size_t>(inspecting) >= waiters.size(); }
};

// Where a pool's connections go, and what they begin with; see DatabaseConfig.
struct PoolTarget {
    std::string database;
    std::vector<std::string> hosts = {}; // empty = the nodes
    uint16_t port = 0;
    std::string connect_query = {};
    std::vector<std::pair<std::string, std::string>> settings = {};
    uint32_t tls_version = 0; // TlsConnectors::plain_version()

    // Returns a name for a database of this server that differs from the names of other servers' databases.
    std::string qualified(std::string_view name) const;
    bool operator==(const PoolTarget &) const = default;
};

// The connections of one database and user on all nodes, and what their sessions share.
class Pool {
  public:
    Pool(std::string name, std::string user, PoolTarget target, Database &known, SharedState &shared, int worker,
         int row);
    Pool(const Pool &) = delete;
    Pool &operator=(const Pool &) = delete;

    const std::string &name() const { return name_; }                // the database name that clients use
    const std::string &database() const { return target_.database; } // the database at the server
    const std::string &user() const { return user_; }
    Database &database_state() { return known_; }
    const Database &database_state() const { return known_; }
    const PoolTarget &target() const { return target_; }
    bool is_plain() const { return is_plain_; }       // the pool has hosts of its own, and uses no node
    bool is_replaced() const { return is_replaced_; } // see pool_entries.cpp
    // Whether the console has paused or suspended the database.
    bool is_paused() const { return (flags_ & (kDatabasePaused | kDatabaseSuspended)) != 0; }

    // -- The configuration, for the server user.
    const PoolSettings &settings() const { return settings_; }
    const PlaceLimits &limits() const { return limits_; }
    bool refuses_blocks() const { return refuses_blocks_; } // pool_mode = statement
    bool has_forced_user() const { return has_forced_user_; }

    // -- Shared memory; see shm/pool_layout.h.
    int row() const { return row_; }
    PoolCountersShm &counters() const { return counters_; }
    void count_prepared(CounterShm PoolCountersShm::*counter) const {
        bump(counters_.*counter, counts_prepared_ ? 1 : 0);
    }
    PoolPlacesShm &places() const { return places_; }

    // Returns the parameters that a server reported to a session with these startup settings, or null if unknown.
    ParameterSetRef reported_for(const ParameterSetRef &startup) const;
    void remember_reported(const ParameterSetRef &startup, const ParameterSetRef &reported);
    void forget_reported_with(std::string_view startup_setting);

    // True while all connections are interchangeable: none has custom settings, sequence values, a temporary schema or
    // startup settings, and no session needs a connection with startup settings.
    bool is_uniform() const { return is_uniform_; }
    void mark_not_uniform() { is_uniform_ = false; }

    // The default_transaction_isolation that the pool's sessions start with, as read from the primary. The value is
    // `unspecified` until the primary has answered.
    TransactionIsolation default_isolation() const { return default_isolation_; }
    bool wants_default_isolation() const {
        return default_isolation_ == TransactionIsolation::unspecified && isolation_reader_ == nullptr;
    }
    void set_isolation_reader(const ServerConnection &of) { isolation_reader_ = &of; }
    void take_default_isolation(const ServerConnection &from, std::string_view value);

    // Monotonic time of the last change to the defaults of this role or database, or 0 if no change is known. A new
    // connection to a standby gets the new defaults only after the standby has replayed that change.
    int64_t defaults_us() const { return defaults_us_; }
    void note_defaults_changed(int64_t when_us) { defaults_us_ = std::max(defaults_us_, when_us); }
    // Drops the cached defaults, because the servers now give other values to new sessions.
    void forget_defaults();
    void forget(const ServerConnection &closed) {
        isolation_reader_ = isolation_reader_ == &closed ? nullptr : isolation_reader_;
    }

    // Names of the settings that a probe reads (ProbeResult::watched). The list depends on the role's privileges.
    std::string &watched_settings() { return watched_settings_; }

    // True if a server has ended one of the pool's connections because of idle_session_timeout.
    bool has_idle_timeout() const { return has_idle_timeout_; }
    void note_idle_timeout() { has_idle_timeout_ = true; }

    // Count the pool's sessions. The pool is kept as long as it has one.
    void session_added(bool is_login = true) {
        sessions_++;
        bump(counters_.clients);
        bump(counters_.logins, is_login ? 1 : 0);
    }
    void session_removed() {
        sessions_--;
        drop(counters_.clients);
    }

    // Notes the digest of the secret with which a client has logged in. Returns true if it differs from the last one.
    bool note_secret(size_t digest) { return std::exchange(secret_digest_, digest) != digest; }

    // Whether this pool's user can restore sequence values on another server connection (restored_sequences.cpp).
    enum class Restores : uint8_t { unknown, yes, no };
    Restores restores_sequences() const { return restores_sequences_; }

  private:
    friend class Pools;
    Subpool &subpool(int node) {
        return node < 0 || is_plain_ ? subpools_.back() : subpools_[static_cast<size_t>(node)];
    }
    bool unused() const;
    void configure(const Config &config);
    uint64_t host_mark(size_t index) const;
    size_t working_host(const SharedState &shared) const;
    const std::string &next_host(SharedState &shared);
    void note_host_failed(SharedState &shared, const std::string &host);
    bool seeks_first_host(const SharedState &shared) const; // without rotation, until a server has answered

    struct Reported {
        ParameterSetRef startup;
        ParameterSetRef reported;
    };
    static constexpr size_t kMaxReported = 64;

    std::string name_;
    std::string user_;
    PoolTarget target_;
    Database &known_;
    const int row_;
    PoolCountersShm &counters_;
    PoolPlacesShm &places_;
    const bool is_plain_;
    bool is_replaced_ = false;
    bool refuses_blocks_ = false;
    bool has_forced_user_ = false;
    bool rotates_hosts_ = true;
    bool counts_prepared_ = true;
    uint32_t flags_ = 0; // DatabaseFlag
    PoolSettings settings_{};
    PlaceLimits limits_;
    int64_t announced_ms_ = 0;     // when this worker last announced a claim for a place
    int64_t next_yield_ms_ = 0;    // no busy connection gives up its place before this time
    int64_t granted_ms_ = 0;       // since when this worker has had a granted place; 0 = it has none
    ParameterSetRef last_startup_; // the startup settings of the last connection that was opened for a session
    std::vector<Reported> reported_;
    std::string watched_settings_;
    TransactionIsolation default_isolation_ = TransactionIsolation::unspecified;
    const ServerConnection *isolation_reader_ = nullptr; // the connection that is reading the default isolation level
    int64_t defaults_us_ = 0;
    bool is_uniform_ = true;
    bool has_idle_timeout_ = false;
    std::vector<Subpool> subpools_; // by node, and one more for node -1
    int sessions_ = 0;
    size_t secret_digest_ = 0;
    Restores restores_sequences_ = Restores::unknown;
};

class Pools {
  public:
    // `wakeup`: see HeldReplies.
    Pools(ServingWorker &worker, int slots, int wakeup);
    Pools(const Pools &) = delete;
    Pools &operator=(const Pools &) = delete;
    ~Pools();

    // -- The services that the connections share.
    Worker &worker() { return worker_; }
    Resolver &resolver() { return resolver_; }
    CancelRequests &cancels() { return cancels_; }
    ClosingConnections &closing() { return closing_; }
    ShutdownCheck &shutdown_check() { return shutdown_check_; }
    HeldReplies &held_replies() { return held_replies_; }

    // The primary, or the last known primary. Connections to that node stay in use until a new primary is known.
    int primary() const { return primary_; }

    // The node that runs this pool's writes: the primary, or kPlainNode.
    int primary_of(const Pool &pool) const { return pool.is_plain() ? kPlainNode : primary_; }
    bool is_on_primary(const ServerConnection &server) const { return server.node() == primary_of(server.pool()); }

    // -- Entries of databases (pool_entries.cpp). `name` is the database name that the client gave.
    Pool &find_or_make(const std::string &name, const std::string &user);
    void apply_configuration(); // at the start, and after a reload
    bool has_pool_of(const std::string &user) const;

    // Returns a connection to `node` (-1 if no primary is known yet), or queues the session and returns null. The
    // session then gets on_lease(), on_lease_failed(), or retry_wait() if nodes change or a standby is unreachable.
    ServerConnection *lease(Session &waiter, int node);
    // Starts opening a replication connection for this session, which gets the outcome later. If the pool is paused or
    // has no place, the session gets retry_wait() instead. Returns false if no slot is free and no idle connection can
    // be closed, or if no primary is known.
    [[nodiscard]] bool open_replication(Session &waiter, std::string startup_packet);
    void withdraw(Session &waiter);

    // -- Whether the servers still accept the logins of a pool (pool_login_checks.cpp).
    enum class Entry : uint8_t {
        admitted,
        by_lease, // the client is admitted once it has leased a server connection
        waits,    // the client waits for a check, and gets retry_wait() afterwards
        refused,  // see refusal_of()
    };
    // Decides on a client whose login began at waiting_since_ms(). `leases` means that it needs a connection anyway.
    Entry admit(Session &waiter, bool leases);
    const std::string &refusal_of(Pool &pool) const; // body of the primary's ErrorResponse
    // For a client whose login waits for a free connection. If the client is an administrator, a login check takes the
    // place of that connection, and this returns the parameters that the check got. Otherwise, and until then, null.
    ParameterSetRef admit_administrator(Session &waiter);
    // Starts the standbys' due login checks. Called after admission, and when a session comes from another worker.
    // Reads avoid a standby that has no recent result until its check ends.
    void check_standbys(Pool &pool);
    // Receives the answer to a Purpose::login_right query: whether the pool's role may still log in.
    void on_login_rights(ServerConnection &server, bool may_log_in);

    // -- Sequences (pool_queries.cpp).
    // Marks the session's sequence values as no longer needed on all server connections except `own`.
    void disown(const Session &waiter, const ServerConnection *own = nullptr);
    void read_sequence_values(ServerConnection &server, const Session &owner, std::string sources);
    bool fetch_sequence_values(const Session &waiter);
    void restore_sequence_values(ServerConnection &server, const Session &owner, SequenceReads reads);

    // -- Questions about the primary's locks, for a waiting schema change (pool_lock_questions.cpp).
    // Runs `sql` on the pool's next free connection, and returns a number for SchemaChanges::on_lock_answer(). An
    // answer may never come, so the caller must withdraw a question that it no longer needs.
    uint64_t ask_about_locks(Pool &pool, std::string sql);
    void withdraw_lock_question(uint64_t number);
    void on_lock_answer(ServerConnection &server, const std::string *answer); // null if the query has failed

    // Whether connecting to the node has just failed and no connection is idle, or check_standbys() bars reads there.
    bool is_unreachable(Pool &pool, int node) const;
    // Whether a session would have to wait for a connection to the primary because all are in use, and one of this
    // pool's connections to the primary has the statement prepared.
    bool is_prepared_in_busy_pool(Pool &pool, const PreparedStatement &statement) const;

    // -- Holds, during which no new work may begin on a node (pool_pause.cpp).
    bool is_held(int node) const {
        return hold_scope_ != HoldScope::nowhere &&
               (node == kPlainNode ? (hold_ & kHoldPause) != 0
                                   : hold_scope_ == HoldScope::everywhere || node == primary_);
    }
    bool is_held(const Subpool &subpool) const { return subpool.pool->is_paused() || is_held(subpool.node); }
    // Returns since when the node has been unavailable, because of a hold or because there is no primary. Returns 0 if
    // the node is available, even if all its connections are in use.
    int64_t unavailable_since_ms(int node) const {
        return node == primary_ || (hold_scope_ == HoldScope::everywhere && node != kPlainNode) ? unavailable_since_ms_
                                                                                                : 0;
    }
    // For a shutdown: whether the node will stay unavailable. False if an operation in progress will bring it back.
    bool stays_unavailable(int node) const;
    // When the last hold, or the last period without a primary, ended.
    int64_t available_since_ms() const { return available_since_ms_; }
    // Returns a standby that supplies a login's ParameterStatus values while this instance is isolated, or else -1.
    int node_for_logins() const;
    // The error for a session that cannot wait any longer. `limit` is a sentence for the detail that names the limit.
    ClientError unavailable_error(std::string_view limit = {}) const;
    // Whether this instance may not use the primary now; see write_lease.h.
    bool isolated() const { return (hold_ & kHoldIsolated) != 0; }
    // Whether this instance may not use the primary, and does not expect that to change soon.
    bool cut_off() const { return right_ == WriteRight::lost; }
    // Resumes the frozen connections when this instance may use the primary again.
    void thaw();
    // Whether facts common to all nodes may be read from this node: from the primary, or from any node while isolated.
    bool may_query_catalog_on(int node) const { return node == primary_ || node == kPlainNode || isolated(); }
    // Called when the hold or the primary has changed.
    void refresh_hold();
    // Called between two turns of the loop. Refuses newly waiting sessions that exceed the hold's limits, and reports
    // to the supervisor when no work is running on the held nodes any more.
    void enforce_hold();
    // Called between two turns of the loop: enforce_hold(), and the work for claims and replaced pools.
    void between_turns() {
        if (!newly_held_.empty() || unpinning_due_ || confirmed_hold_ != hold_) {
            enforce_hold();
        }
        if (!new_claims_.empty() || has_misplaced_waiters_ ||
            (!limited_.empty() && claims_seen_ != shared_claims_.load(std::memory_order_relaxed))) {
            settle_claims();
        }
    }
    // Whether a session has begun to wait for a full pool of which this worker has no connection.
    bool lacks_connections() const { return lacks_connections_; }
    // Returns all such sessions, and clears lacks_connections().
    std::vector<Session *> waiters_without_connections();

    // Ends the lease of a connection that its session no longer needs, and returns the connection to the pool.
    void take_back(ServerConnection &server);

    // -- Calls from server connections.
    void on_opened(ServerConnection &server);
    // `report_body` is an ErrorResponse body. `unreachable` means that the server was not reached; a retry may succeed.
    void on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable);
    // Receives the answer to a Purpose::server_id query.
    void on_server_identified(ServerConnection &server);
    // Called for the error 25006. If it comes from the primary, that server may have become a standby.
    void on_read_only_error(ServerConnection &server);
    // Called when the connection becomes idle, or when the last cancel request for an idle connection has ended.
    void give_back(ServerConnection &server);
    void on_closed(ServerConnection &server);
    void on_process_exited(int slot); // a slot of closing() has become free
    // Called when a connection to the primary or a plain server was lost while in use. The others may be broken without
    // showing it yet, so none is lent again. New connections are opened after a delay, when the server's state is
    // clearer.
    void suspect_connections_beside(const ServerConnection &lost);
    // Receives the sequence values read from the connection before they are discarded, or the result of restoring such
    // values. `values` is null if the query failed. Returns false if another query for the values was sent.
    bool on_sequence_values(ServerConnection &server, const std::string *values);
    void on_sequence_query_lost() { saving_--; }
    void on_sequence_query_ahead(ServerConnection &server, const SequenceQuery &answered);
    // Called when a Purpose::inspection query has ended. `error` is null if the query succeeded.
    void on_inspected(ServerConnection &server, const Error *error);
    // Called when connect_query or server_check_query has ended.
    void on_connect_query(ServerConnection &server, const Error *error);
    void on_server_checked(ServerConnection &server, bool has_failed);

    // Marks the catalog facts of all databases as outdated, so that they are read again (pool_catalog.cpp).
    void outdate_facts();
    // Takes note of new DDL and of a new snapshot. Sends nothing, so a session may call it in the middle of a
    // statement.
    void follow_catalog(Database &known) {
        if (!known.is_current()) {
            take_catalog_news(known);
        }
    }
    // Reads the catalog on this connection, or lets it wait a moment if another one is reading (Purpose::facts).
    void await_snapshot(ServerConnection &server);
    void wait_briefly(ServerConnection &server);
    void on_catalog_read(ServerConnection &server, std::optional<CatalogSnapshot> snapshot, const Error *error);

    // Called between two turns of the loop. Frees the connections that were closed.
    void reap();
    void tick(int64_t now_ms);
    void on_nodes_changed();
    // -- Replacing outdated connections (pool_opening.cpp).
    void renew(const std::vector<SharedState::Renewed> &wanted);
    // Closes awaits_replacement() connections that can now be replaced. Called on each tick, and after each topology
    // refresh.
    void replace_postponed();
    // Whether the connection predates a server's last configuration reload, so that its reported settings may be old.
    bool predates_config_reload(const ServerConnection &server) const;

    // Closes the connection that has been idle longest, to make room at a full server.
    void close_oldest_idle();
    // Makes room at a full server: a subpool that has no idle connection closes the next connection that is released.
    void yield_busy_connections();
    void close_all();

    bool has_waiters_for(const ServerConnection &server) const {
        return waiting_ > 0 && !subpool_of(server).waiters.empty();
    }
    // Whether a session waits for this connection, or for its slot.
    bool is_wanted(const ServerConnection &server) {
        return !subpool_of(server).waiters.empty() || subpool_taking_over(subpool_of(server)) != nullptr;
    }
    int open_connections() const { return open_; }
    bool has_free_slot() const { return free_slot() >= 0; }
    // Whether the primary was unreachable or full, or a pool was at its size, within the last second.
    bool is_refused() const;
    // Opens one connection to the primary for sessions that may arrive, unless the pool already has one.
    void open_ahead(const std::string &name, const std::string &user);
    size_t waiting() const { return waiting_; }
    ServerConnection *at(int slot) { return slots_[static_cast<size_t>(slot)].get(); } // null if the slot is empty
    int slot_count() const { return static_cast<int>(slots_.size()); }

  private:
    // A worker that uses a pool in which a place was claimed recently.
    struct Claimant {
        int worker;
        int row;
    };

    static Subpool &subpool_of(const ServerConnection &server) { return server.pool().subpool(server.node()); }
    template <class Visit> void for_each_subpool(Visit visit) {
        for (const auto &[key, pool] : pools_) {
            for (Subpool &subpool : pool->subpools_) {
                visit(subpool);
            }
        }
    }
    // `visit` may close the connection, or open others.
    template <class Visit> void for_each_connection(Visit visit) {
        for (const auto &server : slots_) {
            if (server != nullptr) {
                visit(*server);
            }
        }
    }
    template <class Visit> void for_each_connection_to(int node, Visit visit) {
        for (const auto &server : slots_) {
            if (server != nullptr && server->node() == node) {
                visit(*server);
            }
        }
    }
    // Empties the queues of the subpools for which `concerned` is true, and returns their sessions.
    template <class Concerned> std::vector<Session *> take_waiters(Concerned concerned) {
        std::vector<Session *> waiters;
        for_each_subpool([&](Subpool &subpool) {
            if (concerned(subpool)) {
                waiters.insert(waiters.end(), subpool.waiters.begin(), subpool.waiters.end());
                const size_t count = subpool.waiters.size();
                subpool.waiters.clear();
                note_dequeued(subpool, count);
            }
        });
        return waiters;
    }
    // Like take_waiters(). The sessions choose a node again.
    template <class Concerned> void reroute_waiters(Concerned concerned) {
        std::vector<Session *> waiters = take_waiters(concerned);
        reroute(waiters);
    }

    // pool.cpp
    Session *session_at(uint32_t index) const; // null if the session no longer exists
    bool give_up_slot(ServerConnection &server, Subpool &released);
    SlotClaim claim_of(const Subpool &subpool) const;
    Subpool *neediest_subpool();
    Subpool *subpool_taking_over(const Subpool &owner);
    void open_for_all();
    void fail_late_waiters(Subpool &subpool, int64_t now_ms);
    void give_to(ServerConnection &server, Subpool &subpool);
    void serve_from_idle(Subpool &subpool);
    size_t choose_idle(const Subpool &subpool, const Session &waiter) const;
    size_t choose_waiter(const Subpool &subpool, const ServerConnection &server) const;
    bool awaits_sequence_connection(const Subpool &subpool, const Session &waiter) const {
        return saving_ > 0 && sequence_connection_is_busy(subpool, waiter);
    }
    bool sequence_connection_is_busy(const Subpool &subpool, const Session &waiter) const;
    bool could_open(const Subpool &subpool) const;
    void note_dequeued(Subpool &subpool, size_t count);
    bool needs_work_before_lease(ServerConnection &server, const Session &waiter);
    void watch_connection(ServerConnection &server, int64_t now_ms);
    void settle_claims();
    void publish_counts();
    void find_longest_wait();
    void count_waiting();
    int free_slot() const;
    void hand_over(ServerConnection &server, Subpool &subpool, size_t waiter_index);
    void report_slow_login(int node, int64_t began_ms, int64_t now_ms);
    void flush_output();

    // pool_entries.cpp
    void forget_unused();
    void leave_replaced_pools();
    void move_waiters_of_replaced_pools();
    void refresh_database_flags();

    // pool_places.cpp
    bool take_place(Subpool &subpool, int64_t since_ms);
    bool has_free_place(const Subpool &subpool) const;
    uint32_t places_of(const Pool &pool) const;
    void return_place(int row);
    void wake(int worker);
    void claim_place(Subpool &subpool, int64_t since_ms);
    void update_claim(Subpool &subpool);
    static void withdraw_claim(Subpool &subpool);
    bool is_claimed(const Pool &pool) const;
    void announce_claims();
    void share_places();
    bool give_up_place(ServerConnection &server);
    void watch_places(int64_t now_ms);
    void close_excess(Pool &pool);
    void take_from_pinned(const Claimant &claimant);
    bool keeps_minimum(const Pool &pool) const;
    void open_minimum(Pool &pool);

    // pool_opening.cpp
    bool may_open(const Subpool &subpool, NodeSnapshot &node);
    void open_spare(Subpool &subpool, const PlaceLimits &limits);
    void start_login(ServerConnection &server, NodeSnapshot &node, const ParameterSetRef &startup);
    void choose_host(Pool &pool, NodeSnapshot &node);
    bool is_primary(const Subpool &subpool) const { return subpool.node == primary_of(*subpool.pool); }
    bool refuses_logins(int node) const;
    void open_for(Subpool &subpool);
    bool open_one(Subpool &subpool);
    bool is_served_soon(const Subpool &subpool) const;
    ServerConnection &open_slot(Subpool &subpool);
    const Session *first_unserved(const Subpool &subpool) const;
    template <class MayClose> ServerConnection *oldest_idle(MayClose may_close) const;
    ServerConnection *idle_elsewhere(const Subpool &needy) const;
    void close_unsuitable(const Subpool &subpool);
    bool has_limit_of_zero(const Pool &pool, const ServerReport &server_error) const;
    void request_room(Subpool &subpool, const ServerReport &server_error) const;
    bool make_room(const Subpool &needy, bool force);
    void make_room_at_server(uint64_t whose);
    void expire(ServerConnection &server, const char *why = "server connection is outdated");
    void expire_aged(int64_t now_ms);
    void replace(ServerConnection &server);
    void replace_leased(ServerConnection &server);
    void expire_former_addresses(const std::string &host, uint16_t port);
    bool can_be_replaced(const ServerConnection &server, int64_t since_ms);
    void avoid_standby(Subpool &subpool);
    bool can_ask_server_id(int node) const;
    bool lacks_defaults(const Subpool &subpool) const;
    void fail_waiters(Subpool &subpool, std::string_view report_body, const ParameterSetRef &startup);

    // pool_pause.cpp
    bool serves(int node) const;
    void follow_primary_server(int former);
    void check_server_of(ServerConnection &server);
    void lose(int node);
    static void give_up(ServerConnection &server);
    void resume_connecting();
    void release();
    void close_idle_on_primary();
    void lose_undelivered();
    void avoid_silent_nodes(int64_t now_ms);
    void reroute_reads(int node);
    bool held_nodes_are_idle() const;
    void enforce_hold_limits();
    void count_held();
    void watch_use(int64_t now_ms);
    void abort_reads_on_unused_nodes();
    void reroute(std::vector<Session *> &waiters);

    // pool_login_checks.cpp
    Entry decide_entry(Pool &pool, int64_t connected_ms, bool leases);
    Entry decide_at_primary(Subpool &subpool, int64_t connected_ms, bool leases);
    bool has_recent_result(Subpool &subpool, int64_t connected_ms);
    void wake_awaiting_check();
    bool may_check(int node) const;
    void begin_check(Subpool &subpool);
    void close_check_connection(Subpool &subpool);
    void on_check_failed(Subpool &subpool, std::string_view report_body, bool unreachable);
    void find_connection_for_check(Subpool &subpool);
    void read_login_rights(ServerConnection &server);
    void end_check(Subpool &subpool, LoginCheck::Result result);
    void watch_checks(int64_t now_ms);

    // pool_lock_questions.cpp
    struct LockQuestion {
        uint64_t number;
        const Pool *pool;
        std::string sql;
        std::optional<uint32_t> connection = {}; // ServerConnection::number(), once the question is sent
    };
    [[gnu::cold]] bool send_lock_question(ServerConnection &server);

    // pool_catalog.cpp
    [[gnu::cold]] void take_catalog_news(Database &known);
    void read_catalog(ServerConnection &server);
    void use_idle_for_facts(ServerConnection &server);
    void watch_catalogs(int64_t now_ms);
    void renew_after_change(const Database &known, const Database::News &news);

    // pool_queries.cpp
    bool query_default_isolation(ServerConnection &server);
    bool inspect(ServerConnection &server);
    [[gnu::cold]] bool check_server(ServerConnection &server);
    void begin_inspection(ServerConnection &server, const std::string &sql, Purpose purpose = Purpose::inspection);
    void end_inspection(ServerConnection &server);
    void inspect_idle(int64_t now_ms);
    void release_sequence_pins(const Subpool &needy);
    Session *owner_of(const ServerConnection &server) const;
    Session *owner_of(const SequenceQuery &question) const;
    bool save_sequences_ahead(const Session &next, ServerConnection &server, const Session &owner);
    bool save_sequences(ServerConnection &server, const Session *next) {
        return server.sequence_state().any() && save_sequences_for_owner(server, next);
    }
    void on_restored(ServerConnection &server, const SequenceQuery &query, const std::string *text);
    bool save_sequences_for_owner(ServerConnection &server, const Session *next);
    void retire(ServerConnection &idle, const char *why = "evicted"); // `why` is for the log
    bool is_retiring() const;
    void run_query(ServerConnection &server, std::string_view sql, Purpose purpose);

    enum class HoldScope : uint8_t { nowhere, primary, everywhere };

    Worker &worker_;
    int primary_ = -1;
    Resolver resolver_;
    CancelRequests cancels_;
    ShutdownCheck shutdown_check_;
    HeldReplies held_replies_;
    std::vector<std::unique_ptr<ServerConnection>> slots_; // grows up to max_pool, and is never reallocated
    std::vector<std::unique_ptr<ServerConnection>> closed_;
    ClosingConnections closing_;
    // The name, the server user, and 0 or the serial number of a replaced pool.
    using PoolKey = std::tuple<std::string, std::string, uint64_t>;
    std::map<PoolKey, std::unique_ptr<Pool>> pools_;
    std::map<std::string, std::unique_ptr<Database>> databases_;
    HoldScope hold_scope_ = HoldScope::nowhere;
    uint32_t last_database_ = 0;
    int open_ = 0;
    size_t waiting_ = 0;
    bool waited_ = false;         // a session was waiting at the last tick
    int saving_ = 0;              // connections that are saving or restoring sequence values, or being inspected
    bool unpinning_due_ = false;  // a session waits, and others may keep connections only for their sequence values
    uint64_t hold_ = 0;           // SharedState::hold() as refresh_hold() last read it, plus kHoldIsolated
    uint64_t confirmed_hold_ = 0; // the hold that was last confirmed in WorkerShm::held
    WriteRight right_ = WriteRight::held;
    std::vector<int64_t> silent_since_ms_; // by node index: when the node was marked as silent
    int64_t unavailable_since_ms_ = 0;     // since when the primary is missing or barred; 0 if it is available
    int64_t available_since_ms_ = 0;
    uint64_t leases_at_tick_ = 0; // this and the next: see watch_use()
    int64_t last_tick_ms_ = 0;
    int64_t slow_login_ms_ = 0;           // when a node was last reported for a slow login
    int64_t read_only_error_ms_ = 0;      // when the primary was last reported for the error 25006
    int64_t refused_ms_ = 0;              // when the primary last refused a connection temporarily; 0 if never
    int64_t configured_ms_ = 0;           // when a server last reloaded its configuration; 0 if no reload is known
    bool any_awaits_replacement_ = false; // some connection may be ServerConnection::awaits_replacement()
    std::vector<Session *> newly_held_;   // sessions that began to wait for an unavailable node in this turn
    TimerEvent reconnect_timer_;

    bool has_misplaced_waiters_ = false; // a session waits in a replaced pool
    uint64_t replaced_pools_ = 0;
    uint64_t database_states_generation_ = 0;
    int64_t check_after_ms_ = INT64_MAX; // a connection that was idle this long gets server_check_query

    std::vector<Pool *> limited_; // the pools that have PlaceLimits
    std::vector<int> slot_rows_;  // by slot: the row of the pool whose place the connection has
    std::vector<Claimant> claimants_;
    std::vector<int> new_claims_;                // rows in which this worker has claimed a place in this turn
    const std::atomic<uint64_t> &shared_claims_; // PoolsShm::claims
    uint64_t claims_seen_ = 0;
    int64_t lacked_place_ms_ = 0;
    bool lacks_connections_ = false;

    std::vector<Subpool *> checking_; // the subpools whose login check is in progress
    std::vector<std::pair<uint32_t, uint64_t>>
        awaiting_check_; // index and identity of sessions that await a login check
    TimerEvent checked_;

    std::vector<LockQuestion> lock_questions_;
    uint64_t last_lock_question_ = 0;
};

} // namespace pgbalancer
