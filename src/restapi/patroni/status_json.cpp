#include "restapi/patroni/status_json.h"

#include "common/timestamp.h"
#include "config.h"
#include "restapi/core/api.h"
#include "restapi/core/values.h"
#include "restapi/patroni/patroni_schedules.h"

namespace pgbalancer {

namespace {

Json known_time(int64_t wall_us) { return wall_us == 0 ? Json() : Json(iso_time(wall_us, ' ')); }

Json xlog_json(const ClusterMember &member) {
    if (!member.is_standby()) {
        return Json::object({{"location", member.position.flushed_lsn}});
    }
    return Json::object({{"received_location", std::max(member.position.received_lsn, member.position.lsn)},
                         {"replayed_location", member.position.lsn},
                         {"replayed_timestamp", known_time(member.details.replayed_commit_us)},
                         {"paused", member.details.replay_paused}});
}

Json replication_json(const NodeDetails &details) {
    const auto shown = [](std::string_view text) { return text.empty() ? Json() : Json(text); };
    Json list = Json::array();
    for (uint32_t i = 0; i < details.receivers; i++) {
        const WalReceiver &receiver = details.receiver[i];
        list.add(Json::object({{"usename", shown(receiver.user.view())},
                               {"application_name", shown(receiver.application_name.view())},
                               {"client_addr", shown(receiver.address.view())},
                               {"state", shown(receiver.state.view())},
                               {"sync_state", shown(receiver.sync_state.view())},
                               {"sync_priority", receiver.sync_priority}}));
    }
    return list;
}

// Adds the fields that are known only for a running server.
void add_server(Json &status, const ClusterMember &member) {
    status.set("server_version", member.seen.server_version);
    if (member.details.postmaster_start_us != 0) {
        status.set("postmaster_start_time", known_time(member.details.postmaster_start_us));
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

} // namespace

std::string iso_time(int64_t wall_us, char separator) {
    std::string text = utc_time(wall_us, wall_us % 1000000 != 0 ? 6 : 0);
    text.pop_back(); // remove the final Z
    text[text.find('T')] = separator;
    return text + "+00:00";
}

Json status_json(const Api &api, const ClusterMember &member) {
    const SharedState &shared = api.shared();
    Json status = Json::object({{"state", state_of(api, member)},
                                {"role", !member.is_running()  ? "uninitialized"
                                         : member.is_standby() ? "replica"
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
