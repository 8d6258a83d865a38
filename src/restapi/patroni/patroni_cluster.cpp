// Handlers of the Patroni face for the whole cluster: its members and its timeline history.
#include "restapi/patroni/patroni_handlers.h"

#include "pgclient/lsn_text.h"
#include "restapi/core/api.h"
#include "restapi/core/values.h"
#include "restapi/http/responses.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_face.h"
#include "restapi/patroni/patroni_schedules.h"
#include "restapi/patroni/status_json.h"

#include <algorithm>
#include <vector>

namespace pgbalancer {

namespace {

std::string_view role_of(const ClusterMember &member) {
    if (member.leads) {
        return "leader";
    }
    switch (member.is_standby() ? member.sync : SyncRole::none) {
    case SyncRole::sync: return "sync_standby";
    case SyncRole::quorum: return "quorum_standby";
    case SyncRole::none: break;
    }
    return "replica";
}

// Sets a lag and a WAL position in `json`. An unknown value is written as "unknown".
void add_lag(Json &json, const char *lag_name, const char *lsn_name, const std::optional<uint64_t> &lag, uint64_t lsn) {
    json.set(lag_name, lag ? Json(*lag) : Json("unknown"));
    json.set(lsn_name, lsn != 0 ? Json(lsn_text(lsn)) : Json("unknown"));
}

Json member_json(const Api &api, const ApiCall &call, const ClusterMember &member) {
    Json json = Json::object({{"name", member.name},
                              {"role", role_of(member)},
                              {"state", state_of(api, member)},
                              {"api_url", patroni_url(api, call, member.snapshot.id) + "/patroni"},
                              {"host", member.snapshot.hostname.view()},
                              {"port", member.snapshot.port}});
    if (member.seen.timeline != 0) {
        json.set("timeline", member.seen.timeline);
    }
    if (member.details.pending_restart) {
        json.set("pending_restart", true);
    }
    if (const auto schedule = scheduled_restart(api.shared(), member.index)) {
        Json restart = restart_json(*schedule);
        if (member.details.postmaster_start_us != 0) {
            restart.set("postmaster_start_time", iso_time(member.details.postmaster_start_us, ' '));
        }
        json.set("scheduled_restart", std::move(restart));
    }
    if (!member.tags.list().empty()) {
        json.set("tags", tags_json(api.config(), member.index));
    }
    if (!member.leads) {
        const NodePosition &position = member.position;
        const uint64_t received = std::max(position.lsn, position.received_lsn);
        add_lag(json, "lag", "lsn", member.replay_lag, position.lsn);
        add_lag(json, "replay_lag", "replay_lsn", member.replay_lag, position.lsn);
        add_lag(json, "receive_lag", "receive_lsn", member.receive_lag, received);
    }
    return json;
}

struct PastSuccession {
    int64_t time_us;
    int node;
};

// Returns the changes of the primary in the event history. Finding the first primary does not count as a change.
std::vector<PastSuccession> read_successions(const Api &api) {
    std::vector<PastSuccession> found;
    int primary = -1;
    api.shared().for_each_event([&](const Event &event) {
        const bool operation = event.type == EventType::failover || event.type == EventType::switchover;
        const bool tells = operation || event.type == EventType::primary_changed;
        if (!tells || event.node < 0 || event.node == primary) {
            return;
        }
        if (operation || primary >= 0) {
            found.push_back({event.time_us, event.node});
        }
        primary = event.node;
    });
    return found;
}

} // namespace

Reply get_patroni_cluster(Api &api, ApiCall &call) {
    const std::vector<ClusterMember> nodes = read_members(api);
    Json members = Json::array();
    for (const ClusterMember &member : nodes) {
        members.add(member_json(api, call, member));
    }
    Json cluster = Json::object({{"members", std::move(members)}, {"scope", api.config().rest_api_patroni_scope}});
    if (api.shared().in_maintenance()) {
        cluster.set("pause", true);
    }
    if (const auto schedule = scheduled_switchover(api.shared())) {
        cluster.set("scheduled_switchover", switchover_json(*schedule, nodes));
    }
    return json_response(cluster);
}

// Lists [timeline, position, reason, time, member]: how each timeline ended, and when and where the next one began.
Reply get_patroni_history(Api &api, ApiCall &) {
    TimelineHistory history;
    (void)api.shared().read_timelines(history);
    const std::vector<ClusterMember> members = read_members(api);
    Json lines = Json::array();
    // Match each change of the primary to at most one timeline. Servers report the time in whole seconds, so two
    // changes may share a time. That time belongs to a file that may be written after the change.
    constexpr int64_t kSoonUs = 60000000;
    constexpr int64_t kBeforeUs = 5000000;
    const std::vector<PastSuccession> successions = read_successions(api);
    auto next = successions.begin();
    for (uint32_t i = 0; i < history.count; i++) {
        const TimelineEnd &end = history.ends[i];
        Json line = Json::array();
        line.add(end.timeline).add(end.lsn).add(end.reason.view());
        if (end.time_us != 0) {
            line.add(iso_time(end.time_us));
            next = std::find_if(next, successions.end(),
                                [&end](const PastSuccession &s) { return s.time_us >= end.time_us - kBeforeUs; });
            if (next != successions.end() && next->time_us < end.time_us + kSoonUs) {
                const auto member = std::ranges::find(members, next->node, &ClusterMember::index);
                if (member != members.end()) {
                    line.add(member->name);
                }
                ++next;
            }
        }
        lines.add(std::move(line));
    }
    return json_response(lines);
}

// Patroni's failsafe mode is for times when the leader cannot be determined. pgbalancer does not need that mode.
Reply get_patroni_failsafe(Api &, ApiCall &call) {
    return call.face->refuse(502, "no_failsafe_mode", "failsafe_mode is not enabled");
}

} // namespace pgbalancer
