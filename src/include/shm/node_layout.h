// node_layout.h: the shared memory that describes the nodes. Part of layout.h, whose conventions apply.
#pragma once

#include "common/node_number.h"
#include "shm/primitives.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

// Stands for a node index where a connection goes to a plain server (DatabaseConfig::hostnames), which is no node.
inline constexpr int kPlainNode = -2;

enum class NodeStatus : uint8_t {
    connecting, // not checked yet
    up,         // accepts connections
    starting,   // alive, but refuses connections for now (57P03)
    down,
    draining,    // being detached: running work may finish, but no new work starts
    detached,    // taken out by an operator: still checked, never used
    quarantined, // alive, but not currently a valid member of the cluster; NodeSnapshot::last_error says why
    removed,     // no longer in the configuration; its index may be reused for another node
};
// Whether an operator has taken the node out of service.
constexpr bool is_taken_out(NodeStatus status) {
    return status == NodeStatus::draining || status == NodeStatus::detached;
}
enum class NodeRole : uint8_t { unknown, primary, standby };

// Why a server that answers is not used (doc/FAILOVER.md).
enum class NodeFault : uint8_t {
    none,
    other_cluster,  // it has another system identifier
    older_timeline, // a former primary: the cluster has moved to a newer timeline
    starved,        // a standby that has stopped receiving WAL, so its data is getting stale
    second_primary,
    unsteady, // it has come back, and must stay up for a while before it is used
    refuses_logins,
    not_following, // a standby that has not been seen on the primary's timeline
    diverged,      // a standby that has replayed WAL which the primary has not written; it needs recovery
    once_diverged, // a standby that had diverged earlier, and has not been seen following the primary since
    wal_gone,      // a standby that needs WAL which the primary has removed; it needs recovery
    same_server,   // the host name leads to the primary, which another node stands for; this is not an error
    unproven,      // it runs as a primary, but may lack commits that another server has; an operator must decide
    writable,      // it runs as a primary in a standby cluster
    past_fork,     // a standby with WAL that the other site has given up in a failover; it needs recovery
};

// The functions and views that a server may refuse (pgclient/optional_functions.h).
using FunctionSet = uint32_t;
struct ServerFunction {
    enum : FunctionSet {
        wal_file_name = 1 << 0,
        flush_position = 1 << 1,
        insert_position = 1 << 2,
        replay_position = 1 << 3,
        receive_position = 1 << 4,
        replay_time = 1 << 5,
        replay_paused = 1 << 6,
        wal_receiver = 1 << 7,
        wal_senders = 1 << 8,
        control_system = 1 << 9,
        control_checkpoint = 1 << 10,
        control_recovery = 1 << 11,
        start_time = 1 << 12,
        settings = 1 << 13,
        current_setting = 1 << 14,
        locks = 1 << 15,
        snapshot = 1 << 16,
    };
};

// The supervisor's decisions about a node. Workers route by them.
struct NodeSnapshot {
    NodeNumber id{0}; // N of backend_*N
    uint16_t port = 0;
    NodeStatus status = NodeStatus::connecting;
    NodeRole role = NodeRole::unknown;
    // In a standby cluster, this standby has the primary's place: its `role` is primary, and it can be primary_node().
    bool standby_leader = false;
    uint64_t epoch = 0; // number of the change that last touched status, role or standby_leader; 0 = none so far
    double weight = 0;
    int64_t last_status_change_us = 0;
    FixedText<256> hostname; // host name, address or socket directory
    FixedText<64> address;   // the host name's current address; empty = no lookup needed, or not known yet
    FixedText<256> last_error;
    // The node refuses new connections, but existing ones still work, and it has no other fault.
    bool refuses_logins = false;
    NodeFault fault = NodeFault::none;
    // A standby that has not been seen on the primary's history. It gets no reads, even while it is up.
    bool unconfirmed = false;
    bool missed_wal = false;   // the node was down while the primary ran, and has not caught up since
    bool many_servers = false; // for this field and the next, see NodeObservation
    bool name_has_moved = false;
    bool former_primary = false; // another node has replaced it as the primary, and it has not been a standby since
    // The highest WAL position seen on the standby. A standby that reports less was restored from a backup.
    // 0 = there is a primary, and the standby's last sample has reached that position.
    uint64_t former_lsn = 0;
    // Identifies the running server: its id (NodeObservation::server), or else a hash of its address. 0 = not known.
    uint64_t server = 0;
    uint32_t moves = 0; // grows when the node leads to another server; a restart at the same address does not count
    NodeNumber id_at_leader = kNoNodeNumber; // on a follower, the node's number in the leader's configuration, if known

