// helios_handlers.h: the handlers of the route table in helios_face.cpp, grouped by source file.
#pragma once

#include "restapi/core/api_call.h"

namespace pgbalancer {

// helios_health.cpp
Reply get_helios_health(Api &api, ApiCall &call);
Reply get_helios_ready(Api &api, ApiCall &call);
Reply get_helios_live(Api &api, ApiCall &call);

// helios_nodes.cpp
Reply get_helios_nodes(Api &api, ApiCall &call);
Reply get_helios_node(Api &api, ApiCall &call);
Reply post_helios_enable(Api &api, ApiCall &call);
Reply post_helios_disable(Api &api, ApiCall &call);

// helios_status.cpp
Reply get_helios_config(Api &api, ApiCall &call);
Reply get_helios_metrics(Api &api, ApiCall &call);
Reply get_helios_prometheus(Api &api, ApiCall &call);
Reply get_helios_sessions(Api &api, ApiCall &call);
Reply get_helios_pools(Api &api, ApiCall &call);
Reply get_helios_version(Api &api, ApiCall &call);

// helios_sql.cpp
Reply post_helios_sql(Api &api, ApiCall &call);

} // namespace pgbalancer
