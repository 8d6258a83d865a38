#include "main/nodes/node_table.h"

#include "common/log.h"
#include "config/discovery.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "pgclient/logins.h"
#include "shm/names.h"
#include "shm/node_report.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// How long a standby in use may take to follow a new primary before it is quarantined.
constexpr auto kFollowGrace = 10s;
// A drain lasts at least this long, because a worker may still start work on the node in its current turn.
constexpr auto kMinDrain = 25ms;
constexpr auto kNextCheck = 200ms; // interval of polling for an awaited health check
constexpr auto kPositionPoll = 1s; // no health report announces that a position has advanced
// A primary may be unproven only because a history file is still being read, or a standby was checked after the
// primary.
constexpr auto kProofTime = 1s;

// Returns the value for NodeSnapshot::server.
uint64_t server_of(const NodeSnapshot &node, const NodeObservation &seen) {
    const std::string_view address = seen.address.view().empty() ? node.hostname.view() : seen.address.view();
    return seen.server != 0 ? seen.server : SharedState::name_key(fmt::format("{}:{}", address, node.port));
}

} // namespace

NodeTable::NodeTable(SharedState &shared, const Config &config, const SavedNodes &saved, Clock clock)
    : shared_(shared), clock_(clock) {
    assign_node_slots(config);
    restore(saved, config);
    configure(config);
}

NodeTable::Node NodeTable::new_node(const BackendConfig &backend) {
    Node node;
    node.published.id = backend.id;
    node.published.port = backend.port;
    node.published.hostname.set(backend.hostname);
    node.published.last_status_change_us = wall_now_us();
    node.configured_weight = backend.weight;
    return node;
}

int NodeTable::find_id(NodeNumber id) const {
    const auto found =
        std::ranges::find_if(nodes_, [id](const Node &node) { return node.published.id == id && !node.removed; });
    return found == nodes_.end() ? -1 : static_cast<int>(found - nodes_.begin());
}

int NodeTable::configured_node_count() const {
    return static_cast<int>(std::ranges::count_if(nodes_, [](const Node &node) { return !node.removed; }));
}

void NodeTable::assign_node_slots(const Config &config) {
    for (size_t i = 0; i < config.backends.size(); i++) {
        const BackendConfig &backend = config.backends[i];
        if (i == nodes_.size()) {
            nodes_.push_back(new_node(backend));
        } else if (nodes_[i].removed != backend.removed) {
            if (!backend.removed && address_of(nodes_[i].published) != address_of(new_node(backend).published)) {
                shared_.free_node_index(static_cast<int>(i));
                former_primary_ = former_primary_ == static_cast<int>(i) ? -1 : former_primary_;
            }
            // The node was added again or removed. In both cases, forget what was known about it.
            const uint64_t epoch = nodes_[i].published.epoch;
            const NodeStatus status = nodes_[i].published.status;
            nodes_[i] = new_node(backend);
            nodes_[i].published.epoch = epoch;
            nodes_[i].published.status = status;
            nodes_[i].role_set_us = wall_now_us();
        }
        nodes_[i].removed = backend.removed;
    }
}

// Carries what is known about the servers over to this configuration, in which they may have other numbers.
void NodeTable::follow_servers(const SavedNodes &before, const Config &config) {
    // With discovery, a number stays with its server, but an address may pass to another.
    const std::span<const SavedNode> known =
        config.backend_discovery.empty() ? before.nodes : std::span<const SavedNode>();
    renumber(lineage_.history, known);
    if (lineage_.last_primary < 0 || at(lineage_.last_primary).removed) {
        lineage_.last_primary = find_id(own_number(before.primary, known));
    }
    if (const NodeNumber number = own_number(id(agreed_primary_), known); number != id(agreed_primary_)) {
        agreed_primary_ = find_id(number);
    }
    const auto is_unchanged = [&](int index) {
        const auto then = std::ranges::find(known, id(index), &SavedNode::id);
        return then != known.end() && find(*then) == index;
    };
    for (const SavedNode &then : known) {
        if (const int index = find(then); index >= 0 && !is_unchanged(index)) {
            restore(index, then);
        }
    }
}

