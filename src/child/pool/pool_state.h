// pool_state.h: one pool of one worker.
//
// A Pool is shared by all sessions of one (database name, server user). A Subpool is a pool's connections to one node;
// a pool of a plain server has a single Subpool, for kPlainNode. PoolTable owns the pools.
#pragma once

#include "child/pool/host_lookups.h"
#include "child/pool/places.h"
#include "child/pool/refusals.h"
#include "child/server/server_connection.h"
#include "child/server/server_startup.h"
#include "child/state/database.h"
#include "child/state/parameter_set.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <unordered_set>
#include <utility>
#include <vector>

namespace pgbalancer {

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
// A member of each Subpool; LoginChecks runs the checks. Times are Worker::now_ms().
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
    void note(Result found, int64_t login_began_ms, bool tried_login = true) {
        if (login_began_ms >= as_of_ms) {
            result = found;
            has_tried_login = tried_login;
            as_of_ms = login_began_ms;
        }
    }

    Result result = Result::none;
    int64_t as_of_ms = 0;         // when the login that gave `result` began
    bool has_tried_login = false; // if not, `result` is from the catalog alone, which does not check the password
    std::string refusal;          // with Result::refused: body of the ErrorResponse
    ParameterSetRef reported;     // what the server reported at the last login without startup settings; may be null

    // -- The check in progress, or the last one.
    Stage stage = Stage::none;
    bool blocks_reads = false; // reads avoid this standby: a client was admitted without a recent result from it
    bool tries_login = false;
    bool has_place = false; // `connection` counts under the pool's limits
    int64_t began_ms = 0;
    std::unique_ptr<ServerConnection> connection; // exists during Stage::logs_in
    Taker taker;
    std::string failure; // why the check's login failed: body of an ErrorResponse
};

// The delay before the next attempt after a connection to the primary could not be opened, or was lost. For a standby,
// see kLongestRetryMs in pool_opening.cpp.
inline constexpr int64_t kRetryConnectMs = 100;
inline constexpr int64_t kRetryRefusedMs = 2000; // longer after a refused login, because the server logs each one
// After a connection could not be opened, the pool expects no success for this long.
inline constexpr int64_t kFailureLastsMs = 1000;

// The connections of one pool to one node, and the sessions that wait for one of them.
struct Subpool {
    Pool *pool = nullptr;
    int node = -1;                        // index in the node table; -1 stands for the primary until one is known
    std::vector<ServerConnection *> idle; // most recently used last
    std::deque<Borrower *> waiters;
    int passing = 0; // waiters that may pass the hold; see pool_passes.cpp
    int open = 0;    // number of connections, including those being opened
    int opening = 0;
    int inspecting = 0;           // connections that are free again soon; see pool_queries.cpp
    int long_transactions = 0;    // unpinned connections in an old transaction block, as of the last tick
    int64_t retry_ms = 0;         // no connection is opened before this time
    int64_t failing_since_ms = 0; // since when connecting fails; 0 if the last attempt succeeded
    int64_t failed_ms = 0;        // when the last attempt failed
    // After a refused login, sessions must do with the open connections until this time. 0 after a successful login.
    int64_t locked_out_until_ms = 0;
    Taker taker;
    Taker replication_taker;         // replication clients are in no queue
    int64_t compared_ms = 0;         // see give_up_place()
    int64_t opened_for_check_ms = 0; // see opens_primary_for_check()
    bool keeps_waiters = false;      // until the next tick, they are not offered to other workers
    std::string last_error;
    LoginCheck check;
    LoginHistory logins;
    HostLookups lookups;

    ServerConnection *take_idle(size_t index) {
        if (index >= idle.size()) {
            return nullptr;
        }
        ServerConnection *server = idle[index];
        idle.erase(idle.begin() + static_cast<std::ptrdiff_t>(index));
        return server;
    }
    ServerConnection &take_last_idle() {
        ServerConnection &server = *idle.back();
        idle.pop_back();
        return server;
    }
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
    SessionTarget sessions = SessionTarget::primary;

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
    Subpool &subpool(int node) {
        return node < 0 || is_plain_ ? subpools_.back() : subpools_[static_cast<size_t>(node)];
    }
    const PoolTarget &target() const { return target_; }
    bool is_plain() const { return is_plain_; }       // the pool has hosts of its own, and uses no node
    bool is_replaced() const { return is_replaced_; } // see pool_table.h
    // Whether the pool serves standby sessions (../reads/standby_sessions.h), and no others.
    bool is_for_standbys() const { return target_.sessions != SessionTarget::primary; }
    bool routes_reads() const { return routes_reads_; } // it is neither plain nor for standbys
    // Whether the console has paused or suspended the database.
    bool is_paused() const { return (database_hold_ & kConsoleHolds) != 0; }
    bool is_closed() const { return (database_hold_ & kHoldsThatClose) != 0; } // it also keeps no idle connection

