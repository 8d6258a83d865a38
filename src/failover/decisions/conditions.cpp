// conditions.cpp: the table of conditions, kConditions, with the functions that its rows call, and the code that
// evaluates it. More functions are in replication_conditions.cpp and server_conditions.cpp.
#include "failover/conditions.h"

#include "common/text.h"
#include "failover/citus.h"
#include "failover/commands.h"
#include "failover/decisions/checked_node.h"
#include "failover/decisions/server_conditions.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

struct Condition {
    std::string_view name = {};
    // An SQL expression, valid on every supported version; empty if the row judges other answers. The search path is
    // pg_catalog, and `configured.directory` is backend_data_directoryN. An error here fails the whole query.
    std::string_view query = {};
    bool needs_superuser = false;
    bool needs_monitor = false; // only a superuser or a member of pg_monitor is asked
    bool costly = false;        // if true, the health process asks only every five minutes, and a failover never asks
    bool needs_primary = false; // the row makes no sense in a standby cluster
    unsigned hinders = 0;
    bool warning = false;
    std::optional<WaitCause> danger = {};
    // Returns the problem's message, or an empty text if there is no problem or the answers do not show one. Null if
    // only other rows use this row's answer.
    std::string (*problem)(const CheckedNode &) = nullptr;
    std::string_view hint = {}; // if empty, the message may end with a tab and its own hint
};

std::string numbered(const CheckedNode &subject) { return fmt::format("node {}", subject.backend().id); }

// ---- pgbalancer itself ----

// A single pgbalancer needs no disk for a failover. With several, a majority must first write it to their logs.
std::string too_few_can_store(const CheckedNode &subject) {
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
        unable += no_disk ? fmt::format("pgbalancer {} cannot write to its work_dir, ", peer.number) : "";
    }
    return unable.empty() || 2 * able > voters
               ? ""
               : fmt::format("{}and a failover needs a majority of pgbalancers that can save their state", unable);
}

std::string health_stays_silent(const CheckedNode &subject) {
    const SharedState *shared = subject.cluster.shared;
    return shared != nullptr && subject.cluster.config.child_response_timeout.count() == 0 &&
                   shared->supervision().health_unavailable.load(std::memory_order_relaxed)
               ? "a failure of the primary would not be detected: the health process does not respond and is not "
                 "restarted"
               : "";
}

// ---- Settings that a standby needs at least as high as its primary ----

// Describes the first setting that is lower on `standby`: "max_connections is 100 on node 1 and 200 on node 0".
std::string lower_limit(const CheckedNode &standby, const CheckedNode &primary, std::string_view limits = "limits",
                        std::string_view own_limits = "limits") {
    const std::vector<std::string> own = lines_of_answer(standby.answer(own_limits));
    const std::vector<std::string> needed = lines_of_answer(primary.answer(limits));
    for (size_t i = 0; i + 1 < std::min(own.size(), needed.size()); i += 2) { // a name, then its value
        if (number_or_zero<int64_t>(own[i + 1]) < number_or_zero<int64_t>(needed[i + 1])) {
            return fmt::format("{} is {} on {} and {} on {}", own[i], own[i + 1], numbered(standby), needed[i + 1],
                               numbered(primary));
        }
    }
    return {};
}

std::string promotion_would_stop_standby(const CheckedNode &subject) {
    std::string cause = lower_limit(subject, subject.primary());
    if (cause.empty() && subject.answer("paused_by_limits") == "true") {
        cause = "the primary has run with a higher max_connections or a similar setting";
    }
    return cause.empty()
               ? ""
               : fmt::format("the standby cannot replay the primary's WAL, and a promotion would shut it down: {}",
                             cause);
}

std::string others_would_stop_replaying(const CheckedNode &subject) {
    std::vector<CheckedNode> others = subject.other_standbys();
    others.push_back(subject.primary());
    for (const CheckedNode &other : others) {
        const bool restarts = other.is_primary() && other.has_answer("limits_in_files"); // to become a standby
        const std::string cause = lower_limit(other, subject, "limits", restarts ? "limits_in_files" : "limits");
        if (!cause.empty() && lower_limit(other, subject.primary()).empty()) {
            return fmt::format("after a promotion of this node, {} could not replay the new WAL: {}", numbered(other),
                               cause);
        }
    }
    return {};
}

std::string restart_would_stop_standbys(const CheckedNode &subject) {
    for (const CheckedNode &standby : subject.other_standbys()) {
        const std::string cause = subject.is_primary() ? lower_limit(standby, subject, "limits_in_files") : "";
        if (!cause.empty() && lower_limit(standby, subject).empty()) {
            return fmt::format("after the primary's restart, {} cannot replay its WAL: with the new settings, {}",
                               numbered(standby), cause);
        }
    }
    return {};
}