// ---- Saved state ----

void NodeTable::restore(const SavedNodes &saved, const Config &config) {
    epoch_ = saved.epoch;
    lineage_.history = saved.history;
    lineage_.is_lost = saved.is_lost;
    promise_ = saved.promise;
    has_slots_ = saved.has_slots;
    remember_standbys(saved);
    for (const SavedNode &then : saved.nodes) {
        if (const int index = find(then); id(index) == then.id && index >= 0) {
            restore(index, then);
        }
    }
    follow_servers(saved, config);
    // A primary with another address may be mistyped, so every sender must be taken for the primary again.
    const auto primary = std::ranges::find(saved.nodes, saved.primary, &SavedNode::id);
    for (const SavedNode &then : saved.nodes) {
        if (const int index = find(then); index >= 0 && primary != saved.nodes.end() && find(*primary) >= 0) {
            at(index).has_cascaded = then.cascades;
            at(index).is_left_behind = names_node(then.left_behind_at);
            at(index).last_followed =
                own_number(at(index).is_left_behind ? then.left_behind_at : saved.primary, saved.nodes);
        }
    }
    saved_history_ = lineage_.history;
    former_primary_ = lineage_.last_primary;
}

void NodeTable::restore(int index, const SavedNode &then) {
    Node &node = at(index);
    if (then.detached) {
        node.admin_state = AdminState::detached;
        node.admin_reason = then.id == id(index) ? "detached before the last start of pgbalancer"
                                                 : fmt::format("detached when it was node {}", then.id);
    }
    node.diverged = then.diverged;
    node.own_wal = then.own_wal;
    node.was_primary = then.former_primary;
    node.missed_lsn = then.missed_wal ? lineage_.history.lsn : 0;
    node.stored_lsn = then.stored_lsn;
    node.weight = then.weight;
    node.configured_weight = then.configured_weight;
}

