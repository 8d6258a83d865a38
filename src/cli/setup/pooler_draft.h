// pooler_draft.h: what `pgbalancer init` writes about pgbalancer itself: its logins, its clients, its API. Pure.
#pragma once

#include "cli/setup/configuration_draft.h"

#include <string>
#include <vector>

namespace pgbalancer {

// The roles that belong to pgbalancer, and that `pgbalancer init` may create or alter.
struct OwnRoles {
    std::string user = "pgbalancer";
    std::string user_password = {}; // newly generated; used only if the configuration has none
    std::string admin_password = {};
    std::string database = "postgres"; // the database that these roles log in to

    std::string admin() const { return user + "_admin"; }
};

DraftPart draft_logins(const PresentConfiguration &present, const OwnRoles &own, bool operates);
// Converts the TLS options of a connection string to pgbalancer's backend_ssl* parameters.
DraftPart draft_server_tls(const std::vector<ConninfoOption> &options);

enum class ClientPasswords : uint8_t { from_servers, from_servers_with_md5, in_pool_passwd };
DraftPart draft_clients(const PresentConfiguration &present, const OwnRoles &own, ClientPasswords passwords);

DraftPart draft_api(const PresentConfiguration &present, const std::string &work_dir, const std::string &secret);

} // namespace pgbalancer
