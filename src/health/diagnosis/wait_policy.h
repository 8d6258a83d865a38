// wait_policy.h: tells why clients wait for a server connection, and what ends the wait. Pure.
//
// A *queue* is the waiting clients of all pools that are stopped by the same limit. A connection is *stuck* if one
// session has held it for kStuckMs. If most connections under the limit are stuck, their sessions are the cause.
// Otherwise the limit is. All times are durations up to now.
#pragma once

#include "shm/layout.h"

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

inline constexpr int64_t kStuckMs = 1000;

// One of pgbalancer's server connections.
struct HeldConnection {
    int worker = 0;
    int node = 0;
    int row = 0; // of its pool
    int32_t pid = 0;
    std::string database = {}; // at the server, like `user`
    std::string user = {};
    std::string client_database = {}; // the name that clients use
    uint32_t listeners = 0;           // idle sessions that share the connection
    uint32_t session = 0;             // 0 = none, or the lease has only just begun; the rest is then not set
    std::string application = {};
    std::string address = {};
    std::string pin_reason = {}; // empty = not pinned
    bool is_running = false;
    bool in_transaction = false;
    int64_t held_ms = 0;
    int64_t state_ms = 0;        // for how long the statement has run, or the session has been idle
    int64_t block_ms = 0;        // age of the transaction block
    bool pool_times_out = false; // timeouts have just ended statements of the pool, so none may get old
    // The running statement, as far as it is known
    std::string statement = {}; // without constants; only operators may see it
    bool is_query = false;
    double usual_ms = 0;
};
using HeldList = std::vector<const HeldConnection *>;

// A row of pg_stat_activity.
struct ServerProcess {
    std::string user = {}; // empty for the server's own processes
    std::string database = {};
    std::string application = {};
    std::string address = {}; // empty if hidden from the health check's user, like `state`
    std::string state = {};
    int64_t state_ms = 0;
    int64_t transaction_ms = -1;        // -1 = no transaction, or hidden
    std::vector<int32_t> blockers = {}; // see pg_blocking_pids(); 0 is a prepared transaction
    std::string lock_type = {};         // of the awaited lock, as in pg_locks, like `lock_mode`
    std::string lock_mode = {};
    std::string command = {};      // such as ALTER TABLE, if such a statement waits; never other text of the statement
    int64_t blocked_ms = 0;        // for how long every answer has shown blockers or `awaits_standby`
    int64_t head_ms = -1;          // likewise, that the process blocks others and has no blocker; -1 = not now
    bool awaits_standby = false;   // a commit waits for a synchronous standby
    std::string statement = {};    // the latest of a lasting transaction, without constants; only operators may see it
    uint32_t prepared_blocker = 0; // the XID of a prepared transaction that has locked the awaited object
    // Which rows VACUUM must keep, if they have died since the transaction began. A snapshot on the primary keeps only
    // those of its own database. One on a standby keeps all with hot_standby_feedback, and otherwise none.
    enum class DeadRows : uint8_t { none, of_database, all };
    DeadRows keeps = DeadRows::none;
};

// A row of pg_prepared_xacts.
struct PreparedTransaction {
    std::optional<std::string> identifier = {}; // not known if it is in another encoding
    std::string user = {};
    std::string database = {};
    int64_t age_ms = 0;
};

struct ServerActivity {
    NodeNumber id{0};
    std::string host = {};
    uint16_t port = 0;
    std::string unknown = {}; // why the rest is not known; empty if the server has answered
    bool is_silent = false;   // the question or the health check has got no answer
    int64_t age_ms = 0;       // since the question
    int free_connections = 0;
    bool is_standby = false;
    bool may_await_standbys = false; // synchronous_standby_names is set
    std::map<int32_t, ServerProcess> processes = {};
    std::map<uint32_t, PreparedTransaction> prepared = {}; // by XID
};

struct WaitingPool {
    std::string database; // the name that clients use
    std::string user;
    uint64_t queued = 0;
};

enum class QueueLimit : uint8_t {
    unknown, // no limit is reached
    silent_worker,
    pause,
    database_pause,
    primary,
    standby,
    max_pool,
    pool_size,
    database_connections,
    user_connections,
    server,
};

struct LostMajority {
    std::vector<std::string> missing = {}; // the voters that this pgbalancer cannot reach, such as "1 (db2)"
    bool serves_reads = false;             // no_quorum_reads
    NodeNumber guarded = kNoNodeNumber;    // this member's own server, if the guard keeps it stopped
};

struct MissingPrimary {
    int64_t missing_ms = 0;
    std::string activity = {}; // what will bring a primary back, such as "a failover is running"
    HoldOwner hold = {};       // set if the hold lasts; it then replaces `activity`
    bool is_isolated = false;
    std::optional<LostMajority> lost_majority = {};
    NodeNumber node = kNoNodeNumber; // the last primary
    NodeStatus status = NodeStatus::down;
    int reached_by = -1;                  // number of another pgbalancer that reaches the last primary; -1 = none
    NodeNumber successor = kNoNodeNumber; // the standby that can be promoted
    bool fails_over = false;              // pgbalancer will promote it without a request
    bool can_restart = false;             // restart_command is set
    int64_t grace_ms = 0;                 // shutdown_grace, if the server was shut down cleanly
    bool has_crashed = false;
    std::string panic = {}; // the SQLSTATE with which it has crashed, if a connection has received that
};

// A node that standby sessions may be waiting for.
struct AwaitedStandby {
    // The states that an operator can mend most directly come first.
    enum class State : uint8_t { paused, blocked, unavailable, behind, without_weight, unconfirmed };
    State state = State::unconfirmed;
    ServerActivity server = {}; // only the number and the address
};

// The parameters user_nameN and user_max_connectionsN.
struct UserLimit {
    std::string user;
    int id = 0;
    int max_connections = 0;
};

// The statement that is behind a load; see trend_policy.h.
struct LoadFinding {
    std::string clause = {}; // a sentence without its capital and its full stop
    std::string statement = {};
    std::string advice = {}; // empty if more connections are the remedy
    bool is_slow = false;
    bool blames_transaction = false; // an old transaction is the likely cause, and the statement its victim
};

struct QueueFacts {
    QueueLimit limit = QueueLimit::unknown;
    int64_t waited_ms = 0;
    std::vector<WaitingPool> pools = {};                  // at least one; the longest queue first
    std::vector<const HeldConnection *> connections = {}; // those that count against the limit
    bool is_one_pool = false;                             // they all belong to the first pool
    std::span<const HeldConnection> all_connections = {};
    std::map<int, const ServerActivity *> servers = {}; // by node; has `node` and the nodes of `connections`
    int node = 0;                                       // the primary, or kPlainNode

    std::string parameter = {}; // the parameter that sets the limit, and its value
    int value = 0;
    bool can_set = true;               // the REST API can change the parameter
    std::vector<UserLimit> users = {}; // in ascending id
    int workers = 1;
    std::map<int, uint64_t> queued_by_worker = {};
    int max_pool = 0;
    int highest_max_pool = 0; // a higher max_pool needs a restart
    ServerLimit server_limit = ServerLimit::max_connections;
    std::string server_database = {}; // the first pool's database at the server
    MissingPrimary primary = {};
    std::vector<AwaitedStandby> standbys = {};
    std::optional<LoadFinding> load = {};
};

WaitExplanation explain_wait(const QueueFacts &facts);
// For a server at max_connections while no client is queued. Returns nothing unless another application fills it.
std::optional<WaitExplanation> explain_crowded_server(int node, const ServerActivity &server,
                                                      std::span<const HeldConnection> all);

} // namespace pgbalancer
