#include "config/config_checks.h"

#include "common/own_machine.h"
#include "common/words.h"
#include "config/config_reader.h"
#include "config/parameters.h"

#include <algorithm>

namespace pgbalancer {

namespace {

class WatchdogCheck : SettingCheck {
  public:
    WatchdogCheck(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems)
        : SettingCheck(config, places, complete, problems) {}

    void run() const {
        check_unused();
        if (!config_.use_watchdog) {
            if (!config_.delegate_ip.empty()) {
                warn("delegate_ip", "delegate_ip is not used unless use_watchdog is on");
            }
            return;
        }
        check_own_number();
        check_peers();
        check_servers();
        check_majority();
        check_credentials();
        check_address();
    }

  private:
    void fail(std::string_view name, std::string message) const { problems_.error(line_of(name), std::move(message)); }
    void warn(std::string_view name, std::string message) const {
        problems_.warning(line_of(name), std::move(message));
    }
    static std::string name_of(std::string_view stem, const PeerConfig &peer) {
        return std::string(stem) + std::to_string(peer.id);
    }
    const PeerConfig *own() const {
        const PeerConfig *peer = config_.own_peer();
        return peer == nullptr || peer->hostname.empty() ? nullptr : peer;
    }

    void check_unused() const {
        for (const PeerConfig &peer : config_.peers) {
            const std::string hostname = name_of(kPeerHostname, peer);
            for (const Parameter &row : parameter_table()) {
                const std::string name = name_of(row.name, peer);
                if (row.numbered() == Numbered::peer && places_.contains(name) && !places_.contains(hostname) &&
                    complete_) {
                    fail(name, name + " is set but " + hostname + " is not");
                }
            }
        }
    }

    void check_own_number() const {
        const int number = config_.pgbalancer_node_id;
        if (!complete_ || own() != nullptr) {
            return;
        }
        if (std::ranges::all_of(config_.peers, [](const PeerConfig &peer) { return peer.hostname.empty(); })) {
            fail("use_watchdog",
                 "use_watchdog needs the list of pgbalancers, including this one: set hostname0, hostname1 and so on");
        } else if (number < 0) {
            fail("use_watchdog", "could not determine which hostnameN is this machine: write the number into \"" +
                                     own_number_path(config_) + "\"");
        } else if (is_missing("hostname" + std::to_string(number), "")) {
            fail("pgbalancer_node_id", "this machine is pgbalancer " + std::to_string(number) +
                                           ", but there is no hostname" + std::to_string(number));
        }
    }

    void check_peers() const {
        for (const PeerConfig &peer : config_.peers) {
            const auto same = std::ranges::find_if(config_.peers, [&peer](const PeerConfig &other) {
                return same_word(other.hostname, peer.hostname) && other.wd_port == peer.wd_port;
            });
            if (!peer.hostname.empty() && same->id != peer.id) {
                problems_.error(std::max(line_of(name_of(kPeerHostname, peer)), line_of(name_of("wd_port", peer))),
                                "pgbalancers " + std::to_string(same->id) + " and " + std::to_string(peer.id) +
                                    " have the same host name and wd_port");
            }
        }
        check_own_address();
        if (own() != nullptr && !own()->witness && own()->pgbalancer_port != config_.port) {
            const std::string name = name_of("pgbalancer_port", *own());
            warn(name, name + " is " + std::to_string(own()->pgbalancer_port) +
                           ", but this pgbalancer serves clients on port " + std::to_string(config_.port));
        }
    }

    // Warns if this machine has another peer's address, for example because the number was copied from that machine.
    void check_own_address() const {
        const auto is_here = [](const PeerConfig &peer) {
            return is_own_address(peer.hostname) || is_own_name(peer.hostname);
        };
        const auto other = std::ranges::find_if(config_.peers, is_here);
        if (own() != nullptr && other != config_.peers.end() && !is_here(*own())) {
            warn("pgbalancer_node_id", "this machine is pgbalancer " + std::to_string(own()->id) + " (" +
                                           own()->hostname + "), but it has the address of pgbalancer " +
                                           std::to_string(other->id) + " (" + other->hostname +
                                           "): check pgbalancer_node_id");
        }
    }