SavedNodes NodeTable::saved_nodes() const {
    const CommitHolders holders = observed_holders(shared_);
    SavedNodes result{.epoch = epoch_,
                      .history = saved_history_,
                      .primary = lineage_.last_primary < 0 ? kNoNodeNumber : at(lineage_.last_primary).published.id,
                      .num_sync = holders.num_sync,
                      .synchronous_unknown = holders.is_unknown,
                      .nodes = {},
                      .promise = promise_};
    for (int i = 0; i < size(); i++) {
        const Node &node = at(i);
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

void NodeTable::give_up_lost_state() {
    lineage_.is_lost = false;
    update_status();
}

void NodeTable::note_slots(bool has_slots) {
    if (std::exchange(has_slots_, has_slots) != has_slots) {
        urgency_ = std::max(urgency_, Urgency::soon);
    }
}

void NodeTable::configure(const Config &config) {
    startup_grace_ = config.startup_grace;
    auto_failback_ = config.auto_failback;
    max_probation_ = config.auto_failback_interval;
    always_primary_ = -1;
    wanted_mode_ = config.synchronous_mode;
    has_peers_ = config.use_watchdog;
    promotes_ = promotes_standbys(config);
    is_standby_cluster_ = pgbalancer::is_standby_cluster(config);
    recovers_ = promotes_ || (config.backend_discovery.empty() && !config.recovery_command.empty());
    const int last_primary = lineage_.last_primary;
    const SavedNodes before = saved_nodes();
    assign_node_slots(config);
    follow_servers(before, config);
    if (!std::ranges::equal(before.nodes, saved_nodes().nodes, [](const SavedNode &then, const SavedNode &now) {
            return then.id == now.id && then.hostname == now.hostname && then.port == now.port;
        })) {
        remember_standbys(before);
    }
    // If the name has dropped the primary, the provider has chosen the server that ran as a second primary beside it.
    for (Node &node : nodes_) {
        if (last_primary >= 0 && at(last_primary).removed && discovers_by_dns(config) &&
            node.server.role == NodeRole::primary) {
            node.diverged = false;
        }
    }
    if (config.backend_discovery.empty() || (leader_ >= 0 && at(leader_).removed)) {
        leader_ = -1;
    }
    for (int i = 0; i < size(); i++) {
        const BackendConfig &backend = config.backends[i];
        Node &node = at(i);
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
        if (backend.always_primary && !is_standby_cluster_) {
            always_primary_ = i;
        }
    }
    update_status();
    publish();
}

// ---- Health ----

// Reads the node's last health check. Returns false if there is none, or if it began before the role was last set.
bool NodeTable::read_check(int index, NodeObservation &seen) const {
    return !at(index).removed && shared_.read_observation(index, seen) && seen.outcome != CheckOutcome::none &&
           seen.last_check_us - seen.last_duration_us >= at(index).role_set_us;
}

// Returns true if the node has no accepted check since its role was set. Such a node is polled: health reports only
// changes, and may have reported this change with a check that was ignored.
bool NodeTable::awaits_check(int index) const {
    const Node &node = at(index);
    return !node.removed && node.role_set_us != 0 && node.seen.outcome == CheckOutcome::none;
}

bool NodeTable::observe(int index) {
    NodeObservation seen;
    if (!read_check(index, seen)) {
        return false;
    }
    take_observation(index, seen);
    return update_status();
}

void NodeTable::limit_first_check() {
    if (first_check_over_ || first_check_deadline_ != 0ns) {
        return;
    }
    first_check_deadline_ = clock_() + longest_check_;
    for (const Node &node : nodes_) {
        if (is_awaited(node) && primary_ < 0 && configured_node_count() > 1) {
            log_at(LogLevel::notice,
                   "waiting for node {} before choosing the primary, for at most health_check_timeout",
                   node.published.id);
        }
    }
}

// Returns true if the node has not shown its history since pgbalancer's start, and may do so soon.
bool NodeTable::is_awaited(const Node &node) {
    return !node.removed && node.admin_state == AdminState::in_service &&
           (!node.checked || node.server.status == NodeStatus::starting || node.seen.awaits_forks);
}

void NodeTable::update_first_check() {
    first_check_over_ = first_check_over_ ||
                        (configured_node_count() > 0 && std::ranges::none_of(nodes_, is_awaited)) ||
                        (first_check_deadline_ != 0ns && clock_() >= first_check_deadline_);
}

NodeTraits NodeTable::traits_of(int index) const {
    const Node &node = at(index);
    return {.always_primary = index == always_primary_,
            .only_node = configured_node_count() == 1 && !is_standby_cluster_,
            .starting_too_long = node.starting_since != 0ns && clock_() - node.starting_since >= startup_grace_};
}

void NodeTable::take_observation(int index, const NodeObservation &seen) {
    take_position(); // while the primary's former server is still known
    Node &node = at(index);
    const auto now = clock_();
    if (seen.outcome != CheckOutcome::starting) {
        node.starting_since = 0ns;
    } else if (node.starting_since == 0ns) {
        node.starting_since = now;
    }
    if (seen.outcome == CheckOutcome::answered || seen.outcome == CheckOutcome::alive) {
        const uint64_t server = server_of(node.published, seen);
        const uint64_t former = std::exchange(node.published.server, server);
        if (former != 0 && former != server && !seen.many_servers) {
            on_other_server(index, seen);
        }
        is_outdated_ = is_outdated_ || former != server || node.published.many_servers != seen.many_servers;
        if (!std::exchange(node.published.many_servers, seen.many_servers) && seen.many_servers && !node.many_servers) {
            log_at(LogLevel::notice, "node {} ({}) leads to several standbys", node.published.id,
                   address_of(node.published));
        }
    }
    const NodeView before = node.server;
    node.seen = seen;
    node.checked = true;
    node.server = decide_node(before, seen, traits_of(index));
    const bool was_up = before.status == NodeStatus::up;
    const bool is_up = node.server.status == NodeStatus::up;
    if (was_up != is_up && is_becoming_standby(shared_, index)) {
        node.losses = 0; // the operation has stopped the server
    } else if (was_up && !is_up) {
        node.losses = now - node.up_since < max_probation_ ? node.losses + 1 : 1;
    } else if (!was_up && is_up) {
        node.up_since = now;
        if (!is_standby_cluster_ || index != lineage_.last_primary) {
            on_standby_returned(node);
        }
    }
}

// Called when another postmaster answers than before. At the same address and on the same timeline, that is usually a
// restart. What is known about a server must survive its restart, but does not hold for another server.
void NodeTable::on_other_server(int index, const NodeObservation &seen) {
    Node &node = at(index);
    const bool has_moved = !(seen.address == node.seen.address);
    const auto differ = [](uint64_t one, uint64_t other) { return one != 0 && other != 0 && one != other; };
    // Workers end the transactions on a replaced primary. So a new address alone is not enough: a server can have two.
    if ((has_moved && differ(seen.server, node.seen.server)) || differ(seen.timeline, node.seen.timeline) ||
        differ(seen.system_identifier, node.seen.system_identifier)) {
        node.published.moves++;
        node.published.epoch = ++epoch_; // outdates the positions that were measured against this node
        if (!has_moved && !seen.in_recovery) {
            log_at(LogLevel::notice, "node {} ({}) now leads to another primary, on timeline {}", node.published.id,
                   address_of(node.published), seen.timeline);
        }
    }
    if (has_moved) {
        log_at(LogLevel::notice, "node {} ({}) now leads to the server at {}", node.published.id,
               address_of(node.published), seen.address.view());
        node.server = {};
        node.losses = 0;
        node.probation_ends_at = node.behind_since = 0ns;
        node.was_used = node.has_received = false;
    }
    // A diverged server may restart at a new address. It is then still on its timeline.
    const bool has_same_history = seen.timeline != 0 && seen.timeline == node.seen.timeline &&
                                  seen.system_identifier == node.seen.system_identifier;
    if ((has_moved && !has_same_history) || node.published.server == primary_server_) {
        node.diverged = false;
        node.diverged_timeline = 0;
        node.second_primary_since_us = 0;
    }
}

// Returns true if the node is a primary only because its name leads to the primary, as a reader endpoint can.
bool NodeTable::is_duplicate(int index) const {
    const Node &node = at(index);
    return index != primary_ && node.server == NodeView{.status = NodeStatus::up, .role = NodeRole::primary} &&
           (node.many_servers ||
            (primary_ >= 0 && node.published.server != 0 && node.published.server == at(primary_).published.server));
}

// Handles a standby that answers again: detaches it if auto_failback is off, otherwise starts its probation.
void NodeTable::on_standby_returned(Node &node) {
    if (!node.was_used || node.server.role != NodeRole::standby || node.admin_state != AdminState::in_service) {
        return;
    }
    if (!auto_failback_ && decides()) {
        node.admin_state = AdminState::detached;
        node.admin_reason = "the node was lost and is back, but auto_failback is off; attach the node to use it";
        return;
    }
    const auto wait = probation(node.losses, max_probation_);
    node.probation_ends_at = wait == 0ms ? 0ns : clock_() + wait;
}

// ---- Deciding ----

// Returns the standby's comparison with the primary. Empty if that was made with another primary or an older timeline.
StandbyHistory NodeTable::comparison_of(const Node &node) const {
    const StandbyHistory &history = node.seen.history;
    const bool holds = history.primary >= 0 && history.primary == lineage_.last_primary &&
                       history.timeline == at(history.primary).seen.timeline;
    return holds ? history : StandbyHistory{};
}

std::vector<ClusterNode> NodeTable::members() const {
    PrimaryReference known = PrimaryReference::absent;
    if (primary_ >= 0) {
        const NodeObservation &seen = at(primary_).seen;
        if (seen.outcome == CheckOutcome::answered && !seen.in_recovery) {
            known = PrimaryReference::compared;
        } else if (seen.outcome == CheckOutcome::none && seen.in_recovery && !is_standby_cluster_) {
            known = PrimaryReference::just_promoted;
        }
    }
    // On shared storage, a provider's failover leaves the timeline as it is. Only the roles change.
    const Node *last = lineage_.last_primary < 0 ? nullptr : &at(lineage_.last_primary);
    const bool was_demoted = last != nullptr && !last->allow_to_failover &&
                             last->server == NodeView{.status = NodeStatus::up, .role = NodeRole::standby};
    std::vector<ClusterNode> members;
    for (int i = 0; i < size(); i++) {
        const Node &node = at(i);
        members.push_back(
            {.server = node.server,
             .exists = !node.removed,
             .wanted = node.admin_state == AdminState::in_service,
             .history = server_history(i),
             .receiving = node.seen.receiving,
             .diverged = node.diverged,
             .refuses_logins = node.seen.refuses_logins,
             .verdict = comparison_of(node).verdict,
             .server_key = node.published.server,
             .may_be_primary = !node.many_servers,
             .succeeds = was_demoted || (primary_server_ != 0 && node.published.server == primary_server_),
             .is_past_fork = node.is_past_fork});
        members.back().unconfirmed =
            node.server.role == NodeRole::standby && i != primary_ && !is_confirmed(members.back(), lineage_, known);
    }
    return members;
}

bool NodeTable::update_status() {
    const auto now = clock_();
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        node.server = decide_node(node.server, node.seen, traits_of(i));
        const bool drained = now - node.draining_since >= kMinDrain && shared_.leases(i).none();
        if (node.admin_state == AdminState::draining &&
            ((drained && !awaits_release(shared_, i)) || (node.drain_deadline != 0ns && now >= node.drain_deadline))) {
            node.admin_state = AdminState::detached;
        }
        if (now >= node.probation_ends_at) {
            node.probation_ends_at = 0ns;
        }
    }
    update_first_check();
    take_position();
    forget_what_is_hidden();
    note_missed_wal();
    note_stored_wal();
    compare_with_other_site();
    std::vector<ClusterNode> all = members();
    const bool is_managed_elsewhere = !promotes_ && named_primary() < 0;
    if (const uint64_t other = decides() ? find_replacement_cluster(all, lineage_, is_managed_elsewhere) : 0) {
        log_at(LogLevel::warning, "{} to a different cluster, with system identifier {}",
               find_replacement_cluster(all, lineage_, false) != 0 ? "all servers now belong"
                                                                   : "the primary now belongs",
               other);
        set_history(start_anew(lineage_.history, {.system_identifier = other}));
        lineage_.last_primary = -1;
        for (Node &node : nodes_) {
            node.diverged = false;
            node.missed_lsn = 0;
        }
        all = members();
    }
    choose_primary(all);
    mark_site();
    advance_history();
    note_left_behind();
    note_replication_mode();
    update_promise();
    const int reported = std::exchange(reported_primary_, primary_);
    const bool new_primary = reported != primary_;
    former_primary_ = reported >= 0 ? reported : former_primary_;
    find_diverged();
    all = members(); // the primary and its timeline may have changed
    note_unproven(all);
    note_unsaved(new_primary);
    if (primary_ < 0) {
        end_probations();
    }
    bool changed = false;
    bool any_new_fault = false;
    bool touched = std::exchange(is_outdated_, false) || new_primary;
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        const bool unconfirmed = all[i].unconfirmed;
        update_behind_since(node, unconfirmed, now);
        const NodeFault fault = fault_of(i, all, primary_);
        const NodeStatus status =
            node.removed ? NodeStatus::removed : decide_status(node.server, node.admin_state, fault);
        touched = update_former_primary(i, fault) || touched;
        const NodeView before{.status = node.published.status, .role = node.published.role};
        const bool refused = node.published.refuses_logins;
        const bool refuses =
            node.seen.refuses_logins && (status == NodeStatus::up || fault == NodeFault::refuses_logins);
        any_new_fault = std::exchange(node.published.fault, fault) != fault || any_new_fault;
        touched = std::exchange(node.published.unconfirmed, unconfirmed) != unconfirmed || touched;
        const bool missed_wal = node.missed_lsn != 0;
        touched = std::exchange(node.published.missed_wal, missed_wal) != missed_wal || touched;
        // A failover always needs the position, because the standby may have been restored since its last sample.
        const uint64_t former_lsn = primary_ >= 0 && node.has_stored_wal ? 0 : node.stored_lsn;
        touched = std::exchange(node.published.former_lsn, former_lsn) != former_lsn || touched;
        touched = update_snapshot(i, status, reason_of(i, status), refuses) || touched;
        changed = changed || before.status != node.published.status || before.role != node.published.role ||
                  refused != node.published.refuses_logins;
    }
    if (new_primary) {
        epoch_ += changed ? 0 : 1;
        report_primary(reported);
    }
    if (touched || any_new_fault) {
        publish();
    }
    return changed || new_primary || any_new_fault;
}

