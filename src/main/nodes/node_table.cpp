#include "main/nodes/node_table.h"

#include "common/log.h"
#include "config/discovery.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "main/nodes/node_checks.h"
#include "main/nodes/node_faults.h"
#include "main/nodes/node_findings.h"
#include "pgclient/logins.h"
#include "shm/names.h"
#include "shm/node_report.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// A drain lasts at least this long, because a worker may still start work on the node in its current turn.
constexpr auto kMinDrain = 25ms;
constexpr auto kNextCheck = 200ms; // interval of polling for an awaited health check
constexpr auto kPositionPoll = 1s; // no health report announces that a position has advanced

// Returns true if the node has not shown its history since pgbalancer's start, and may do so soon.
bool is_awaited(const NodeRecord &node) {
    return !node.removed && node.admin_state == AdminState::in_service &&
           (!node.checked || node.server.status == NodeStatus::starting || node.seen.awaits_forks);
}

} // namespace

NodeTable::NodeTable(SharedState &shared, const Config &config, const SavedNodes &saved, ClusterRecord::Clock clock)
    : cluster_(shared, clock) {
    assign_nodes(config);
    restore(saved, config);
    configure(config);
}

// ---- The configuration and the saved state ----

void NodeTable::assign_nodes(const Config &config) {
    for (const int index : cluster_.assign(config)) {
        cluster_.shared.free_node_index(index);
        announcer_.forget(index);
    }
}

// Carries what is known about the servers over to this configuration, in which they may have other numbers.
void NodeTable::follow_servers(const SavedNodes &before, const Config &config) {
    // With discovery, a number stays with its server, but an address may pass to another.
    const std::span<const SavedNode> known =
        config.backend_discovery.empty() ? before.nodes : std::span<const SavedNode>();
    cluster_.renumber(cluster_.lineage.history, known);
    if (cluster_.lineage.last_primary < 0 || cluster_.at(cluster_.lineage.last_primary).removed) {
        cluster_.lineage.last_primary = cluster_.find_id(cluster_.own_number(before.primary, known));
    }
    if (const NodeNumber number = cluster_.own_number(cluster_.id(cluster_.agreed_primary), known);
        number != cluster_.id(cluster_.agreed_primary)) {
        cluster_.agreed_primary = cluster_.find_id(number);
    }
    const auto is_unchanged = [&](int index) {
        const auto then = std::ranges::find(known, cluster_.id(index), &SavedNode::id);
        return then != known.end() && cluster_.find(*then) == index;
    };
    for (const SavedNode &then : known) {
        if (const int index = cluster_.find(then); index >= 0 && !is_unchanged(index)) {
            restore(index, then);
        }
    }
}

void NodeTable::restore(const SavedNodes &saved, const Config &config) {
    cluster_.epoch = saved.epoch;
    cluster_.lineage.history = saved.history;
    cluster_.lineage.is_lost = saved.is_lost;
    has_slots_ = saved.has_slots;
    synchronous_.restore(saved);
    for (const SavedNode &then : saved.nodes) {
        if (const int index = cluster_.find(then); cluster_.id(index) == then.id && index >= 0) {
            restore(index, then);
        }
    }
    follow_servers(saved, config);
    // A primary with another address may be mistyped, so every sender must be taken for the primary again.
    const auto primary = std::ranges::find(saved.nodes, saved.primary, &SavedNode::id);
    for (const SavedNode &then : saved.nodes) {
        if (const int index = cluster_.find(then);
            index >= 0 && primary != saved.nodes.end() && cluster_.find(*primary) >= 0) {
            cluster_.at(index).has_cascaded = then.cascades;
            cluster_.at(index).is_left_behind = names_node(then.left_behind_at);
            cluster_.at(index).last_followed = cluster_.own_number(
                cluster_.at(index).is_left_behind ? then.left_behind_at : saved.primary, saved.nodes);
        }
    }
    history_.note_restored();
    announcer_.set_former_primary(cluster_.lineage.last_primary);
}

void NodeTable::restore(int index, const SavedNode &then) {
    NodeRecord &node = cluster_.at(index);
    if (then.detached) {
        node.admin_state = AdminState::detached;
        node.admin_reason = then.id == cluster_.id(index) ? "detached before the last start of pgbalancer"
                                                          : fmt::format("detached when it was node {}", then.id);
    }
    node.diverged = then.diverged;
    node.own_wal = then.own_wal;
    node.was_primary = then.former_primary;
    node.missed_lsn = then.missed_wal ? cluster_.lineage.history.lsn : 0;
    node.stored_lsn = then.stored_lsn;
    node.weight = then.weight;
    node.configured_weight = then.configured_weight;
}