// ---- Consequences of a promotion ----

std::string has_recovery_target(const CheckedNode &subject) {
    const std::string target(subject.answer("recovery_target"));
    return target.empty()
               ? ""
               : fmt::format("{} is set: the standby stops replaying there, and a promotion would shut it down",
                             target);
}

std::string would_be_read_only(const CheckedNode &subject) {
    return subject.answer("read_only") == "true" && subject.primary().answer("read_only") != "true"
               ? "after a promotion of this node, clients could not write: the node has default_transaction_read_only "
                 "= on"
               : "";
}

std::string lacks_logical_slots(const CheckedNode &subject) {
    const std::vector<std::string> own = lines_of_answer(subject.answer("logical_slots"));
    std::string lacking;
    for (const std::string &slot : lines_of_answer(subject.primary().answer("logical_slots"))) {
        if (!std::ranges::contains(own, slot)) {
            lacking += (lacking.empty() ? "" : ", ") + slot;
        }
    }
    return lacking.empty() || !subject.has_answer("logical_slots") ? ""
                                                                   : fmt::format("{}{}", kSlotsWouldBeMissing, lacking);
}

std::string consumers_wait(const CheckedNode &subject) {
    const std::string_view slots = subject.is_primary() ? subject.answer("idle_awaited_slots") : "";
    return slots.empty() ? ""
                         : fmt::format("logical consumers receive nothing, because synchronized_standby_slots names "
                                       "slots that are missing or not in use: {}",
                                       slots);
}

std::string consumers_get_ahead(const CheckedNode &subject) {
    return subject.primary().answer("awaits_no_slot") == "true"
               ? "after a failover to this node, logical consumers could miss changes: the primary's "
                 "synchronized_standby_slots is empty"
               : "";
}

std::string citus_would_refuse_writes(const CheckedNode &subject) {
    return reads_citus_secondaries(subject.asked().answers) &&
                   !reads_citus_secondaries(subject.primary().asked().answers)
               ? "after a promotion of this node, Citus would refuse writes: the node has citus.use_secondary_nodes = "
                 "always"
               : "";
}

std::string has_unlogged_tables(const CheckedNode &subject) {
    const std::string databases(subject.answer("unlogged_tables"));
    return databases.empty() ? "" : fmt::format("{}{}", kUnloggedWouldBeEmptied, databases);
}

std::string archiver_fails(const CheckedNode &subject) {
    const std::string segment(subject.answer("failing_archiver"));
    return segment.empty()
               ? ""
               : fmt::format("archiving of {} fails; a switchover is refused until archiving works", segment);
}

// ---- Dangers ----

std::string has_lagging_slots(const CheckedNode &subject) {
    const std::string_view slots = subject.answer("lagging_slots");
    return slots.empty() ? ""
                         : fmt::format("the WAL of replication slots whose receivers lag can fill the disk: {}", slots);
}

// The statistics miss a command that hangs or is not found. A former primary keeps its old statistics.
std::string wal_is_not_archived(const CheckedNode &subject) {
    const std::string_view failed = subject.is_primary() ? subject.answer("failing_archiver") : "";
    const std::string_view waiting = may_monitor(subject.asked().answers) ? subject.answer("archive_backlog") : "";
    const std::string cause = !failed.empty() ? fmt::format("archiving of {} fails", failed)
                                              : fmt::format("{} has waited over 5 min to be archived", waiting);
    return failed.empty() && waiting.empty() ? "" : cause + ", so WAL can fill the disk and backups lack it";
}

std::string has_old_ids(const CheckedNode &subject) {
    std::string_view database = subject.is_primary() ? subject.answer("old_ids") : "";
    const std::string_view percent = take_until(database, ' ');
    return percent.empty() ? ""
                           : fmt::format("database {} has used {}% of the transaction or multixact IDs that it can use "
                                         "before writes stop to prevent a wraparound",
                                         database, percent);
}

// ---- Writes on the primary ----

std::string nears_wraparound(const CheckedNode &subject) {
    const std::string database(subject.answer("wraparound"));
    return database.empty() ? ""
                            : fmt::format("writes stop, or soon will, to prevent a wraparound of transaction or "
                                          "multixact IDs in database {}",
                                          database);
}

// ---- The table ----

