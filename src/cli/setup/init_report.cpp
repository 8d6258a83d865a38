#include "cli/setup/init_report.h"

#include "cli/setup/node_matching.h"
#include "common/network.h"
#include "common/privileges.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <fcntl.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// Reports the TLS files for server connections that the service's account cannot read.
void report_unreadable_files(const Config &config, const ServiceOwner &owner, InitReport &report) {
    for (const std::string *path :
         {&config.backend_ssl_ca_cert, &config.backend_ssl_crl_file, &config.backend_ssl_cert}) {
        const ScopedAccount borrowed(owner.user, owner.group);
        if (borrowed && !path->empty() && *path != kSystemAuthorities &&
            faccessat(AT_FDCWD, path->c_str(), R_OK, AT_EACCESS) != 0) {
            report.add_to_do("the service runs as {}, and that account cannot read {}", owner.name, *path);
        }
    }
}

} // namespace

void report_failed_logins(const InspectedCluster &cluster, const Config &config, InitReport &report) {
    for (const BackendConfig &backend : config.backends) {
        const ServerAddress server = backend_address(backend);
        const UnreachableServer *unreachable = cluster.find_unreachable(server);
        for (const RequiredLogin &needed : required_logins(config, backend)) {
            const LoginTestResult result =
                unreachable != nullptr ? LoginTestResult{.reason = unreachable->reason, .accepts_no_logins = true}
                                       : try_login(config, backend, needed, kInitLoginTimeout);
            if (result.verdict == LoginVerdict::accepted) {
                continue;
            }
            if (result.accepts_no_logins) {
                report.add_to_do(
                    "{} cannot be reached: {}\n    pgbalancer runs without this node, and uses the node when it "
                    "answers as a standby",
                    configured_node_label(backend), result.reason);
                break;
            }
            const auto admission = hba_advice(server, result.reason);
            report.add_to_do("{} failed the login test for role {}: {}", name_of_server(server), needed.login.user,
                             admission.value_or(result.reason));
            if (admission) {
                break; // the same advice would apply to the other roles
            }
        }
    }
}

void report_unreachable_servers(const InspectedCluster &cluster, const Config &config, InitReport &report) {
    for (const UnreachableServer &unreachable : cluster.unreachable) {
        // A provider's names may share their addresses.
        const bool is_node = cluster.is_hosted
                                 ? std::ranges::count(config.backends, unreachable.address, backend_address) > 0
                                 : node_at(config, unreachable.address) != nullptr;
        if (!is_node) {
            report.add_to_do(
                "{} cannot be reached and was not added: {}\n    Run \"pgbalancer init\" again when the server answers",
                name_of_server(unreachable.address), unreachable.reason);
        }
    }
}

void report_remaining_work(const InspectedCluster &cluster, const Config &config, const ServiceOwner &owner,
                           InitReport &report) {
    report_unreadable_files(config, owner, report);
    if (!cluster.without_password.empty()) {
        report.add_to_do("these roles have no password, so they cannot log in through pgbalancer: {}",
                         fmt::join(cluster.without_password, ", "));
    }
    if (std::ranges::all_of(config.listen_addresses, is_local_host)) {
        report.add_to_do("to accept clients from other machines, set listen_addresses = '*' in {} and run \"pgbalancer "
                         "upgrade --renew\"",
                         config.source_path);
    }
}

} // namespace pgbalancer
