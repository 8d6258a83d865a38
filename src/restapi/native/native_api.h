// native_api.h: pgbalancer's own API, at rest_api_port.
#pragma once

#include "common/json.h"
#include "restapi/core/reports.h"
#include "restapi/core/route.h"
#include "restapi/core/supervisor_requests.h"
#include "restapi/http/http_message.h"

#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

const Face &native_face();

// PART
// the handlers of the route table in native_face.cpp, grouped by source file. Each handler reads shared
// memory and answers at once, or asks the supervisor and answers later.

// health_handlers.cpp
Reply get_health(Api &api, ApiCall &call);
Reply get_health_live(Api &api, ApiCall &call);
Reply get_health_ready(Api &api, ApiCall &call);
Reply get_health_primary(Api &api, ApiCall &call);
Reply get_health_replica(Api &api, ApiCall &call);
Reply get_health_read_only(Api &api, ApiCall &call);
Reply get_health_stats(Api &api, ApiCall &call);

// status_handlers.cpp
Reply get_status(Api &api, ApiCall &call);

// watchdog_handlers.cpp
Reply get_watchdog(Api &api, ApiCall &call);
Reply post_watchdog_transfer(Api &api, ApiCall &call);
Reply post_watchdog_remove(Api &api, ApiCall &call);

// node_handlers.cpp
Reply get_nodes(Api &api, ApiCall &call);
Reply get_node(Api &api, ApiCall &call);

// node_change_handlers.cpp
Reply post_node_weight(Api &api, ApiCall &call);
Reply post_node_detach(Api &api, ApiCall &call);
Reply post_node_attach(Api &api, ApiCall &call);
Reply post_node_promote(Api &api, ApiCall &call);
Reply post_node_recovery(Api &api, ApiCall &call);
Reply post_node_restart(Api &api, ApiCall &call);
Reply post_failover_promote(Api &api, ApiCall &call);

// schedule_handlers.cpp
Reply get_schedules(Api &api, ApiCall &call);
Reply delete_schedule(Api &api, ApiCall &call);

// control_handlers.cpp
Reply post_reload(Api &api, ApiCall &call);
Reply post_logrotate(Api &api, ApiCall &call);
Reply post_stop(Api &api, ApiCall &call);
Reply post_pause(Api &api, ApiCall &call);
Reply get_maintenance(Api &api, ApiCall &call);
Reply post_maintenance(Api &api, ApiCall &call);
Reply post_resume(Api &api, ApiCall &call);

// pool_handlers.cpp
Reply get_pool_processes(Api &api, ApiCall &call);
Reply get_pool_stats(Api &api, ApiCall &call);
Reply post_pool_reconnect(Api &api, ApiCall &call);

// routing_handlers.cpp
Reply get_routing_tables(Api &api, ApiCall &call);

// forecast_handlers.cpp
Reply get_failover_forecast(Api &api, ApiCall &call);

// failover_handlers.cpp
Reply get_failover_history(Api &api, ApiCall &call);
Reply get_operation(Api &api, ApiCall &call);

// config_handlers.cpp
Reply get_config(Api &api, ApiCall &call);
Reply patch_config(Api &api, ApiCall &call);

// metrics_handlers.cpp
Reply get_metrics(Api &api, ApiCall &call);

// event_handlers.cpp
Reply get_events(Api &api, ApiCall &call);

// auth_handlers.cpp
Reply post_login(Api &api, ApiCall &call);
Reply get_keys(Api &api, ApiCall &call);
Reply post_key(Api &api, ApiCall &call);
Reply delete_key(Api &api, ApiCall &call);

// user_handlers.cpp
Reply get_users(Api &api, ApiCall &call);
Reply post_user(Api &api, ApiCall &call);
Reply post_user_password(Api &api, ApiCall &call);
Reply delete_user(Api &api, ApiCall &call);

// openapi.cpp
Reply get_openapi(Api &api, ApiCall &call);

// PART
// the standard success response, which carries the supervisor's message.

inline Reply done_reply(ApiCall &, const AnswerBody &answer) {
    return json_response(Json::object({{"status", "success"}, {"message", text_of(answer)}}));
}

// PART
// the JSON form of a node that all responses use, and the lookup of a node named in a path.

class Api;

Json node_json(Api &api, const NodeReport &node);

// Returns the index of the node whose number (N of backend_*N) is `name`, or nullopt if there is none.
std::optional<int> find_node(const SharedState &shared, std::string_view name);
HttpResponse unknown_node(std::string_view name);

// PART
// the OpenAPI 3.1 description of the API: paths from the route table, schemas from
// static/openapi-schemas.json.

Json describe_api();

// PART
// the files of src/restapi/static, compiled into the program. scripts/embed-files generates the table.

struct StaticFile {
    std::string_view name; // without the directory
    std::string_view content;
};

std::span<const StaticFile> static_files();
// Returns null if there is no such file.
const StaticFile *find_static_file(std::string_view name);

// PART
// the handlers that serve the dashboard's files.

Reply get_dashboard(Api &api, ApiCall &call);
Reply get_dashboard_file(Api &api, ApiCall &call);

} // namespace pgbalancer
