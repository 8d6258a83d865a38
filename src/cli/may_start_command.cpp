// may_start_command.cpp: `pgbalancer may-start CLUSTER`, which systemd runs before it starts a PostgreSQL server.
//
// With guard_primary, this member's own server starts as a primary only if the running pgbalancer permits it
// (main/server_guard.h). The command never waits for pgbalancer to start, because at boot PostgreSQL comes first.
#include "cli/commands.h"
#include "cli/site/machine_setup.h"
#include "failover/guard_policy.h"
#include "main/server_guard.h"

#include <cstdio>
#include <filesystem>

namespace pgbalancer {

namespace {

// The drop-in of postgresql@.service skips the start only for this exit code. So a damaged program blocks no server.
constexpr int kExitStartDeclined = 10;

// `cluster` is a data directory, or VERSION-NAME of a Debian cluster. Returns an empty text if there is none.
Result<std::string> data_directory_named(const std::string &cluster) {
    if (cluster.starts_with('/')) {
        return cluster;
    }
    const auto clusters = list_debian_clusters();
    if (!clusters) {
        return clusters.error();
    }
    for (const DebianCluster &one : *clusters) {
        if (one.version + "-" + one.name == cluster) {
            return one.data_directory;
        }
    }
    return std::string();
}

// The guard must not start a restored server later: as a standby, that server would replay past its recovery target.
int decline_restore(const Config &config, const Error &why) {
    (void)succeeded(set_pending_start(config.work_dir, false));
    fprintf(stderr,
            "pgbalancer: the restored server is not started, because %s.\n"
            "pgbalancer: Run \"bctl maintenance on\", stop the primary, and start this server again.\n",
            why.message.c_str());
    return kExitStartDeclined;
}

int decline_start(const Config &config, const std::string &config_file, const Error &why) {
    const Status pending = set_pending_start(config.work_dir, true);
    fprintf(stderr,
            "pgbalancer: the server is not started as a primary now, because %s.\n"
            "pgbalancer: %s.\n"
            "pgbalancer: To start it without the other members, first make sure that no other server is a primary. "
            "Then set guard_primary = off in %s, reload pgbalancer if it runs, and start the server again.\n",
            why.message.c_str(),
            pending ? "pgbalancer will start it when the members have decided its role"
                    : pending.error().message.c_str(),
            config_file.c_str());
    return kExitStartDeclined;
}

} // namespace

int run_may_start(const CommandLine &line) {
    if (line.arguments.size() != 1 || line.arguments.front().starts_with('-')) {
        return report_error(Error{"usage: pgbalancer [-f FILE] may-start VERSION-NAME | DATA_DIRECTORY"}, kExitUsage);
    }
    // A mistake elsewhere in the file must not turn the guard off.
    const ConfigLoad load = load_config_file(line.config_file);
    const std::optional<Config> &config = load.config ? load.config : load.partial_config;
    const int node = config ? guarded_node(*config) : -1;
    if (node < 0) {
        return 0;
    }
    const Result<std::string> directory = data_directory_named(line.arguments.front());
    if (!directory) {
        return report_error(directory.error());
    }
    std::error_code ignored;
    if (!std::filesystem::equivalent(*directory, config->backends[node].data_directory, ignored)) {
        return 0;
    }
    const bool is_standby = std::filesystem::exists(*directory + "/standby.signal", ignored);
    if (const Status permitted = is_standby ? Ok{} : ask_server_guard(config->work_dir); !permitted) {
        return std::filesystem::exists(*directory + "/recovery.signal", ignored)
                   ? decline_restore(*config, permitted.error())
                   : decline_start(*config, line.config_file, permitted.error());
    }
    const Status ended = set_pending_start(config->work_dir, false);
    return ended ? 0 : report_error(ended.error(), 0);
}

} // namespace pgbalancer
