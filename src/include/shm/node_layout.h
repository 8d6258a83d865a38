// node_layout.h: what the processes share about the servers. Part of layout.h, which says how.
#pragma once

#include "shm/seqlock.h"
#include "shm/values.h"

#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

enum class NodeStatus : uint8_t {
    connecting, // not probed yet
    up,         // takes connections
    starting,   // alive, but refuses connections for now (57P03)
    down,
    draining,    // asked to be detached: what is under way there may end, nothing new begins
    detached,    // taken out by an operator: still checked, never used
    quarantined, // alive, but not a member of this cluster as it is now; NodeSnapshot::last_error says why
    removed,     // no node any more: the configuration has lost it. Its place may become another's
};
// By an operator.
constexpr bool is_taken_out(NodeStatus status) {
    return status == NodeStatus::draining || status == NodeStatus::detached;
}
enum class NodeRole : uint8_t { unknown, primary, standby };

// Why a server that answers is not used (doc/FAILOVER.md).
enum class NodeFault : uint8_t {
    none,
    other_cluster,  // another system identifier
    older_timeline, // a former primary: the cluster's history went on elsewhere
    starved,        // a standby to which nothing comes any more: what it shows grows older and older
    second_primary,
    unsteady, // came back, and must stay up for a while first
    refuses_logins,
    not_following, // a standby that has not been seen on the primary's timeline
    diverged,      // a standby that has replayed WAL which the primary has not written; it needs recovery
    once_diverged, // a standby that had diverged earlier, and has not been seen following the primary since
    wal_gone,      // a standby that needs WAL which the primary has removed; it needs recovery
};

// What the supervisor has decided about a node, and what routing goes by.
struct NodeSnapshot {
    int32_t id = 0; // N of backend_*N
    uint16_t port = 0;
    NodeStatus status = NodeStatus::connecting;
    NodeRole role = NodeRole::unknown;
    uint64_t epoch = 0; // number of the change that last touched status or role; 0 = none since the start
    double weight = 0;
    int64_t last_status_change_us = 0;
    FixedText<256> hostname; // host name, address or socket directory
    FixedText<64> address;   // what a host name stands for now; empty = it needs no looking up, or is not known yet
    FixedText<256> last_error;
    // It takes no new connections, while those that exist go on working; and nothing else is the matter with it.
    bool refuses_logins = false;
    NodeFault fault = NodeFault::none;
    // A standby that has not been seen on the primary's history. It gets no reads, even while it is up.
    bool unconfirmed = false;

    // Where to connect to. Connections to elsewhere are to another server.
    std::string_view where() const { return address.view().empty() ? hostname.view() : address.view(); }
    // Otherwise last_error says why not, unless somebody wanted it so. What is neither primary nor standby gets
    // nothing.
    bool is_used() const { return status == NodeStatus::up && role != NodeRole::unknown; }
};

enum class ProbeOutcome : uint8_t {
    none,     // not finished once
    answered, // the probe's query was answered: in_recovery is known
    alive,    // a PostgreSQL server answered, but the probe cannot learn its role (no user, login refused)
    starting, // 57P03: starting up, shutting down or recovering
    failed,   // nobody answered, or not in time, or not PostgreSQL
};

enum class HistoryVerdict : uint8_t {
    unknown,
    same_number, // its timeline has the number of the primary's, and nothing speaks against it
    follows,     // it has replayed what the primary wrote on that timeline
    diverged,
};

// Why a standby may not be receiving from the primary.
enum class StandbyHindrance : uint8_t { unknown, no_source, other_source, slot_missing, wal_gone, replay_waits };

// How a standby's history compares with a primary's (health/history_evidence.h).
struct StandbyHistory {
    int32_t primary = -1;  // index of the node that it was compared with; -1 = none
    uint32_t timeline = 0; // of that node
    HistoryVerdict verdict = HistoryVerdict::unknown;
    StandbyHindrance hindrance = StandbyHindrance::unknown;

    bool operator==(const StandbyHistory &) const = default;
};

