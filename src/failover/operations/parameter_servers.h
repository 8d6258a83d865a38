// parameter_servers.h: reads PostgreSQL's parameters from all servers, and gives the servers the stored values with
// ALTER SYSTEM. Runs in the process of a task (failover/parameter_task.h) or of a restart, and blocks.
#pragma once

#include "config/server_parameters.h"
#include "failover/decisions/parameter_policy.h"
#include "failover/operations/running_operation.h"

#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

// No statement reaches a server that does not start. So while stored values wait for a restart, this file in the data
// directory has the values in force. pgbalancer-server applies them if a start fails.
inline constexpr std::string_view kFormerValuesFile = "pgbalancer.former";

struct ParameterServer {
    int node = -1;
    std::string absence = {};  // why the server was not read, such as "it is down"
    std::string obstacle = {}; // why pgbalancer cannot change the server's parameters
    std::string cluster = {};  // its system identifier
    bool in_recovery = false;
    bool has_files = false; // cluster_admin_user may read the configuration files
    bool was_just_reloaded = false;
    bool may_lack_reload = false; // postgresql.auto.conf is not older than the last reload
    std::map<std::string, ParameterOnServer, std::less<>> settings = {};
    std::map<std::string, std::string, std::less<>> errors = {}; // by name: why apply() could not write the entry

    bool is_usable() const { return absence.empty() && obstacle.empty(); }
    ParameterOnServer setting(std::string_view name) const;
    EntryDecision decide(std::string_view name, const ServerValue &stored) const {
        return decide_entry(stored, setting(name), was_just_reloaded);
    }
};

class ParameterServers {
  public:
    // Reads the servers.
    explicit ParameterServers(RunningOperation &op);

    const std::vector<ParameterServer> &all() const { return servers_; }
    const ParameterServer *find(int node) const; // null if the node has no server of its own
    // Returns the primary, or else the first server that has answered, or null.
    const ParameterServer *reference() const;

    // Returns why no parameter can be changed now, or an empty text.
    std::string obstacle() const;
    // Returns the primary's error if PostgreSQL has no such parameter, or an empty text. Needs no privilege.
    std::string why_unknown(const std::string &name) const;
    // Has PostgreSQL check the value: writes the entry on the primary, and puts the former entry back at once. Call it
    // only without an obstacle(). The error has PostgreSQL's message.
    Status try_value(const std::string &name, const ServerValue &value);
    // Says which entry try_value() could not take back on the primary, and why. Usually empty.
    const std::string &left_entry() const { return left_entry_; }
    // Calls check_value_on() for every server.
    Status check_value(std::string_view name, const ServerParameters &values) const;

    // Writes the entries that differ, reloads those servers, and reads all servers again. With `was_interrupted`, also
    // reloads a server that may lack the reload of an earlier call.
    void apply(const ServerParameters &stored, bool was_interrupted = false);

  private:
    void read();
    void read_facts();
    void read_settings();
    void note_needed_limits();
    void ask(const std::function<std::string(const ParameterServer &)> &statement, size_t columns,
             const std::function<void(ParameterServer &, const std::vector<std::string> &)> &on_row);
    Status write(const ParameterServer &server, const std::string &name, const ServerValue &entry);
    bool take_back(const std::string &name, const ServerValue &former, const std::string &session);
    void leave_former_values(const ParameterServer &server, const ServerParameters &stored);
    bool apply_to(ParameterServer &server, const ServerParameters &stored);

    RunningOperation &op_;
    const int primary_;
    std::vector<ParameterServer> servers_;
    std::string left_entry_;
};

// Fails if the server could not start, stream or be reached because of `name`, once it has all `values`. In
// parameter_checks.cpp.
Status check_value_on(RunningOperation &op, const ParameterServer &server, std::string_view name,
                      const ServerParameters &values);

// Returns the limits that the WAL has last demanded of this standby, in the order of kStandbyLimits. The list is empty
// if they cannot be read.
std::vector<int64_t> replayed_limits(RunningOperation &op, int node);

// Makes the server read its files, and waits briefly until it has done so.
Status reload_and_await(RunningOperation &op, int node);

// Stores `parameters` as server_parameters. `description` is for the event.
AnswerBody store_server_parameters(RunningOperation &op, const ServerParameters &parameters,
                                   std::string_view description);

} // namespace pgbalancer