constexpr unsigned kHindersNewStandby = kHindersRecovery | kHindersSwitchoverFrom;
constexpr unsigned kHindersServerCommand = kHindersNewStandby | kHindersRestart;
constexpr unsigned kHindersPromotion = kHindersFailoverTo | kHindersSwitchoverTo;
constexpr std::string_view kSynchronousHint =
    "set synchronous_standby_names on every server to list all servers, as in ANY 1 (server0, server1, server2)";

constexpr std::string_view kWraparoundHint =
    "end old transactions, prepared transactions and replication slots, and run VACUUM in that database";

constexpr Condition kConditions[] = {
    {.name = "watchdog_disks",
     .hinders = kHindersEveryFailover,
     .problem = too_few_can_store,
     .hint = "free disk space in work_dir, or make the directory writable"},
    {.name = "health_process",
     .hinders = kHindersEveryFailover,
     .problem = health_stays_silent,
     .hint = "set child_response_timeout"},

    {.name = "synchronous_standby_names", .query = "current_setting('synchronous_standby_names')"},
    {.name = "synchronous_names_in_files",
     .query = "SELECT CASE WHEN source = 'command line' THEN setting ELSE (SELECT f.setting FROM pg_file_settings f "
              "WHERE lower(f.name) = s.name AND error IS NULL ORDER BY seqno DESC LIMIT 1) END "
              "FROM pg_settings s WHERE name = 'synchronous_standby_names'",
     .needs_superuser = true},
    // The pgbalancers of another site have replication connections that receive nothing.
    {.name = "sender_names",
     .query = "SELECT string_agg(application_name || chr(10), '') FROM pg_stat_replication "
              "WHERE application_name NOT IN ('pgbalancer site', 'pgbalancer operation')"},
    // The receivers that can confirm commits. A user without pg_monitor sees their names, but their state is NULL. A
    // diverged standby also streams for a moment at each attempt, but it has more WAL than it is sent.
    {.name = "receivers",
     .query = "SELECT string_agg(application_name || chr(10), '') FROM pg_stat_replication "
              "WHERE state IS NULL OR state IN ('streaming', 'stopping') AND flush_lsn IS NOT NULL "
              "AND greatest(flush_lsn, replay_lsn) <= sent_lsn",
     .hinders = kHindersCommits,
     .problem = commits_wait,
     .hint = "start or recover the standby, or change the setting and reload the server"},
    // The name under which a standby logs in to its primary; empty if the standby only reads an archive. The connection
    // string is parsed on the server, because it may hold a password.
    {.name = "standby_name",
     .query = "SELECT coalesce(array_to_string(regexp_match(conninfo, "
              "'application_name *= *(?:''([^'']*)''|([^ &]+))'), ''), "
              "nullif(current_setting('cluster_name'), ''), 'walreceiver') "
              "FROM current_setting('primary_conninfo') conninfo WHERE conninfo <> ''",
     .needs_superuser = true},
    {.name = "receiver_pid", .query = "SELECT pid FROM pg_stat_wal_receiver", .needs_superuser = true},
    // See Disconnection in operations/failover.cpp.
    {.name = "disconnected",
     .query = "strpos(current_setting('primary_conninfo'), '/disconnected-by-pgbalancer') > 0",
     .needs_superuser = true},
    // A standby connects to a new primary only when it has replayed all its WAL.
    {.name = "delayed", .query = "current_setting('recovery_min_apply_delay')::interval > '10 s'"},
    {.name = "commits_after_failover",
     .needs_primary = true,
     .hinders = kHindersWritesAfterFailover,
     .problem = commits_wait_after_failover},
    {.name = "commits_after_switchover",
     .needs_primary = true,
     .hinders = kHindersSwitchoverTo,
     .problem = commits_wait_after_switchover,
     .hint = kSynchronousHint},
    {.name = "stays_synchronous",
     .needs_primary = true,
     .hinders = kHindersPromotion,
     .warning = true,
     .problem = becomes_asynchronous,
     .hint = kSynchronousHint},
    {.name = "lists_primary",
     .needs_primary = true,
     .hinders = kHindersPromotion,
     .warning = true,
     .problem = omits_primary},
    {.name = "unlisted_name", .needs_primary = true, .hinders = kHindersConfirming, .problem = has_unlisted_name},
    {.name = "shared_name",
     .hinders = kHindersConfirming,
     .warning = true,
     .problem = shares_listed_name,
     .hint = "give each node a name of its own, and list all in synchronous_standby_names"},

    {.name = "ordinary_user", .query = "SELECT session_user WHERE current_setting('is_superuser') = 'off'"},
    {.name = "synchronous_names_source",
     .query = "SELECT source FROM pg_settings WHERE name = 'synchronous_standby_names'",
     .needs_superuser = true,
     .hinders = kHindersConfirming | kHindersPromotion,
     .problem = cannot_be_managed},
    {.name = "synchronous_mode", .hinders = kHindersConfirming, .problem = lacks_synchronous_standby},
    {.name = "can_be_named",
     .query = "SELECT setting <> '' AND setting !~ 'application_name' AND source <> 'command line' "
              "FROM pg_settings WHERE name = 'primary_conninfo'",
     .needs_superuser = true},
    {.name = "own_name",
     .hinders = kHindersConfirming,
     .problem = shares_streaming_name,
     .hint = "give each standby an application_name of its own, in primary_conninfo and in backend_application_nameN"},
    // One place where synchronous_commit is off or local. The session's own value hides the server's in pg_settings.
    {.name = "asynchronous_default",
     .query = "SELECT place FROM (SELECT 'the server', coalesce("
              "substring(pg_read_file('postmaster.opts', 0, 65536, true), 'synchronous[_-]commit=([[:alnum:]]+)'), "
              "(SELECT setting FROM pg_file_settings WHERE lower(name) = 'synchronous_commit' "
              "ORDER BY seqno DESC LIMIT 1)) "
              "UNION ALL SELECT CASE setrole WHEN 0 THEN 'a database' ELSE 'a role' END, "
              "substring(entry, '^synchronous_commit=(.*)') FROM pg_db_role_setting, unnest(setconfig) entry"
              ") defaults (place, setting) WHERE lower(setting) IN ('local', 'off', 'false', 'no', '0') LIMIT 1",
     .needs_superuser = true,
     .hinders = kHindersConfirming,
     .warning = true,
     .problem = commits_bypass_standbys,
     .hint = "set synchronous_commit = on there"},
    {.name = "hidden_list",
     .query = "SELECT setting FROM pg_file_settings WHERE lower(name) = 'synchronous_standby_names' "
              "AND sourcefile NOT LIKE '%/postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1",
     .needs_superuser = true,
     .hinders = kHindersConfirming,
     .warning = true,
     .problem = hides_operators_list,
     .hint = "set your list with ALTER SYSTEM, or remove it"},
    {.name = "foreign_list",
     .hinders = kHindersConfirming,
     .warning = true,
     .problem = list_was_changed,
     .hint = "use the tag nosync, or turn synchronous_mode off"},

    {.name = "slot_or_archive",
     .query = "current_setting('primary_slot_name') <> '' OR current_setting('restore_command') <> ''",
     .hinders = kHindersKeepingWal,
     .warning = true,
     .problem = standby_would_lose_wal},
    {.name = "wal_keep_size",
     .query = "current_setting('wal_keep_size')",
     .hinders = kHindersKeepingWal,
     .warning = true,
     .problem = rewind_would_lack_wal},
    // For use_slots. The pattern in these queries is kNodeSlotPrefix.
    {.name = "slot_limit", .query = "current_setting('max_slot_wal_keep_size')"},
    {.name = "room_for_slots",
     .query = "SELECT current_setting('max_replication_slots')::int - count(*) FROM pg_replication_slots "
              "WHERE slot_name !~ '^pgbalancer_node_'",
     .hinders = kHindersKeepingWal,
     .warning = true,
     .problem = cannot_keep_node_slots},
    {.name = "slot_users",
     .query = "SELECT string_agg(slot_name || ' ' || application_name, chr(10)) FROM pg_replication_slots "
              "JOIN pg_stat_replication ON pid = active_pid WHERE slot_name ~ '^pgbalancer_node_'"},
    // A round replaces a lost slot with one that has no position.
    {.name = "empty_slots",
     .query = "SELECT string_agg(slot_name, chr(10)) FROM pg_replication_slots WHERE slot_name ~ '^pgbalancer_node_' "
              "AND coalesce(wal_status, 'lost') = 'lost' AND current_setting('max_slot_wal_keep_size') <> '-1'"},
    {.name = "filling_slots",
     .query = "SELECT string_agg(slot_name, chr(10)) FROM pg_replication_slots WHERE slot_name ~ '^pgbalancer_node_' "
              "AND safe_wal_size < pg_size_bytes(current_setting('max_slot_wal_keep_size')) / 2",
     .hinders = kHindersKeepingWal,
     .problem = slots_lose_wal},
    // The five largest slots that hold more WAL than the server would have anyway. A standby's copies of failover slots
    // are never active.
    {.name = "unused_slots",
     .query = "SELECT string_agg(slot_name || ' ' || pg_size_pretty(held), chr(10)) FROM (SELECT slot_name, held "
              "FROM pg_replication_slots s, pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN "
              "pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, restart_lsn) held "
              "WHERE NOT active AND (pg_is_in_recovery() AND to_jsonb(s) ->> 'synced' = 'true') IS NOT TRUE "
              "AND held > greatest(pg_size_bytes(current_setting('wal_keep_size')), "
              "least(pg_size_bytes(current_setting('max_wal_size')), pg_size_bytes('1GB'))) "
              "ORDER BY held DESC LIMIT 5) largest",
     .hinders = kHindersKeepingWal,
     .warning = true,
     .danger = WaitCause::replication_slots,
     .problem = has_unused_slots},
    // A connected receiver usually catches up after a bulk load, so the limit is higher.
    {.name = "lagging_slots",
     .query = "SELECT string_agg(slot_name || ' holds ' || pg_size_pretty(held), ', ') FROM (SELECT slot_name, held "
              "FROM pg_replication_slots, pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN "
              "pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, restart_lsn) held "
              "WHERE active AND held > greatest(pg_size_bytes(current_setting('wal_keep_size')), "
              "4 * pg_size_bytes(current_setting('max_wal_size'))) ORDER BY held DESC LIMIT 5) largest",
     .danger = WaitCause::replication_slots,
     .problem = has_lagging_slots,
     .hint = "check why the standby or subscriber does not confirm the WAL; max_slot_wal_keep_size limits slots"},
    {.name = "may_monitor", .query = "has_function_privilege('pg_ls_archive_statusdir()', 'EXECUTE')"},
    {.name = "archive_backlog",
     .query =
         "CASE WHEN current_setting('archive_mode') = 'always' OR current_setting('archive_mode') = 'on' "
         "AND NOT pg_is_in_recovery() THEN (SELECT min(replace(name, '.ready', '')) "
         "FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' AND modification < now() - interval '5 min') END",
     .needs_monitor = true,
     .danger = WaitCause::failing_archiver,
     .problem = wal_is_not_archived,
     .hint = "see the server's log, and repair archive_command or the archive; never delete files in pg_wal"},

    // Half of the IDs are used, and autovacuum should have frozen the old rows long ago.
    {.name = "old_ids",
     .query = "SELECT greatest(ids, multixacts) / 21474836 || ' ' || datname FROM pg_database, age(datfrozenxid) ids, "
              "mxid_age(datminmxid) multixacts WHERE datconnlimit <> -2 AND ("
              "ids > greatest(2 ^ 30, current_setting('autovacuum_freeze_max_age')::int + 1e8) OR "
              "multixacts > greatest(2 ^ 30, current_setting('autovacuum_multixact_freeze_max_age')::int + 1e8)) "
              "ORDER BY greatest(ids, multixacts) DESC, datname LIMIT 1",
     .danger = WaitCause::wraparound,
     .problem = has_old_ids,
     .hint = kWraparoundHint},
    // PostgreSQL warns 40 million transactions before the wraparound, and refuses writes 3 million before it.
    // The wraparound query skips a database whose DROP was interrupted, as PostgreSQL's own check does.
    {.name = "wraparound",
     .query = "SELECT min(datname::text) FROM pg_database WHERE datconnlimit <> -2 "
              "AND greatest(age(datfrozenxid), mxid_age(datminmxid)) > 2107483647",
     .hinders = kHindersCommits,
     .problem = nears_wraparound,
     .hint = kWraparoundHint},

    // A standby that finds a higher limit in the WAL pauses inside that record, after it has moved its minimum recovery
    // point past the record. A pause requested by a user lies between two records.
    {.name = "paused_by_limits",
     .query = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() AND "
              "min_recovery_end_lsn > pg_last_wal_replay_lsn() END FROM pg_control_recovery()"},
    {.name = "limits",
     .query = "SELECT string_agg(name || chr(10) || current_setting(name), chr(10) ORDER BY name) FROM unnest(ARRAY["
              "'max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders', "
              "'max_worker_processes']) name",
     .hinders = kHindersPromotion,
     .problem = promotion_would_stop_standby,
     .hint = "raise the setting on the standby and restart it"},
    {.name = "limits_in_files",
     .query = "SELECT string_agg(n || chr(10) || coalesce((SELECT setting FROM pg_file_settings WHERE lower(name) = n "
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

    {.name = "port", .query = "current_setting('port')"},
    {.name = "data_directory", .query = "current_setting('data_directory')", .needs_superuser = true},
    {.name = "configured_directory", .query = kConfiguredDirectoryQuery, .needs_superuser = true, .costly = true},
    {.name = "recovery_directory", .hinders = kHindersRecovery, .problem = wrong_directory_for_recovery},
    {.name = "demotion_directory", .hinders = kHindersSwitchoverFrom, .problem = wrong_directory_for_demotion},
    {.name = "restart_directory", .hinders = kHindersRestart, .problem = wrong_directory_for_restart},
    {.name = "start_mistake",
     .query = kStartErrorQuery,
     .needs_superuser = true,
     .costly = true,
     .hinders = kHindersRestart | kHindersSwitchoverFrom | kHindersRecovery,
     .problem = would_not_start,
     .hint = "correct the server's configuration"},
    {.name = "deserted_unit",
     .query = kDesertedUnitQuery,
     .needs_superuser = true,
     .hinders = kHindersUpdates,
     .problem = has_left_its_unit,
     .hint = "pgbalancer check --online says how to bring the server back"},

    {.name = "allow_alter_system",
     .query = "current_setting('allow_alter_system', true)",
     .hinders = kHindersSwitchoverFrom,
     .problem = alter_system_is_off,
     .hint = "set allow_alter_system = on"},
    {.name = "can_be_redirected",
     .hinders = kHindersFollowing,
     .problem = cannot_be_redirected,
     .hint = "set allow_alter_system = on, or set follow_primary_command"},

    {.name = "recovery_target",
     .query = "SELECT min(name) FROM unnest(ARRAY['recovery_target', 'recovery_target_lsn', 'recovery_target_name', "
              "'recovery_target_time', 'recovery_target_xid']) name WHERE current_setting(name) <> ''",
     .hinders = kHindersPromotion,
     .problem = has_recovery_target,
     .hint = "remove the setting and restart the standby"},
    {.name = "recovery_target_timeline",
     .query = "current_setting('recovery_target_timeline')",
     .hinders = kHindersFollowing,
     .problem = stays_on_timeline,
     .hint = "remove the setting and restart the standby"},

    // A promotion removes pgbalancer's own entry.
    {.name = "read_only",
     .query = kReadOnlyQuery,
     .needs_superuser = true,
     .hinders = kHindersWritesAfterFailover | kHindersSwitchoverTo,
     .problem = would_be_read_only,
     .hint = "remove the setting: a standby is read-only even without it"},
    // Empty unless the server has loaded Citus.
    {.name = kCitusCondition,
     .query = "lower(current_setting('citus.use_secondary_nodes', true))",
     .hinders = kHindersWritesAfterFailover | kHindersSwitchoverTo,
     .problem = citus_would_refuse_writes,
     .hint = "set it to never, and reload the server"},

    // A former primary's own failover slot is no copy, and is about to be dropped. PostgreSQL 17 added these columns.
    {.name = "logical_slots",
     .query =
         "SELECT string_agg(slot_name, chr(10) ORDER BY slot_name) FROM pg_replication_slots s, to_jsonb(s) fields "
         "WHERE slot_type = 'logical' AND NOT temporary AND fields ->> 'invalidation_reason' IS NULL "
         "AND NOT (pg_is_in_recovery() AND fields @> '{\"failover\": true, \"synced\": false}')",
     .hinders = kHindersPromotion,
     .warning = true,
     .problem = lacks_logical_slots,
     .hint = "from PostgreSQL 17 on, standbys with sync_replication_slots keep the slots that have failover = true"},
    {.name = "own_slot", .query = "current_setting('primary_slot_name')"}, // for use_slots, once the server is down
    {.name = "idle_awaited_slots",
     .query =
         "SELECT string_agg(slot[1], ', ') "
         "FROM regexp_matches(lower(current_setting('synchronized_standby_slots', true)), '[a-z0-9_]+', 'g') slot "
         "WHERE slot[1] NOT IN (SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND active) "
         "AND EXISTS (SELECT FROM pg_replication_slots s WHERE to_jsonb(s) ->> 'failover' = 'true')",
     .hinders = kHindersKeepingWal,
     .problem = consumers_wait,
     .hint = "start the slot's standby, or change the setting and reload the server"},
    {.name = "awaits_no_slot",
     .query = "current_setting('synchronized_standby_slots', true) = '' "
              "AND EXISTS (SELECT FROM pg_replication_slots s WHERE to_jsonb(s) ->> 'failover' = 'true')",
     .needs_primary = true,
     .hinders = kHindersFailoverTo,
     .warning = true,
     .problem = consumers_get_ahead,
     .hint = "use_slots maintains that setting; otherwise list the standbys' slots there"},
    // Only a warning, because the statistics may be old. A switchover runs its own test of the archiver.
    {.name = "failing_archiver",
     .query = "SELECT last_failed_wal FROM pg_stat_archiver WHERE current_setting('archive_mode') = 'on' "
              "AND last_failed_time > coalesce(last_archived_time, '-infinity')",
     .hinders = kHindersSwitchoverFrom,
     .warning = true,
     .problem = archiver_fails,
     .hint = "see the server's log"},
    // Each unlogged relation has a file NUMBER_init. The files show them for all databases through one connection.
    {.name = "unlogged_tables",
     .query = "SELECT string_agg(quote_ident(datname), ', ' ORDER BY datname) FROM pg_database d "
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
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("access")); }},
    {.name = "directory",
     .hinders = kHindersServerCommand,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("directory")); }},
    {.name = "start",
     .hinders = kHindersServerCommand,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("start")); }},
    {.name = "programs",
     .hinders = kHindersRecovery,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("programs")); }},
    {.name = "unit_right",
     .hinders = kHindersServerCommand,
     .warning = true,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("unit_right")); }},
    {.name = "outside_unit",
     .hinders = kHindersServerCommand,
     .warning = true,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("outside_unit")); }},
    {.name = "layout",
     .hinders = kHindersRecovery,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("layout")); }},
    {.name = "replication_login",
     .hinders = kHindersNewStandby,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("replication_login")); }},
    {.name = "admin_password",
     .hinders = kHindersNewStandby,
     .warning = true,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("admin_password")); }},
    {.name = "rewind",
     .hinders = kHindersNewStandby,
     .warning = true,
     .problem = [](const CheckedNode &subject) { return std::string(subject.answer("rewind")); }},
};