    // Returns the address to connect to.
    std::string_view where() const { return address.view().empty() ? hostname.view() : address.view(); }
    NodeNumber leaders_number() const { return names_node(id_at_leader) ? id_at_leader : id; }
    // Whether statements may be routed to the node, which requires a known role. If not, last_error says why, unless an
    // operator has taken the node out.
    bool is_used() const { return status == NodeStatus::up && role != NodeRole::unknown; }
    bool is_in_recovery() const { return role == NodeRole::standby || standby_leader; }
};

enum class CheckOutcome : uint8_t {
    none,     // no attempt has finished yet
    answered, // the check's query was answered: in_recovery is known
    alive,    // a PostgreSQL server answered, but the check cannot learn its role (no user, login refused)
    starting, // 57P03: starting up, shutting down or recovering
    failed,   // no answer in time, or the answer did not come from PostgreSQL
};

enum class HistoryVerdict : uint8_t {
    unknown,
    same_number, // the standby's timeline has the same number as the primary's, and nothing shows a divergence
    follows,     // the standby has replayed WAL that the primary wrote on that timeline
    diverged,
};

// Why a standby may not be receiving from the primary.
enum class StreamingProblem : uint8_t { unknown, no_source, other_source, slot_missing, wal_gone, replay_waits };

// How a standby's history compares with a primary's (HistoryEvidence in src/health).
struct StandbyHistory {
    int32_t primary = -1;  // index of the node that it was compared with; -1 = none
    uint32_t timeline = 0; // that node's timeline
    HistoryVerdict verdict = HistoryVerdict::unknown;
    StreamingProblem hindrance = StreamingProblem::unknown;

    bool operator==(const StandbyHistory &) const = default;
};

// What a server's synchronous_standby_names says. On a standby, the setting takes effect with a promotion.
enum class ReplicationMode : uint8_t { unknown, asynchronous, synchronous };

// The position at which a history has left a timeline.
struct Fork {
    uint32_t timeline = 0;
    uint64_t lsn = 0;
    bool operator==(const Fork &) const = default;
};
struct Forks {
    uint32_t timeline = 0;       // `list` is from this timeline's history file; 0 = not read, so forks may be missing
    std::array<Fork, 16> list{}; // the latest forks, newest first; an unused slot has timeline 0
    bool operator==(const Forks &) const = default;
};

// The WAL after the end of a timeline, which pgbalancer has given up by promoting a standby.
struct GivenUpTail {
    uint32_t timeline = 0;
    NodeNumber writer = kNoNodeNumber; // the node that was the primary on that timeline
    uint64_t lsn = 0;                  // the standby had the WAL up to here at least, so that was not given up
    int64_t time_us = 0; // wall clock time of the promotion: later commits were not given up either; 0 = not known
    bool is_unacknowledged = false; // see Promotion::is_proven
    bool operator==(const GivenUpTail &) const = default;
};

enum class PromotionStage : uint8_t {
    none,
    chosen,   // the node may have the request to promote
    promised, // the same, and writes wait until the node is the primary or the promotion is given up
    promoted, // the node has left recovery, and the leader proposes it as the primary
    accepted, // the node is the primary, but no health check has shown its timeline yet
};

// The record of an unfinished change of the primary. main/nodes/promotion_policy.h has its transitions.
struct Promotion {
    PromotionStage stage = PromotionStage::none;
    NodeNumber node = kNoNodeNumber; // a promise without a node is for a node that this configuration lacks
    uint64_t operation = 0;          // the operation for which the pgbalancers agreed on the promise; otherwise 0
    uint64_t lsn = 0;                // what the node was last seen to have: its new timeline must not lack that
    bool gives_up_tail = false;      // pgbalancer has accepted the loss of the WAL that the node lacks
    int64_t time_us = 0;             // wall clock time of the choice; 0 = pgbalancer has not chosen the node
    bool is_proven = false; // by synchronous_mode, no client was told of a commit in the WAL that the node lacks
    bool is_promised() const { return stage == PromotionStage::promised; }
    bool operator==(const Promotion &) const = default;
};

