// workbench.h: Workbench gives the steps of an operation access to the servers, the commands and the supervisor.
#pragma once

#include "common/clock.h"
#include "common/heartbeat.h"
#include "failover/command_runner.h"
#include "failover/command_text.h"
#include "failover/operation.h"
#include "failover/reporter.h"
#include "failover/server_session.h"
#include "pgclient/conninfo.h"
#include "pgclient/environment.h"
#include "pgclient/sql_text.h"

#include <algorithm>
#include <chrono>
#include <functional>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

namespace pgbalancer {

// Timeout for a single statement on a server that is expected to answer.
inline constexpr std::chrono::milliseconds kStatementTime{5000};

class Workbench {
  public:
    explicit Workbench(OperationContext &context);

    const Config &config;
    const SharedState &shared;
    Reporter reporter;
    const Operation operation;
    const bool force;
    const uint64_t system_identifier; // the cluster's system identifier; 0 if unknown
    const uint32_t timeline;          // the latest timeline seen on a primary of the cluster
    const RestartTerms restart;
    const bool asks_leave; // for asks_leave and resumes, see OperationContext
    const bool resumes;

    // Returns the time left in this pgbalancer's lease as leader. At 0 or less, another pgbalancer may change servers.
    std::chrono::microseconds lease_left() const;
    bool leads() const { return lease_left().count() > 0; }

    int node_count() const { return shared.node_count(); }
    const BackendConfig &backend(int node) const { return config.backends[static_cast<size_t>(node)]; }
    ServerSession &server(int node) { return servers_[static_cast<size_t>(node)]; }
    // Returns the address at which the other servers reach the node.
    ServerAddress address(int node) const;
    // Returns the address at which `node` reaches `source`. Fails if that is a local address and `node` is remote.
    Result<ServerAddress> address_for(int node, int source) const;
    // Returns the node's configuration with its replication host and port, for commands that point standbys to it.
    BackendConfig as_source(int node) const;
    // Returns the node's name for messages, such as "node 1 (db1.example.com:5432)".
    std::string name(int node) const;
    // Returns the node's current state, as the supervisor has published it.
    NodeSnapshot snapshot(int node) const;
    bool is_in_use(int node) const; // false if the node is draining, detached or quarantined
    // Returns true if the node has been down for longer than a restart takes, and does not answer now either. Waiting
    // for the node is then useless, and a failover may have to follow.
    bool is_lost(int node);

    // Runs a statement that must return one row with `columns` columns. An error message includes the node's name.
    Result<std::vector<std::string>> ask_row(int node, const std::string &statement, size_t columns,
                                             std::chrono::milliseconds timeout = kStatementTime);
    Status execute(int node, const std::string &statement);

    struct Command {
        std::string_view parameter; // name of the configuration parameter that holds the command
        const std::string &text;    // the command line, with its placeholders
        CommandNodes nodes;
        std::string_view action = {};
        std::chrono::milliseconds timeout{0}; // 0 means no limit
        bool worth_ending = true;             // if true, the command may finish even if the supervisor has died
        std::string standby_conninfo = {};    // see CommandSubject
        std::function<void()> meanwhile = {}; // called about ten times a second while the command runs
    };
    // Runs the command and returns the last lines of its output. The output is also logged and reported as progress.
    Result<std::vector<std::string>> run(const Command &command);

  private:
    const Environment environment_; // libpq's PG… variables, removed from this process but passed to commands
    CommandRunner &commands_;
    std::vector<ServerSession> servers_;
};

// Polls `done` until it returns true. Returns false after `timeout`. The interval starts at `pause` and grows by 1/64
// of the time already waited, up to 100 ms.
template <class Condition>
bool await(Condition done, std::chrono::milliseconds timeout, std::chrono::milliseconds pause) {
    constexpr std::chrono::nanoseconds kLongestPause = std::chrono::milliseconds(100);
    const auto began = monotonic_now();
    while (!done()) {
        heartbeat();
        const auto waited = monotonic_now() - began;
        if (waited >= timeout) {
            return false;
        }
        std::this_thread::sleep_for(std::min<std::chrono::nanoseconds>(pause + waited / 64, kLongestPause));
    }
    return true;
}

} // namespace pgbalancer
