// parameter_requests.h: API calls that change or list PostgreSQL's parameters, or reload a server. The supervisor has a
// process of its own do the work (failover/parameter_task.h). Nothing blocks.
#pragma once

#include "common/json.h"
#include "restapi/core/route.h"

#include <cstdint>
#include <functional>
#include <map>
#include <string>

namespace pgbalancer {

struct ParameterOutcome {
    int status = 200; // else the HTTP status that suits the first refusal, or the failure of the whole request
    std::map<std::string, std::string> refused = {}; // the reason for each name that was not stored
    std::string message = {};                        // one line for people
    Json parameters = Json::array();                 // each server's values; see the schema ServerParameter
};
using OnParameterOutcome = std::function<Reply(ApiCall &call, const ParameterOutcome &outcome)>;

enum class OnRefusal : uint8_t { change_nothing, change_the_rest };

// These functions call `handler` with every outcome, perhaps before they return. Only a supervisor that is busy or does
// not answer in time gives an error response instead.

// `values` is an object of strings, numbers and booleans; null resets a parameter. The outcome comes when the values
// are stored and agreed, and the running servers have them.
Reply change_server_parameters(ApiServer &api, ApiCall &call, const Json &values, OnRefusal on_refusal,
                               OnParameterOutcome handler);
// Lists the parameter `name`, or if that is empty, those that are stored, differ or wait for a restart.
Reply list_server_parameters(ApiServer &api, ApiCall &call, const std::string &name, OnParameterOutcome handler);
// Makes one server read its configuration files. `node` is an index in the node table.
Reply reload_postgresql(ApiServer &api, ApiCall &call, int node, OnParameterOutcome handler);

} // namespace pgbalancer