// The record of what pgbalancer has accepted as the cluster's data. It is saved, and several pgbalancers agree on it.
// failover/history.h compares servers with it.
struct AcceptedHistory {
    uint64_t system_identifier = 0; // 0 = not known, here and in the next two fields
    uint32_t timeline = 0;
    uint64_t lsn = 0;        // the last position that was seen flushed on the primary
    uint64_t record_lsn = 0; // the last position up to `lsn` that is known to end a record; see last_record_end()
    uint64_t next_xid = 0;   // the highest NodeObservation::next_xid that the primary and a standby have both shown
    Forks forks = {};
    NodeNumber writer = kNoNodeNumber; // the node that was seen as the primary on `timeline`
    Promotion promotion = {};
    std::array<GivenUpTail, 8> given_up{}; // newest first; an unused slot has timeline 0
    uint32_t generation = 0;               // grows when the record is replaced by one that does not continue it
    // The cluster has been a standby cluster since it last had a primary. So its primary counts as never known.
    bool is_standby_site = false;
    uint64_t followed_site = 0; // see site_key() in failover/history.h; 0 = no standby leader was set up yet
    // Returns the node that takes over: its new timeline is accepted, even if it lacks `lsn`. The writer takes over
    // only if pgbalancer promotes it again.
    NodeNumber successor() const {
        return promotion.node != writer || promotion.time_us != 0 ? promotion.node : kNoNodeNumber;
    }
    bool operator==(const AcceptedHistory &) const = default;
};

// The latest position that was seen flushed on the primary. It stays when the primary is lost.
struct PrimaryPosition {
    int32_t node = -1;   // index in the node table
    uint64_t server = 0; // see NodeObservation
    uint32_t timeline = 0;
    uint64_t lsn = 0;
    int64_t answered_monotonic_us = 0;
};

// The primary of the site that a standby cluster follows, as the health process has seen it.
struct OtherSiteState {
    enum class Contact : uint8_t {
        unknown,  // no attempt has ended yet, or this is no standby cluster
        answers,  // the primary has answered pgbalancer's last query
        streams,  // pgbalancer cannot ask the primary, but the standby leader receives from it
        standbys, // some server answers, but none as a primary
        silent,   // no server answers
    };
    Contact contact = Contact::unknown;
    // These describe the server that was last seen as the primary. They stay when it is lost. 0 = not known.
    uint16_t port = 0;
    uint32_t timeline = 0;
    uint64_t system_identifier = 0;
    uint64_t lsn = 0; // the end of its flushed WAL
    int64_t answered_monotonic_us = 0;
    Forks forks;
    FixedText<256> host;
    FixedText<256> error; // why pgbalancer cannot ask the primary; empty if it can

    bool has_primary() const { return contact == Contact::answers || contact == Contact::streams; }
};

// The server from which a standby streams, as its primary_conninfo names it. Only members of pg_monitor see it.
struct WalSource {
    FixedText<256> host; // empty = the standby does not stream, or does not show from where
    uint16_t port = 0;
    bool operator==(const WalSource &) const = default;
};