// `reported` is the primary that was named last, or -1.
void NodeTable::report_primary(int reported) {
    const std::string text = primary_ < 0 ? "none" : address_of(at(primary_).published);
    const bool takes_over = lineage_.history.is_standby_site && names_node(promotion().node) && !is_standby_cluster_;
    const bool planned = (shared_.hold() & (kHoldSwitchover | kHoldRestart)) != 0 || takes_over ||
                         (reported >= 0 && at(reported).admin_state != AdminState::in_service);
    log_at(primary_ < 0 && !planned ? LogLevel::error : LogLevel::notice, "the {} is now: {}",
           is_standby_cluster_ ? "standby leader" : "primary", text);
    record(EventType::primary_changed, primary_, text, former_primary_);
}

// Returns true if NodeSnapshot::former_primary has changed.
bool NodeTable::update_former_primary(int index, NodeFault fault) {
    Node &node = at(index);
    const bool is_standby = node.seen.outcome == CheckOutcome::answered && node.seen.in_recovery;
    const bool has_written = fault == NodeFault::writable || (index == lineage_.last_primary && last_leader() < 0);
    node.was_primary = !is_standby && fault != NodeFault::same_server && (node.was_primary || has_written);
    const bool is_former = recovers_ && node.was_primary && !node.removed && index != lineage_.last_primary;
    if (std::exchange(node.published.former_primary, is_former) == is_former) {
        return false;
    }
    urgency_ = std::max(urgency_, Urgency::soon);
    return true;
}

