#include "child/credentials.h"

#include "child/kernel_tls_support.h"
#include "child/login/auth_hba.h"
#include "child/login/auth_passwd.h"
#include "child/protocol/tls_acceptor.h"
#include "child/protocol/tls_connector.h"

#include <algorithm>
#include <ctime>
#include <iterator>
#include <utility>

namespace pgbalancer {

CredentialProblems check_credentials(const Config &config) {
    FileProblems problems;
    if (!config.pool_passwd.empty()) {
        const auto users = PasswordFile::load(config.pool_passwd, problems);
        if (users && config.password_command.empty()) {
            for (const ServerUserEntry &entry : config.server_user_map) {
                if (entry.server_user != entry.user && users->find(entry.server_user) == nullptr) {
                    problems.warnings.push_back("server_user_map: no password is known for user \"" +
                                                entry.server_user +
                                                "\"; add the user to pool_passwd, or set password_command");
                }
            }
        }
        const bool asks = config.enable_pool_hba || config.client_auth_method != ClientAuthMethod::trust;
        if (users && users->size() == 0 && config.auth_user.empty() && asks) {
            problems.warnings.push_back(config.pool_passwd +
                                        ": the file lists no users, so no client can log in with a password");
        }
    }
    if (config.enable_pool_hba) {
        (void)HbaRules::load(config, problems);
    }
    std::string expired;
    const TlsAcceptorRef tls = TlsAcceptor::reload(config, nullptr, problems.warnings, problems.errors);
    if (tls && tls->expires_s() <= time(nullptr)) {
        expired = config.ssl_cert + ": the certificate has expired";
    }
    if (std::string obstacle = kernel_tls_obstacle(config); !obstacle.empty()) {
        problems.warnings.push_back(std::move(obstacle));
    }
    std::ranges::move(TlsConnectors().load(config), std::back_inserter(problems.errors));
    return {std::move(problems.errors), std::move(problems.warnings), std::move(expired)};
}

bool has_rules_for_others(const Config &config) {
    FileProblems problems;
    const auto rules = config.enable_pool_hba ? HbaRules::load(config, problems) : std::nullopt;
    return rules && rules->asks_others();
}

} // namespace pgbalancer