// What the health process has observed at a node. It is only evidence: the supervisor decides (NodeSnapshot).
struct NodeObservation {
    CheckOutcome outcome = CheckOutcome::none; // after retries
    bool in_recovery = false;
    ReplicationMode replication = ReplicationMode::unknown;
    int32_t server_version = 0;     // PQserverVersion()
    uint64_t system_identifier = 0; // the identifier that initdb gave the cluster; 0 = not known
    uint32_t timeline = 0;          // 0 = not known
    bool timeline_may_lag = false;  // the standby hides which timeline it receives, and may be on a newer one
    uint64_t lsn = 0;               // a primary's flush position, or a standby's replay position; 0 = not known
    int64_t asked_monotonic_us = 0; // taken before the server was asked for `lsn`
    uint64_t promoted_lsn = 0;      // where a primary has left recovery; 0 = not known, as after its next restart
    // A primary's next transaction ID, with its epoch. On a standby, the ID after the highest one that has ended. A
    // crash can take a primary's value back, but not below a standby's. 0 = not known.
    uint64_t next_xid = 0;
    Forks forks;               // read shortly after the check, if the login for operations may read files
    bool awaits_forks = false; // the first attempt to read them has not ended yet
    // The server's id is the time at which its postmaster started, in microseconds. 0 = not known.
    uint64_t server = 0;
    // The host name leads to several standbys: it is flagged so, has returned to a standby that it had left, or
    // NodePosition::servers has several.
    bool many_servers = false;
    // The host name no longer leads to `address`, and no server has answered at the new address yet.
    bool name_has_moved = false;
    FunctionSet refused = 0;     // what the server refuses to the health check's user
    bool receiving = false;      // the node is a standby that streams WAL, or that refuses to say so
    bool refuses_logins = false; // see NodeSnapshot::refuses_logins; last_error has the message
    bool is_full = false;        // the server refused the last login because it has too many connections
    bool shut_down = false;      // the server was seen to shut down cleanly, and has not answered since
    StandbyHistory history;
    WalSource source;
    // Start of the first check in the current series of failed checks; 0 = the last check did not fail.
    int64_t silent_since_monotonic_us = 0;
    uint32_t consecutive_failures = 0;
    uint64_t checks = 0;
    uint64_t successes = 0;
    uint64_t failures = 0;
    uint64_t retries = 0;
    uint32_t max_retries = 0; // the most retries that one check has needed
    int64_t last_check_us = 0;
    int64_t last_success_us = 0;
    int64_t last_failure_us = 0;
    int64_t last_duration_us = 0;
    int64_t min_duration_us = 0; // minimum, maximum and total cover successful checks only
    int64_t max_duration_us = 0;
    int64_t total_duration_us = 0;
    FixedText<64> address;     // like NodeSnapshot::address, for the last server that answered
    FixedText<256> last_error; // not cleared by a successful check
};

// A set of servers' ids (NodeObservation::server).
class ServerIds {
  public:
    static constexpr size_t kCapacity = 16;

    // Ignores the id 0. When the set is full, forgets the server that started first.
    void add(uint64_t id) {
        if (id != 0 && !contains(id)) {
            ids_.back() = id;
            std::ranges::sort(ids_, std::greater{});
        }
    }
    bool contains(uint64_t id) const { return id != 0 && std::ranges::contains(ids_, id); }
    size_t size() const { return static_cast<size_t>(std::ranges::find(ids_, 0) - ids_.begin()); }
    bool has_several() const { return ids_[1] != 0; }
    uint64_t first() const { return ids_.front(); }
    bool operator==(const ServerIds &) const = default;

  private:
    std::array<uint64_t, kCapacity> ids_{}; // descending; 0 = unused
};

// A node's position in the write-ahead log, as far as the health process knows. Monotonic times are microseconds of
// CLOCK_MONOTONIC.
struct NodePosition {
    // NodeSnapshot::epoch of the primary that this position was compared with. If the current primary has another
    // epoch, the position is not valid yet.
    uint64_t epoch = 0;
    // For the primary: the end of all WAL that it has written, flushed or not. For a standby: the end of the WAL that
    // it has replayed, which its queries see. 0 = not known.
    uint64_t lsn = 0;
    // For the primary: the timeline that it writes. For a standby: the same timeline, once the standby has received WAL
    // on it, so that `lsn` is a position in the primary's WAL. 0 = not known.
    uint32_t timeline = 0;
    uint64_t flushed_lsn = 0;         // primary: end of the WAL that it has on disk and can send
    uint64_t received_lsn = 0;        // standby: end of the WAL that it has on disk
    int receiver_pid = 0;             // standby: its working WAL receiver; 0 = none, or hidden
    int64_t sampled_monotonic_us = 0; // taken before the server was asked for these positions
    // The standby has replayed everything that the primary had written by this monotonic time. 0 = not known. The value
    // never decreases, except to 0.
    int64_t fresh_until_us = 0;
    // The standby has on disk all that the primary had flushed by this time. Otherwise like `fresh_until_us`.
    int64_t received_until_us = 0;
    // The end of the last record that the standby was seen to have on disk, and the primary's timeline at that time.
    // Unlike the other positions, these two stay when the standby is lost.
    uint64_t stored_lsn = 0;
    uint32_t stored_timeline = 0;
    uint64_t lag_bytes = 0; // standby: bytes behind the primary's flushed_lsn; valid if both have an lsn
    int64_t delay_us = -1;  // standby: age of the data that its queries see; -1 = not known
    // From the standby's row in the primary's pg_stat_replication; empty = there is no row, or no privilege to read it.
    FixedText<16> replication_state = {};
    FixedText<16> replication_sync_state = {};
    // Digest of settings that affect a read's result (health/replication/settings_comparison.h); valid in any epoch. 0
    // = not known.
    uint64_t settings_digest = 0;
    int64_t settings_queried_us = 0; // monotonic time, taken before the server was asked for those settings
    FunctionSet refused = 0;         // what the server refuses to sr_check_user; valid in any epoch
    // The standbys for which this position holds (health/replication/node_servers.h). Empty if their ids are not known.
    ServerIds servers = {};
    bool replay_is_blocked = false; // standby: its replay waits for a lock, and new reads may queue behind it
    bool cancels_reads = false;     // standby: it lacks hot_standby_feedback, so a VACUUM can cancel a long read
    bool has_citus = false;         // the server had loaded Citus at its last answer; valid in any epoch
    uint64_t replayed_lsn = 0;      // standby: like `lsn`, but also updated between two whole samples
    // The standby has replayed all that the primary had flushed by this time. Otherwise like `fresh_until_us`.
    int64_t confirmed_until_us = 0;
    // At its last answer, the standby had lacked flushed WAL for at least this long. -1 = it cannot confirm a read.
    int64_t proven_lag_us = -1;
    // In a standby cluster, the lag behind the other site (health/replication/site_lag.h). Valid in any epoch.
    int64_t site_lag_us = -1; // -1 = not known, here and in the next field
    int64_t site_lag_bytes = -1;
    bool exceeds_site_lag = false; // the node serves no reads, because of standby_cluster_max_lag

