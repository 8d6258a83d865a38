// node_table.h: the supervisor's own record of the nodes, and the only place where their state changes.
//
// The inputs are health reports, operators' requests and the results of operations. node_policy decides, and the result
// is published in shared memory with an epoch number, a log line and a history event. Some decisions depend on time:
// after any change, the caller must call check() at the time that next_check() returns. Supervisor only.
#pragma once

#include "common/clock.h"
#include "config/config.h"
#include "ipc/control_channel.h"
#include "main/nodes/node_policy.h"
#include "main/nodes/promotion_policy.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// Returns an event for the history that happens now. A text that is too long is cut.
inline Event new_event(EventType type, std::string_view text = {}) {
    Event event{.type = type, .time_us = wall_now_us(), .text = {}};
    event.text.set(text);
    return event;
}

// The result of a request about a node.
struct NodeAnswer {
    AnswerCode code = AnswerCode::done;
    std::string message; // shown to the operator
};

// The state of a node that survives a restart of pgbalancer.
struct SavedNode {
    NodeNumber id{0};
    std::string hostname;
    uint16_t port = 0;
    bool detached = false;
    bool at_once = false; // with `drain_timeout`, the arguments of the detach; see NodeTable::detach()
    std::chrono::seconds drain_timeout{0};
    bool diverged = false;
    bool own_wal = false;                      // see has_own_wal() in failover/history.h
    bool missed_wal = false;                   // see NodeSnapshot
    bool cascades = false;                     // see NodeTable::cascades(); only in the state file, and never agreed
    bool former_primary = false;               // see NodeSnapshot; never agreed either
    NodeNumber left_behind_at = kNoNodeNumber; // see NodeTable::left_behind_at(); never agreed either
    bool synchronous = false;                  // see observed_holders()
    uint64_t stored_lsn = 0;                   // see NodePosition; not agreed, because the heartbeats carry it
    std::optional<double> weight = {};         // set by an operator
    double configured_weight = 0;              // the configured weight that `weight` overrides
};

// The record of synchronous_mode; see SynchronousPromise. Servers are named by "host:port".
struct SavedPromise {
    uint64_t serial = 0; // grows with each change; 0 = the mode has never been on
    bool is_managed = false;
    std::string primary = {};
    uint32_t timeline = 0;
    std::string list = {};
    std::vector<std::string> holders = {};
    bool operator==(const SavedPromise &) const = default;
};

struct SavedNodes {
    uint64_t epoch = 0;
    AcceptedHistory history = {};
    NodeNumber primary = kNoNodeNumber;
    uint32_t num_sync = 0; // for this field and the next, see observed_holders()
    bool synchronous_unknown = false;
    std::vector<SavedNode> nodes;
    SavedPromise promise = {};
    bool has_slots = false; // see NodeTable::has_slots(); only in the state file
    bool is_lost = false;   // the state file could not be read; see Lineage
};

class NodeTable {
  public:
    using Clock = std::chrono::nanoseconds (*)();

    // `shared` must outlive the table and have room for all nodes of `config`. Publishes the nodes at once.
    NodeTable(SharedState &shared, const Config &config, const SavedNodes &saved = {}, Clock clock = monotonic_now);

    int size() const { return static_cast<int>(nodes_.size()); }
    int primary() const { return primary_; }
    const Lineage &lineage() const { return lineage_; }
    uint64_t epoch() const { return epoch_; } // number of the latest change of any node
    // Convert a node number to its index in the table, and back. -1 and kNoNodeNumber mean no node.
    int find_id(NodeNumber id) const;
    NodeNumber id(int index) const { return index < 0 ? kNoNodeNumber : at(index).published.id; }
    // The health check on which the node's status rests. Shared memory may already have a later one.
    const NodeObservation &last_check(int index) const { return at(index).seen; }

