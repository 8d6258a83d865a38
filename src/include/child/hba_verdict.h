// hba_verdict.h: which line of pool_hba would match a hypothetical client. For `pgbalancer hba-test`; reads the files
// as a worker does.
#pragma once

#include "common/auth_address.h"
#include "common/result.h"
#include "config/config.h"

#include <string>

namespace pgbalancer {

struct ImaginedClient {
    std::string user;
    std::string database;
    PeerAddress address;
    bool tls = false;
    bool replication = false; // a physical replication connection
};

struct HbaVerdict {
    std::string place;  // "file:line" of the matching line; empty if no line matches
    std::string text;   // the line as it is written in the file
    std::string method; // the line's authentication method
    bool refused = true;
};

// Finds the line that matches the client. Blocks on the disk and, if a line needs them, on DNS and on a server query
// for role members. An error has one line for each problem.
Result<HbaVerdict> judge_by_hba(const Config &config, const ImaginedClient &client);

} // namespace pgbalancer
