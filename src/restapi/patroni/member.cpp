#include "restapi/patroni/member.h"

#include "common/text.h"
#include "config.h"
#include "config/value_text.h"
#include "failover/commit_holders.h"
#include "pgclient/server_text.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Uses the primary's sync_state, which only privileged users see. Without it, and with synchronous_mode, uses
// commit_holders().
SyncRole sync_role(const SharedState &shared, const ClusterMember &member) {
    const std::string_view state =
        commit_holders(shared).needs_proof ? "" : member.position.replication_sync_state.view();
    if (state == "sync" || (state.empty() && is_reported_as_synchronous(shared, member.index))) {
        return SyncRole::sync;
    }
    return state == "quorum" ? SyncRole::quorum : SyncRole::none;
}

void find_lag(const SharedState &shared, ClusterMember &member) {
    const NodePosition &position = member.position;
    const uint64_t end = shared.primary_lsn();
    if (member.is_leader || position.lsn == 0 || end == 0) {
        return;
    }
    const auto behind = [end](uint64_t lsn) { return end > lsn ? end - lsn : 0; };
    // A standby that has caught up has no lag, even if it holds the start of a record whose end is not flushed yet.
    const bool caught_up = position.timeline != 0 && position.delay_us == 0 && position.received_lsn == end;
    member.replay_lag = caught_up ? 0 : behind(position.lsn);
    member.receive_lag = behind(std::max(position.lsn, position.received_lsn));
}

ClusterMember member_at(const ApiServer &api, int index, const std::vector<std::string> &names) {
    const SharedState &shared = api.shared();
    // Read the hold before the primary. No member leads while the primary is being replaced or restarted, or may have
    // been replaced. In this order, two members that are read one after the other never both lead.
    const bool held = (shared.hold() & (kHoldsToStop | kHoldFailover | kHoldIsolated)) != 0;
    ClusterMember member;
    static_cast<NodeReport &>(member) = read_node_report(shared, index);
    member.is_leader = !held && member.is_primary && member.snapshot.is_used();
    const auto slot = static_cast<size_t>(index);
    // A node that was just added may not be in this process's configuration yet.
    member.name = slot < names.size() && !names[slot].empty()
                      ? names[slot]
                      : fmt::format("{}:{}", member.snapshot.hostname.view(), member.snapshot.port);
    if (slot < api.config().backends.size() && api.config().backends[slot].id == member.snapshot.id) {
        member.tags = api.config().backends[slot].tags;
    }
    member.is_balanced = member.snapshot.weight > 0 && !member.tags.noloadbalance();
    member.lags_site = lags_behind_other_site(api.config(), member);
    member.sync = member.is_leader ? SyncRole::none : sync_role(shared, member);
    find_lag(shared, member);
    return member;
}

bool has_running_operation(const ApiServer &api, const ClusterMember &member, OperationKind kind) {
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
    case NodeStatus::quarantined: return responds();
    default: return false;
    }
}

std::vector<std::string> member_names(const Config &config) {
    std::vector<std::string> names;
    names.reserve(config.backends.size());
    for (const BackendConfig &backend : config.backends) {
        names.push_back(backend.removed ? std::string() : backend.application_name);
    }
    const std::vector<std::string> wanted = names;
    for (size_t i = 0; i < names.size(); i++) {
        if (std::ranges::count(wanted, wanted[i]) > 1 && !wanted[i].empty()) {
            const BackendConfig &backend = config.backends[i];
            names[i] = fmt::format("{}:{}", backend.hostname, backend.port);
        }
    }
    const std::vector<std::string> renamed = names;
    for (size_t i = 0; i < names.size(); i++) {
        if (std::ranges::count(renamed, renamed[i]) > 1 && !renamed[i].empty()) {
            names[i] += "-" + to_text(config.backends[i].id);
        }
    }
    return names;
}

ClusterMember read_member(const ApiServer &api, NodeNumber id) {
    const int index = index_of_node(api.shared(), id);
    return index < 0 ? ClusterMember() : member_at(api, index, member_names(api.config()));
}

