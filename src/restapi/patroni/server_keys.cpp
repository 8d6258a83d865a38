#include "restapi/patroni/server_keys.h"

#include "common/network.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "config/other_site.h"
#include "config/server_parameters.h"

#include <algorithm>
#include <fmt/format.h>
#include <set>

namespace pgbalancer {

namespace {

// Returns a value as a configuration file has it, or an empty text for null.
std::string setting_text(const Json &value) {
    if (value.boolean()) {
        return value.boolean() == true ? "on" : "off";
    }
    return value.string() ? std::string(*value.string()) : value.is_null() ? "" : value.dump();
}

ServerParameters parameters_in_force(const Config &config) {
    ServerParameters in_force = server_parameters(config);
    std::erase_if(in_force, [](const auto &entry) { return !entry.second; });
    return in_force;
}

Json parameters_patch(const Json &parameters, const Config &config) {
    const ServerParameters in_force = parameters_in_force(config);
    ServerParameters missing = in_force;
    Json patch = Json::object();
    for (const char *name : parameters.names()) {
        if (const auto found = in_force.find(lower_case(name)); found != in_force.end()) {
            missing.erase(found->first);
            if (found->second != setting_text(parameters.member(name))) {
                patch.set(name, found->second);
            }
        }
    }
    for (const auto &[name, value] : missing) {
        patch.set(name.c_str(), value);
    }
    return patch;
}

std::string slot_in(const Json &document) { return setting_text(document.at("standby_cluster.primary_slot_name")); }

// Like libpq, Patroni has one list of hosts, and either one port or a list of ports.
Json site_patch(const Json &document, const Config &config) {
    std::vector<std::string> hosts;
    std::vector<uint16_t> ports;
    for (const SiteServer &server : other_site(config)) {
        hosts.push_back(server.host);
        ports.push_back(server.port);
    }
    Json patch = Json::object();
    if (!names_followed_site(document, config)) {
        const bool has_one_port = std::set(ports.begin(), ports.end()).size() == 1;
        patch.set("host", fmt::format("{}", fmt::join(hosts, ",")))
            .set("port", has_one_port ? Json(ports[0]) : Json(fmt::format("{}", fmt::join(ports, ","))));
    }
    if (slot_in(document) != config.standby_cluster_slot) {
        patch.set("primary_slot_name", config.standby_cluster_slot.empty() ? Json() : config.standby_cluster_slot);
    }
    return patch;
}

} // namespace

Json server_keys_in_force(const Json &document, const Config &config) {
    Json patch = Json::object();
    if (const Json parameters = parameters_patch(document.at(kParametersKey), config); !parameters.names().empty()) {
        patch.set("postgresql", Json::object({{"parameters", parameters}}));
    }
    if (is_standby_cluster(config)) {
        patch.set("standby_cluster", site_patch(document, config));
    } else if (!names_followed_site(document, config)) {
        patch.set("standby_cluster", Json());
    }
    return patch;
}

std::vector<std::string> parameters_not_in_force(const Json &document, const Config &config) {
    const ServerParameters in_force = parameters_in_force(config);
    const Json parameters = document.at(kParametersKey);
    std::vector<std::string> names;
    for (const char *name : parameters.names()) {
        if (!in_force.contains(lower_case(name))) {
            names.emplace_back(name);
        }
    }
    return names;
}

Json parameter_changes(const Json &document, const Json &request, const Config &config) {
    const Json wanted = document.at(kParametersKey);
    const Json named = request.at(kParametersKey);
    ServerParameters removed = parameters_in_force(config);
    for (const char *name : wanted.names()) {
        removed.erase(lower_case(name));
    }
    Json changes = Json::object();
    for (const auto &entry : removed) {
        changes.set(entry.first.c_str(), Json());
    }
    const ServerParameters in_force = parameters_in_force(config);
    for (const char *name : named.names()) {
        const Json value = wanted.member(name);
        const std::string key = lower_case(name);
        if (value.is_null() ? in_force.contains(key) : value.string() != kMask) {
            changes.set(key.c_str(), value.is_null() ? Json() : value);
        }
    }
    return changes;
}

Result<std::string> site_servers_in(const Json &document) {
    const std::string host_list = setting_text(document.at("standby_cluster.host"));
    const std::string port_list = setting_text(document.at("standby_cluster.port"));
    const bool has_one_port = !port_list.contains(',');
    if (!has_one_port && std::ranges::count(host_list, ',') != std::ranges::count(port_list, ',')) {
        return Error{"the lists of hosts and ports differ in length"};
    }
    std::vector<std::string> servers;
    for (std::string_view hosts = host_list, ports = port_list; !hosts.empty();) {
        const std::string_view host = trimmed(take_until(hosts, ','));
        const std::string_view port_text = trimmed(has_one_port ? ports : take_until(ports, ','));
        const auto port = port_text.empty() ? SiteServer().port : parse_number<uint16_t>(port_text);
        if (!port) {
            return Error{"the port is not a valid port number"};
        }
        servers.push_back(host_and_port(host, *port));
    }
    std::string text = fmt::format("{}", fmt::join(servers, ","));
    const auto checked = parse_site_servers(text);
    return checked ? Result<std::string>(std::move(text)) : checked.error();
}

bool names_followed_site(const Json &document, const Config &config) {
    const auto text = site_servers_in(document);
    return text && *parse_site_servers(*text) == other_site(config);
}

Result<std::string> site_slot_change(const Json &document, const Config &config) {
    const std::string slot = slot_in(document);
    const auto servers = site_servers_in(document);
    if (!servers || servers->empty() || slot == config.standby_cluster_slot) {
        return std::string();
    }
    return configuration_line("standby_cluster_slot", slot.empty() ? std::nullopt : std::optional(slot));
}

} // namespace pgbalancer
