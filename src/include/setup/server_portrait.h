// server_portrait.h: what `pgbalancer init` has to know of a server.
#pragma once

#include "setup/server_link.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

// Somebody who receives the server's log.
struct ReplicaSign {
    std::string host; // as the server sees it; empty: over a socket
    std::string name; // its application_name
};

struct ServerPortrait {
    ServerAddress address; // as it is reached from here
    std::string cluster;   // system identifier
    std::string instance;  // what tells it from all other servers
    uint32_t timeline = 0; // of a primary; the one with the higher has taken the other's place
    bool in_recovery = false;
    bool is_here = false; // on this machine
    bool asked_by_superuser = false;
    std::string own_address;    // from which this machine connects to it
    std::string data_directory; // empty: the login may not see it
    std::string hba_file;
    std::string listen_addresses;
    std::vector<std::string> socket_directories;
    bool sockets_for_all = false; // on this machine: whoever has a password gets in there, and receives the log
    ServerAddress source;         // of a standby: whom it receives from; no host: from nobody
    std::string application_name; // of a standby: what it calls itself there
    std::vector<ReplicaSign> replicas;
};

Result<ServerPortrait> portray(const ServerLink &link);

// Who decides there which server is the primary, in words: "Patroni"; empty: nobody is seen.
std::string cluster_manager_at(const ServerLink &link);

} // namespace pgbalancer
