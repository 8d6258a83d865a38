// initialisation.h: one run of `pgbalancer init`, step by step.
#pragma once

#include "cli/init_options.h"
#include "cli/init_report.h"
#include "cli/setup/given_cluster.h"
#include "cli/setup/installation.h"
#include "cli/setup/member_search.h"
#include "common/result.h"
#include "config/config.h"
#include "main/process/service_start.h"

#include <string>
#include <vector>

namespace pgbalancer {

class Initialisation {
  public:
    Initialisation(InitOptions options, std::string config_file);

    // Runs all steps. If the cluster cannot be examined or prepared, writes no configuration and starts nothing.
    Status run();
    const InitReport &report() const { return report_; }

  private:
    Status read_present();
    Status look_at_cluster();
    Status name_servers_only();
    Status make_roles();
    void recognise_configured();
    void find_others();
    void find_decider();
    Status load_draft();
    Status write();
    Status write_companions();
    const SilentServer *silence_of(const ServerAddress &server) const;
    void check_logins();
    void check_operations();
    void tell_of_silent_strangers();
    void tell_what_is_left();
    void look_for_unreadable();
    Status start();
    std::vector<DraftPart> parts() const;
    Result<ServerLink> open_as_admin(const ServerAddress &server) const;
    bool may_make_superuser() const;
    bool wants_commands() const;

    InitOptions options_;
    std::string config_file_;
    OwnRoles own_;
    std::string api_secret_;
    ServiceStarter starter_ = ServiceStarter::nobody;
    ServiceOwner owner_;
    PresentConfiguration present_;
    GivenCluster cluster_;
    std::vector<ServerPortrait> former_nodes_; // see NodeDraft::former
    std::vector<ConninfoOption> tls_;
    std::string new_roles_; // describes the created roles, for the report
    std::string discovery_; // the new backend_discovery value, if the nodes are to be discovered
    std::string text_;      // the text of the new configuration file
    Config config_;         // the new configuration, including the nodes that were found
    InitReport report_;
};

} // namespace pgbalancer
