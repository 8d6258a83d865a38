// server_keys.h: the two keys of Patroni's dynamic configuration that change the servers: postgresql.parameters and
// standby_cluster. Pure.
#pragma once

#include "common/json.h"
#include "common/result.h"
#include "config/config.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

inline constexpr std::string_view kParametersKey = "postgresql.parameters";

// Returns the patch that makes both keys show the values in force. A value that matches keeps its notation. A parameter
// that pgbalancer has not set stays in the document.
Json server_keys_in_force(const Json &document, const Config &config);

// Returns the names in postgresql.parameters that pgbalancer has not set on the servers.
std::vector<std::string> parameters_not_in_force(const Json &document, const Config &config);

// Returns the values to set on the servers, with null for a reset. `document` is the result of `request`. Only a value
// that the request itself names is set, because earlier releases stored values without applying them.
Json parameter_changes(const Json &document, const Json &request, const Config &config);

// Returns the servers of the key standby_cluster, as pgbalancer's parameter of that name lists them. The text is empty
// if the key names no host.
Result<std::string> site_servers_in(const Json &document);
// Whether standby_cluster names the servers that this cluster follows, or none if it follows none.
bool names_followed_site(const Json &document, const Config &config);
// Returns the configuration line for standby_cluster.primary_slot_name, or an empty text if it does not change.
Result<std::string> site_slot_change(const Json &document, const Config &config);

} // namespace pgbalancer
