#include "bctl/commands.h"

namespace pgbalancer::bctl {

namespace {

constexpr Command kCommands[] = {
    {"", "status", "", 0, 0, 0, "everything at a glance", show_status},
    {"", "health", "", 0, 0, 0, "is it well? The exit code says so too", show_health},
    {"nodes", "list", "", 0, 0, 0, "all servers", list_nodes},
    {"nodes", "info", "ID", 1, 1, 0, "all about one", show_node},
    {"nodes", "weight", "ID WEIGHT", 2, 2, 0, "its part of the reads; 0: none", set_weight},
    {"nodes", "attach", "ID", 1, 1, kForce, "use it again", attach_node},
    {"nodes", "detach", "ID", 1, 1, kForce | kSeconds, "use it no longer", detach_node},
    {"nodes", "drain", "ID", 1, 1, kWait | kSeconds, "let its transactions end, then detach it", drain_node},
    {"nodes", "promote", "ID", 1, 1, kForce | kWait | kAt, "make it the primary", switch_over},
    {"nodes", "recover", "ID", 1, 1, kForce | kWait, "make it a standby of the primary again", recover_node},
    {"nodes", "restart", "ID", 1, 1, kForce | kWait | kSeconds | kAt | kIfPending | kIfRole | kIfOlderThan,
     "restart the server", restart_node},
    {"", "drain", "ID", 1, 1, kWait | kSeconds, "as nodes drain", drain_node},
    {"", "switchover", "[ID]", 0, 1, kForce | kWait | kAt, "make it, or the most advanced standby, the primary",
     switch_over},
    {"schedules", "list", "", 0, 0, 0, "what is to happen later", list_schedules},
    {"schedules", "delete", "NUMBER", 1, 1, 0, "it is not to happen after all", delete_schedule},
    {"pool", "processes", "", 0, 0, 0, "the worker processes", list_processes},
    {"pool", "stats", "", 0, 0, 0, "how the server connections are used", show_pool_stats},
    {"", "reconnect", "", 0, 0, kNode, "make server connections anew, as they become idle", reconnect},
    {"routing", "tables", "", 0, 0, 0, "the tables that keep most reads on the primary", list_routing_tables},
    {"watchdog", "status", "", 0, 0, 0, "do the pgbalancers agree, and who leads them?", show_watchdog},
    {"watchdog", "members", "", 0, 0, 0, "all of them", list_peers},
    {"watchdog", "transfer", "[ID]", 0, 1, 0, "let that one lead, or any other", transfer_lead},
    {"watchdog", "remove", "ID", 1, 1, kForce, "it will not come back: count without it", remove_peer},
    {"config", "show", "", 0, 0, 0, "all parameters", list_parameters},
    {"config", "get", "NAME", 1, 1, 0, "the value of one", get_parameter},
    {"config", "set", "NAME [VALUE]", 1, 2, kReset, "change it now and for later", set_parameter},
    {"", "pause", "", 0, 0, 0, "let no new transaction begin", pause},
    {"", "resume", "", 0, 0, 0, "go on", resume},
    {"", "maintenance", "[on|off]", 0, 1, 0, "promote nobody by itself; is it on?", maintenance},
    {"", "reload", "", 0, 0, 0, "read the configuration again", reload},
    {"", "stop", "", 0, 0, kMode, "end pgbalancer", stop},
    {"", "logrotate", "", 0, 0, 0, "open the log file anew", reopen_logs},
    {"", "forecast", "", 0, 0, 0, "what if the primary were lost now?", show_forecast},
    {"", "history", "", 0, 0, 0, "failovers, switchovers and restarts", show_history},
    {"", "events", "", 0, 0, kFollow, "what happened lately, or happens", show_events},
    {"apikey", "list", "", 0, 0, 0, "keys of programs", list_keys},
    {"apikey", "create", "NAME", 1, 1, kRole, "a new one; it is shown only now", create_key},
    {"apikey", "revoke", "NAME", 1, 1, 0, "it opens nothing any more", revoke_key},
    {"user", "list", "", 0, 0, 0, "who may log in", list_users},
    {"user", "add", "NAME", 1, 1, kRole, "one more; his password is asked for", add_user},
    {"user", "passwd", "NAME", 1, 1, 0, "give him another password", change_user_password},
    {"user", "remove", "NAME", 1, 1, 0, "he may not log in any more", remove_user},
    {"", "login", "[USER]", 0, 1, 0, "ask for a token, and remember it with where and how it was asked for", log_in},
    {"", "version", "", 0, 0, 0, "of bctl, and of the pgbalancer it talks to", show_version},
};

} // namespace

std::span<const Command> all_commands() { return kCommands; }

} // namespace pgbalancer::bctl
