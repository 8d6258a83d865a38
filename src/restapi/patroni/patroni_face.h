// patroni_face.h: Patroni's REST API, at rest_api_patroni_port and the ports after it, for load balancers, probes,
// tools and scripts that were made for Patroni. doc/REST_API.md lists the differences.
//
// Each Patroni answers for the one server it runs beside. In pgbalancer, a request selects node N by that node's own
// port, or by a path that begins with /nodes/NAME.
#pragma once

#include "restapi/core/face.h"
#include "restapi/core/face_ports.h"

#include <string>
#include <vector>

namespace pgbalancer {

const Face &patroni_face();

// Returns one port for each current node. The port of node 0 is included even if that node does not exist.
std::vector<FacePorts::Wanted> patroni_ports(const Api &api);

// Returns the base URL of that node's Patroni API, with the host name that the caller used.
std::string patroni_url(const Api &api, const ApiCall &call, int id);

} // namespace pgbalancer
