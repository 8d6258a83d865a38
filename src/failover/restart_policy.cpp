#include "failover/restart_policy.h"

#include "pgclient/server_version.h"
#include "shm/names.h"

namespace pgbalancer {

std::string unmet_condition(const RestartConditions &conditions, const RestartFacts &server) {
    if (conditions.role != NodeRole::unknown && conditions.role != server.role) {
        return "the node is not a " + std::string(name_of(conditions.role));
    }
    if (conditions.older_than != 0 && server.version >= conditions.older_than) {
        return "the node's PostgreSQL " + version_name(server.version) + " is not older than " +
               version_name(conditions.older_than);
    }
    return conditions.pending != 0 && !server.pending ? "no parameter change is waiting for a restart" : "";
}

std::string conditions_text(const RestartConditions &conditions) {
    std::string text = conditions.pending != 0 ? ", a restart is pending" : "";
    text += conditions.role != NodeRole::unknown ? ", the node is a " + std::string(name_of(conditions.role)) : "";
    text += conditions.older_than != 0 ? ", PostgreSQL is older than " + version_name(conditions.older_than) : "";
    return text.empty() ? "-" : text.substr(2);
}

} // namespace pgbalancer