// What the health process saw at a node: gossip, as far as the supervisor is concerned.
struct NodeObservation {
    ProbeOutcome outcome = ProbeOutcome::none; // after retries
    bool in_recovery = false;
    int32_t server_version = 0;     // PQserverVersion()
    uint64_t system_identifier = 0; // of the cluster that initdb made; 0 = not known
    uint32_t timeline = 0;          // 0 = not known
    bool receiving = false;         // a standby: write-ahead log streams in from some server
    bool refuses_logins = false;    // see NodeSnapshot; last_error says how
    bool is_full = false;           // it has refused the last login because it has too many connections
    StandbyHistory history;
    // When the first of the checks began that have all failed since; 0 = the last check has not failed.
    int64_t silent_since_monotonic_us = 0;
    uint32_t consecutive_failures = 0;
    uint64_t checks = 0;
    uint64_t successes = 0;
    uint64_t failures = 0;
    uint64_t retries = 0;
    uint32_t max_retries = 0; // of one check
    int64_t last_check_us = 0;
    int64_t last_success_us = 0;
    int64_t last_failure_us = 0;
    int64_t last_duration_us = 0;
    int64_t min_duration_us = 0; // of successful checks, as are the next two
    int64_t max_duration_us = 0;
    int64_t total_duration_us = 0;
    FixedText<64> address;     // see NodeSnapshot; of the last server that answered
    FixedText<256> last_error; // kept after a success
};

// Where a node stands in the write-ahead log, as far as the health process knows. Monotonic times are microseconds of
// CLOCK_MONOTONIC.
struct NodePosition {
    // NodeSnapshot::epoch of the primary that positions are compared with. With any other epoch than the present
    // primary's, this says nothing yet.
    uint64_t epoch = 0;
    // The primary: the end of all it has written, on disk or not. A standby: of what it has replayed, and shows. 0 =
    // not known.
    uint64_t lsn = 0;
    // The primary: the one it writes. A standby: the same, once it has received on it, so that `lsn` is a place in the
    // primary's log. 0 = not known.
    uint32_t timeline = 0;
    uint64_t flushed_lsn = 0;         // the primary: end of what it has on disk, and can send
    uint64_t received_lsn = 0;        // a standby: end of what it has on disk
    int64_t sampled_monotonic_us = 0; // taken before the server was asked for these
    // A standby: it shows everything that the primary had written at this monotonic time. 0 = not known. Moves back
    // only to 0.
    int64_t fresh_until_us = 0;
    int64_t received_until_us = 0; // likewise: it has on disk everything that the primary had flushed then
    uint64_t lag_bytes = 0;        // a standby: behind flushed_lsn; meaningful when both have an lsn
    int64_t delay_us = -1;         // a standby: age of what it shows; -1 = not known
    // As the primary's pg_stat_replication shows the standby; empty = not there, or not allowed to see it.
    FixedText<16> replication_state = {};
    FixedText<16> replication_sync_state = {};
    // Of the settings that change the answer of a read (health/settings_comparison.h), in any epoch. 0 = not known.
    uint64_t settings_digest = 0;
    int64_t settings_asked_us = 0; // monotonic, before the server was asked for them

    bool operator==(const NodePosition &) const = default;
};

// Who receives from a server, as its pg_stat_replication shows it. Empty = the server does not tell us.
struct WalReceiver {
    FixedText<64> user;
    FixedText<64> application_name;
    FixedText<48> address;
    FixedText<16> state;
    FixedText<16> sync_state;
    int32_t sync_priority = 0;
};

// What is only shown to who monitors a server, and decides nothing. Asked for every two seconds.
inline constexpr size_t kShownReceivers = 16;
struct NodeDetails {
    int64_t postmaster_start_us = 0; // 0 = nothing of all this is known
    bool pending_restart = false;    // some parameter was changed that takes one
    // Of a standby:
    int64_t replayed_commit_us =
        0; // when the transaction replayed last was committed, by the primary's clock; 0 = none
    bool replay_paused = false;
    bool has_archive = false; // it may take its log from one (restore_command)
    uint32_t receivers = 0;   // so many are meaningful; there may be more
    std::array<WalReceiver, kShownReceivers> receiver{};
};