    // -- From the health process. observe() returns true if a status, role, fault or the primary changed.
    // Applies the new observation that health has published for this node.
    bool observe(int index);
    // Returns true if another node also answers as a primary, and is not yet marked as diverged. Checking the current
    // primary soon shows whether both run as primaries.
    bool has_second_primary() const;
    // Returns true if the node may become the primary after one more check, which should be made at once.
    bool needs_check(int index) const;
    // No primary is chosen until every node in service has answered or has failed its check, because any of them may
    // show a later history. The exceptions are a single node, and a named_primary(). This call ends the wait after
    // health_check_timeout, because retries and a server's startup can take much longer.
    void limit_first_check();
    bool first_check_over() const { return first_check_over_; }
    // After an upgrade, the last primary was in use a moment ago. So it is chosen without waiting for the other nodes.
    void trust_last_primary() { trusts_last_primary_ = true; }

    // -- The promotion; see promotion_policy.h. The table notes by itself which node is the primary.
    const Promotion &promotion() const { return lineage_.history.promotion; }
    // Called before a failover or switchover promotes the node. Its new timeline is then accepted, and the WAL that it
    // lacks is given up, unless it may hold synchronous commits. `is_checked`: a failover without force has chosen the
    // node.
    void choose_successor(int index, bool is_checked = false);
    void note_promotion(const PromotionEvent &event);

    // -- From operations.
    // Returns true if the standby streams from another server than the last primary. If no primary has been seen since
    // the start, the saved state answers.
    bool cascades(int index) const;
    // If the standby was down when the primary changed, returns the former primary that it may still point to. The
    // standby can get new WAL through that server, but cannot confirm commits there. Otherwise returns -1.
    int left_behind_at(int index) const { return at(index).is_left_behind ? find_id(at(index).last_followed) : -1; }
    bool is_former_primary(int index) const { return at(index).published.former_primary; }
    // The wall-clock time up to which the node was seen to have all of the primary's commits; 0 = not since the start.
    int64_t complete_until_us(int index) const { return at(index).complete_until_us; }
    // Returns why auto_recovery may not overwrite the node's server, or an empty text if it may.
    std::string_view why_not_overwritten(int index) const;
    // Returns what a promotion gave up of the timeline of the node's server, or null.
    const GivenUpTail *given_up_tail(int index) const;
    // Makes a promoted node the primary, overriding earlier health checks. `former` is the old primary, or -1.
    void promote(int index, int former);
    // In a standby cluster, promote() makes the node the standby leader. Call this first, with the site_key() of the
    // servers at which the node was pointed.
    void appoint_leader(uint64_t site);
    // Called when the site has been told to follow, because its servers may then be rewound.
    void forget_history();
    // Called when a takeover has chosen its node, which may have another history than the last standby leader.
    void accept_history_of(int index);
    int last_leader() const; // the standby leader, also while it is lost; -1 = none was set up
    // Called when the node has been rebuilt as a standby and restarted. Forgets its earlier losses and its probation.
    void recovered(int index);

    // begin_restart() sends new work away from a standby that is about to restart. After end_restart() the standby is
    // used at once if it was `restarted`, otherwise as soon as it answers.
    void begin_restart(int index);
    void end_restart(int index, bool restarted);

    // -- From operators.
    // Returns false if attach() might refuse the node only because no check has begun since the wall-clock time
    // `asked_us`, or because the server is just starting.
    bool can_judge(int index, int64_t asked_us) const;
    // For `asks_first`, see RequestBody.
    NodeAnswer attach(int index, bool force, bool asks_first = false);
    NodeAnswer enable(int index);
    // Stops new work on the node. The node is detached when it is idle, at the latest after `drain_timeout` (0 = no
    // limit), or at once with `force`.
    NodeAnswer detach(int index, std::chrono::seconds drain_timeout, bool force);
    NodeAnswer set_weight(int index, double weight, double &former);

    // Drops the weight that an operator set for the node with this number. Takes effect at the next configure().
    void forget_weight(NodeNumber id);

    // Applies a reloaded configuration: weights, flags, and added or removed nodes.
    void configure(const Config &config);

