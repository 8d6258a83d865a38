// node_table.h: the supervisor's own record of the nodes: the only place where their state changes.
//
// Takes what health reports, what operators ask for and what operations have achieved, decides by node_policy, and
// publishes the result in shared memory with an epoch number, a line in the log and an event in the history. Some
// decisions fall because time has passed: whoever changes anything here asks next_look() then, and calls look() at that
// time. Supervisor only.
#pragma once

#include "common/clock.h"
#include "config/config.h"
#include "main/control_message.h"
#include "main/nodes/node_policy.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// What became of a request about a node.
struct NodeAnswer {
    AnswerCode code = AnswerCode::done;
    std::string message; // for a person
};

// What is remembered of a node when the service is not running.
struct RememberedNode {
    int id = 0;
    std::string hostname;
    uint16_t port = 0;
    bool detached = false;
    bool at_once = false; // of a detach, as `patience`: see NodeTable::detach()
    std::chrono::seconds patience{0};
    bool diverged = false;
    bool synchronous = false;          // see NodeShm
    std::optional<double> weight = {}; // an operator's
    double configured_weight = 0;      // which that one took the place of
};

struct RememberedNodes {
    uint64_t epoch = 0;
    uint64_t system_identifier = 0;
    uint32_t timeline = 0;
    int primary = -1;      // number
    uint32_t num_sync = 0; // see SegmentShm
    std::vector<RememberedNode> nodes;
};

class NodeTable {
  public:
    using Clock = std::chrono::nanoseconds (*)();

    // `shared` must outlive the table and have places for all nodes of `config`. Publishes at once.
    NodeTable(SharedState &shared, const Config &config, const RememberedNodes &remembered = {},
              Clock clock = monotonic_now);

    int size() const { return static_cast<int>(nodes_.size()); }
    int primary() const { return primary_; }
    const Lineage &lineage() const { return lineage_; }
    uint64_t epoch() const { return epoch_; } // of the latest change of any node
    // Index of the node with this number, -1 = none; and the other way round.
    int find_id(int id) const;
    int id(int index) const { return index < 0 ? -1 : at(index).shown.id; }

    // -- From health. Each is true when status, role or primary of any node changed.
    // It has published a new observation of this node.
    bool observe(int index);
    // Some node says that it is a primary as well: the sooner the present one is checked, the less is open to doubt.
    bool doubts_primary() const;
    // Every node was looked at, or had time enough to answer. Before, no node is the primary: another one that has not
    // answered yet may have the newer data.
    bool end_first_look();

    bool first_look_over() const { return first_look_over_; }

    // -- From an operation: it has made this node the primary, which takes writes from now on, whatever health has seen
    // before. `former` (-1: none) is none any more.
    void promote(int index, int former);
    // It has made this node a standby anew, and restarted it for that: earlier losses say nothing of it any more.
    void recovered(int index);

    // It is about to restart this standby: what is new goes elsewhere. And it has done so: the node is used again. Or
    // not: then it is when it answers.
    void begin_restart(int index);
    void end_restart(int index, bool restarted);

    // -- From operators.
    NodeAnswer attach(int index, bool force);
    NodeAnswer enable(int index);
    // Nothing new begins there. Detached as soon as nothing is under way there any more, after `patience` (0: any time)
    // at the latest, or at once with `force`.
    NodeAnswer detach(int index, std::chrono::seconds patience, bool force);
    NodeAnswer set_weight(int index, double weight, double &former);

    // The weight that an operator has given the node with this number holds until the next configure().
    void forget_weight(int id);

    // After a reload: weights and flags; nodes that came or went.
    void configure(const Config &config);

    // -- From those who decide on the cluster in pgbalancer's place: no other node than this one may take writes, and
    // this one does as soon as it is a primary. -1: they name nobody.
    bool follow(int leader);
    int leader() const { return leader_; }

    // -- From the other pgbalancers (agreement.h). Alone, this instance decides everything itself. With others the node
    // that takes writes is the one that all have agreed on, and who follows takes over what the leader makes of nodes.
    enum class Say : uint8_t { alone, leads, follows };
    void take_part(Say say);
    // What was agreed. A primary that is another one than before takes writes from now on, whatever health has seen.
    struct Adoption {
        std::vector<std::string> changes;   // what was otherwise here, for a person
        std::vector<std::string> strangers; // what this configuration does not know
        std::string misnumbered;            // a server that has another number here; empty: none
    };
    Adoption adopt(const RememberedNodes &agreed);
    // Only who takes writes. -1 = nobody yet.
    void agree(int primary);
    // The leader: an operation has made this node the primary, which is to be agreed.
    void nominate(int index);
    // What the leader proposes: remember(), with the primary that it would have. That one may be up while the present
    // one is only lost to this instance: who is asked to agree knows more.
    int nominee() const { return nominee_; }
    int agreed_primary() const { return agreed_primary_; }
    // What is under way at some node is to end, and has not.
    bool is_draining() const;
    int find(const RememberedNode &node) const; // index, -1 = there is none at that address

