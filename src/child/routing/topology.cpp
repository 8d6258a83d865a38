#include "child/routing/topology.h"

#include "config/config.h"
#include "config/other_site.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// pg_reload_conf() only sends a signal. The server's processes get this much time to apply the new settings.
constexpr int64_t kReloadTakesUs = 1'000'000;

bool is_beyond_site_limit(const SharedState &shared, int index) {
    NodePosition position;
    return shared.read_position(index, position) && position.exceeds_site_lag;
}

} // namespace

bool Topology::refresh(const SharedState &shared, const Config &config, bool force) {
    const uint64_t nodes = shared.nodes_generation();
    const uint64_t positions = shared.positions_generation();
    // A switchover's hold may end together with the change of the primary, and a restart's hold before that change.
    const bool was_switching_over = std::exchange(is_switching_over_, (shared.hold() & kHoldSwitchover) != 0);
    is_restart_planned_ |= (shared.hold() & kHoldRestart) != 0;
    const bool new_nodes = force || nodes != nodes_generation_;
    if (!new_nodes && positions == positions_generation_) {
        return false;
    }
    nodes_generation_ = nodes;
    positions_generation_ = positions;
    if (new_nodes || (is_standby_cluster(config) && has_site_lag_changed(shared))) {
        version_++;
        follow_primary(shared, was_switching_over || is_switching_over_);
        read_nodes(shared, config);
    }
    positions_expected_ =
        config.sr_check_period.count() > 0 && !(config.sr_check_user.empty() && config.health_check_user.empty());
    read_positions(shared);
    return true;
}

bool Topology::has_site_lag_changed(const SharedState &shared) const {
    for (int i = 0; i < size(); i++) {
        if ((*this)[i].exceeds_site_lag != is_beyond_site_limit(shared, i)) {
            return true;
        }
    }
    return false;
}

// Notices that another server is the primary. Call it while `nodes_` still describes the time before.
void Topology::follow_primary(const SharedState &shared, bool is_switchover) {
    const int next = shared.primary_node();
    NodeSnapshot snapshot;
    if (next < 0 || !shared.read_node(next, snapshot) || snapshot.server == 0) {
        return;
    }
    const uint64_t former_server = std::exchange(primary_server_, snapshot.server);
    if (former_server == 0 || former_server == primary_server_) {
        return;
    }
    // A restarted primary has all that it has sent to standbys, but may have lost commits that it had not flushed.
    const bool has_restarted = next == primary_ && snapshot.moves == primary_moves_;
    const uint64_t kept_lsn = next < size() && next != primary_ ? (*this)[next].held_lsn : 0;
    NodeBits ahead = 0;
    for (int i = 0; i < size(); i++) {
        RoutingNode &node = nodes_[static_cast<size_t>(i)];
        const uint64_t held_lsn = std::exchange(node.held_lsn, 0);
        const bool is_covered = i == next || has_restarted || (node.up && held_lsn != 0 && held_lsn <= kept_lsn);
        ahead |= i == primary_ || !is_covered ? bit_of_node(i) : NodeBits{0};
    }
    const bool is_own_restart = std::exchange(is_restart_planned_, false) && has_restarted;
    if (!is_own_restart && !is_switchover) {
        primary_losses_++;
        ahead_at_loss_ = ahead;
    }
}

void Topology::read_nodes(const SharedState &shared, const Config &config) {
    nodes_.resize(static_cast<size_t>(shared.node_count()));
    const int primary = shared.primary_node();
    has_primary_ = primary >= 0;
    if (has_primary_) {
        primary_ = primary;
    }
    standbys_ = 0;
    any_exceeds_site_lag_ = false;
    for (int i = 0; i < size(); i++) {
        RoutingNode &node = nodes_[static_cast<size_t>(i)];
        NodeSnapshot snapshot;
        if (!shared.read_node(i, snapshot)) {
            node.up = false; // the entry is being written; the generation will change again
            node.standby = false;
            continue;
        }
        // Another node may reuse a removed node's id.
        node.id = snapshot.status == NodeStatus::removed ? kNoNodeNumber : snapshot.id;
        // A node that a reload has just added may not be in this process's configuration yet.
        const auto place = static_cast<size_t>(i);
        const bool balanced = place >= config.backends.size() || !config.backends[place].tags.noloadbalance();
        node.weight = balanced ? snapshot.weight : 0;
        node.up = snapshot.status == NodeStatus::up;
        node.silent = node.silent && node.up;
        node.refuses_logins = snapshot.refuses_logins;
        node.many_servers = snapshot.many_servers;
        node.exceeds_site_lag = is_standby_cluster(config) && is_beyond_site_limit(shared, i);
        any_exceeds_site_lag_ |= node.exceeds_site_lag;
        node.standby = node.up && snapshot.role == NodeRole::standby && !snapshot.unconfirmed && i != primary_ &&
                       !node.exceeds_site_lag && (!isolated_ || config.no_quorum_reads);
        // On a node that only refuses new connections, running work may finish, as on a draining node.
        const bool quarantined = snapshot.status == NodeStatus::quarantined;
        node.out = snapshot.status == NodeStatus::detached || (quarantined && !snapshot.refuses_logins) ||
                   snapshot.status == NodeStatus::removed;
        // Commits on a server that the primary's name has left would be lost.
        node.leaving = node.out || quarantined || snapshot.status == NodeStatus::draining ||
                       (i == primary_ && snapshot.name_has_moved);
        standbys_ += node.standby ? 1 : 0;
        // Without a primary, the old epoch stays: the standbys' positions relative to the last primary remain valid.
        if (i == primary) {
            primary_epoch_ = snapshot.epoch;
            primary_moves_ = snapshot.moves;
            has_standby_leader_ = snapshot.standby_leader;
        }
    }
}