    // -- From an external cluster manager (backend_discovery). Only the node `leader` may be the primary, and it is
    // used as soon as it runs as one. -1 means that the manager names no leader.
    bool follow(int leader);
    int leader() const { return leader_; }

    // -- From the other pgbalancers (watchdog_client.h). PeerRole is this instance's role. Alone, it decides everything
    // itself. Otherwise the primary is the node that all have agreed on, and a follower adopts the leader's decisions
    // on nodes.
    enum class PeerRole : uint8_t { alone, leads, follows };
    void set_peer_role(PeerRole role);
    // The result of adopt(), which applies the agreed nodes. A new agreed primary overrides earlier health checks.
    struct Adoption {
        std::vector<std::string> changes;       // how the local state differed, for the log
        std::vector<std::string> unknown_nodes; // agreed nodes that this configuration lacks
        std::string misnumbered;                // describes a server that has another node number here; empty = none
    };
    Adoption adopt(const SavedNodes &agreed);
    // Applies only the agreed primary. -1 means that none is agreed yet.
    void agree(int primary);
    // The primary that the leader would propose. Unless an operation has promoted it, the agreed primary may be lost to
    // this instance alone. So the caller also consults the other pgbalancers.
    int nominee() const;
    int agreed_primary() const { return agreed_primary_; }
    // Returns true if any node is still draining.
    bool is_draining() const;
    int find(const SavedNode &node) const; // returns the index of the node with that address, or -1
    // Returns the index of the node that a reload has made of this one by changing its number, or else `index`.
    int present_index(int index) const;

    // -- Decisions that depend on time.
    std::optional<std::chrono::nanoseconds> next_check() const;
    bool check();

    // While the primary writes, the position in the result advances only every few seconds, because each change costs
    // a disk write. latest_history() has the newest position.
    SavedNodes saved_nodes() const;
    AcceptedHistory latest_history() const;
    // Returns how urgently a change of the accepted history must be saved. The caller takes over that duty.
    enum class Urgency : uint8_t { none, soon, now };
    Urgency take_urgency() { return std::exchange(urgency_, Urgency::none); }
    // Ends Lineage::is_lost, because an operator has decided to go on without that state.
    void give_up_lost_state();
    // The primary's list changes only after this record is agreed, which note_agreed() reports.
    const SavedPromise &synchronous_promise() const { return promise_; }
    void note_agreed(const SavedPromise &promise);
    // Call this when a hold has changed, or the health process has made a proposal. check() includes it.
    void update_promise();
    // True from the time when use_slots is on until its slots are removed. Other node slots may be another
    // pgbalancer's.
    bool has_slots() const { return has_slots_; }
    void note_slots(bool has_slots);
    // One line per node, for the status file.
    std::string description() const;