void NodeTable::update_behind_since(Node &node, bool unconfirmed, std::chrono::nanoseconds now) const {
    // Without a primary, a standby cannot start to fall behind, and its reported timeline may be older than its data.
    const bool standby = node.server.role == NodeRole::standby && node.server.status == NodeStatus::up &&
                         node.published.id != id(primary_);
    const bool older = node.seen.timeline != 0 && node.seen.timeline < lineage_.history.timeline;
    node.has_received = node.has_received || (standby && node.seen.receiving);
    // A standby past its grace period stays behind until it receives WAL, even without a primary.
    const bool missed = node.behind_since != 0ns && now - node.behind_since >= kFollowGrace;
    const bool fed = node.seen.receiving && !(older && unconfirmed);
    const bool behind = standby && !fed && (missed || (primary_ >= 0 && (older || node.has_received)));
    node.behind_since = !behind ? 0ns : node.behind_since == 0ns ? now : node.behind_since;
}

void NodeTable::choose_primary(std::span<const ClusterNode> all) {
    const bool is_trusted =
        trusts_last_primary_ && lineage_.last_primary >= 0 &&
        judge_primary(all, lineage_, lineage_.last_primary, primary_ >= 0).verdict == Judgement::valid;
    const bool may_choose = first_check_over_ || named_primary() >= 0 || configured_node_count() == 1 || is_trusted;
    const int choice = may_choose ? decide_primary(all, lineage_, primary_, named_primary()) : -1;
    if (is_standby_cluster_) {
        choose_standby_leader(all);
    } else if (peer_role_ == PeerRole::alone || named_primary() >= 0) {
        // A server that is promoted by hand beside the successor gets the same timeline number, with other WAL.
        const NodeNumber successor = lineage_.history.successor();
        const bool must_wait = names_node(successor) && is_held_for_promotion() && named_primary() < 0 &&
                               choice != lineage_.last_primary && id(choice) != successor;
        primary_ = must_wait ? -1 : choice;
    } else {
        preferred_ = peer_role_ == PeerRole::leads && choice >= 0 ? choice : agreed_primary_;
        const bool is_valid =
            may_choose && agreed_primary_ >= 0 &&
            judge_primary(all, lineage_, agreed_primary_, agreed_primary_ == primary_).verdict == Judgement::valid;
        primary_ = is_valid ? agreed_primary_ : -1;
    }
    if (primary_ >= 0) {
        lineage_.last_primary = primary_;
        primary_server_ = at(primary_).published.server;
        for (Node &node : nodes_) {
            node.has_cascaded = false;
        }
    }
}