    bool operator==(const NodePosition &) const = default;
};

// One WAL receiver of a server: a row of its pg_stat_replication. A field is empty if the server does not show it.
struct WalReceiver {
    FixedText<64> user;
    FixedText<64> application_name;
    FixedText<48> address;
    FixedText<16> state;
    FixedText<16> sync_state;
    int32_t sync_priority = 0;
};

// NodeDetails are for monitoring only, and no decision depends on them. They are queried every two seconds.
inline constexpr size_t kShownReceivers = 16;
struct NodeDetails {
    int64_t postmaster_start_us = 0; // 0 = none of these details is known
    bool pending_restart = false;    // a changed parameter needs a restart to take effect
    int32_t max_connections = 0;
    // For a standby only:
    int64_t replayed_commit_us = 0; // commit time of the last replayed transaction, by the primary's clock; 0 = none
    int64_t apply_delay_ms = 0;     // recovery_min_apply_delay
    bool replay_paused = false;
    bool has_archive = false; // the standby can fetch WAL from an archive (restore_command)
    uint32_t receivers = 0;   // valid slots in `receiver`; the server may have more receivers
    std::array<WalReceiver, kShownReceivers> receiver{};
};

// One line of the primary's timeline history file. TimelineHistory keeps the latest lines, oldest first.
struct TimelineEnd {
    uint32_t timeline = 0; // the timeline that ended
    uint64_t lsn = 0;      // where the next timeline begins
    int64_t time_us = 0;   // when the next timeline was created; 0 = not known
    FixedText<96> reason;
};
struct TimelineHistory {
    uint32_t timeline = 0; // the current timeline; 0 = nothing is known
    uint32_t count = 0;
    std::array<TimelineEnd, 64> ends{};
};

// A server's role and WAL position, as it reports them to cluster_admin_user.
struct ServerStatus {
    bool in_recovery = false;
    bool receives = false;      // it receives WAL from some server
    bool may_have_more = false; // it may have WAL beyond received_lsn: after a restart, not all files are replayed yet
    bool may_promote = false;   // the user that asked has the privilege to promote it
    uint32_t timeline = 0;      // the newest timeline for which it has any WAL
    uint64_t system_identifier = 0;
    uint64_t received_lsn = 0; // standby: end of the WAL that it has, replayed or not
    uint64_t replayed_lsn = 0;
};

// The purposes for which pgbalancer itself logs in to servers. Each purpose may have its own user.
enum class LoginPurpose : uint8_t { health, positions, operations, passwords };
inline constexpr std::array kLoginPurposes{LoginPurpose::health, LoginPurpose::positions, LoginPurpose::operations,
                                           LoginPurpose::passwords};

