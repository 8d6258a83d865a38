// site_survey.h: asks this machine's running pgbalancer and the primary about the site. The functions block.
#pragma once

#include "bctl/api_client.h"
#include "bctl/session.h"
#include "cli/site/join_messages.h"
#include "config/config_loader.h"
#include "ipc/control_channel.h"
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

// Returns the first success of `attempt`, or its last error when the time is over.
template <class Attempt> auto keep_trying(std::chrono::seconds limit, Attempt attempt) {
    bctl::PollTimer timer(limit);
    auto result = attempt();
    while (!result && timer.sleep()) {
        result = attempt();
    }
    return result;
}

// ---- Requests, which this machine's pgbalancer passes on to the leader ----

// Succeeds if the request is done or has begun.
Status request_of_site(const Config &config, const RequestBody &request);
// Changes the overrides of `load`, unless they have changed since. Succeeds also if a member has not got the change
// yet, because a joining or lost member cannot get it.
Status change_site_overrides(const ConfigLoad &load, const std::string &changes, const std::string &event);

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