  private:
    struct Node {
        NodeSnapshot published;
        NodeView server;
        NodeObservation seen; // the last health check that was accepted
        AdminState admin_state = AdminState::in_service;
        std::string admin_reason;
        std::chrono::seconds drain_timeout{0}; // time limit of the detach, as requested
        bool at_once = false;
        std::optional<double> weight; // set by an operator; overrides the configured weight
        double configured_weight = 0;
        int64_t complete_until_us = 0; // see complete_until_us()
        int64_t role_set_us = 0;       // when an operation set the role; health checks that began earlier are ignored
        // The following times are monotonic. 0 means that the condition does not hold now.
        std::chrono::nanoseconds starting_since{0};
        std::chrono::nanoseconds up_since{0};
        std::chrono::nanoseconds behind_since{0};      // the standby should receive WAL, but does not
        std::chrono::nanoseconds probation_ends_at{0}; // end of the probation of a node that was lost too often
        std::chrono::nanoseconds drain_deadline{0};    // deadline of the drain; 0 = no limit
        std::chrono::nanoseconds draining_since{0};
        std::chrono::nanoseconds unproven_since{0}; // see Judgement
        std::chrono::nanoseconds changed_at{0};     // when an operation last rebuilt the server, or set its role
        bool is_past_fork = false;                  // see failover/history.h
        bool removed = false;
        bool checked = false;
        bool was_primary = false;  // the node has been the primary, and has not answered as a standby since
        bool many_servers = false; // backend_flag MANY_SERVERS
        bool allow_to_failover = true;
        bool is_guarded = false; // guard_primary keeps the server from starting as a second primary
        bool split_brain_logged = false;
        bool was_used = false; // the node was up at some time since pgbalancer started
        bool has_received =
            false;      // the standby has received WAL since the start; one that only reads an archive never does
        int losses = 0; // losses in a row, each soon after the previous return
        // See ClusterNode::diverged. If a health check came too early to decide this, a later check is awaited.
        bool diverged = false;
        bool own_wal = false;        // see has_own_wal() in failover/history.h
        bool has_cascaded = false;   // cascades() when the state was saved; false once a primary has been seen
        bool is_left_behind = false; // see left_behind_at()
        NodeNumber last_followed = kNoNodeNumber; // the primary at the time when the node last received current WAL
        uint64_t stored_lsn = 0;                  // the highest NodePosition::stored_lsn of the node as a standby
        bool has_stored_wal = false;              // the node is seen to have that position now
        uint64_t missed_lsn = 0;        // the accepted position when the node was last down; 0 = it has caught up since
        uint32_t diverged_timeline = 0; // the timeline on which the node was a second primary; 0 = not known
        int64_t second_primary_since_us = 0; // when the node was first seen as a second primary; 0 = it is not one
    };

    Node &at(int index) { return nodes_[index]; }
    const Node &at(int index) const { return nodes_[index]; }
    static std::string address_of(const NodeSnapshot &node);
    static Node new_node(const BackendConfig &backend);
    int configured_node_count() const;
    void assign_node_slots(const Config &config);
    NodeNumber own_number(NodeNumber number, std::span<const SavedNode> other) const;
    void restore(const SavedNodes &saved, const Config &config);
    void restore(int index, const SavedNode &then);
    void follow_servers(const SavedNodes &before, const Config &config);
    void forget_leaders_numbers();
    void adopt(int index, const SavedNode &agreed, std::vector<std::string> &changes);
    bool decides() const { return peer_role_ != PeerRole::follows; }
    bool read_check(int index, NodeObservation &seen) const;
    bool awaits_check(int index) const;
    void take_observation(int index, const NodeObservation &seen);
    void on_other_server(int index, const NodeObservation &seen);
    bool is_duplicate(int index) const;
    static bool is_awaited(const Node &node);
    void update_first_check();
    NodeTraits traits_of(int index) const;
    void on_standby_returned(Node &node);
    void set_view(int index, NodeView view);
    NodeFault fault_of(int index, std::span<const ClusterNode> members, int primary) const;
    std::string explain(int index, NodeFault fault) const;
    std::string reason_of(int index, NodeStatus status) const;
    bool update_former_primary(int index, NodeFault fault);
    bool update_status();
    // Returns the only node that may be the primary, or -1 if any qualified node may.
    int named_primary() const { return always_primary_ >= 0 ? always_primary_ : leader_; }
    StandbyHistory comparison_of(const Node &node) const;
    void update_behind_since(Node &node, bool unconfirmed, std::chrono::nanoseconds now) const;
    void update_diverged(Node &node);
    void choose_primary(std::span<const ClusterNode> members);
    void report_primary(int reported);
    void end_probations();
    void find_diverged();
    bool update_snapshot(int index, NodeStatus status, const std::string &reason, bool refuses_logins);
    std::vector<ClusterNode> members() const;
    void publish();