    // -- The configuration, for the server user.
    const PoolSettings &settings() const { return settings_; }
    const PlaceLimits &limits() const { return limits_; }
    bool refuses_blocks() const { return refuses_blocks_; } // pool_mode = statement
    bool is_in_session_mode() const { return is_in_session_mode_; }
    bool has_forced_user() const { return has_forced_user_; }

    // -- Session state.
    // Whether sessions get neither probes nor pins: by session_state, or because the server refuses their queries.
    bool shares_state() const { return shares_state_ || (shares_if_refused_ && refusals_.any()); }
    // The reasons (PinReason) for which no session of the pool is pinned, in any worker.
    uint16_t unpinned() const {
        return shares_state() ? kStateReasons : shared_row_.unpinned.load(std::memory_order_relaxed);
    }
    // Adds to unpinned(). Returns the reasons that are new.
    uint16_t do_without_pins(uint16_t reasons) { return reasons & ~shared_row_.unpinned.fetch_or(reasons); }
    const Refusals &refusals() const { return refusals_; }
    // Whether the server is itself a pooler, which runs each transaction on any of its server processes.
    bool is_behind_pooler() const { return is_behind_pooler_; }
    bool note_pooler() { return !std::exchange(is_behind_pooler_, true); } // returns true the first time
    bool saves_sequences() const { return !is_behind_pooler_ && !shares_state(); }
    bool saves_unasked_sequences() const { return saves_unasked_sequences_; } // sequence_pin = on
    // Whether a client of this user and database has called currval() or lastval(), or an object in the catalog may.
    bool asks_for_sequences() const {
        return known_.facts.reads_sequence_values() || (known_.version.sequence_users.load() & user_bit_) != 0;
    }
    void note_asking_for_sequences() { known_.version.sequence_users |= user_bit_; }

    // -- Shared memory; see shm/pool_layout.h.
    int row() const { return row_; }
    PoolCountersShm &counters() const { return counters_; }
    void count_prepared(CounterShm PoolCountersShm::*counter) const {
        bump(counters_.*counter, counts_prepared_ ? 1 : 0);
    }
    bool is_at_limit(const SharedState &shared) const; // of the pool, its database or its user
    PlaceKeys place_keys(int worker, int node) const;
    // Returns the server's limit that has made a login fail, or `none` if closing other connections would not help.
    PlaceLimit server_limit_in(const ServerReport &error, SharedState &shared) const;

    // Returns the parameters that a server reported to a session with these startup settings, or null if unknown.
    ParameterSetRef reported_for(const ParameterSetRef &startup) const;
    void remember_reported(const ParameterSetRef &startup, const ParameterSetRef &reported);
    void forget_reported_with(std::string_view startup_setting);
    // For an upgrade: what lets a client log in without a server connection. `empty` is the worker's empty set.
    void carry_logins(StateArchive &archive, SharedState &shared, const ParameterSetRef &empty, int primary);

    // True while all connections are interchangeable: none has custom settings, sequence values, a temporary schema or
    // startup settings, and no session needs a connection with startup settings.
    bool is_uniform() const { return is_uniform_; }
    void mark_not_uniform() { is_uniform_ = false; }
    // The first custom settings that the pool's connections have had; see ../settings/leftover_settings.h.
    const std::vector<std::string> &leftover_settings() const { return leftover_settings_; }
    bool has_leftover(const std::string &name) const { return std::ranges::count(leftover_settings_, name) != 0; }
    void note_leftover_settings(const std::vector<std::string> &names);
    // Recent SET statements for custom settings that a server has accepted; see answer_repeated_set().
    void note_accepted_setting(std::string_view statement);
    bool has_accepted_setting(std::string_view statement) const;

