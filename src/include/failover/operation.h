// operation.h: the process of an operation: failover, switchover, recovery or restart, from its first step to its last.
//
// The supervisor forks one process for each operation. Only this process changes servers, with SQL or the operator's
// commands, and it may block. It reports each step over the control channel, and the supervisor updates nodes and
// sessions accordingly. If the supervisor dies, the operation continues to the nearest defined state: back to the old
// primary if no standby has been promoted yet, else to the end.
//
// In a standby cluster, the standby leader stands for the primary, and the step `promoted` names a new standby leader.
// Only a takeover asks for permission to promote there. The supervisor then holds the sessions, and resets
// standby_cluster before it answers. `config` has the other site's servers in a takeover, and the new ones in `follow`.
#pragma once

#include "common/shell_command.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "shm/node_layout.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <string>

namespace pgbalancer {

// The server's state, as the server reports it, for the conditions of a restart request.
struct RestartFacts {
    bool pending = false; // pg_settings.pending_restart of any parameter
    NodeRole role = NodeRole::unknown;
    int32_t version = 0; // server_version_num
};

// Describes the first condition that is not met. Returns an empty text if the server may be restarted.
std::string unmet_condition(const RestartConditions &conditions, const RestartFacts &server);

// Describes all conditions in a few words. Returns "-" if there are none.
std::string conditions_text(const RestartConditions &conditions);

// The options of a restart request.
struct RestartOptions {
    RestartConditions conditions = {};
    std::chrono::milliseconds timeout{0}; // time within which the server must accept connections again
};

// The value of OperationContext::given_up_us that lies before every commit.
inline constexpr int64_t kNothingGivenUp = 1;

struct OperationContext {
    Config config;
    SharedState *shared; // the segment, mapped before the fork; outlives the process
    UniqueFd control;    // socketpair to the supervisor
    Operation operation; // `node` is -1 if it is yet to be chosen; `old_primary` is the last primary, or -1 if unknown
    // Accept the loss of writes; in a recovery, of the writes that only this server has. A restart aborts the
    // transactions that do not end in time.
    bool force = false;
    bool terminate = false; // a switchover or restart ends the transactions that do not end in time
    CommandRunner &commands;
    uint64_t system_identifier = 0;  // the cluster's system identifier; 0 if unknown
    RestartOptions restart = {};     // used only by a restart
    bool needs_permission = false;   // other pgbalancers have to agree before a server is promoted
    bool resumes = false;            // resumes the promotion of `operation.node`, which may already be complete
    int64_t given_up_us = 0;         // auto_recovery must not overwrite commits after this time; 0 = no limit
    int left_behind_at = -1;         // a recovery ends only a cascade from this former primary; -1 = it ends any
    std::vector<int> cascading = {}; // the standbys that stream from another server than the last primary
    // The primary's machine is shutting down, and starts no service for a command. So the switchover stops the server
    // by SQL, and leaves its start as a standby to the next boot. Transactions get only a moment to end.
    bool hands_over = false;
    // No person has asked for this `follow`. It stops no primary, and rewinds no server.
    bool is_automatic = false;
    bool keeps_data = false;   // a switchover fails if it would lose unlogged tables' rows or a logical slot
    std::string obstacle = {}; // if not empty, the operation fails at once with this message
};

// Runs the operation, reports its outcome to the supervisor, and returns the process's exit code.
int run_operation(OperationContext context);

} // namespace pgbalancer