    // -- What time brings about.
    std::optional<std::chrono::nanoseconds> next_look() const;
    bool look();

    RememberedNodes remember() const;
    // One line per node, for the status file.
    std::string description() const;

  private:
    struct Node {
        NodeSnapshot shown;
        NodeView server;
        NodeObservation seen; // the last one that counted
        NodeWish wish = NodeWish::in_service;
        std::string wish_reason;
        std::chrono::seconds patience{0}; // of a detach, as it was asked for
        bool at_once = false;
        std::optional<double> weight; // an operator's, in place of the configured one
        double configured_weight = 0;
        int64_t role_given_us = 0; // when an operation said what it is: checks that began earlier do not know
        // Monotonic; 0 = not so now.
        std::chrono::nanoseconds starting_since{0};
        std::chrono::nanoseconds up_since{0};
        std::chrono::nanoseconds behind_since{0}; // receives nothing, though it should
        std::chrono::nanoseconds steady_at{0};    // lost too often, and used again from then on
        std::chrono::nanoseconds drained_at{0};   // at the latest; 0 = no limit
        std::chrono::nanoseconds draining_since{0};
        bool removed = false;
        bool looked_at = false;
        bool was_used = false; // since the start of the service
        bool was_fed = false;  // has received since then: one that lives on an archive never does
        int losses = 0;        // each soon after the return before it
        // See Member::diverged. A check that was too early to tell is followed by another one.
        bool diverged = false;
        uint32_t diverged_timeline = 0; // on which it was a second primary; 0 = not known
        int64_t rival_since_us = 0;     // when it was first seen as a primary that is not the cluster's; 0 = it is none
    };

    Node &at(int index) { return nodes_[static_cast<size_t>(index)]; }
    const Node &at(int index) const { return nodes_[static_cast<size_t>(index)]; }
    static std::string address_of(const NodeSnapshot &node);
    static Node made_of(const BackendConfig &backend);
    int nodes_left() const;
    void place_nodes(const Config &config);
    void recall(const RememberedNodes &remembered);
    void adopt(int index, const RememberedNode &agreed, std::vector<std::string> &changes);
    bool decides() const { return say_ != Say::follows; }
    bool read_check(int index, NodeObservation &seen) const;
    bool awaits_check(int index) const;
    void take_observation(int index, const NodeObservation &seen);
    NodeTraits traits_of(int index) const;
    void take_back(Node &node);
    void give(int index, NodeView view);
    NodeFault fault_of(int index, std::span<const Member> members, int primary) const;
    std::string explain(int index, NodeFault fault) const;
    bool decide_again();
    // Nobody else may be the primary; -1 = whoever qualifies.
    int named_primary() const { return always_primary_ >= 0 ? always_primary_ : leader_; }
    StandbyHistory history_of(const Node &node) const;
    void look_whether_it_follows(Node &node, bool unconfirmed, std::chrono::nanoseconds now) const;
    void judge_standby(Node &node);
    void choose_primary(std::span<const Member> members);
    void end_probations();
    void find_diverged();
    bool show(int index, NodeStatus status, const std::string &reason, bool refuses_logins);
    std::vector<Member> members() const;
    void publish();
    void record(EventType type, int index, const std::string &text, int old_primary = -1);

    SharedState &shared_;
    Clock clock_;
    std::vector<Node> nodes_;
    Lineage lineage_;
    std::chrono::milliseconds startup_grace_{0};
    std::chrono::milliseconds longest_probation_{0};
    bool auto_failback_ = true;
    bool first_look_over_ = false;
    int always_primary_ = -1;
    int leader_ = -1; // see follow()
    Say say_ = Say::alone;
    int agreed_primary_ = -1;
    int nominee_ = -1;  // of the leader
    int promoted_ = -1; // by an operation, and not agreed yet
    int primary_ = -1;
    int told_primary_ = -1;   // of which the last event and the log speak
    int former_primary_ = -1; // the last one before it, perhaps the same
    uint64_t epoch_ = 0;
};

} // namespace pgbalancer
