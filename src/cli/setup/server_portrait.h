// server_portrait.h: the facts that `pgbalancer init` collects about a server.
#pragma once

#include "pgclient/connection.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

// A standby that receives WAL from the server, as pg_stat_replication shows it.
struct ReplicaSign {
    std::string host; // as the server sees it; empty for a Unix-domain socket
    std::string name; // the standby's application_name
};

struct ServerPortrait {
    ServerAddress address; // as reached from this machine
    std::string cluster;   // system identifier
    std::string instance;  // unique per server: system identifier, start time and port
    uint32_t timeline = 0; // primaries only; of two primaries, the higher timeline is the newer
    bool in_recovery = false;
    bool is_here = false; // the server runs on this machine
    bool asked_by_superuser = false;
    std::string own_address;    // this machine's address, as the server sees it
    std::string data_directory; // empty if the login may not see it
    std::string hba_file;
    std::string listen_addresses;
    std::vector<std::string> socket_directories;
    bool sockets_for_all = false; // the local socket admits all users with a password, also for replication
    ServerAddress source;         // a standby's upstream server; the host is empty if there is none
    std::string application_name; // a standby's name on its upstream server
    std::vector<ReplicaSign> replicas;
};

Result<ServerPortrait> portray(const ServerLink &link);

// Returns the name of the tool that chooses the primary, such as "Patroni", or an empty string if none is detected.
std::string cluster_manager_at(const ServerLink &link);

} // namespace pgbalancer