SavedNodes NodeTable::saved_nodes() const {
    const CommitHolders holders = observed_holders(cluster_.shared);
    SavedNodes result{.epoch = cluster_.epoch,
                      .history = history_.saved_history(),
                      .primary = cluster_.lineage.last_primary < 0
                                     ? kNoNodeNumber
                                     : cluster_.at(cluster_.lineage.last_primary).published.id,
                      .num_sync = holders.num_sync,
                      .synchronous_unknown = holders.is_unknown,
                      .nodes = {},
                      .promise = synchronous_.promise()};
    for (int i = 0; i < cluster_.size(); i++) {
        const NodeRecord &node = cluster_.at(i);
        if (node.removed) {
            continue;
        }
        const bool detached = node.admin_state == AdminState::draining || node.admin_state == AdminState::detached;
        result.nodes.push_back({.id = node.published.id,
                                .hostname = std::string(node.published.hostname.view()),
                                .port = node.published.port,
                                .detached = detached,
                                .at_once = detached && node.at_once,
                                .drain_timeout = detached ? node.drain_timeout : 0s,
                                .diverged = node.diverged,
                                .own_wal = node.own_wal,
                                .missed_wal = node.missed_lsn != 0,
                                .synchronous = holders.nodes[i],
                                .stored_lsn = node.stored_lsn,
                                .weight = node.weight,
                                .configured_weight = node.configured_weight});
    }
    return result;
}

void NodeTable::note_slots(bool has_slots) {
    if (std::exchange(has_slots_, has_slots) != has_slots) {
        cluster_.save(Urgency::soon);
    }
}

void NodeTable::configure(const Config &config) {
    cluster_.startup_grace = config.startup_grace;
    cluster_.auto_failback = config.auto_failback;
    cluster_.max_probation = config.auto_failback_interval;
    cluster_.always_primary = -1;
    synchronous_.configure(config);
    cluster_.promotes = promotes_standbys(config);
    cluster_.is_standby_cluster = is_standby_cluster(config);
    cluster_.recovers = cluster_.promotes || (config.backend_discovery.empty() && !config.recovery_command.empty());
    const int last_primary = cluster_.lineage.last_primary;
    const SavedNodes before = saved_nodes();
    assign_nodes(config);
    follow_servers(before, config);
    if (!std::ranges::equal(before.nodes, saved_nodes().nodes, [](const SavedNode &then, const SavedNode &now) {
            return then.id == now.id && then.hostname == now.hostname && then.port == now.port;
        })) {
        synchronous_.remember_standbys(before);
    }
    // If the name has dropped the primary, the provider has chosen the server that ran as a second primary beside it.
    for (NodeRecord &node : cluster_.nodes) {
        if (last_primary >= 0 && cluster_.at(last_primary).removed && discovers_by_dns(config) &&
            node.server.role == NodeRole::primary) {
            node.diverged = false;
        }
    }
    if (config.backend_discovery.empty() || (cluster_.leader >= 0 && cluster_.at(cluster_.leader).removed)) {
        cluster_.leader = -1;
    }
    for (int i = 0; i < cluster_.size(); i++) {
        const BackendConfig &backend = config.backends[i];
        NodeRecord &node = cluster_.at(i);
        if (node.removed) {
            continue;
        }
        // An operator's weight holds until the configured weight changes.
        if (node.configured_weight != backend.weight) {
            node.weight.reset();
        }
        node.configured_weight = backend.weight;
        node.published.weight = node.weight.value_or(backend.weight);
        node.many_servers = backend.many_servers;
        node.is_guarded = config.use_watchdog && config.guard_primary && backend.member >= 0;
        longest_check_ = std::max(longest_check_, backend.health_check_timeout);
        node.allow_to_failover = backend.allow_to_failover && config.backend_discovery.empty();
        if (backend.always_primary && !cluster_.is_standby_cluster) {
            cluster_.always_primary = i;
        }
    }
    update_status();
    announcer_.publish();
}

// ---- Health ----

bool NodeTable::observe(int index) {
    NodeObservation seen;
    if (!cluster_.read_check(index, seen)) {
        return false;
    }
    take_check(index, seen);
    return update_status();
}

void NodeTable::take_check(int index, const NodeObservation &seen) {
    history_.take_position(); // while the primary's former server is still known
    take_observation(cluster_, index, seen);
}

void NodeTable::limit_first_check() {
    if (cluster_.first_check_over || first_check_deadline_ != 0ns) {
        return;
    }
    first_check_deadline_ = cluster_.clock() + longest_check_;
    for (const NodeRecord &node : cluster_.nodes) {
        if (is_awaited(node) && cluster_.primary < 0 && cluster_.configured_node_count() > 1) {
            log_at(LogLevel::notice,
                   "waiting for node {} before choosing the primary, for at most health_check_timeout",
                   node.published.id);
        }
    }
}