void Topology::read_positions(const SharedState &shared) {
    NodePosition of_primary;
    const bool primary_known = primary_ >= 0 && shared.read_position(primary_, of_primary) &&
                               of_primary.epoch == primary_epoch_ && of_primary.lsn != 0;
    timeline_ =
        of_primary.epoch == primary_epoch_ && of_primary.timeline != 0 ? of_primary.timeline : shared.timeline();
    for (int i = 0; i < size(); i++) {
        RoutingNode &node = nodes_[static_cast<size_t>(i)];
        NodePosition position;
        const bool known = shared.read_position(i, position) && position.epoch == primary_epoch_;
        node.fresh_until_us = known ? position.fresh_until_us : 0;
        node.visible_lsn = known && position.timeline != 0 ? std::max(position.lsn, position.replayed_lsn) : 0;
        node.held_lsn = known ? std::max({node.held_lsn, position.lsn, position.received_lsn}) : node.held_lsn;
        node.confirmed_until_us = known ? position.confirmed_until_us : 0;
        node.proven_lag_us = known ? position.proven_lag_us : -1;
        node.delay_us = known ? position.delay_us : -1;
        node.replay_is_blocked = position.replay_is_blocked;
        node.cancels_reads = position.cancels_reads;
        node.lacks_position = (of_primary.refused & ServerFunction::insert_position) != 0 ||
                              (position.refused & ServerFunction::replay_position) != 0;
        node.lag_known = known && primary_known && position.lsn != 0;
        node.lag_bytes = node.lag_known ? position.lag_bytes : 0;
        if (const ServerIds servers = known ? position.servers : ServerIds(); servers != node.servers) {
            node.servers = servers;
            version_++;
        }
        compare_settings(node, position, of_primary, shared.server_reload_us());
    }
}

void Topology::compare_settings(RoutingNode &node, const NodePosition &own, const NodePosition &primary,
                                int64_t reload_us) {
    const bool known = own.settings_digest != 0 && primary.settings_digest != 0;
    const bool differ = positions_expected_ && node.standby && known && own.settings_digest != primary.settings_digest;
    if (std::exchange(node.settings_differ, differ) != differ) {
        version_++;
    }
    const bool outdated =
        reload_us != 0 && std::min(own.settings_queried_us, primary.settings_queried_us) < reload_us + kReloadTakesUs;
    // Without a primary the comparison may never come, and standbys are all that can answer.
    node.settings_unknown = positions_expected_ && has_primary_ && (!known || outdated);
}

void Topology::note_server_reload() {
    for (RoutingNode &node : nodes_) {
        node.settings_unknown = positions_expected_;
    }
}

int Topology::find_id(NodeNumber id) const {
    const auto found = std::ranges::find(nodes_, id, &RoutingNode::id);
    return found == nodes_.end() ? -1 : static_cast<int>(found - nodes_.begin());
}

Topology Topology::of(std::vector<RoutingNode> nodes, int primary, bool positions_expected, uint32_t version) {
    Topology topology;
    topology.standbys_ = static_cast<int>(std::ranges::count_if(nodes, &RoutingNode::standby));
    topology.nodes_ = std::move(nodes);
    topology.primary_ = primary;
    topology.has_primary_ = primary >= 0;
    topology.positions_expected_ = positions_expected;
    topology.version_ = version;
    return topology;
}

} // namespace pgbalancer
