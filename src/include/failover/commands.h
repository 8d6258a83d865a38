// commands.h: what pgbalancer passes to an operator's commands (failover_command, demote_command and the others): the
// values of their placeholders, and their environment variables. Also the commands that run pgbalancer-server. Pure.
#pragma once

#include "common/shell_command.h"
#include "config/config.h"
#include "pgclient/connection.h"
#include "pgclient/conninfo.h"
#include "pgclient/logins.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- Placeholders ----

// The placeholders are pgpool's: %d %h %p %D = number, host name, port and data directory of the command's node; %m %H
// %r %R = the same for the new primary; %P %N %S = number, host name and port of the old primary; %M = number of the
// old main node, here the old primary; %% = %. pgbalancer adds %a = the action (demote_command) and %A = the node's
// backend_application_name. The shell does not interpret the values: see common/shell_command.h.

// Any pointer may be null. The placeholder for that node's number is then -1, and its other placeholders are empty.
struct CommandNodes {
    const BackendConfig *node = nullptr;
    const BackendConfig *new_primary = nullptr;
    const BackendConfig *old_primary = nullptr;
};

// Replaces the placeholders in `command`. A % before an unknown letter is left unchanged.
ShellCommand expand_command(std::string_view command, const CommandNodes &nodes, std::string_view action = {});

// Formats the values of an expand_command() result, as in ` with %h = "db1", %p = "5432"`. Empty if there is no
// placeholder.
std::string values_for_log(const ShellCommand &command);

// Returns the last percentage ("NN%") in a program's progress line, or -1 if the line has none.
int parse_percent(std::string_view line);

// Turns the progress lines of pg_basebackup and pg_rewind, such as "12345/67890 kB (18%)", into an operation's phase.
class CopyProgress {
  public:
    // Returns such as "copied 12 MB of 66 MB, about 9 s left", or "" for any other line. `now` is monotonic. bctl draws
    // a bar for a phase that begins with "copied".
    std::string phase_for(std::string_view line, std::chrono::nanoseconds now);

  private:
    std::chrono::nanoseconds began_{0};
    uint64_t first_kb_ = 0;
    uint64_t last_kb_ = UINT64_MAX;
};

// ---- Environment variables ----

// pgbalancer-server (src/failover/pgbalancer-server) takes all that it needs from them, and doc/pgbalancer-server.8
// lists them.
struct CommandSubject {
    const BackendConfig *node = nullptr;    // the server that the command works on; may be null
    const BackendConfig *primary = nullptr; // the server that `node` is to receive from; may be null
    uint64_t system_identifier = 0;         // the cluster's system identifier; 0 if unknown
    // The primary_conninfo of another server, for a node without a replication login. See may_copy_conninfo().
    std::string standby_conninfo = {};
    int listen_port = 0;   // the server's own port setting, which may differ from backend_portN; 0 if unknown
    bool diverged = false; // the node is known to have WAL that the primary lacks
    bool force = false;    // stop the server even if it could not start again
    // For auto_recovery: the node's commits after this time must not be overwritten. In UTC, by the node's clock.
    std::string given_up_at = {};
};

// The application_name of a standby leader. Under its node's name, it could pass for a synchronous standby of the other
// site.
inline constexpr std::string_view kStandbyLeaderName = "standby_cluster";

// Returns a server of the other site in the form of a node, without a number and without a data directory.
BackendConfig other_site_backend(const Config &config, const std::string &host, uint16_t port);

// Every variable is set, if only to an empty text, so that none is inherited from pgbalancer's own environment.
EnvironmentVariables command_environment(const Config &config, const CommandSubject &subject);

// Returns the address at which the other servers reach `server`.
ServerAddress replication_address(const BackendConfig &server);

// Returns true if the command runs pgbalancer-server, which learns the node from variables instead of placeholders.
bool runs_server_command(const std::string &command);

// Returns true if `conninfo` may be copied to another server. Returns false if it is empty or malformed, or holds the
// password of cluster_admin_user.
bool may_copy_conninfo(const Config &config, const std::string &conninfo);
// Returns the value of the option, or an empty text if it is not set.
std::string option_value(const std::vector<ConninfoOption> &options, std::string_view keyword);
// An empty value removes the option.
void set_option(std::vector<ConninfoOption> &options, const std::string &keyword, const std::string &value);

// ---- The values of recovery_command, demote_command and restart_command that run pgbalancer-server ----

inline constexpr std::string_view kServerProgram = "pgbalancer-server";

// `program`: the path of pgbalancer-server. `action` may be a placeholder.
std::string server_command(std::string_view program, std::string_view action);

// Returns the command with the action `check`, or "" unless the command is only pgbalancer-server with an action,
// perhaps after assignments of variables: any other command might change something.
std::string checking_command(std::string_view command);

} // namespace pgbalancer
