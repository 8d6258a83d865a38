#include "bctl/commands.h"

namespace pgbalancer::bctl {

namespace {

constexpr Command kCommands[] = {
    {"", "status", "", 0, 0, 0, "show a summary of nodes, pool and traffic", show_status},
    {"", "health", "", 0, 0, 0, "show the health (exit code 0: ok, 8: degraded, 9: down)", show_health},
    {"nodes", "list", "", 0, 0, 0, "list all nodes", list_nodes},
    {"nodes", "info", "ID", 1, 1, 0, "show the details of a node", show_node},
    {"nodes", "weight", "ID WEIGHT", 2, 2, 0, "set a node's share of the reads (0: no reads)", set_weight},
    {"nodes", "attach", "ID", 1, 1, kForce, "resume sending queries to a node", attach_node},
    {"nodes", "detach", "ID", 1, 1, kForce | kSeconds, "stop sending queries to a node", detach_node},
    {"nodes", "drain", "ID", 1, 1, kWait | kSeconds, "wait for a node's transactions to end, then detach the node",
     drain_node},
    {"nodes", "promote", "ID", 1, 1, kForce | kWait | kAt, "make a standby the primary", switch_over},
    {"nodes", "recover", "ID", 1, 1, kForce | kWait, "make a node a standby of the current primary", recover_node},
    {"nodes", "restart", "ID", 1, 1, kForce | kWait | kSeconds | kAt | kIfPending | kIfRole | kIfOlderThan,
     "restart a node's PostgreSQL server", restart_node},
    {"", "drain", "ID", 1, 1, kWait | kSeconds, "same as nodes drain", drain_node},
    {"", "switchover", "[ID]", 0, 1, kForce | kWait | kAt,
     "make a standby the primary (default: the most advanced standby)", switch_over},
    {"schedules", "list", "", 0, 0, 0, "list scheduled switchovers and restarts", list_schedules},
    {"schedules", "delete", "NUMBER", 1, 1, 0, "cancel a scheduled switchover or restart", delete_schedule},
    {"pool", "processes", "", 0, 0, 0, "list the worker processes", list_processes},
    {"pool", "stats", "", 0, 0, 0, "show the usage of server connections", show_pool_stats},
    {"", "reconnect", "", 0, 0, kNode, "replace server connections as they become idle", reconnect},
    {"routing", "tables", "", 0, 0, 0, "list the tables that keep the most reads on the primary", list_routing_tables},
    {"watchdog", "status", "", 0, 0, 0, "show the watchdog's leader and quorum", show_watchdog},
    {"watchdog", "members", "", 0, 0, 0, "list the pgbalancers in the watchdog cluster", list_peers},
    {"watchdog", "transfer", "[ID]", 0, 1, 0, "make another pgbalancer the leader", transfer_lead},
    {"watchdog", "remove", "ID", 1, 1, kForce, "remove a permanently lost pgbalancer from the watchdog cluster",
     remove_peer},
    {"config", "show", "", 0, 0, 0, "list all parameters", list_parameters},
    {"config", "get", "NAME", 1, 1, 0, "show the value of a parameter", get_parameter},
    {"config", "set", "NAME [VALUE]", 1, 2, kReset, "change a parameter; the change survives a restart", set_parameter},
    {"", "pause", "", 0, 0, 0, "make new transactions wait until resume", pause},
    {"", "resume", "", 0, 0, 0, "end the pause", resume},
    {"", "maintenance", "[on|off]", 0, 1, 0, "show or set maintenance mode (on: no automatic failover)", maintenance},
    {"", "reload", "", 0, 0, 0, "reload the configuration file", reload},
    {"", "stop", "", 0, 0, kMode, "shut down pgbalancer", stop},
    {"", "logrotate", "", 0, 0, 0, "reopen the log file", reopen_logs},
    {"", "forecast", "", 0, 0, 0, "show what would happen if the primary failed now", show_forecast},
    {"", "history", "", 0, 0, 0, "list past failovers, switchovers, recoveries and restarts", show_history},
    {"", "events", "", 0, 0, kFollow, "list recent events", show_events},
    {"apikey", "list", "", 0, 0, 0, "list the API keys", list_keys},
    {"apikey", "create", "NAME", 1, 1, kRole, "create an API key; the key is shown only once", create_key},
    {"apikey", "revoke", "NAME", 1, 1, 0, "revoke an API key", revoke_key},
    {"user", "list", "", 0, 0, 0, "list the users of the REST API", list_users},
    {"user", "add", "NAME", 1, 1, kRole, "add a REST API user; prompts for the password", add_user},
    {"user", "passwd", "NAME", 1, 1, 0, "change the password of a REST API user", change_user_password},
    {"user", "remove", "NAME", 1, 1, 0, "remove a REST API user", remove_user},
    {"", "login", "[USER]", 0, 1, 0, "log in, and save the token and the connection options", log_in},
    {"", "version", "", 0, 0, 0, "show the versions of bctl and pgbalancer", show_version},
};

} // namespace

std::span<const Command> all_commands() { return kCommands; }

} // namespace pgbalancer::bctl