std::vector<ClusterMember> read_members(const ApiServer &api) {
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

std::string_view state_of(const ApiServer &api, const ClusterMember &member) {
    if (member.index >= 0 && has_running_operation(api, member, OperationKind::recovery)) {
        return "creating replica";
    }
    if (member.index >= 0 && has_running_operation(api, member, OperationKind::restart)) {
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

// ---- Health checks ----

namespace {

bool has_lag_below(const std::optional<uint64_t> &lag, const HttpRequest &request) {
    const auto text = request.parameter("lag");
    if (!text) {
        return true;
    }
    const auto max_lag = parse_bytes(*text);
    return max_lag && lag && *lag <= *max_lag;
}

bool serves_reads(const ClusterMember &member, const HttpRequest &request) {
    const auto state = request.parameter("replication_state");
    return member.is_replica() && member.is_balanced && !member.lags_site &&
           has_lag_below(member.replay_lag, request) && (!state || *state == replication_state_of(member));
}

// Whether the member has every tag that the query names as tag_NAME=VALUE.
bool has_tags(const ClusterMember &member, const HttpRequest &request) {
    constexpr std::string_view kPrefix = "tag_";
    for (const auto &[name, value] : request.parameters()) {
        if (!name.starts_with(kPrefix)) {
            continue;
        }
        const auto tag = std::ranges::find(member.tags.list(), name.substr(kPrefix.size()), &NodeTag::name);
        if (tag == member.tags.list().end() || tag->value_text() != value) {
            return false;
        }
    }
    return true;
}

} // namespace

std::optional<MemberCheck> check_named(std::string_view path) {
    const auto *const found = std::ranges::find(kMemberChecks, path, &std::pair<std::string_view, MemberCheck>::first);
    return found == std::end(kMemberChecks) ? std::nullopt : std::optional(found->second);
}

bool passes(MemberCheck check, const ClusterMember &member, const HttpRequest &request) {
    const auto reads = [&](SyncRole role) { return member.sync == role && serves_reads(member, request); };
    const bool leader_reads = member.is_leader && !member.lags_site;
    const auto if_tagged = [&](bool fits) { return fits && has_tags(member, request); };
    switch (check) {
    case MemberCheck::primary: return member.leads_writes();
    case MemberCheck::leader: return member.is_leader;
    case MemberCheck::standby_leader: return member.leads_standbys();
    case MemberCheck::replica: return if_tagged(serves_reads(member, request));
    case MemberCheck::read_only: return if_tagged(leader_reads || serves_reads(member, request));
    case MemberCheck::synchronous: return if_tagged(reads(SyncRole::sync));
    case MemberCheck::read_only_synchronous: return if_tagged(leader_reads || reads(SyncRole::sync));
    case MemberCheck::quorum: return if_tagged(reads(SyncRole::quorum));
    case MemberCheck::read_only_quorum: return if_tagged(leader_reads || reads(SyncRole::quorum));
    case MemberCheck::asynchronous: return if_tagged(reads(SyncRole::none));
    case MemberCheck::health: return if_tagged(member.snapshot.is_used());
    }
    return false;
}

bool is_ready(const ClusterMember &member, const HttpRequest &request) {
    const bool writes = request.parameter("mode") == "write";
    return member.is_leader ||
           (member.is_replica() && has_lag_below(writes ? member.receive_lag : member.replay_lag, request));
}

// ---- Status ----

namespace {

Json iso_time_or_null(int64_t wall_us) { return wall_us == 0 ? Json() : Json(iso_time(wall_us, ' ')); }

Json xlog_json(const ClusterMember &member) {
    if (!member.is_standby()) {
        return Json::object({{"location", member.position.flushed_lsn}});
    }
    return Json::object({{"received_location", std::max(member.position.received_lsn, member.position.lsn)},
                         {"replayed_location", member.position.lsn},
                         {"replayed_timestamp", iso_time_or_null(member.details.replayed_commit_us)},
                         {"paused", member.details.replay_paused}});
}

Json replication_json(const NodeDetails &details) {
    Json list = Json::array();
    for (uint32_t i = 0; i < details.receivers; i++) {
        const WalReceiver &receiver = details.receiver[i];
        list.add(Json::object({{"usename", text_or_null(receiver.user.view())},
                               {"application_name", text_or_null(receiver.application_name.view())},
                               {"client_addr", text_or_null(receiver.address.view())},
                               {"state", text_or_null(receiver.state.view())},
                               {"sync_state", text_or_null(receiver.sync_state.view())},
                               {"sync_priority", receiver.sync_priority}}));
    }
    return list;
}

// Adds the fields that are known only for a running server.
void add_server(Json &status, const ClusterMember &member) {
    status.set("server_version", member.seen.server_version);
    if (member.details.postmaster_start_us != 0) {
        status.set("postmaster_start_time", iso_time_or_null(member.details.postmaster_start_us));
    }
    if (member.position.lsn != 0) {
        status.set("xlog", xlog_json(member));
    }
    if (member.seen.timeline != 0) {
        status.set("timeline", member.seen.timeline);
    }
    if (const std::string_view state = replication_state_of(member); !state.empty()) {
        status.set("replication_state", state);
    }
    if (member.details.receivers > 0) {
        status.set("replication", replication_json(member.details));
    }
    if (member.details.pending_restart) {
        status.set("pending_restart", true);
    }
    if (member.is_standby() && member.sync != SyncRole::none) {
        status.set(member.sync == SyncRole::quorum ? "quorum_standby" : "sync_standby", true);
    }
}

std::optional<Schedule> first_of(const SharedState &shared, OperationKind kind, int node) {
    for (const Schedule &schedule : shared.schedules()) {
        if (schedule.kind == kind && (node < 0 || schedule.node == node)) {
            return schedule;
        }
    }
    return std::nullopt;
}

} // namespace

std::optional<Schedule> scheduled_switchover(const SharedState &shared) {
    return first_of(shared, OperationKind::switchover, -1);
}

std::optional<Schedule> scheduled_restart(const SharedState &shared, int node) {
    return node < 0 ? std::nullopt : first_of(shared, OperationKind::restart, node);
}

Json restart_json(const Schedule &schedule) {
    Json json = Json::object({{"schedule", iso_time(schedule.at_us)}});
    if (schedule.conditions.pending != 0) {
        json.set("restart_pending", true);
    }
    if (schedule.conditions.role != NodeRole::unknown) {
        json.set("role", schedule.conditions.role == NodeRole::primary ? "master" : "replica");
    }
    if (schedule.conditions.older_than != 0) {
        json.set("postgres_version", version_name(schedule.conditions.older_than));
    }
    if (schedule.seconds != 0) {
        json.set("timeout", schedule.seconds);
    }
    return json;
}

std::string iso_time(int64_t wall_us, char separator) {
    std::string text = utc_time(wall_us, wall_us % 1000000 != 0 ? 6 : 0);
    text.pop_back(); // remove the final Z
    text[text.find('T')] = separator;
    return text + "+00:00";
}

Json status_json(const ApiServer &api, const ClusterMember &member) {
    const SharedState &shared = api.shared();
    Json status = Json::object({{"state", state_of(api, member)},
                                {"role", !member.is_running()      ? "uninitialized"
                                         : member.leads_standbys() ? "standby_leader"
                                         : member.is_standby()     ? "replica"
                                                                   : "master"},
                                {"cluster_unlocked", shared.primary_node() < 0},
                                {"dcs_last_seen", member.seen.last_check_us / 1000000},
                                {"patroni", Json::object({{"version", kPatroniVersion},
                                                          {"scope", api.config().rest_api_patroni_scope},
                                                          {"name", member.name},
                                                          {"pgbalancer", PGBALANCER_VERSION}})}});
    if (member.is_running()) {
        add_server(status, member);
    }
    if (member.seen.system_identifier != 0) {
        status.set("database_system_identifier", std::to_string(member.seen.system_identifier));
    }
    if (const auto schedule = scheduled_restart(shared, member.index)) {
        status.set("scheduled_restart", restart_json(*schedule));
    }
    if (!member.tags.list().empty()) {
        status.set("tags", tags_json(api.config(), member.index));
    }
    if (shared.in_maintenance()) {
        status.set("pause", true);
    }
    return status;
}

} // namespace pgbalancer
