// site_survey.h: asks this machine's running pgbalancer and the primary about the site. The functions block.
#pragma once

#include "bctl/api_client.h"
#include "cli/site/join_messages.h"
#include "common/network.h"
#include "config/config.h"
#include "pgclient/connection.h"

#include <string>
#include <vector>

namespace pgbalancer {

// For the REST API on this machine's private socket, which needs no login.
bctl::Settings local_api_settings(const Config &config);

// Returns the site's machines by number. Fails while the members have no leader.
Result<std::vector<ListedMachine>> survey_machines(bctl::ApiClient &api, const Config &config);

// Is the same on all machines of a site, and does not reveal wd_authkey.
std::string site_identity(const Config &config);

// Returns no address if the name is unknown.
std::vector<PeerAddress> addresses_of_host(const std::string &host);

// ---- The primary ----

Result<const BackendConfig *> find_site_primary(const Config &config, const std::vector<ListedMachine> &machines);
// Logs in as cluster_admin_user. An empty `database` means cluster_admin_database.
Result<BlockingConnection> open_site_server(const Config &config, const BackendConfig &server,
                                            const std::string &database = {});

// Visits every database, for its extensions and collations.
Result<PrimaryDescription> describe_primary(const Config &config, const BackendConfig &primary);
// Reads the files by SQL, because the primary may be on another machine, and only its owner may read some of them.
Result<ServerFiles> read_primary_files(const Config &config, const BackendConfig &primary);

} // namespace pgbalancer
