#include "failover/recovery_targets.h"

#include "common/log.h"
#include "failover/altered_setting.h"

namespace pgbalancer {

namespace {

// recovery_target_action and recovery_target_inclusive are omitted: they have no effect without one of these targets.
constexpr const char *kIsTarget =
    "(name IN ('recovery_target', 'recovery_target_lsn', 'recovery_target_name', 'recovery_target_time', "
    "'recovery_target_xid') AND setting <> '' OR name = 'recovery_target_timeline' AND setting <> 'latest')";

// SQL for the targets that the next start would read. Before PostgreSQL 16, an existing trigger file also promotes.
std::string targets_in_files() {
    return "SELECT name, setting FROM (SELECT DISTINCT ON (lower(name)) lower(name) AS name, setting FROM "
           "pg_file_settings ORDER BY lower(name), seqno DESC) last WHERE " +
           std::string(kIsTarget) +
           " OR CASE WHEN name = 'promote_trigger_file' AND setting <> '' THEN (pg_stat_file(setting, true)).size IS "
           "NOT NULL END";
}

} // namespace

// Only the targets that are set are overridden. Once one target is set, PostgreSQL refuses a later target of another
// kind, even an empty one.
Status clear_recovery_targets(Workbench &bench, int node) {
    const auto in_force = bench.server(node).ask(
        "SELECT name, setting, source FROM pg_settings WHERE " + std::string(kIsTarget), kStatementTime);
    if (!in_force) {
        return Error{bench.name(node) + ": " + in_force.error().message};
    }
    for (const auto &target : *in_force) {
        if (target.back() == "command line") {
            return Error{bench.name(node) + " would not stay a standby: " + target.front() +
                         " is set on its command line; restart it without that option"};
        }
    }
    // Only a superuser may read pg_file_settings. For other users, the active settings are used instead.
    const auto in_files = bench.server(node).ask(targets_in_files(), kStatementTime);
    for (const auto &target : in_files ? *in_files : *in_force) {
        const std::string &name = target.front();
        const std::string harmless = name == "recovery_target_timeline" ? "latest" : "";
        if (Status cleared = alter_setting(bench, node, name, harmless); !cleared) {
            return cleared;
        }
        log_at(LogLevel::notice,
               "{}: {} = '{}' would stop the server from following the primary; changed the setting to '{}'",
               bench.name(node), name, target.at(1), harmless);
    }
    return Ok{};
}

} // namespace pgbalancer
