// patroni_face.h: Patroni's REST API, at rest_api_patroni_port and the ports after it, for load balancers, probes,
// tools and scripts that were made for it. doc/REST_API.md says where it differs.
//
// Patroni runs beside one server and speaks of it. Here server N has a port of its own, or the path begins with
// /nodes/NAME.
#pragma once

#include "restapi/core/face.h"
#include "restapi/core/face_ports.h"

#include <string>
#include <vector>

namespace pgbalancer {

const Face &patroni_face();

// One for each node there is now, and the first one in any case.
std::vector<FacePorts::Wanted> patroni_ports(const Api &api);

// Where the caller finds that node's API, by the name that he has used for this machine.
std::string patroni_url(const Api &api, const ApiCall &call, int id);

} // namespace pgbalancer
