#include "config/port_checks.h"

#include "common/words.h"

#include <algorithm>
#include <vector>

namespace pgbalancer {

namespace {

struct Claim {
    std::string_view parameter;
    int port;
    std::vector<std::string> addresses;
    int node = 0;  // the port is the parameter's value plus this node number
    int peer = -1; // the peer number in the parameter's name; -1 = none

    std::string full_name() const { return std::string(parameter) + (peer < 0 ? "" : std::to_string(peer)); }
    std::string name() const {
        return full_name() +
               (node == 0 ? "" : " + " + std::to_string(node) + " (of node " + std::to_string(node) + ")");
    }
};

bool is_ipv6(std::string_view address) { return address.find(':') != std::string_view::npos; }

bool is_numeric(std::string_view address) {
    return is_ipv6(address) || address.find_first_not_of("0123456789.") == std::string_view::npos;
}

// Returns true if listening on `one` certainly conflicts with `other`. Other host names may resolve to anything.
bool covers(std::string_view one, std::string_view other) {
    const bool loopback = one == "localhost" && (other == "127.0.0.1" || other == "::1");
    return one == "*" || same_word(one, other) || loopback ||
           (one == "0.0.0.0" && (other == "localhost" || (is_numeric(other) && !is_ipv6(other)))) ||
           (one == "::" && is_ipv6(other));
}

bool meet(const Claim &one, const Claim &other) {
    return one.port == other.port && std::ranges::any_of(one.addresses, [&](const std::string &address) {
               return std::ranges::any_of(other.addresses, [&](const std::string &another) {
                   return covers(address, another) || covers(another, address);
               });
           });
}

std::vector<Claim> claims_of(const Config &config) {
    std::vector<Claim> claims{{.parameter = "port", .port = config.port, .addresses = config.listen_addresses}};
    const auto add = [&](std::string_view parameter, int port, int node = 0) {
        claims.push_back(
            {.parameter = parameter, .port = port + node, .addresses = {config.rest_api_hostname}, .node = node});
    };
    if (const PeerConfig *own = config.use_watchdog ? config.own_peer() : nullptr) {
        const std::string address = is_numeric(own->hostname) ? own->hostname : "*";
        claims.push_back({.parameter = "wd_port", .port = own->wd_port, .addresses = {address}, .peer = own->id});
    }
    if (!config.enable_rest_api) {
        return claims;
    }
    add("rest_api_port", config.rest_api_port);
    if (config.rest_api_helios_port != 0) {
        add("rest_api_helios_port", config.rest_api_helios_port);
    }
    if (config.rest_api_patroni_port != 0) {
        add("rest_api_patroni_port", config.rest_api_patroni_port);
        for (const BackendConfig &backend : config.backends) {
            if (backend.id != 0 && !backend.hostname.empty()) {
                add("rest_api_patroni_port", config.rest_api_patroni_port, backend.id);
            }
        }
    }
    return claims;
}

} // namespace

void check_ports(const Config &config, const SettingPlaces &places, ProblemList &problems) {
    const auto place_of = [&](std::string_view name) {
        const auto found = places.find(name);
        return found == places.end() ? SettingPlace{.line = 0, .accepted = true} : found->second;
    };
    const std::vector<Claim> claims = claims_of(config);
    for (auto claim = claims.begin(); claim != claims.end(); ++claim) {
        const auto other = std::find_if(claims.begin(), claim, [&](const Claim &had) { return meet(had, *claim); });
        const SettingPlace mine = place_of(claim->full_name());
        if (other == claim || !mine.accepted || !place_of(other->full_name()).accepted) {
            continue;
        }
        const int line = std::max(mine.line, place_of(other->full_name()).line);
        const std::string what =
            other->name() + " and " + claim->name() + " are the same port, " + std::to_string(claim->port);
        // A discovered node must not make the whole configuration invalid.
        if (claim->node != 0 && !places.contains("backend_hostname" + std::to_string(claim->node))) {
            problems.warning(line, what);
        } else {
            problems.error(line, what);
        }
    }
}

} // namespace pgbalancer