// ---- Evaluating the table ----

constexpr std::string_view kInRecoveryAnswer = "in_recovery";

// Returns the Hindrance bits that can apply to the node, given its current role and its configuration.
unsigned possible_hindrances(const CheckedNode &subject) {
    const Config &config = subject.cluster.config;
    const BackendConfig &backend = subject.backend();
    unsigned possible = kHindersRestart | (subject.is_primary() ? kHindersCommits : 0U);
    if (!config.backend_discovery.empty()) {
        return possible;
    }
    possible |= kHindersKeepingWal | kHindersUpdates;
    possible |= subject.is_primary() ? kHindersSwitchoverFrom : kHindersRecovery;
    possible |= subject.is_standby() ? kHindersSwitchoverTo : 0U;
    if (!backend.allow_to_failover) {
        return possible;
    }
    possible |= kHindersConfirming;
    possible |= subject.node == subject.cluster.primary ? kHindersEveryFailover : 0U;
    if (subject.is_standby()) {
        possible |= kHindersFollowing;
        possible |= backend.tags.nofailover() ? 0U : kHindersFailoverTo | kHindersWritesAfterFailover;
    }
    return possible;
}

} // namespace

std::vector<std::string_view> conditions_in(QueryScope scope) {
    std::vector<std::string_view> names;
    for (const Condition &condition : kConditions) {
        if (!condition.query.empty() && (scope.superuser || !condition.needs_superuser) &&
            (scope.superuser || scope.monitor || !condition.needs_monitor) && (scope.costly || !condition.costly)) {
            names.push_back(condition.name);
        }
    }
    return names;
}