bool NodeTable::needs_check(int index) const {
    return at(index).unproven_since != 0ns && clock_() - at(index).unproven_since < kProofTime;
}

bool NodeTable::has_second_primary() const {
    return primary_ >= 0 && std::ranges::any_of(nodes_, [](const Node &node) {
               return node.second_primary_since_us != 0 && !node.diverged;
           });
}

// Marks second primaries as diverged: each of two primaries commits what the other lacks. But the current primary may
// have stopped just before the other was promoted, so only a check of it that began later proves the overlap.
void NodeTable::find_diverged() {
    NodeObservation present;
    const bool checked = primary_ >= 0 && shared_.read_observation(primary_, present) &&
                         present.outcome == CheckOutcome::answered && !present.in_recovery;
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        if (node.server.status != NodeStatus::up) {
            continue;
        }
        if (i == primary_ || is_duplicate(i) ||
            (node.server.role == NodeRole::primary && id(i) == lineage_.history.successor())) {
            node.diverged = false;
            node.second_primary_since_us = 0;
        } else if (node.server.role == NodeRole::standby) {
            node.second_primary_since_us = 0;
            update_diverged(node);
        } else if (primary_ >= 0 && node.server.role == NodeRole::primary && !node.diverged && decides() &&
                   !is_standby_cluster_) {
            node.second_primary_since_us =
                node.second_primary_since_us == 0 ? node.seen.last_check_us : node.second_primary_since_us;
            node.diverged = checked && present.last_check_us - present.last_duration_us > node.second_primary_since_us;
            epoch_ += node.diverged ? 1 : 0; // a new epoch makes the supervisor save the state
        }
        if (node.server.role == NodeRole::primary) {
            node.diverged_timeline = node.diverged ? node.seen.timeline : 0;
        }
    }
}

