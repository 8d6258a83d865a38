// running_operation.h: RunningOperation gives the steps of an operation access to the servers, the operator's commands
// and the supervisor. Only an operation's process uses it, and every call may block.
#pragma once

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/result.h"
#include "common/shell_command.h"
#include "config/config.h"
#include "failover/commands.h"
#include "failover/operation.h"
#include "failover/operations/surroundings.h"
#include "failover/successor.h"
#include "ipc/control_channel.h"
#include "pgclient/connection.h"
#include "pgclient/conninfo.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Reports an operation's progress and outcome to the supervisor, and detects when the operation must stop.
class Reporter {
  public:
    Reporter(Surroundings &surroundings, UniqueFd control, uint64_t operation)
        : surroundings_(surroundings), control_(std::move(control)), operation_(operation) {}
    ~Reporter();

    void progress(int percent, std::string_view phase);
    void progress(std::string_view phase) { progress(percent_, phase); }
    // Like progress(), but logs nothing. An empty `phase` keeps the last one.
    void advance(int percent, std::string_view phase) { report(OperationStep::progress, percent, -1, phase); }
    void hold(int percent, std::string_view phase);
    void promoted(int node) { report(OperationStep::promoted, percent_, node, {}); }
    // Asks for permission to promote `node`, and blocks. Returns true when the supervisor has saved that intent, or the
    // other pgbalancers have agreed on it. Returns false if the supervisor has exited or abandoned the operation, for
    // example after losing the leadership.
    bool await_permission(int node) { return await_answer(OperationStep::promoting, node); }
    // Likewise asks the supervisor to store the operation's value of standby_cluster.
    bool await_following() { return await_answer(OperationStep::following, -1); }
    void release() { report(OperationStep::release, percent_, -1, {}); }
    // Has the supervisor store these changes of pgbalancer's parameters, and blocks until it has answered.
    AnswerBody configure(std::string_view changes);
    // For a task of failover/parameter_task.h: answers its request.
    void answer(AnswerCode code, std::string_view message, std::string_view text);
    // These report the operation's outcome, which also appears in the log. They return the process's exit code.
    int succeed(std::string_view outcome);
    int fail(std::string_view why);

    // Returns true if an operator has canceled the operation, or the supervisor has abandoned it or has exited. The
    // operation then goes back if it has promoted no standby yet.
    bool must_stop();
    bool is_abandoned() { return must_stop() && supervisor_gone_; }

  private:
    bool await_answer(OperationStep step, int node);
    void read_messages();
    void report(OperationStep step, int percent, int node, std::string_view text);

    Surroundings &surroundings_;
    ControlChannel control_;
    uint64_t operation_;
    int percent_ = 0;
    bool supervisor_gone_ = false;
    bool canceled_ = false;
    std::optional<AnswerBody> configured_;
    bool permitted_ = false; // the answer to await_permission() has arrived
};

// The outcome of an operation that has obeyed Reporter::must_stop().
inline constexpr const char *kStoppedEarly = "the operation was stopped before it had finished";

// Timeout for a single statement on a server that is expected to answer.
inline constexpr std::chrono::milliseconds kStatementTime{5000};

class RunningOperation {
  public:
    RunningOperation(OperationContext &context, Surroundings &surroundings);

    Surroundings &surroundings;
    const Config &config;
    const SharedState &shared;
    Reporter reporter;
    const Operation operation;
    const bool force;
    const bool terminate;
    const uint64_t system_identifier; // the cluster's system identifier; 0 if unknown
    const RestartOptions restart;
    const bool needs_permission; // for this and `resumes`, see OperationContext
    const bool resumes;
    const int64_t given_up_us;
    const int left_behind_at;
    const std::vector<int> cascading;
    const bool hands_over;
    const bool is_automatic;
    const bool keeps_data;
    // The primary that the operation replaces, or -1. Unlike operation.old_primary, it is also known if that server has
    // been down since pgbalancer started.
    const int lost_primary;