    // node_history.cpp
    ServerHistory server_history(int index) const;
    bool apply(const PromotionEvent &event); // returns true if the promotion's record has changed
    bool is_held_for_promotion() const { return (shared_.hold() & (kHoldFailover | kHoldSwitchover)) != 0; }
    void set_history(const AcceptedHistory &next);
    void renumber(AcceptedHistory &history, std::span<const SavedNode> other) const;
    void adopt_history(const SavedNodes &agreed);
    int64_t add_latest_progress(AcceptedHistory &history) const;
    void take_position();
    void take_standby_positions(const PeerPositions &peer);
    void take_history_of_peers(const AcceptedHistory &history);
    void forget_what_is_hidden();
    void note_missed_wal();
    void note_left_behind();
    void note_stored_wal();
    void advance_history();
    void note_unproven(std::span<const ClusterNode> members);
    void note_unsaved(bool is_new_primary);
    std::string explain_unproven(int index) const;
    std::vector<int> nodes_with_more(std::span<const ClusterNode> members, int index) const;

    // node_site.cpp
    bool is_standby_cluster() const { return is_standby_cluster_; }
    bool is_standby_leader(int index, NodeStatus status) const;
    void choose_standby_leader(std::span<const ClusterNode> members);
    ServerHistory history_in_files(int index) const;
    void compare_with_other_site();
    void mark_site();

    // node_promise.cpp
    void remember_standbys(const SavedNodes &known);
    void judge_standbys(bool are_unknown);
    void note_replication_mode();
    bool owns_promise() const { return !has_peers_ || peer_role_ == PeerRole::leads; }
    std::string last_primary_address() const;
    void change_promise(const SynchronousPromise &next);
    void begin_revision();
    void update_record();

    void record(EventType type, int index, const std::string &text, int old_primary = -1);

    SharedState &shared_;
    Clock clock_;
    std::vector<Node> nodes_;
    Lineage lineage_;
    int64_t position_monotonic_us_ = 0; // by this time, the primary had flushed the position in lineage_
    AcceptedHistory saved_history_;     // see saved_nodes()
    std::chrono::nanoseconds history_saved_at_{0};
    bool has_unsaved_position_ = false; // a Node::stored_lsn has changed since then
    Urgency urgency_ = Urgency::none;
    bool promotes_ = false; // pgbalancer promotes standbys; otherwise another manager answers for the positions
    bool is_standby_cluster_ = false;
    bool recovers_ = false; // no other manager makes a former primary a standby
    std::chrono::milliseconds startup_grace_{0};
    std::chrono::milliseconds max_probation_{0};
    bool auto_failback_ = true;
    bool first_check_over_ = false;
    bool trusts_last_primary_ = false;
    std::chrono::nanoseconds first_check_deadline_{0}; // 0 = not set yet
    std::chrono::milliseconds longest_check_{0};       // the nodes' highest health_check_timeout
    bool is_outdated_ = false; // a snapshot has changed, and the next update_status() must publish it
    int always_primary_ = -1;
    int leader_ = -1; // see follow()
    PeerRole peer_role_ = PeerRole::alone;
    std::vector<SavedNode> agreed_nodes_; // the leader's nodes; empty on the leader
    int agreed_primary_ = -1;
    int preferred_ = -1; // the primary by the leader's own health checks, or else the agreed one
    int primary_ = -1;
    uint64_t primary_server_ = 0; // NodeSnapshot::server of the primary, or of the last one
    int reported_primary_ = -1;   // the primary named in the last event and log line
    int former_primary_ = -1;     // the primary before reported_primary_; may be the same node
    // The primary and its mode, as note_replication_mode() last saw them.
    std::pair<int, ReplicationMode> noted_mode_{-1, ReplicationMode::unknown};
    RememberedStandbys remembered_;
    SynchronousMode wanted_mode_ = SynchronousMode::off;
    bool has_peers_ = false; // use_watchdog
    bool has_slots_ = false;
    SavedPromise promise_;
    SavedPromise stored_promise_;
    SynchronousRecord record_; // `promise_`, as it is published
    uint64_t epoch_ = 0;
};

} // namespace pgbalancer
