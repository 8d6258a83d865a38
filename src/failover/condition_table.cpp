#include "failover/condition_table.h"

#include "common/number_text.h"
#include "common/words.h"
#include "failover/command_conditions.h"
#include "pgclient/synchronous_names.h"
#include "shm/watchdog_report.h"

#include <algorithm>

namespace pgbalancer {

namespace {

std::vector<std::string> lines_of_answer(std::string_view answer) {
    std::vector<std::string> lines;
    while (!answer.empty()) {
        lines.emplace_back(take_until(answer, '\n'));
    }
    return lines;
}

std::string numbered(const Subject &subject) { return "node " + std::to_string(subject.backend().id); }

// ---- pgbalancer itself ----

// A single pgbalancer needs no disk for a failover. With several, a majority must first write it to their logs.
std::string too_few_can_store(const Subject &subject) {
    const SharedState *shared = subject.cluster.shared;
    if (shared == nullptr || !subject.cluster.config.use_watchdog) {
        return {};
    }
    const WatchdogReport watchdog = read_watchdog(*shared, true);
    int voters = 0;
    int able = 0;
    std::string unable;
    for (const PeerReport &peer : watchdog.peers) {
        const bool own_error = peer.number == watchdog.self && !shared->storage_error().empty();
        const bool no_disk = own_error || (peer.alive() && peer.view.no_disk);
        voters += peer.view.voter ? 1 : 0;
        able += peer.view.voter && peer.alive() && !no_disk ? 1 : 0;
        unable += no_disk ? "pgbalancer " + std::to_string(peer.number) + " cannot write to its work_dir, " : "";
    }
    return unable.empty() || 2 * able > voters
               ? ""
               : unable + "and a failover needs a majority of pgbalancers that can save their state";
}

std::string health_stays_silent(const Subject &subject) {
    const SharedState *shared = subject.cluster.shared;
    return shared != nullptr && subject.cluster.config.child_response_timeout.count() == 0 &&
                   shared->supervision().health_is_away.load(std::memory_order_relaxed)
               ? "a failure of the primary would not be detected: the health process does not respond and is not "
                 "restarted"
               : "";
}

// ---- Following another primary ----

std::string alter_system_is_off(const Subject &subject) {
    return subject.answer("allow_alter_system") == "off"
               ? "allow_alter_system is off, so pgbalancer cannot point the server to a new primary"
               : "";
}

std::string cannot_be_redirected(const Subject &subject) {
    return subject.cluster.config.follow_primary_command.empty() ? alter_system_is_off(subject) : "";
}

std::string stays_on_timeline(const Subject &subject) {
    const std::string timeline(subject.answer("recovery_target_timeline"));
    return timeline.empty() || timeline == "latest"
               ? ""
               : "recovery_target_timeline is " + timeline + ", so the standby would not follow a new primary";
}

// ---- Synchronous replication ----

// A promotion reloads a standby's configuration, so the value in its files counts.
std::string_view synchronous_names_of(const Subject &subject) {
    const bool in_files = subject.is_standby() && subject.has_answer("synchronous_names_in_files");
    return subject.answer(in_files ? "synchronous_names_in_files" : "synchronous_standby_names");
}

std::string quoted_names(const Subject &subject) {
    return "synchronous_standby_names = '" + std::string(synchronous_names_of(subject)) + "'";
}

bool commits_go_on(const Subject &subject, std::span<const std::string> standbys) {
    return parse_synchronous_names(synchronous_names_of(subject)).is_met_by(standbys);
}

std::string commits_wait(const Subject &subject) {
    return !subject.has_answer("receivers") || commits_go_on(subject, lines_of_answer(subject.answer("receivers")))
               ? ""
               : "commits wait for a standby that is not connected: " + quoted_names(subject);
}

// The names of the standbys that would receive from the subject after its promotion.
std::vector<std::string> names_of_followers(const Subject &subject) {
    std::vector<std::string> names;
    for (const Subject &other : subject.other_standbys()) {
        const std::string name(other.has_answer("standby_name") ? other.answer("standby_name")
                                                                : other.backend().application_name);
        if (!name.empty() && cannot_be_redirected(other).empty() && stays_on_timeline(other).empty()) {
            names.push_back(name);
        }
    }
    return names;
}

std::string commits_would_wait(const Subject &subject, const std::string &operation,
                               const std::vector<std::string> &standbys) {
    if (commits_go_on(subject, standbys)) {
        return {};
    }
    std::string names;
    for (const std::string &name : standbys) {
        names += (names.empty() ? "" : ", ") + name;
    }
    return "after a " + operation + " to this node, commits would wait forever: the node has " + quoted_names(subject) +
           ", and " + (names.empty() ? "no standby" : "only " + names) + " would follow it";
}

std::string commits_wait_after_failover(const Subject &subject) {
    return commits_would_wait(subject, "failover", names_of_followers(subject));
}

std::string commits_wait_after_switchover(const Subject &subject) {
    std::vector<std::string> standbys = names_of_followers(subject);
    if (subject.cluster.primary >= 0) {
        standbys.push_back(subject.primary().backend().application_name);
    }
    return commits_would_wait(subject, "switchover", standbys);
}

std::string becomes_asynchronous(const Subject &subject) {
    return subject.has_answer("synchronous_standby_names") && synchronous_names_of(subject).empty() &&
                   !subject.primary().answer("synchronous_standby_names").empty()
               ? "after a promotion of this node, replication would be asynchronous: only the primary has " +
                     quoted_names(subject.primary())
               : "";
}

// ---- Settings that a standby needs at least as high as its primary ----

// Describes the first setting that is lower on `standby`: "max_connections is 100 on node 1 and 200 on node 0".
std::string lower_limit(const Subject &standby, const Subject &primary, std::string_view limits = "limits") {
    const std::vector<std::string> own = lines_of_answer(standby.answer("limits"));
    const std::vector<std::string> needed = lines_of_answer(primary.answer(limits));
    for (size_t i = 0; i + 1 < std::min(own.size(), needed.size()); i += 2) { // a name, then its value
        if (number_or_zero<int64_t>(own[i + 1]) < number_or_zero<int64_t>(needed[i + 1])) {
            return own[i] + " is " + own[i + 1] + " on " + numbered(standby) + " and " + needed[i + 1] + " on " +
                   numbered(primary);
        }
    }
    return {};
}

std::string promotion_would_stop_it(const Subject &subject) {
    std::string cause = lower_limit(subject, subject.primary());
    if (cause.empty() && subject.answer("paused_by_limits") == "true") {
        cause = "the primary has run with a higher max_connections or a similar setting";
    }
    return cause.empty() ? ""
                         : "the standby cannot replay the primary's WAL, and a promotion would shut it down: " + cause;
}

std::string others_would_stop_replaying(const Subject &subject) {
    std::vector<Subject> others = subject.other_standbys();
    others.push_back(subject.primary());
    for (const Subject &other : others) {
        const std::string cause = lower_limit(other, subject);
        if (!cause.empty() && lower_limit(other, subject.primary()).empty()) {
            return "after a promotion of this node, " + numbered(other) + " could not replay the new WAL: " + cause;
        }
    }
    return {};
}

std::string restart_would_stop_standbys(const Subject &subject) {
    for (const Subject &standby : subject.other_standbys()) {
        const std::string cause = subject.is_primary() ? lower_limit(standby, subject, "limits_in_files") : "";
        if (!cause.empty() && lower_limit(standby, subject).empty()) {
            return "after the primary's restart, " + numbered(standby) +
                   " cannot replay its WAL: with the new settings, " + cause;
        }
    }
    return {};
}

// ---- Consequences of a promotion ----

std::string has_recovery_target(const Subject &subject) {
    const std::string target(subject.answer("recovery_target"));
    return target.empty() ? ""
                          : target + " is set: the standby stops replaying there, and a promotion would shut it down";
}

std::string would_be_read_only(const Subject &subject) {
    return subject.answer("read_only") == "true" && subject.primary().answer("read_only") != "true"
               ? "after a promotion of this node, clients could not write: the node has default_transaction_read_only "
                 "= on"
               : "";
}

std::string lacks_logical_slots(const Subject &subject) {
    const std::vector<std::string> own = lines_of_answer(subject.answer("logical_slots"));
    std::string lacking;
    for (const std::string &slot : lines_of_answer(subject.primary().answer("logical_slots"))) {
        if (std::ranges::find(own, slot) == own.end()) {
            lacking += (lacking.empty() ? "" : ", ") + slot;
        }
    }
    return lacking.empty() || !subject.has_answer("logical_slots")
               ? ""
               : "after a promotion of this node, these logical replication slots would be missing: " + lacking;
}

std::string has_unlogged_tables(const Subject &subject) {
    const std::string databases(subject.answer("unlogged_tables"));
    return databases.empty() ? ""
                             : "a switchover or failover empties the unlogged tables in these databases: " + databases;
}

constexpr unsigned kHindersNewStandby = kHindersRecovery | kHindersSwitchoverFrom;
constexpr unsigned kHindersServerCommand = kHindersNewStandby | kHindersRestart;

std::string archiver_fails(const Subject &subject) {
    const std::string segment(subject.answer("failing_archiver"));
    return segment.empty() ? "" : "archiving of " + segment + " fails; a switchover is refused until archiving works";
}

constexpr unsigned kHindersPromotion = kHindersFailoverTo | kHindersSwitchoverTo;
constexpr std::string_view kSynchronousHint =
    "set synchronous_standby_names on every server to list all servers, as in ANY 1 (server0, server1, server2)";

constexpr Condition kConditions[] = {
    {.name = "watchdog_disks",
     .hinders = kHindersEveryFailover,
     .problem = too_few_can_store,
     .hint = "free disk space in work_dir, or make the directory writable"},
    {.name = "health_process",
     .hinders = kHindersEveryFailover,
     .problem = health_stays_silent,
     .hint = "set child_response_timeout"},

    {.name = "synchronous_standby_names", .question = "current_setting('synchronous_standby_names')"},
    {.name = "synchronous_names_in_files",
     .question = "SELECT CASE WHEN source = 'command line' THEN setting ELSE (SELECT f.setting FROM pg_file_settings f "
                 "WHERE lower(f.name) = s.name AND error IS NULL ORDER BY seqno DESC LIMIT 1) END "
                 "FROM pg_settings s WHERE name = 'synchronous_standby_names'",
     .needs_superuser = true},
    // A user without pg_monitor sees the standbys' names, but their state is NULL.
    {.name = "receivers",
     .question = "SELECT string_agg(application_name || chr(10), '') FROM pg_stat_replication "
                 "WHERE coalesce(state, 'streaming') IN ('streaming', 'stopping')",
     .hinders = kHindersCommits,
     .problem = commits_wait,
     .hint = "start or recover the standby, or change the setting and reload the server"},
    // The name under which a standby logs in to its primary; empty if the standby only reads an archive. The connection
    // string is parsed on the server, because it may hold a password.
    {.name = "standby_name",
     .question = "SELECT coalesce(array_to_string(regexp_match(conninfo, "
                 "'application_name *= *(?:''([^'']*)''|([^ &]+))'), ''), "
                 "nullif(current_setting('cluster_name'), ''), 'walreceiver') "
                 "FROM current_setting('primary_conninfo') conninfo WHERE conninfo <> ''",
     .needs_superuser = true},
    {.name = "commits_after_failover",
     .hinders = kHindersWritesAfterFailover,
     .problem = commits_wait_after_failover,
     .hint = "list all servers in that setting, and run one more standby than commits wait for"},
    {.name = "commits_after_switchover",
     .hinders = kHindersSwitchoverTo,
     .problem = commits_wait_after_switchover,
     .hint = kSynchronousHint},
    {.name = "stays_synchronous",
     .hinders = kHindersPromotion,
     .warning = true,
     .problem = becomes_asynchronous,
     .hint = kSynchronousHint},

    // A standby that finds a higher limit in the WAL pauses inside that record, after it has moved its minimum recovery
    // point past the record. A pause requested by a user lies between two records.
    {.name = "paused_by_limits",
     .question = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() AND "
                 "min_recovery_end_lsn > pg_last_wal_replay_lsn() END FROM pg_control_recovery()"},
    {.name = "limits",
     .question = "SELECT string_agg(name || chr(10) || current_setting(name), chr(10) ORDER BY name) FROM unnest(ARRAY["
                 "'max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders', "
                 "'max_worker_processes']) name",
     .hinders = kHindersPromotion,
     .problem = promotion_would_stop_it,
     .hint = "raise the setting on the standby and restart it"},
    {.name = "limits_in_files",
     .question =
         "SELECT string_agg(n || chr(10) || coalesce((SELECT setting FROM pg_file_settings WHERE lower(name) = n "
         "ORDER BY seqno DESC LIMIT 1), current_setting(n)), chr(10) ORDER BY n) FROM unnest(ARRAY["
         "'max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders', "
         "'max_worker_processes']) n",
     .needs_superuser = true,
     .hinders = kHindersRestart,
     .warning = true,
     .problem = restart_would_stop_standbys,
     .hint = "raise the setting on the standbys and restart them first"},
    {.name = "limits_of_others",
     .hinders = kHindersPromotion,
     .warning = true,
     .problem = others_would_stop_replaying,
     .hint = "give that setting the same value on all servers"},

    {.name = "port", .question = "current_setting('port')"},
    {.name = "data_directory", .question = "current_setting('data_directory')", .needs_superuser = true},
    {.name = "configured_directory", .question = kConfiguredDirectoryQuestion, .needs_superuser = true, .costly = true},
    {.name = "recovery_directory", .hinders = kHindersRecovery, .problem = wrong_directory_for_recovery},
    {.name = "demotion_directory", .hinders = kHindersSwitchoverFrom, .problem = wrong_directory_for_demotion},
    {.name = "restart_directory", .hinders = kHindersRestart, .problem = wrong_directory_for_restart},
    {.name = "start_mistake",
     .question = kStartMistakeQuestion,
     .needs_superuser = true,
     .costly = true,
     .hinders = kHindersRestart | kHindersSwitchoverFrom | kHindersRecovery,
     .problem = would_not_start,
     .hint = "correct the server's configuration"},

    {.name = "allow_alter_system",
     .question = "current_setting('allow_alter_system', true)",
     .hinders = kHindersSwitchoverFrom,
     .problem = alter_system_is_off,
     .hint = "set allow_alter_system = on"},
    {.name = "can_be_redirected",
     .hinders = kHindersFollowing,
     .problem = cannot_be_redirected,
     .hint = "set allow_alter_system = on, or set follow_primary_command"},

    {.name = "recovery_target",
     .question = "SELECT min(name) FROM unnest(ARRAY['recovery_target', 'recovery_target_lsn', 'recovery_target_name', "
                 "'recovery_target_time', 'recovery_target_xid']) name WHERE current_setting(name) <> ''",
     .hinders = kHindersPromotion,
     .problem = has_recovery_target,
     .hint = "remove the setting and restart the standby"},
    {.name = "recovery_target_timeline",
     .question = "current_setting('recovery_target_timeline')",
     .hinders = kHindersFollowing,
     .problem = stays_on_timeline,
     .hint = "remove the setting and restart the standby"},

    // Read from the configuration files, because pgbalancer's own connections override the setting.
    {.name = "read_only",
     .question = "SELECT setting ~* '^(on|t|y|1)' FROM pg_file_settings "
                 "WHERE name = 'default_transaction_read_only' ORDER BY seqno DESC LIMIT 1",
     .needs_superuser = true,
     .hinders = kHindersWritesAfterFailover | kHindersSwitchoverTo,
     .problem = would_be_read_only,
     .hint = "remove the setting: a standby is read-only even without it"},

    {.name = "logical_slots",
     .question = "SELECT string_agg(slot_name, chr(10) ORDER BY slot_name) FROM pg_replication_slots "
                 "WHERE slot_type = 'logical' AND NOT temporary",
     .hinders = kHindersPromotion,
     .warning = true,
     .problem = lacks_logical_slots,
     .hint = "from PostgreSQL 17 on, standbys with sync_replication_slots keep the slots that have failover = true"},
    // Only a warning, because the statistics may be old. A switchover runs its own test of the archiver.
    {.name = "failing_archiver",
     .question = "SELECT last_failed_wal FROM pg_stat_archiver WHERE current_setting('archive_mode') = 'on' "
                 "AND last_failed_time > coalesce(last_archived_time, '-infinity')",
     .hinders = kHindersSwitchoverFrom,
     .warning = true,
     .problem = archiver_fails,
     .hint = "see the server's log"},
    // Each unlogged relation has a file NUMBER_init. The files show them for all databases through one connection.
    {.name = "unlogged_tables",
     .question = "SELECT string_agg(quote_ident(datname), ', ' ORDER BY datname) FROM pg_database d "
                 "WHERE NOT pg_is_in_recovery() AND EXISTS (SELECT FROM (SELECT 'base' UNION ALL "
                 "SELECT 'pg_tblspc/' || space || '/' || version FROM pg_ls_dir('pg_tblspc') space, "
                 "pg_ls_dir('pg_tblspc/' || space, true, false) version WHERE version LIKE 'PG%') spaces (path), "
                 "pg_ls_dir(path || '/' || d.oid, true, false) file WHERE right(file, 5) = '_init')",
     .needs_superuser = true,
     .costly = true,
     .hinders = kHindersSwitchoverFrom,
     .warning = true,
     .problem = has_unlogged_tables,
     .hint = "ALTER TABLE ... SET LOGGED keeps a table's rows"},

    // `init` and `check --online` get these answers from `pgbalancer-server check`: the message, a tab and the hint.
    {.name = "access",
     .hinders = kHindersServerCommand,
     .problem = [](const Subject &subject) { return std::string(subject.answer("access")); }},
    {.name = "directory",
     .hinders = kHindersServerCommand,
     .problem = [](const Subject &subject) { return std::string(subject.answer("directory")); }},
    {.name = "start",
     .hinders = kHindersServerCommand,
     .problem = [](const Subject &subject) { return std::string(subject.answer("start")); }},
    {.name = "replication_login",
     .hinders = kHindersNewStandby,
     .problem = [](const Subject &subject) { return std::string(subject.answer("replication_login")); }},
    {.name = "admin_password",
     .hinders = kHindersNewStandby,
     .warning = true,
     .problem = [](const Subject &subject) { return std::string(subject.answer("admin_password")); }},
    {.name = "rewind",
     .hinders = kHindersNewStandby,
     .warning = true,
     .problem = [](const Subject &subject) { return std::string(subject.answer("rewind")); }},
};

} // namespace

std::span<const Condition> condition_table() { return kConditions; }

} // namespace pgbalancer