// Updates a standby's diverged flag. A second primary that restarts as a standby still has its own WAL, and only a
// recovery can move it to another timeline.
void NodeTable::update_diverged(Node &node) {
    const HistoryVerdict verdict = comparison_of(node).verdict;
    const bool recovered = node.diverged_timeline != 0 && node.seen.timeline != node.diverged_timeline &&
                           node.seen.timeline == lineage_.history.timeline;
    const bool before = node.diverged;
    if (verdict == HistoryVerdict::diverged) {
        node.diverged = node.diverged || decides();
    } else if (verdict == HistoryVerdict::follows || recovered) {
        node.diverged = false;
        node.diverged_timeline = 0;
    }
    epoch_ += node.diverged != before && decides() ? 1 : 0; // a new epoch makes the supervisor save the state
}

// Called when there is no primary. Ends all probations if no standby is in use, so that a failover has a candidate.
void NodeTable::end_probations() {
    const auto now = clock_();
    const auto waits = [now](const Node &node) { return node.probation_ends_at > now; };
    const auto serves = [waits](const Node &node) {
        return !node.removed && node.admin_state == AdminState::in_service && node.server.status == NodeStatus::up &&
               node.server.role == NodeRole::standby && !waits(node);
    };
    if (std::ranges::none_of(nodes_, serves)) {
        for (Node &node : nodes_) {
            node.probation_ends_at = 0ns;
        }
    }
}