std::string conditions_query(const BackendConfig &server, QueryScope scope) {
    return conditions_query(server, conditions_in(scope));
}

std::string conditions_query(const BackendConfig &server, std::span<const std::string_view> conditions) {
    std::string rows = fmt::format("({}, pg_is_in_recovery()::text)", sql_literal(kInRecoveryAnswer));
    for (const Condition &condition : kConditions) {
        if (std::ranges::contains(conditions, condition.name)) {
            rows += fmt::format(", ({}, ({})::text)", sql_literal(condition.name), condition.query);
        }
    }
    return fmt::format("SELECT answers.* FROM (SELECT {}::text) configured (directory), LATERAL (VALUES {}) answers",
                       sql_literal(server.data_directory), rows);
}

Answers read_answers(std::span<const std::vector<std::string>> rows) {
    Answers answers;
    for (const std::vector<std::string> &row : rows) {
        if (row.size() == 2) {
            answers[row[0]] = row[1];
        }
    }
    return answers;
}

NodeRole reported_role(const Answers &answers) {
    const auto found = answers.find(kInRecoveryAnswer);
    if (found == answers.end()) {
        return NodeRole::unknown;
    }
    return found->second == "true" ? NodeRole::standby : NodeRole::primary;
}

bool may_monitor(const Answers &answers) {
    const auto found = answers.find("may_monitor");
    return found != answers.end() && found->second == "true";
}

