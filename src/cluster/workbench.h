// workbench.h: what every step of an operation works with: the servers, the operator's commands, the way to report.
#pragma once

#include "cluster/command_runner.h"
#include "cluster/command_text.h"
#include "cluster/operation.h"
#include "cluster/reporter.h"
#include "cluster/server_session.h"
#include "common/clock.h"
#include "common/heartbeat.h"
#include "server/conninfo.h"
#include "server/environment.h"
#include "server/sql_text.h"

#include <algorithm>
#include <chrono>
#include <functional>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

namespace pgbalancer {

// A single statement, on a server that is expected to answer.
inline constexpr std::chrono::milliseconds kStatementTime{5000};

class Workbench {
  public:
    explicit Workbench(OperationContext &context);

    const Config &config;
    const SharedState &shared;
    Reporter reporter;
    const Operation operation;
    const bool force;
    const uint64_t system_identifier; // the cluster's; 0 = not known
    const uint32_t timeline;          // the latest of a node that was its primary
    const RestartTerms restart;
    const bool asks_leave; // see OperationContext, as the next one
    const bool resumes;

    // For so long no other pgbalancer decides about the servers; from 0 on one may.
    std::chrono::microseconds lease_left() const;
    bool leads() const { return lease_left().count() > 0; }

    int node_count() const { return shared.node_count(); }
    const BackendConfig &backend(int node) const { return config.backends[static_cast<size_t>(node)]; }
    ServerSession &server(int node) { return servers_[static_cast<size_t>(node)]; }
    // By which the other servers reach it.
    ServerAddress address(int node) const;
    // Likewise, for one of them. An error says why it would lead elsewhere there.
    Result<ServerAddress> address_for(int node, int source) const;
    // The node as a command is told of it that has other servers receive from it.
    BackendConfig as_source(int node) const;
    // "node 1 (db1.example.com:5432)"
    std::string name(int node) const;
    // What the supervisor takes it for now.
    NodeSnapshot snapshot(int node) const;
    bool is_in_use(int node) const; // not taken out by an operator, nor foreign to the cluster
    // It has been down for longer than a restart takes, and does not answer now either. There is nothing to wait for
    // then, and a failover may have to follow.
    bool is_lost(int node);

    // One answer with one row of `columns`, or an error with the node's name.
    Result<std::vector<std::string>> ask_row(int node, const std::string &statement, size_t columns,
                                             std::chrono::milliseconds timeout = kStatementTime);
    Status execute(int node, const std::string &statement);

    struct Command {
        std::string_view parameter; // that it is the value of
        const std::string &text;    // with placeholders
        CommandNodes nodes;
        std::string_view action = {};
        std::chrono::milliseconds timeout{0}; // 0 = none
        bool worth_ending = true;             // also when the supervisor has died
        std::string standby_conninfo = {};    // see CommandSubject
        std::function<void()> meanwhile = {}; // called about ten times a second while it runs
    };
    // What it writes goes to the log, and shows how far it has got. The last lines of it.
    Result<std::vector<std::string>> run(const Command &command);

  private:
    const Environment environment_; // of libpq: for commands, not for us
    CommandRunner &commands_;
    std::vector<ServerSession> servers_;
};

// Calls `done` until it is true; false when that took too long. First every `pause`, then ever less often: what has
// taken long may take a sixteenth longer.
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
