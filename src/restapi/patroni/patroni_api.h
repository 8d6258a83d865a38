// patroni_api.h: Patroni's REST API, at rest_api_patroni_port and the ports after it, for load balancers, probes,
// tools and scripts that were made for Patroni. doc/REST_API.md lists the differences.
//
// Each Patroni answers for the one server it runs beside. In pgbalancer, a request selects node N by that node's own
// port, or by a path that begins with /nodes/NAME.
#pragma once

#include "common/json.h"
#include "restapi/core/api_server.h"
#include "restapi/core/route.h"
#include "restapi/patroni/member.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

const Face &patroni_face();

// Returns one port for each current node. The port of node 0 is included even if that node does not exist.
std::vector<FacePorts::Wanted> patroni_ports(const Api &api);

// Returns the base URL of that node's Patroni API, with the host name that the caller used.
std::string patroni_url(const Api &api, const ApiCall &call, int id);

// PART
// helpers of the Patroni face: request bodies as Patroni's tools send them, and plain text responses.
// Pure.

// Responds as text/plain, so that a member name in the text is never interpreted as markup.
HttpResponse text_response(int status, std::string_view text);

// How long a request waits for an operation. This is long because operations always end, and a client can disconnect.
inline constexpr std::chrono::hours kLongestOperation{24};

// read_object() parses the body as a JSON object. It ignores Content-Type, because curl -d declares a form.
enum class BodyNeed : uint8_t { required, optional };
Result<Json, HttpResponse> read_object(const HttpRequest &request, BodyNeed need);

// Reads members of a request's JSON object. A missing or null member yields nullopt or false.
class BodyReader {
  public:
    explicit BodyReader(const Json &object) : object_(object) {}

    std::optional<std::string> text(const char *name);
    // Returns true for true, "on", 1 and the like, as Patroni does.
    bool flag(const char *name) const;
    // The error message if text() met a member that is neither a string nor an integer; otherwise empty.
    const std::string &problem() const { return problem_; }

  private:
    const Json &object_;
    std::string problem_;
};

// A parsed schedule time, or the HTTP status and message that reject it.
struct ScheduledTime {
    int64_t at_us = 0;
    int status = 0; // 0 if the time is valid
    std::string problem = {};
};
ScheduledTime read_schedule(std::string_view text, std::string_view action, int64_t now_us);

// Parses "90", "90s", "5min" or "1h" as whole seconds, from 1 second to 30 days. Returns nullopt otherwise.
std::optional<uint32_t> read_seconds(std::string_view text);

// PART
// shows and deletes scheduled switchovers and restarts in the format of Patroni's API.

std::optional<Schedule> scheduled_switchover(const SharedState &shared);
// `node` is an index in the node table.
std::optional<Schedule> scheduled_restart(const SharedState &shared, int node);

Json switchover_json(const Schedule &schedule, const std::vector<ClusterMember> &members);
Json restart_json(const Schedule &schedule);

// Deletes the schedule and responds with the text `deleted`. Without a schedule, responds 404 with the text `none`.
Reply delete_schedule(Api &api, ApiCall &call, const std::optional<Schedule> &schedule, std::string_view deleted,
                      std::string_view none);

// PART
// the handlers of the route table in patroni_face.cpp, grouped by source file.

// patroni_health.cpp
Reply get_patroni_check(Api &api, ApiCall &call);
Reply get_patroni_liveness(Api &api, ApiCall &call);
Reply get_patroni_readiness(Api &api, ApiCall &call);
Reply get_patroni_status(Api &api, ApiCall &call);
// patroni_metrics.cpp
Reply get_patroni_metrics(Api &api, ApiCall &call);
// patroni_cluster.cpp
Reply get_patroni_cluster(Api &api, ApiCall &call);
Reply get_patroni_history(Api &api, ApiCall &call);
Reply get_patroni_failsafe(Api &api, ApiCall &call);
// patroni_config.cpp
Reply get_patroni_config(Api &api, ApiCall &call);
Reply patch_patroni_config(Api &api, ApiCall &call);
Reply put_patroni_config(Api &api, ApiCall &call);
// patroni_switchover.cpp
Reply post_patroni_switchover(Api &api, ApiCall &call);
Reply delete_patroni_switchover(Api &api, ApiCall &call);
Reply post_patroni_failover(Api &api, ApiCall &call);
// patroni_server.cpp
Reply post_patroni_restart(Api &api, ApiCall &call);
Reply delete_patroni_restart(Api &api, ApiCall &call);
Reply post_patroni_reinitialize(Api &api, ApiCall &call);
Reply post_patroni_reload(Api &api, ApiCall &call);
Reply refuse_patroni_path(Api &api, ApiCall &call);

} // namespace pgbalancer
