// watchdog_checks.cpp: checks that the watchdog parameters fit together.
#include "config/config_checks.h"

#include "common/network.h"
#include "common/text.h"
#include "config/config_reader.h"
#include "config/parameters.h"

#include <algorithm>

namespace pgbalancer {

namespace {

const PeerConfig *this_peer(const ConfigCheck &check) {
    const PeerConfig *peer = check.config.own_peer();
    return peer == nullptr || peer->hostname.empty() ? nullptr : peer;
}

void check_peers_without_hostname(const ConfigCheck &check) {
    for (const PeerConfig &peer : check.config.peers) {
        const std::string hostname = numbered_name(kPeerHostname, peer.id);
        for (const Parameter &row : parameter_table()) {
            const std::string name = numbered_name(row.name, peer.id);
            if (row.numbered() == Numbered::peer && check.origins.contains(name) && !check.origins.contains(hostname) &&
                check.complete) {
                check.error(name, "{} is set but {} is not", name, hostname);
            }
        }
    }
}

void check_own_number(const ConfigCheck &check) {
    const Config &config = check.config;
    const int number = config.pgbalancer_node_id;
    if (!check.complete || this_peer(check) != nullptr) {
        return;
    }
    if (std::ranges::all_of(config.peers, [](const PeerConfig &peer) { return peer.hostname.empty(); })) {
        check.error(
            "use_watchdog",
            "use_watchdog needs the list of pgbalancers, including this one: set hostname0, hostname1 and so on");
    } else if (number < 0) {
        check.error("use_watchdog", "could not determine which hostnameN is this machine: write the number into \"{}\"",
                    own_number_path(config));
    } else if (check.is_missing(numbered_name(kPeerHostname, number), "")) {
        check.error("pgbalancer_node_id", "this machine is pgbalancer {}, but there is no hostname{}", number, number);
    }
}

// Warns if this machine has another peer's address, for example because the number was copied from that machine.
void check_own_address(const ConfigCheck &check) {
    const auto is_local = [](const PeerConfig &peer) {
        return is_own_address(peer.hostname) || is_own_name(peer.hostname);
    };
    const auto other = std::ranges::find_if(check.config.peers, is_local);
    if (this_peer(check) != nullptr && other != check.config.peers.end() && !is_local(*this_peer(check))) {
        check.warning("pgbalancer_node_id",
                      "this machine is pgbalancer {} ({}), but it has the address of pgbalancer {} ({}): check "
                      "pgbalancer_node_id",
                      this_peer(check)->id, this_peer(check)->hostname, other->id, other->hostname);
    }
}

void check_peers(const ConfigCheck &check) {
    const Config &config = check.config;
    for (const PeerConfig &peer : config.peers) {
        const auto same = std::ranges::find_if(config.peers, [&peer](const PeerConfig &other) {
            return equals_ignoring_case(other.hostname, peer.hostname) && other.wd_port == peer.wd_port;
        });
        if (!peer.hostname.empty() && same->id != peer.id) {
            check.problems.error(std::max(check.line_of(numbered_name(kPeerHostname, peer.id)),
                                          check.line_of(numbered_name("wd_port", peer.id))),
                                 "pgbalancers {} and {} have the same host name and wd_port", same->id, peer.id);
        }
    }
    check_own_address(check);
    if (this_peer(check) != nullptr && !this_peer(check)->witness && this_peer(check)->pgbalancer_port != config.port) {
        const std::string name = numbered_name("pgbalancer_port", this_peer(check)->id);
        check.warning(name, "{} is {}, but this pgbalancer serves clients on port {}", name,
                      this_peer(check)->pgbalancer_port, config.port);
    }
}

// Warns about a node with a local address, which means a different server on each machine.
void check_servers(const ConfigCheck &check) {
    if (std::ranges::all_of(check.config.peers, is_local_host, &PeerConfig::hostname)) {
        return;
    }
    for (const BackendConfig &backend : check.config.backends) {
        const std::string name = numbered_name(kBackendHostname, backend.id);
        if (!backend.hostname.empty() && is_local_host(backend.hostname)) {
            check.warning(name,
                          "{} is a local address, so it means a different server on each machine: use an address that "
                          "all pgbalancers can reach",
                          name);
        }
    }
}

void check_majority(const ConfigCheck &check) {
    const auto count =
        std::ranges::count_if(check.config.peers, [](const PeerConfig &p) { return !p.hostname.empty(); });
    if (count > 0 && count % 2 == 0) {
        check.warning(
            "use_watchdog",
            "with {} pgbalancers, the loss of {} leaves no majority, and stops writes: add another pgbalancer or "
            "a witness (wd_witnessN)",
            count, count / 2);
    }
    if (!check.config.failover_when_quorum_exists) {
        check.warning("failover_when_quorum_exists",
                      "failover_when_quorum_exists = off has no effect: a minority never promotes a standby");
    }
}

void check_credentials(const ConfigCheck &check) {
    const Config &config = check.config;
    if (!config.wd_ssl) {
        if (check.is_missing("wd_authkey", config.wd_authkey)) {
            check.error("use_watchdog", "use_watchdog needs wd_authkey (the same on all machines) or wd_ssl");
        }
        check_secret(check, "wd_authkey", config.wd_authkey);
    }
    check_secret(check, "wd_former_authkey", config.wd_former_authkey);
    const std::pair<std::string_view, const std::string &> files[] = {{"wd_ssl_cert", config.wd_ssl_cert},
                                                                      {"wd_ssl_key", config.wd_ssl_key},
                                                                      {"wd_ssl_ca_cert", config.wd_ssl_ca_cert}};
    for (const auto &[name, file] : files) {
        if (config.wd_ssl && check.is_missing(name, file)) {
            check.error("wd_ssl", "wd_ssl is on but {} is not set", name);
        } else if (!config.wd_ssl && !file.empty()) {
            check.warning(name, "{} is not used unless wd_ssl is on", name);
        }
    }
}

void check_virtual_address(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.if_up_cmd.empty() != config.if_down_cmd.empty()) {
        check.error(config.if_up_cmd.empty() ? "if_down_cmd" : "if_up_cmd",
                    "if_up_cmd and if_down_cmd must be set together");
    }
    if (config.delegate_ip.empty()) {
        return;
    }
    for (const PeerConfig &peer : config.peers) {
        if (peer.hostname == config.delegate_ip) {
            check.error("delegate_ip", "delegate_ip moves between machines, so it must differ from {}",
                        numbered_name(kPeerHostname, peer.id));
        }
    }
    const bool is_ipv6 = config.delegate_ip.contains(':');
    const bool listens = std::ranges::any_of(config.listen_addresses, [&](const std::string &address) {
        return address == "*" || address == (is_ipv6 ? "::" : "0.0.0.0") || address == config.delegate_ip;
    });
    if (!listens && this_peer(check) != nullptr && !this_peer(check)->witness) {
        check.problems.warning(std::max(check.line_of("delegate_ip"), check.line_of("listen_addresses")),
                               "no client can connect to delegate_ip: listen_addresses is not '*'");
    }
}

} // namespace

void check_watchdog(const ConfigCheck &check) {
    check_peers_without_hostname(check);
    if (!check.config.use_watchdog) {
        if (!check.config.delegate_ip.empty()) {
            check.warning("delegate_ip", "delegate_ip is not used unless use_watchdog is on");
        }
        return;
    }
    check_own_number(check);
    check_peers(check);
    check_servers(check);
    check_majority(check);
    check_credentials(check);
    check_virtual_address(check);
}

void check_secret(const ConfigCheck &check, std::string_view name, std::string_view secret) {
    constexpr size_t kMinBytes = 16;
    constexpr size_t kGoodBytes = 32;
    if (!secret.empty() && secret.size() < kMinBytes) {
        check.error(name, "{} is shorter than {} bytes", name, kMinBytes);
    } else if (!secret.empty() && secret.size() < kGoodBytes) {
        check.warning(name, "{} is shorter than {} bytes, which is weak for HMAC-SHA256", name, kGoodBytes);
    }
}

} // namespace pgbalancer
