#include "restapi/patroni/member.h"

#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Uses the primary's sync_state, which only privileged users see. Without it, falls back on is_synchronous().
SyncRole sync_role(const SharedState &shared, const ClusterMember &member) {
    const std::string_view state = member.position.replication_sync_state.view();
    if (state == "sync" || (state.empty() && shared.is_synchronous(member.index))) {
        return SyncRole::sync;
    }
    return state == "quorum" ? SyncRole::quorum : SyncRole::none;
}

void find_lag(const SharedState &shared, ClusterMember &member) {
    const NodePosition &position = member.position;
    const uint64_t end = shared.primary_lsn();
    if (member.leads || position.lsn == 0 || end == 0) {
        return;
    }
    const auto behind = [end](uint64_t lsn) { return end > lsn ? end - lsn : 0; };
    // A standby that has caught up has no lag, even if it holds the start of a record whose end is not flushed yet.
    const bool level = position.timeline != 0 && position.delay_us == 0 && position.received_lsn == end;
    member.replay_lag = level ? 0 : behind(position.lsn);
    member.receive_lag = behind(std::max(position.lsn, position.received_lsn));
}

ClusterMember member_at(const Api &api, int index, const std::vector<std::string> &names) {
    const SharedState &shared = api.shared();
    ClusterMember member;
    member.index = index;
    // Read the hold before the primary. No member leads while the primary is being replaced or restarted, or may have
    // been replaced. In this order, two members that are read one after the other never both lead.
    const bool held = (shared.hold() & (kHoldsToStop | kHoldFailover | kHoldIsolated)) != 0;
    member.leads = !held && shared.primary_node() == index;
    (void)shared.read_node(index, member.snapshot);
    (void)shared.read_observation(index, member.seen);
    NodePosition position; // a local copy: g++ 12 mistakes a nested NodePosition for its first member
    (void)shared.read_position(index, position);
    member.position = position;
    (void)shared.read_details(index, member.details);
    member.leads = member.leads && member.snapshot.is_used();
    const auto place = static_cast<size_t>(index);
    // A node that was just added may not be in this process's configuration yet.
    member.name = place < names.size() && !names[place].empty()
                      ? names[place]
                      : std::string(member.snapshot.hostname.view()) + ":" + std::to_string(member.snapshot.port);
    if (place < api.config().backends.size() && api.config().backends[place].id == member.snapshot.id) {
        member.tags = api.config().backends[place].tags;
    }
    member.is_balanced = member.snapshot.weight > 0 && !member.tags.noloadbalance();
    member.sync = member.leads ? SyncRole::none : sync_role(shared, member);
    find_lag(shared, member);
    return member;
}

bool is_done_to(const Api &api, const ClusterMember &member, OperationKind kind) {
    bool found = false;
    api.shared().for_each_operation([&](const Operation &operation) {
        found = found || (operation.state == OperationState::running && operation.kind == kind &&
                          operation.node == member.index);
    });
    return found;
}

} // namespace

bool ClusterMember::is_running() const {
    switch (snapshot.status) {
    case NodeStatus::up: return true;
    case NodeStatus::draining:
    case NodeStatus::detached:
    case NodeStatus::quarantined: return seen.outcome == ProbeOutcome::answered || seen.outcome == ProbeOutcome::alive;
    default: return false;
    }
}

std::vector<std::string> member_names(const Config &config) {
    std::vector<std::string> names;
    for (const BackendConfig &backend : config.backends) {
        names.push_back(backend.removed ? std::string() : backend.application_name);
    }
    const std::vector<std::string> wanted = names;
    for (size_t i = 0; i < names.size(); i++) {
        if (std::ranges::count(wanted, wanted[i]) > 1 && !wanted[i].empty()) {
            const BackendConfig &backend = config.backends[i];
            names[i] = backend.hostname + ":" + std::to_string(backend.port);
        }
    }
    const std::vector<std::string> nearly = names;
    for (size_t i = 0; i < names.size(); i++) {
        if (std::ranges::count(nearly, nearly[i]) > 1 && !nearly[i].empty()) {
            names[i] += "-" + std::to_string(config.backends[i].id);
        }
    }
    return names;
}

ClusterMember read_member(const Api &api, int id) {
    const int index = index_of_node(api.shared(), id);
    return index < 0 ? ClusterMember() : member_at(api, index, member_names(api.config()));
}

std::vector<ClusterMember> read_members(const Api &api) {
    const std::vector<std::string> names = member_names(api.config());
    std::vector<ClusterMember> members;
    for (int i = 0; i < api.shared().node_count(); i++) {
        ClusterMember member = member_at(api, i, names);
        if (member.snapshot.status != NodeStatus::removed) {
            members.push_back(std::move(member));
        }
    }
    std::ranges::sort(members, {}, &ClusterMember::name);
    return members;
}

std::optional<ClusterMember> find_member(const Api &api, std::string_view name) {
    for (ClusterMember &member : read_members(api)) {
        if (member.name == name) {
            return std::move(member);
        }
    }
    return std::nullopt;
}

std::string_view state_of(const Api &api, const ClusterMember &member) {
    if (member.index >= 0 && is_done_to(api, member, OperationKind::recovery)) {
        return "creating replica";
    }
    if (member.index >= 0 && is_done_to(api, member, OperationKind::restart)) {
        return "restarting";
    }
    if (member.is_running()) {
        return "running";
    }
    switch (member.snapshot.status) {
    case NodeStatus::starting: return "starting";
    case NodeStatus::connecting: return "unknown";
    default: return "stopped"; // or unreachable
    }
}

std::string_view replication_state_of(const ClusterMember &member) {
    if (!member.is_standby()) {
        return {};
    }
    return member.seen.receiving ? "streaming" : member.details.has_archive ? "in archive recovery" : "";
}

} // namespace pgbalancer