void NodeTable::update_first_check() {
    cluster_.first_check_over =
        cluster_.first_check_over ||
        (cluster_.configured_node_count() > 0 && std::ranges::none_of(cluster_.nodes, is_awaited)) ||
        (first_check_deadline_ != 0ns && cluster_.clock() >= first_check_deadline_);
}

bool NodeTable::has_second_primary() const {
    return cluster_.primary >= 0 && std::ranges::any_of(cluster_.nodes, [](const NodeRecord &node) {
               return node.second_primary_since_us != 0 && !node.diverged;
           });
}

bool NodeTable::follow(int leader) { return std::exchange(cluster_.leader, leader) != leader && update_status(); }

// ---- Deciding ----

bool NodeTable::update_status() {
    const auto now = cluster_.clock();
    for (int i = 0; i < cluster_.size(); i++) {
        NodeRecord &node = cluster_.at(i);
        node.server = decide_node(node.server, node.seen, traits_of(cluster_, i));
        const bool drained = now - node.draining_since >= kMinDrain && cluster_.shared.leases(i).none();
        if (node.admin_state == AdminState::draining && ((drained && !awaits_release(cluster_.shared, i)) ||
                                                         (node.drain_deadline != 0ns && now >= node.drain_deadline))) {
            node.admin_state = AdminState::detached;
        }
        if (now >= node.probation_ends_at) {
            node.probation_ends_at = 0ns;
        }
    }
    update_first_check();
    history_.take_position();
    history_.forget_what_is_hidden();
    note_missed_wal(cluster_);
    if (note_stored_wal(cluster_)) {
        history_.note_unsaved_position();
    }
    compare_with_other_site(cluster_);
    std::vector<ClusterNode> all = cluster_.members();
    const bool is_managed_elsewhere = !cluster_.promotes && cluster_.named_primary() < 0;
    if (const uint64_t other =
            cluster_.decides() ? find_replacement_cluster(all, cluster_.lineage, is_managed_elsewhere) : 0) {
        log_at(LogLevel::warning, "{} to a different cluster, with system identifier {}",
               find_replacement_cluster(all, cluster_.lineage, false) != 0 ? "all servers now belong"
                                                                           : "the primary now belongs",
               other);
        history_.set_history(start_anew(cluster_.lineage.history, {.system_identifier = other}));
        cluster_.lineage.last_primary = -1;
        for (NodeRecord &node : cluster_.nodes) {
            node.diverged = false;
            node.missed_lsn = 0;
        }
        all = cluster_.members();
    }
    choose_primary(all);
    history_.mark_site();
    history_.advance_history();
    note_left_behind(cluster_);
    synchronous_.note_replication_mode();
    synchronous_.update_promise();
    const bool new_primary = announcer_.has_new_primary();
    find_diverged(cluster_);
    all = cluster_.members(); // the primary and its timeline may have changed
    note_unproven(cluster_, all);
    history_.note_unsaved(new_primary);
    if (cluster_.primary < 0) {
        end_probations(cluster_);
    }
    bool changed = false;
    bool any_new_fault = false;
    bool touched = std::exchange(cluster_.is_outdated, false) || new_primary;
    for (int i = 0; i < cluster_.size(); i++) {
        NodeRecord &node = cluster_.at(i);
        const bool unconfirmed = all[i].unconfirmed;
        update_behind_since(cluster_, node, unconfirmed, now);
        const NodeFault fault = fault_of(cluster_, i, all, cluster_.primary);
        const NodeStatus status =
            node.removed ? NodeStatus::removed : decide_status(node.server, node.admin_state, fault);
        touched = update_former_primary(cluster_, i, fault) || touched;
        const NodeView before{.status = node.published.status, .role = node.published.role};
        const bool refused = node.published.refuses_logins;
        const bool refuses =
            node.seen.refuses_logins && (status == NodeStatus::up || fault == NodeFault::refuses_logins);
        any_new_fault = std::exchange(node.published.fault, fault) != fault || any_new_fault;
        touched = std::exchange(node.published.unconfirmed, unconfirmed) != unconfirmed || touched;
        const bool missed_wal = node.missed_lsn != 0;
        touched = std::exchange(node.published.missed_wal, missed_wal) != missed_wal || touched;
        // A failover always needs the position, because the standby may have been restored since its last sample.
        const uint64_t former_lsn = cluster_.primary >= 0 && node.has_stored_wal ? 0 : node.stored_lsn;
        touched = std::exchange(node.published.former_lsn, former_lsn) != former_lsn || touched;
        touched = announcer_.update_snapshot(i, status, reason_of(cluster_, i, status), refuses) || touched;
        changed = changed || before.status != node.published.status || before.role != node.published.role ||
                  refused != node.published.refuses_logins;
    }
    if (new_primary) {
        cluster_.epoch += changed ? 0 : 1;
        announcer_.report_primary();
    }
    if (touched || any_new_fault) {
        announcer_.publish();
    }
    return changed || new_primary || any_new_fault;
}