NodeFault NodeTable::fault_of(int index, std::span<const ClusterNode> all, int primary) const {
    const Node &node = at(index);
    const auto now = clock_();
    if (is_standby_cluster_ && node.server.status == NodeStatus::up &&
        !is_foreign(lineage_.history, all[index].history) &&
        (node.server.role == NodeRole::primary || node.is_past_fork)) {
        return node.is_past_fork ? NodeFault::past_fork : NodeFault::writable;
    }
    if (index != primary && is_duplicate(index)) {
        return NodeFault::same_server;
    }
    // A newly promoted node has no fault yet: the cluster manager may soon name it, or the peers may agree on it.
    const Judgement judged = judge_primary(all, lineage_, index, index == primary);
    const bool others_decide = leader_ >= 0 || peer_role_ != PeerRole::alone;
    const bool promoted =
        others_decide && primary < 0 && relate(lineage_.history, all[index].history) == Relation::ahead;
    const bool proposed = peer_role_ != PeerRole::alone && (agreed_primary_ < 0 || index == nominee());
    const bool undecided =
        node.server.role == NodeRole::primary &&
        (!first_check_over_ || needs_check(index) || (judged.verdict == Judgement::valid && (promoted || proposed)));
    if (!undecided && primary < 0 && node.unproven_since != 0ns) {
        return NodeFault::unproven;
    }
    const bool starves = node.behind_since != 0ns && now - node.behind_since >= kFollowGrace;
    const bool late = node.published.status != NodeStatus::up || starves;
    const NodeFault fault = undecided ? NodeFault::none : find_fault(all[index], lineage_, index == primary, late);
    const bool idle = fault == NodeFault::not_following || (fault == NodeFault::none && starves && index != primary);
    if (idle && !node.seen.receiving && comparison_of(node).hindrance == StreamingProblem::wal_gone) {
        return NodeFault::wal_gone;
    }
    if (fault != NodeFault::none || index == primary) {
        return fault;
    }
    if (starves) {
        return NodeFault::starved;
    }
    const ClusterNode *present = primary < 0 ? nullptr : &all[primary];
    return node.probation_ends_at > now      ? NodeFault::unsteady
           : is_avoided(all[index], present) ? NodeFault::refuses_logins
                                             : NodeFault::none;
}

bool NodeTable::follow(int leader) { return std::exchange(leader_, leader) != leader && update_status(); }

// ---- Time ----

bool NodeTable::check() {
    for (int i = 0; i < size(); i++) {
        NodeObservation seen;
        if ((awaits_check(i) || at(i).unproven_since != 0ns) && read_check(i, seen)) {
            take_observation(i, seen);
        }
    }
    return update_status();
}

std::optional<std::chrono::nanoseconds> NodeTable::next_check() const {
    std::optional<std::chrono::nanoseconds> next;
    const auto no_later_than = [&next](std::chrono::nanoseconds time) { next = std::min(next.value_or(time), time); };
    if (!first_check_over_ && first_check_deadline_ != 0ns) {
        no_later_than(first_check_deadline_);
    }
    if ((primary_ >= 0 && lineage_.history.lsn != 0) || !decides() || is_standby_cluster_) {
        no_later_than(clock_() + kPositionPoll);
    }
    for (int i = 0; i < size(); i++) {
        const Node &node = at(i);
        if (awaits_check(i) || node.unproven_since != 0ns ||
            (primary_ >= 0 && node.second_primary_since_us != 0 && !node.diverged)) {
            no_later_than(clock_() + kNextCheck);
        }
        if (node.admin_state == AdminState::draining) {
            no_later_than(clock_() + kMinDrain);
        }
        if (node.server.status == NodeStatus::starting) {
            no_later_than(node.starting_since + startup_grace_);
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