bool has_no_source(const Answers &answers) {
    const auto found = answers.find("standby_name");
    return reported_role(answers) == NodeRole::standby && found != answers.end() && found->second.empty();
}

bool is_cascading(const Answers &standby, const Answers &primary) {
    const auto name = standby.find("standby_name");
    const auto receivers = primary.find("sender_names");
    return name != standby.end() && receivers != primary.end() && !receivers->second.empty() &&
           std::ranges::count(lines_of_answer(receivers->second), name->second) == 0;
}

void store_answers(SharedState &shared, int node, const Answers &answers) {
    NodeAnswers stored;
    for (const auto &[name, answer] : answers) {
        const std::string entry = name + '\0' + answer + '\0';
        if (entry.size() <= stored.bytes.size() - stored.size) {
            stored.size += static_cast<uint32_t>(entry.copy(&stored.bytes[stored.size], entry.size()));
        }
    }
    shared.publish_answers(node, stored);
}

Answers last_answers(const SharedState &shared, int node) {
    Answers answers;
    NodeAnswers stored;
    if (shared.read_answers(node, stored)) {
        std::string_view rest(stored.bytes.data(), std::min<size_t>(stored.size, stored.bytes.size()));
        while (!rest.empty()) {
            const std::string name(take_until(rest, '\0'));
            answers[name] = take_until(rest, '\0');
        }
    }
    return answers;
}