void NodeTable::choose_primary(std::span<const ClusterNode> all) {
    const bool is_trusted =
        trusts_last_primary_ && cluster_.lineage.last_primary >= 0 &&
        judge_primary(all, cluster_.lineage, cluster_.lineage.last_primary, cluster_.primary >= 0).verdict ==
            Judgement::valid;
    const bool may_choose = cluster_.first_check_over || cluster_.named_primary() >= 0 ||
                            cluster_.configured_node_count() == 1 || is_trusted;
    const int choice =
        may_choose ? decide_primary(all, cluster_.lineage, cluster_.primary, cluster_.named_primary()) : -1;
    if (cluster_.is_standby_cluster) {
        choose_standby_leader(all);
    } else if (cluster_.peer_role == PeerRole::alone || cluster_.named_primary() >= 0) {
        // A server that is promoted by hand beside the successor gets the same timeline number, with other WAL.
        const NodeNumber successor = cluster_.lineage.history.successor();
        const bool must_wait = names_node(successor) && cluster_.is_held_for_promotion() &&
                               cluster_.named_primary() < 0 && choice != cluster_.lineage.last_primary &&
                               cluster_.id(choice) != successor;
        cluster_.primary = must_wait ? -1 : choice;
    } else {
        cluster_.preferred = cluster_.peer_role == PeerRole::leads && choice >= 0 ? choice : cluster_.agreed_primary;
        const bool is_valid =
            may_choose && cluster_.agreed_primary >= 0 &&
            judge_primary(all, cluster_.lineage, cluster_.agreed_primary, cluster_.agreed_primary == cluster_.primary)
                    .verdict == Judgement::valid;
        cluster_.primary = is_valid ? cluster_.agreed_primary : -1;
    }
    if (cluster_.primary >= 0) {
        cluster_.lineage.last_primary = cluster_.primary;
        cluster_.primary_server = cluster_.at(cluster_.primary).published.server;
        for (NodeRecord &node : cluster_.nodes) {
            node.has_cascaded = false;
        }
    }
}

void NodeTable::choose_standby_leader(std::span<const ClusterNode> all) {
    const int choice = decide_standby_leader(all, cluster_.lineage,
                                             cluster_.promotes ? cluster_.last_leader() : cluster_.lineage.last_primary,
                                             cluster_.promotes);
    if (cluster_.peer_role == PeerRole::alone) {
        cluster_.primary = choice;
    } else {
        cluster_.preferred = cluster_.peer_role == PeerRole::leads && choice >= 0 ? choice : cluster_.agreed_primary;
        cluster_.primary = choice == cluster_.agreed_primary ? choice : -1;
    }
}

// ---- Time ----

bool NodeTable::check() {
    for (int i = 0; i < cluster_.size(); i++) {
        NodeObservation seen;
        if ((awaits_check(cluster_, i) || cluster_.at(i).unproven_since != 0ns || cluster_.holds_up_proof(i)) &&
            cluster_.read_check(i, seen)) {
            take_check(i, seen);
        }
    }
    return update_status();
}

std::optional<std::chrono::nanoseconds> NodeTable::next_check() const {
    std::optional<std::chrono::nanoseconds> next;
    const auto no_later_than = [&next](std::chrono::nanoseconds time) { next = std::min(next.value_or(time), time); };
    if (!cluster_.first_check_over && first_check_deadline_ != 0ns) {
        no_later_than(first_check_deadline_);
    }
    if ((cluster_.primary >= 0 && cluster_.lineage.history.lsn != 0) || !cluster_.decides() ||
        cluster_.is_standby_cluster) {
        no_later_than(cluster_.clock() + kPositionPoll);
    }
    for (int i = 0; i < cluster_.size(); i++) {
        const NodeRecord &node = cluster_.at(i);
        if (awaits_check(cluster_, i) || node.unproven_since != 0ns ||
            (cluster_.primary >= 0 && node.second_primary_since_us != 0 && !node.diverged)) {
            no_later_than(cluster_.clock() + kNextCheck);
        }
        if (node.admin_state == AdminState::draining) {
            no_later_than(cluster_.clock() + kMinDrain);
        }
        if (node.server.status == NodeStatus::starting) {
            no_later_than(node.starting_since + cluster_.startup_grace);
        }
        if (node.probation_ends_at != 0ns) {
            no_later_than(node.probation_ends_at);
        }
        if (node.behind_since != 0ns && node.published.status == NodeStatus::up) {
            no_later_than(node.behind_since + kFollowGrace);
        }
    }
    return next;
}

} // namespace pgbalancer