enum class LoginVerdict : uint8_t {
    unknown,   // not tried yet, not needed, or the server has never answered
    accepted,  // the last login succeeded
    refused,   // the password is wrong, the role is gone, pg_hba.conf has no line for it
    powerless, // the user can log in, but lacks the privileges for this purpose
};
struct LoginResult {
    LoginVerdict state = LoginVerdict::unknown;
    FixedText<192> error; // set if `state` is refused or powerless

    bool is_bad() const { return state == LoginVerdict::refused || state == LoginVerdict::powerless; }
};

// Whether a server accepts each of pgbalancer's own logins, tested with new connections.
struct NodeLogins {
    std::array<LoginResult, kLoginPurposes.size()> results;
    // When `server_status` was read, through the login for operations; 0 = never.
    int64_t status_monotonic_us = 0;
    ServerStatus server_status;

    LoginResult &of(LoginPurpose purpose) { return results[static_cast<size_t>(purpose)]; }
    const LoginResult &of(LoginPurpose purpose) const { return results[static_cast<size_t>(purpose)]; }
};

// A server's answers to the table of conditions (failover/conditions.h): names and answers, each ended by a zero byte.
struct NodeAnswers {
    uint32_t size = 0;
    std::array<char, 4080> bytes{};
};

struct alignas(kCacheLineBytes) NodeShm {
    // Written by the supervisor: how often an operator has detached the node, and attached it again.
    CounterShm detaches{0};
    CounterShm attaches{0};
    DoubleSeqlockShm<NodeSnapshot> snapshot;       // written by the supervisor
    DoubleSeqlockShm<NodeObservation> observation; // written by the health process
    DoubleSeqlockShm<NodePosition> position;       // written by the health process
    DoubleSeqlockShm<NodeLogins> logins;           // written by the health process
    DoubleSeqlockShm<NodeDetails> details;         // written by the health process
    DoubleSeqlockShm<NodeAnswers> answers;         // written by the health process
    // Written by the health process: a message that names the settings because of which this standby gets no reads.
    SeqlockShm<FixedText<1024>> settings_remark;
    DoubleSeqlockShm<FixedText<192>> lag_remark; // written by the health process; see health/diagnosis/problem_policy.h
    // Written by any process: the id of a standby that a login has reached, and that NodePosition::servers lacks.
    std::atomic<uint64_t> uncovered_server{0};
};

// Why an acknowledged commit may exist on no node except the primary, although replication is synchronous.
enum class SynchronousWarning : uint8_t {
    none,
    unknown_standbys, // enough synchronous standbys to acknowledge a commit match no node's application name
};

// Conditions under which a requested server restart is carried out. The request states them, and
// they are checked when the restart is due (unmet_condition() in src/failover).
struct RestartConditions {
    uint8_t pending = 0;               // 1: only if a parameter waits for a restart
    NodeRole role = NodeRole::unknown; // only if the node has this role; unknown = any role
    int32_t older_than = 0;            // only if its PostgreSQL is older than this server_version_num; 0: any
    bool operator==(const RestartConditions &) const = default;
};

// The sizes that positions in the write-ahead log depend on.
struct WalGeometry {
    uint64_t page_bytes = 8192;                // wal_block_size
    uint64_t segment_bytes = 16 * 1024 * 1024; // wal_segment_size
    bool operator==(const WalGeometry &) const = default;
};

// Returns the end of the WAL records before `lsn`. The insert position skips the header of a page that is still empty
// (access/xlog_internal.h: XLogPageHeaderData, or XLogLongPageHeaderData at the start of a segment). After a WAL switch
// it stays there until the next write, while a standby's replay position ends before that header.
inline uint64_t without_page_header(uint64_t lsn, const WalGeometry &wal) {
    // Header sizes on 64-bit servers. Elsewhere they are a few bytes smaller, which is harmless: no record ends in a
    // header.
    constexpr uint64_t kShortHeaderBytes = 24;
    constexpr uint64_t kLongHeaderBytes = 40;
    const uint64_t in_page = lsn % wal.page_bytes;
    const uint64_t header = lsn % wal.segment_bytes < wal.page_bytes ? kLongHeaderBytes : kShortHeaderBytes;
    return in_page <= header ? lsn - in_page : lsn;
}

} // namespace pgbalancer