    // The default_transaction_isolation that the pool's sessions start with, as read from the primary. The value is
    // `unspecified` until the primary has answered.
    TransactionIsolation default_isolation() const { return default_isolation_; }
    // The schemas of their search_path. Empty if those are not known, or if the sessions start with another role.
    const std::vector<std::string> &default_schemas() const { return default_schemas_; }
    bool wants_defaults() const {
        return default_isolation_ == TransactionIsolation::unspecified && defaults_reader_ == nullptr;
    }
    void set_defaults_reader(const ServerConnection &of) { defaults_reader_ = &of; }
    // `values` are the answer to kDefaultsQuery, as from OwnAnswer::text().
    void take_defaults(const ServerConnection &from, std::string_view values);
    static constexpr std::string_view kDefaultsQuery =
        "SHOW default_transaction_isolation; SHOW role; SHOW search_path";

    // Monotonic time of the last change to the defaults of this role or database, or 0 if no change is known. A new
    // connection to a standby gets the new defaults only after the standby has replayed that change.
    int64_t defaults_us() const { return defaults_us_; }
    void note_defaults_changed(int64_t when_us) { defaults_us_ = std::max(defaults_us_, when_us); }
    // Drops the cached defaults, because the servers now give other values to new sessions.
    void forget_defaults();
    void forget(const ServerConnection &closed) {
        defaults_reader_ = defaults_reader_ == &closed ? nullptr : defaults_reader_;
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
    bool has_sessions() const { return sessions_ > 0; }

    // Notes the digest of the secret with which a client has logged in. Returns true if it differs from the last one.
    bool note_secret(size_t digest) { return std::exchange(secret_digest_, digest) != digest; }

    // Whether this pool's user can restore sequence values on another server connection (restored_sequences.cpp).
    enum class Restores : uint8_t { unknown, yes, no };
    Restores restores_sequences() const { return restores_sequences_; }
    void note_restored(bool was_denied) {
        restores_sequences_ = was_denied || restores_sequences_ == Restores::no ? Restores::no : Restores::yes;
    }
    // For Resolver::resolve(), after next_host(). Advances each time the list of hosts begins again.
    std::optional<size_t> address_turn(SharedState &shared) const;

  private:
    friend class Pools;
    friend class PoolTable;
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
    const uint64_t user_bit_ = uint64_t{1} << SharedState::name_key(user_) % 64;
    PoolTarget target_;
    Database &known_;
    const int row_;
    PoolRowShm &shared_row_;
    PoolCountersShm &counters_;
    const bool is_plain_;
    const bool routes_reads_;
    bool is_replaced_ = false;
    bool refuses_blocks_ = false;
    bool is_in_session_mode_ = false;
    bool has_forced_user_ = false;
    bool shares_state_ = false;
    bool shares_if_refused_ = false;
    bool saves_unasked_sequences_ = true;
    bool is_behind_pooler_ = false;
    Refusals refusals_;
    bool rotates_hosts_ = true;
    bool counts_prepared_ = true;
    uint64_t database_hold_ = 0; // kConsoleHolds
    PoolSettings settings_{};
    PlaceLimits limits_;
    int64_t last_held_ms_ = 0;     // the last tick at which a node was held, or the pool paused
    ParameterSetRef last_startup_; // the startup settings of the last connection that was opened for a session
    std::vector<Reported> reported_;
    std::string watched_settings_;
    TransactionIsolation default_isolation_ = TransactionIsolation::unspecified;
    const ServerConnection *defaults_reader_ = nullptr; // the connection that runs kDefaultsQuery
    std::vector<std::string> default_schemas_;
    int64_t defaults_us_ = 0;
    bool is_uniform_ = true;
    std::vector<std::string> leftover_settings_;
    std::unordered_set<size_t> accepted_settings_; // hashes
    bool has_idle_timeout_ = false;
    std::vector<Subpool> subpools_; // by node, and one more for node -1
    int sessions_ = 0;
    size_t secret_digest_ = 0;
    Restores restores_sequences_ = Restores::unknown;
};

inline Subpool &subpool_of(const ServerConnection &server) { return server.pool().subpool(server.node()); }

} // namespace pgbalancer
