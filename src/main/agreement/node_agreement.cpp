// node_agreement.cpp: how the node table adopts the state that the pgbalancers agreed on, and proposes a primary.
#include "common/log.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/node_table.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

std::string service_text(bool detached) { return detached ? "detached" : "in service"; }

} // namespace

void NodeTable::take_part(Say say) {
    if (say_ == say) {
        return;
    }
    // The last primary stays the primary until the pgbalancers agree on another.
    if (say_ == Say::alone) {
        agreed_primary_ = lineage_.last_primary;
    }
    say_ = say;
    promoted_ = -1;
    decide_again();
}

// Matches by address, because a node's number, configured or assigned by discovery, may differ between pgbalancers.
int NodeTable::find(const RememberedNode &node) const {
    const auto is_there = [&](int index) {
        return index >= 0 && !at(index).removed && at(index).shown.port == node.port &&
               at(index).shown.hostname.view() == node.hostname;
    };
    if (const int index = find_id(node.id); is_there(index)) {
        return index;
    }
    for (int index = 0; index < size(); index++) {
        if (is_there(index)) {
            return index;
        }
    }
    return -1;
}

NodeTable::Adoption NodeTable::adopt(const RememberedNodes &agreed) {
    Adoption adoption;
    epoch_ = std::max(epoch_, agreed.epoch);
    int primary = -1;
    for (const RememberedNode &node : agreed.nodes) {
        const int index = find(node);
        if (index < 0) {
            adoption.strangers.push_back("node " + std::to_string(node.id) + " (" + node.hostname + ":" +
                                         std::to_string(node.port) + ")");
            continue;
        }
        if (const int here = at(index).shown.id; here != node.id && adoption.misnumbered.empty()) {
            adoption.misnumbered = address_of(at(index).shown) + " is node " + std::to_string(here) +
                                   " in this configuration, but node " + std::to_string(node.id) +
                                   " in the leader's configuration";
        }
        primary = node.id == agreed.primary ? index : primary;
        adopt(index, node, adoption.changes);
    }
    const bool same = agreed.system_identifier == 0 || agreed.system_identifier == lineage_.system_identifier;
    lineage_.timeline = same ? std::max(lineage_.timeline, agreed.timeline) : agreed.timeline;
    lineage_.system_identifier = same ? lineage_.system_identifier : agreed.system_identifier;
    // Use the agreed num_sync only without a primary. Otherwise the local health process has a fresher value.
    if (primary_ < 0) {
        shared_.note_num_sync(agreed.num_sync);
    }
    if (primary >= 0 && lineage_.last_primary >= 0 && primary != lineage_.last_primary) {
        adoption.changes.push_back("the primary is node " + std::to_string(at(primary).shown.id) + ", not node " +
                                   std::to_string(at(lineage_.last_primary).shown.id));
    }
    agree(primary);
    decide_again();
    publish();
    return adoption;
}

void NodeTable::adopt(int index, const RememberedNode &agreed, std::vector<std::string> &changes) {
    Node &node = at(index);
    const std::string name = "node " + std::to_string(node.shown.id) + " (" + address_of(node.shown) + ")";
    const bool detached = node.wish == NodeWish::draining || node.wish == NodeWish::detached;
    if (detached != agreed.detached) {
        changes.push_back(name + " is " + service_text(agreed.detached) + ", not " + service_text(detached));
        node.wish = !agreed.detached ? NodeWish::in_service : agreed.at_once ? NodeWish::detached : NodeWish::draining;
        node.wish_reason = "detached by request";
        node.patience = agreed.patience;
        node.at_once = agreed.at_once;
        node.draining_since = clock_();
        node.drained_at = agreed.patience > 0s ? node.draining_since + agreed.patience : 0ns;
        node.steady_at = 0ns;
    } else if (detached && agreed.at_once) {
        node.wish = NodeWish::detached;
    }
    node.diverged = agreed.diverged;
    if (primary_ < 0) {
        shared_.note_synchronous(index, agreed.synchronous);
    }
    node.weight = agreed.weight;
    const double weight = agreed.weight.value_or(node.configured_weight);
    if (node.shown.weight != weight) {
        const std::string change = weight_text(node.shown.weight) + " -> " + weight_text(weight);
        changes.push_back(name + " has the weight " + weight_text(weight) + ", not " + weight_text(node.shown.weight));
        log_at(LogLevel::notice, "node {} ({}): weight {}", node.shown.id, address_of(node.shown), change);
        node.shown.weight = weight;
        epoch_++;
    }
}

void NodeTable::agree(int primary) {
    promoted_ = promoted_ == primary ? -1 : promoted_;
    if (primary < 0 || primary == agreed_primary_) {
        return;
    }
    const int former = std::exchange(agreed_primary_, primary);
    lineage_.last_primary = primary;
    if (former >= 0) {
        promote(primary, former);
    } else {
        decide_again();
    }
}

bool NodeTable::is_draining() const {
    return std::ranges::any_of(nodes_,
                               [](const Node &node) { return !node.removed && node.wish == NodeWish::draining; });
}

void NodeTable::nominate(int index) {
    promoted_ = index;
    decide_again();
}

} // namespace pgbalancer
