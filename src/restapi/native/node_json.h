// node_json.h: the JSON form of a node that all responses use, and the lookup of a node named in a path.
#pragma once

#include "common/json.h"
#include "restapi/core/cluster_view.h"
#include "restapi/core/values.h"
#include "restapi/http/http_message.h"

#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class Api;

Json node_json(Api &api, const NodeReport &node);

// Returns the index of the node whose number (N of backend_*N) is `name`, or nullopt if there is none.
std::optional<int> find_node(const SharedState &shared, std::string_view name);
HttpResponse unknown_node(std::string_view name);

} // namespace pgbalancer