    // Warns about a node with a local address, which means a different server on each machine.
    void check_servers() const {
        if (std::ranges::all_of(config_.peers, names_own_machine, &PeerConfig::hostname)) {
            return;
        }
        for (const BackendConfig &backend : config_.backends) {
            const std::string name = std::string(kBackendHostname) + std::to_string(backend.id);
            if (!backend.hostname.empty() && names_own_machine(backend.hostname)) {
                warn(name, name + " is a local address, so it means a different server on each machine: use an address "
                                  "that all pgbalancers can reach");
            }
        }
    }

    void check_majority() const {
        const auto count =
            std::ranges::count_if(config_.peers, [](const PeerConfig &p) { return !p.hostname.empty(); });
        if (count > 0 && count % 2 == 0) {
            warn("use_watchdog",
                 "with " + std::to_string(count) + " pgbalancers, the loss of " + std::to_string(count / 2) +
                     " leaves no majority and no leader: add another pgbalancer or a witness (wd_witnessN)");
        }
        if (!config_.failover_when_quorum_exists) {
            warn("failover_when_quorum_exists",
                 "failover_when_quorum_exists = off has no effect: a minority never promotes a standby");
        }
    }

    void check_credentials() const {
        if (!config_.wd_ssl) {
            if (is_missing("wd_authkey", config_.wd_authkey)) {
                fail("use_watchdog", "use_watchdog needs wd_authkey (the same on all machines) or wd_ssl");
            }
            check_secret("wd_authkey", config_.wd_authkey, places_, problems_);
        }
        check_secret("wd_former_authkey", config_.wd_former_authkey, places_, problems_);
        const std::pair<std::string_view, const std::string &> files[] = {{"wd_ssl_cert", config_.wd_ssl_cert},
                                                                          {"wd_ssl_key", config_.wd_ssl_key},
                                                                          {"wd_ssl_ca_cert", config_.wd_ssl_ca_cert}};
        for (const auto &[name, file] : files) {
            if (config_.wd_ssl && is_missing(name, file)) {
                fail("wd_ssl", "wd_ssl is on but " + std::string(name) + " is not set");
            } else if (!config_.wd_ssl && !file.empty()) {
                warn(name, std::string(name) + " is not used unless wd_ssl is on");
            }
        }
    }

    void check_address() const {
        if (config_.if_up_cmd.empty() != config_.if_down_cmd.empty()) {
            fail(config_.if_up_cmd.empty() ? "if_down_cmd" : "if_up_cmd",
                 "if_up_cmd and if_down_cmd must be set together");
        }
        if (config_.delegate_ip.empty()) {
            return;
        }
        for (const PeerConfig &peer : config_.peers) {
            if (peer.hostname == config_.delegate_ip) {
                fail("delegate_ip",
                     "delegate_ip moves between machines, so it must differ from " + name_of(kPeerHostname, peer));
            }
        }
        const bool is_ipv6 = config_.delegate_ip.find(':') != std::string::npos;
        const bool listens = std::ranges::any_of(config_.listen_addresses, [&](const std::string &address) {
            return address == "*" || address == (is_ipv6 ? "::" : "0.0.0.0") || address == config_.delegate_ip;
        });
        if (!listens && own() != nullptr && !own()->witness) {
            problems_.warning(std::max(line_of("delegate_ip"), line_of("listen_addresses")),
                              "no client can connect to delegate_ip: listen_addresses is not '*'");
        }
    }
};

} // namespace

void check_watchdog(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems) {
    WatchdogCheck(config, places, complete, problems).run();
}

} // namespace pgbalancer
