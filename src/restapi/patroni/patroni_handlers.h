// patroni_handlers.h: the handlers of the route table in patroni_face.cpp, grouped by source file.
#pragma once

#include "restapi/core/api_call.h"

namespace pgbalancer {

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
