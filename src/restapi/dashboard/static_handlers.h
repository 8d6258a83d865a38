// static_handlers.h: the handlers that serve the dashboard's files.
#pragma once

#include "restapi/core/api_call.h"

namespace pgbalancer {

Reply get_dashboard(Api &api, ApiCall &call);
Reply get_dashboard_file(Api &api, ApiCall &call);

} // namespace pgbalancer