// How a cluster came to its timeline, as a primary's history file has it: the latest ones, oldest first.
struct TimelineEnd {
    uint32_t timeline = 0; // that ended
    uint64_t lsn = 0;      // where the next one begins
    int64_t time_us = 0;   // when that was made; 0 = not known
    FixedText<96> reason;
};
struct TimelineHistory {
    uint32_t timeline = 0; // the present one; 0 = nothing is known
    uint32_t count = 0;
    std::array<TimelineEnd, 64> ends{};
};

// How far a server has got, as it says itself to who operates the cluster (server/standing.h).
struct ServerStanding {
    bool in_recovery = false;
    bool receives = false;      // from some server
    bool may_have_more = false; // than received_lsn: a standby that was restarted has not replayed all of its files yet
    bool may_promote = false;   // who has asked
    uint32_t timeline = 0;      // the newest that it has anything of
    uint64_t system_identifier = 0;
    uint64_t received_lsn = 0; // a standby: end of what it has, replayed or not
    uint64_t replayed_lsn = 0;
};

// What pgbalancer logs in to servers for, each with a user of its own or the same.
enum class LoginPurpose : uint8_t { health, positions, operations, passwords };
inline constexpr std::array kLoginPurposes{LoginPurpose::health, LoginPurpose::positions, LoginPurpose::operations,
                                           LoginPurpose::passwords};

enum class LoginVerdict : uint8_t {
    unknown,   // not tried yet, not needed, or the server has never answered
    accepted,  // when it was tried last
    refused,   // the password is wrong, the role is gone, pg_hba.conf has no line for it
    powerless, // it may log in, but not do what it is for
};
struct LoginResult {
    LoginVerdict state = LoginVerdict::unknown;
    FixedText<192> error; // with refused and powerless

    bool is_bad() const { return state == LoginVerdict::refused || state == LoginVerdict::powerless; }
};

// Whether a server lets pgbalancer do its work, tried with new connections.
struct NodeLogins {
    std::array<LoginResult, kLoginPurposes.size()> results;
    // As it was told to the login for operations; 0 = never.
    int64_t standing_monotonic_us = 0;
    ServerStanding standing;

    LoginResult &of(LoginPurpose purpose) { return results[static_cast<size_t>(purpose)]; }
    const LoginResult &of(LoginPurpose purpose) const { return results[static_cast<size_t>(purpose)]; }
};

// A server's answers to the table of conditions (cluster/conditions.h): names and answers, each ended by a zero byte.
struct NodeAnswers {
    uint32_t size = 0;
    std::array<char, 4080> bytes{};
};

struct alignas(kCacheLineBytes) NodeShm {
    // Written by the supervisor: how often an operator has taken it out, and in again.
    CounterShm detaches{0};
    CounterShm attaches{0};
    SeqlockShm<NodeSnapshot> snapshot;       // written by the supervisor
    SeqlockShm<NodeObservation> observation; // written by the health process
    SeqlockShm<NodePosition> position;       // written by the health process
    SeqlockShm<NodeLogins> logins;           // written by the health process
    SeqlockShm<NodeDetails> details;         // written by the health process
    SeqlockShm<NodeAnswers> answers;         // written by the health process
    // Written by the health process: which settings keep reads from this standby.
    SeqlockShm<FixedText<1024>> settings_remark;
    // Written by the health process, and before it begins by the supervisor, from what was remembered: commits on the
    // primary wait for this standby, or others like it, or did and it may be the only one that has them
    // (health/synchronous_set.h). Outlasts the loss of both.
    std::atomic<bool> synchronous{false};
};

// Why a commit may be acknowledged that no node but the primary has, although replication is synchronous.
enum class SynchronousDoubt : uint8_t {
    none,
    strangers, // for enough standbys that are no nodes, as far as names tell
};

} // namespace pgbalancer
