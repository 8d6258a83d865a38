// node_table.h: the supervisor's own record of the nodes, and the only place where their state changes.
//
// The inputs are health reports, operators' requests and the results of operations. node_policy decides, and the result
// is published in shared memory with an epoch number, a log line and a history event. Some decisions depend on time:
// after any change, the caller must call check() at the time that next_check() returns. Supervisor only.
#pragma once

#include "ipc/control_channel.h"
#include "main/nodes/cluster_record.h"
#include "main/nodes/history_keeper.h"
#include "main/nodes/node_announcer.h"
#include "main/nodes/synchronous_recorder.h"

namespace pgbalancer {

// The result of a request about a node.
struct NodeAnswer {
    AnswerCode code = AnswerCode::done;
    std::string message; // shown to the operator
};

class NodeTable {
  public:
    // `shared` must outlive the table and have room for all nodes of `config`. Publishes the nodes at once.
    NodeTable(SharedState &shared, const Config &config, const SavedNodes &saved = {},
              ClusterRecord::Clock clock = monotonic_now);
    NodeTable(const NodeTable &) = delete;

    // -- Reading. cluster() has everything; the others are short for what is needed most.
    const ClusterRecord &cluster() const { return cluster_; }
    int size() const { return cluster_.size(); }
    int find_id(NodeNumber id) const { return cluster_.find_id(id); }
    NodeNumber id(int index) const { return cluster_.id(index); }
    int primary() const { return cluster_.primary; }
    int agreed_primary() const { return cluster_.agreed_primary; }
    const Lineage &lineage() const { return cluster_.lineage; }
    const Promotion &promotion() const { return cluster_.promotion(); }
    // If the standby was down when the primary changed, returns the former primary that it may still point to. The
    // standby can get new WAL through that server, but cannot confirm commits there. Otherwise returns -1.
    int left_behind_at(int index) const {
        return cluster_.at(index).is_left_behind ? find_id(cluster_.at(index).last_followed) : -1;
    }
    std::string description() const { return announcer_.description(); }

    // -- From the health process. observe() returns true if a status, role, fault or the primary changed.
    // Applies the new observation that health has published for this node.
    bool observe(int index);
    // Returns true if another node also answers as a primary, and is not yet marked as diverged. Checking the current
    // primary soon shows whether both run as primaries.
    bool has_second_primary() const;
    // No primary is chosen until every node in service has answered or has failed its check, because any of them may
    // show a later history. The exceptions are a single node, and a named_primary(). This call ends the wait after
    // health_check_timeout, because retries and a server's startup can take much longer.
    void limit_first_check();
    // After an upgrade, the last primary was in use a moment ago. So it is chosen without waiting for the other nodes.
    void trust_last_primary() { trusts_last_primary_ = true; }

    // -- From operations. The table notes by itself which node is the primary; see promotion_policy.h.
    // Called before a failover or switchover promotes the node. Its new timeline is then accepted, and the WAL that it
    // lacks is given up, unless it may hold synchronous commits. `is_checked`: a failover without force has chosen the
    // node.
    void choose_successor(int index, bool is_checked = false);
    void note_promotion(const PromotionEvent &event);
    // Makes a promoted node the primary, overriding earlier health checks. `former` is the old primary, or -1.
    void promote(int index, int former);
    // In a standby cluster, promote() makes the node the standby leader. Call this first, with the site_key() of the
    // servers at which the node was pointed.
    void appoint_leader(uint64_t site);
    // Called when the site has been told to follow, because its servers may then be rewound.
    void forget_history();
    // Called when a takeover has chosen its node, which may have another history than the last standby leader.
    void accept_history_of(int index);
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

    // -- From the other pgbalancers (watchdog_client.h).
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
    // Returns true if any node is still draining.
    bool is_draining() const;

    // -- Decisions that depend on time.
    std::optional<std::chrono::nanoseconds> next_check() const;
    bool check();

    // While the primary writes, the position in the result advances only every few seconds, because each change costs
    // a disk write. latest_history() has the newest position.
    SavedNodes saved_nodes() const;
    AcceptedHistory latest_history() const { return history_.latest_history(); }
    // Returns how urgently a change must be saved. The caller takes over that duty.
    Urgency take_urgency() { return std::exchange(cluster_.urgency, Urgency::none); }
    SynchronousRecorder &synchronous() { return synchronous_; }
    // True from the time when use_slots is on until its slots are removed. Other node slots may be another
    // pgbalancer's.
    bool has_slots() const { return has_slots_; }
    void note_slots(bool has_slots);

  private:
    void assign_nodes(const Config &config);
    void restore(const SavedNodes &saved, const Config &config);
    void restore(int index, const SavedNode &then);
    void follow_servers(const SavedNodes &before, const Config &config);
    void forget_leaders_numbers();
    void adopt(int index, const SavedNode &agreed, std::vector<std::string> &changes);
    void take_check(int index, const NodeObservation &seen);
    void update_first_check();
    void set_view(int index, NodeView view);
    bool update_status();
    void choose_primary(std::span<const ClusterNode> all);
    void choose_standby_leader(std::span<const ClusterNode> all);

    ClusterRecord cluster_;
    HistoryKeeper history_{cluster_};
    SynchronousRecorder synchronous_{cluster_};
    NodeAnnouncer announcer_{cluster_};
    bool trusts_last_primary_ = false;
    std::chrono::nanoseconds first_check_deadline_{0}; // 0 = not set yet
    std::chrono::milliseconds longest_check_{0};       // the nodes' highest health_check_timeout
    bool has_slots_ = false;
};

} // namespace pgbalancer
