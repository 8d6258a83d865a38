#include "cli/setup/pooler_draft.h"

#include "cli/setup/role_script.h"

#include <array>

namespace pgbalancer {

DraftPart draft_logins(const PresentConfiguration &present, const OwnRoles &own, bool operates) {
    DraftPart part{.comment = "How pgbalancer itself logs in to the servers.", .settings = {}};
    if (!present.says("health_check_user")) {
        part.settings = {{"health_check_user", own.user}, {"health_check_password", own.user_password}};
    }
    if (!present.says("cluster_admin_user") && operates) {
        part.settings.emplace_back("cluster_admin_user", own.admin());
        part.settings.emplace_back("cluster_admin_password", own.admin_password);
    }
    if (own.database != "postgres") { // the database postgres has been dropped
        for (const char *name :
             {"health_check_database", "sr_check_database", "cluster_admin_database", "auth_database"}) {
            part.settings.emplace_back(name, own.database);
        }
    }
    return part;
}

DraftPart draft_server_tls(const std::vector<ConninfoOption> &options) {
    constexpr std::array<std::pair<std::string_view, const char *>, 5> kNames{{{"sslmode", "backend_sslmode"},
                                                                               {"sslrootcert", "backend_ssl_ca_cert"},
                                                                               {"sslcrl", "backend_ssl_crl_file"},
                                                                               {"sslcert", "backend_ssl_cert"},
                                                                               {"sslkey", "backend_ssl_key"}}};
    DraftPart part{.comment = "TLS to the servers, copied from the connection that \"pgbalancer init\" used.",
                   .settings = {}};
    for (const ConninfoOption &option : options) {
        for (const auto &[keyword, parameter] : kNames) {
            if (option.keyword == keyword) {
                part.settings.emplace_back(parameter, option.value);
            }
        }
    }
    return part;
}

// Drafts client authentication. Adds nothing if the configuration already sets pool_passwd, auth_user or pool_hba_file.
DraftPart draft_clients(const PresentConfiguration &present, const OwnRoles &own, ClientPasswords passwords) {
    DraftPart part{.comment = {}, .settings = {}};
    if (present.says("pool_passwd") || present.says("auth_user") || present.says("pool_hba_file")) {
        return part;
    }
    const bool is_own = !present.says("health_check_user") || present.config.health_check_user == own.user;
    part.settings.emplace_back("pool_passwd", "pool_passwd");
    if (passwords == ClientPasswords::in_pool_passwd || !is_own) {
        part.comment = "Only users listed in this file can log in. To add one: pgbalancer passwd --plain USER";
        return part;
    }
    part.comment =
        "Clients log in with their PostgreSQL passwords, which auth_query fetches. pool_passwd lists exceptions.";
    const bool knows = present.says("health_check_password");
    part.settings.emplace_back("auth_user", own.user);
    part.settings.emplace_back("auth_password", knows ? present.config.health_check_password : own.user_password);
    part.settings.emplace_back("auth_query", kPasswordFunctionQuery);
    if (passwords == ClientPasswords::from_servers_with_md5) {
        part.settings.emplace_back("client_auth_method", "md5"); // users with a SCRAM verifier still use SCRAM
    }
    return part;
}

DraftPart draft_api(const PresentConfiguration &present, const std::string &work_dir, const std::string &secret) {
    DraftPart part{
        .comment =
            "The REST API, which bctl and the dashboard use. Run \"bctl login admin\" before other bctl commands.",
        .settings = {}};
    if (!present.says("rest_api_auth") && !present.says("rest_api_users_file")) {
        part.settings = {{"rest_api_auth", "on"},
                         {"rest_api_secret_key", secret},
                         {"rest_api_users_file", work_dir + "/api_users"},
                         {"rest_api_keys_file", work_dir + "/api_keys"}};
    }
    return part;
}

} // namespace pgbalancer
