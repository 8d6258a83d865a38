// primary_settings.h: the PostgreSQL settings that a site needs, and how `init --cluster` gives them to the primary.
//
// They go into conf.d/pgbalancer.conf of the Debian cluster, which `join` copies and a recovery keeps. A value of the
// user that is good enough stays. The functions that take a connection block, and need a superuser.
#pragma once

#include "cli/site/machine_setup.h"
#include "pgclient/connection.h"

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

// A row of pg_settings.
struct PresentSetting {
    std::string value; // as SHOW prints it
    std::string source;
    bool needs_restart = false;
};

struct PrimaryFacts {
    std::map<std::string, PresentSetting, std::less<>> settings;
    int senders = 0; // the replication connections that exist
    int standbys = 0;
    int slots = 0;
    uint64_t free_wal_bytes = 0; // on the disk of pg_wal

    std::string value_of(std::string_view name) const; // empty if this version lacks the parameter
    int number_of(std::string_view name) const;
    // max_connections, less those that are reserved beyond PostgreSQL's default.
    int usable_connections() const;
};
// Fails also if the server's configuration files have an error, because it could then not start again.
Result<PrimaryFacts> read_primary_facts(const BlockingConnection &primary, const DebianCluster &cluster);

struct PlannedSetting {
    std::string name;
    std::string value;
    std::string former; // the present value
    bool needs_restart = false;

    bool is_change() const { return value != former; }
};
// Returns the lines of the file. Fails if a setting cannot be changed safely. Pure.
Result<std::vector<PlannedSetting>> plan_primary_settings(const PrimaryFacts &facts);

std::string primary_settings_path(const DebianCluster &cluster);

// Writes the file, and reloads the server. A line elsewhere that would overrule a change is turned into a comment.
Status write_primary_settings(const BlockingConnection &primary, const DebianCluster &cluster,
                              const std::vector<PlannedSetting> &plan);

// ---- Also for a standby ----

// Whether this value of listen_addresses covers all IPv4 addresses. Pure.
bool listens_everywhere(std::string_view addresses);

// Call it as the cluster's owner. Without a mode, the file must exist; it then keeps its mode, and a link is followed.
Status write_server_file(const std::string &path, std::string_view text, std::optional<mode_t> mode = {});

} // namespace pgbalancer