ClusterAnswers last_answers(const SharedState &shared, const Config &config) {
    ClusterAnswers cluster{.config = config, .shared = &shared};
    // A node that a reload has just added may not be in this process's configuration yet.
    const int count = std::min(shared.node_count(), static_cast<int>(config.backends.size()));
    const int primary = shared.primary_node() >= 0 ? shared.primary_node() : shared.former_primary();
    cluster.primary = primary < count ? primary : -1;
    for (int node = 0; node < count; node++) {
        NodeSnapshot snapshot;
        NodeObservation seen;
        const bool answers = shared.read_node(node, snapshot) && shared.read_observation(node, seen) &&
                             (seen.outcome == CheckOutcome::answered || seen.outcome == CheckOutcome::alive);
        cluster.nodes.push_back(
            {.present = answers && (snapshot.status == NodeStatus::up || is_taken_out(snapshot.status)),
             .role = snapshot.standby_leader ? NodeRole::standby : snapshot.role,
             .answers = last_answers(shared, node)});
    }
    return cluster;
}

std::vector<Problem> find_problems(const ClusterAnswers &cluster) {
    std::vector<Problem> problems;
    for (int node = 0; node < static_cast<int>(cluster.nodes.size()); node++) {
        const CheckedNode subject(cluster, node);
        const unsigned possible = subject.backend().removed ? 0 : possible_hindrances(subject);
        for (const Condition &condition : kConditions) {
            const unsigned hinders =
                condition.needs_primary && subject.in_standby_cluster() ? 0 : condition.hinders & possible;
            const auto danger = subject.asked().present ? condition.danger : std::nullopt;
            if (const std::string message = hinders == 0 && !danger ? std::string() : condition.problem(subject);
                !message.empty()) {
                std::string_view rest = message;
                const std::string_view text = condition.hint.empty() ? take_until(rest, '\t') : rest;
                problems.push_back({.node = node,
                                    .condition = condition.name,
                                    .hinders = hinders,
                                    .warning = condition.warning,
                                    .message = std::string(text),
                                    .hint = std::string(condition.hint.empty() ? rest : condition.hint),
                                    .danger = danger});
            }
        }
    }
    return problems;
}

std::vector<WaitCause> all_dangers() {
    std::vector<WaitCause> dangers;
    for (const Condition &condition : kConditions) {
        if (condition.danger && std::ranges::count(dangers, *condition.danger) == 0) {
            dangers.push_back(*condition.danger);
        }
    }
    return dangers;
}

bool concerns_operator(const Config &config, const Problem &problem) {
    return promotes_standbys(config) || !config.demote_command.empty() || config.switchover_via_sql ||
           (problem.hinders & ~(kHindersSwitchoverTo | kHindersSwitchoverFrom)) != 0;
}

unsigned failover_bars(const Config &config) {
    return kHindersFailoverTo | (config.failover_require_writable ? kHindersWritesAfterFailover : 0U);
}

std::string obstacle_of(std::span<const Problem> problems, int node, unsigned hindrances) {
    std::string text;
    for (const Problem &problem : problems) {
        if (problem.node == node && problem.prevents(hindrances)) {
            text += (text.empty() ? "" : "; ") + problem.text();
        }
    }
    return text;
}

} // namespace pgbalancer
