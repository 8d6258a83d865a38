#include "failover/command_environment.h"

#include "pgclient/conninfo.h"

#include <algorithm>

namespace pgbalancer {

namespace {

std::string text_unless_zero(uint64_t number) { return number == 0 ? "" : std::to_string(number); }

// The port by which the other servers reach the server.
int port_for_servers(const BackendConfig &server) {
    return server.replication_port != 0 ? server.replication_port : server.port;
}

void add_node_variables(Environment &variables, const CommandSubject &subject) {
    const BackendConfig *node = subject.node;
    const bool known = node != nullptr;
    const int listen_port = known && subject.listen_port == 0 ? port_for_servers(*node) : subject.listen_port;
    variables.insert(variables.end(), {{"PGBALANCER_NODE_NUMBER", known ? std::to_string(node->id) : ""},
                                       {"PGBALANCER_NODE_NAME", known ? node->application_name : ""},
                                       {"PGBALANCER_NODE_HOST", known ? node->hostname : ""},
                                       {"PGBALANCER_NODE_PORT", known ? std::to_string(node->port) : ""},
                                       {"PGBALANCER_NODE_LISTEN_PORT", known ? std::to_string(listen_port) : ""},
                                       {"PGBALANCER_NODE_DIRECTORY", known ? node->data_directory : ""}});
}

void add_primary_variables(Environment &variables, const BackendConfig *primary) {
    const bool known = primary != nullptr;
    std::string host;
    if (known) {
        host = primary->replication_hostname.empty() ? primary->hostname : primary->replication_hostname;
    }
    variables.insert(variables.end(),
                     {{"PGBALANCER_PRIMARY_NUMBER", known ? std::to_string(primary->id) : ""},
                      {"PGBALANCER_PRIMARY_HOST", host},
                      {"PGBALANCER_PRIMARY_PORT", known ? std::to_string(port_for_servers(*primary)) : ""},
                      {"PGBALANCER_PRIMARY_DIRECTORY", known ? primary->data_directory : ""}});
}

} // namespace

Environment command_environment(const Config &config, const CommandSubject &subject) {
    const ServerLogin admin = admin_login(config);
    Environment variables = {{"PGUSER", admin.user},
                             {"PGPASSWORD", admin.password},
                             {"PGDATABASE", admin.database},
                             {"PGBALANCER_SYSTEM_IDENTIFIER", text_unless_zero(subject.system_identifier)},
                             {"PGBALANCER_REPLICATION_USER", config.replication_user},
                             {"PGBALANCER_REPLICATION_PASSWORD", config.replication_password},
                             {"PGBALANCER_STANDBY_CONNINFO", subject.standby_conninfo}};
    add_node_variables(variables, subject);
    add_primary_variables(variables, subject.primary);
    variables.emplace_back("PGBALANCER_NODE_DIVERGED", subject.diverged ? "on" : "");
    variables.emplace_back("PGBALANCER_FORCE", subject.force ? "on" : "");
    return variables;
}

bool names_server_command(const std::string &command) { return command.find("pgbalancer-server") != std::string::npos; }

bool may_lend_login(const Config &config, const std::string &conninfo) {
    const auto options = options_in(conninfo);
    if (!options || options->empty()) {
        return false;
    }
    const auto value_of_option = [&](const char *keyword) {
        const auto option = std::ranges::find(*options, keyword, &ConninfoOption::keyword);
        return option == options->end() ? std::string() : option->value;
    };
    return value_of_option("password").empty() || value_of_option("user") != admin_login(config).user;
}

} // namespace pgbalancer