    // Returns the time left in this pgbalancer's mandate as leader. At 0 or less, another pgbalancer may change
    // servers.
    std::chrono::microseconds mandate_left() const;
    bool leads() const { return mandate_left().count() > 0; }

    int node_count() const { return static_cast<int>(config.backends.size()); } // a reload may add nodes meanwhile
    const BackendConfig &backend(int node) const { return config.backends[static_cast<size_t>(node)]; }
    // Returns the address at which the other servers reach the node.
    ServerAddress address(int node) const { return replication_address(backend(node)); }
    // Returns the address at which `node` reaches `source`. Fails if that is a local address and `node` is remote.
    Result<ServerAddress> address_for(int node, int source) const;
    // Returns the node's configuration with its replication host and port, for commands that point standbys to it.
    BackendConfig as_source(int node) const;
    // Returns the node's name for messages, such as "node 1 (db1.example.com:5432)".
    std::string name(int node) const { return node_label(backend(node)); }
    NodeSnapshot snapshot(int node) const { return current_snapshot(shared, node); }
    // Returns true if the node has been down for longer than a restart takes, and does not answer now either. Waiting
    // for the node is then useless, and a failover may have to follow.
    bool is_lost(int node);

    // These run one statement. An error message begins with the node's name.
    Result<Rows> query(int node, const std::string &statement, std::chrono::milliseconds timeout = kStatementTime);
    // The statement must return one row with `columns` columns.
    Result<std::vector<std::string>> query_row(int node, const std::string &statement, size_t columns = 1,
                                               std::chrono::milliseconds timeout = kStatementTime);
    Status execute(int node, const std::string &statement, std::chrono::milliseconds timeout = kStatementTime);
    // Runs a statement on all `nodes` in parallel. Returns the results in the same order; errors do not name the node.
    std::vector<ServerQuery> query_nodes(std::span<const int> nodes,
                                         const std::function<std::string(int node)> &statement,
                                         std::chrono::milliseconds timeout);

    struct Command {
        std::string_view parameter; // name of the configuration parameter that holds the command
        const std::string &text;    // the command line, with its placeholders
        CommandNodes nodes;
        std::string_view action = {};
        std::chrono::milliseconds timeout{0}; // 0 means no limit
        bool outlives_supervisor = true;      // if true, the command may finish even after Reporter::must_stop()
        std::string standby_conninfo = {};    // for this field and the next two, see CommandSubject
        std::string given_up_at = {};
        bool diverged = false;
        std::function<void()> on_tick = {};                 // called about ten times a second while the command runs
        std::function<void(std::string_view)> on_line = {}; // called for each line of the output
    };
    // Runs the command and returns the last lines of its output. The output is also logged and reported as progress.
    Result<std::vector<std::string>> run(const Command &command);
    // Runs demote_command on the old primary, which is to follow `successor`.
    Result<std::vector<std::string>> run_demote_command(int primary, const BackendConfig &successor,
                                                        std::string_view action, std::function<void()> on_tick = {});

    void pause(std::chrono::nanoseconds time) { surroundings.pause(time); }
    // Polls `done` until it returns true. Returns false after `timeout`. The interval starts at `interval` and grows by
    // 1/64 of the time already waited, up to 100 ms.
    bool await(const std::function<bool()> &done, std::chrono::milliseconds timeout,
               std::chrono::milliseconds interval);
};

// ---- A server's entry for one setting in postgresql.auto.conf, which ALTER SYSTEM writes ----

using AlteredValue = std::optional<std::string>; // nullopt if the file has no entry for the setting

Result<AlteredValue> altered_value(RunningOperation &op, int node, const std::string &name);

// Writes the entry, or removes it if `value` is nullopt. Does not reload the server.
Status alter_setting(RunningOperation &op, int node, const std::string &name, const AlteredValue &value);

Status reload_server(RunningOperation &op, int node);

} // namespace pgbalancer
