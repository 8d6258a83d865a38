#include "health/diagnosis/problem_policy.h"

#include "health/diagnosis/wait_text.h"

#include <algorithm>
#include <fmt/format.h>
#include <map>

namespace pgbalancer {

namespace {

using namespace wait_text;

constexpr uint64_t kManyErrors = 10;
constexpr uint64_t kManyServerFaults = 3;
constexpr int64_t kManyLostConnections = 3;
constexpr int32_t kRepeatedInterruption = 1; // a WaitExplanation::subject
constexpr int64_t kErrorsEndedMs = 5000;
constexpr uint64_t kManyRefusals = 3; // libpq may try twice: with and without TLS

constexpr size_t kManyIdleTransactions = 3;
constexpr int64_t kIdleTransactionMs = 10000;     // if there are many
constexpr int64_t kLoneIdleTransactionMs = 60000; // otherwise
constexpr int64_t kBusyTransactionMs = 600000;

constexpr int64_t kLongLagMs = 30000;
constexpr int64_t kShortestLongLagMs = 5000; // with delay_threshold_by_time

// A server's message can hold users' values, so only the code and its meaning are shown.
struct ErrorMeaning {
    std::string_view prefix; // of the SQLSTATE; the first match counts
    const char *meaning;
    const char *advice;
    std::string_view routine = {}; // a prefix; tells apart the errors that share a SQLSTATE
};
constexpr const char *kCheckDeployment = "Check the last deployment or migration.";
constexpr ErrorMeaning kErrorMeanings[] = {
    {"53100", "/dev/shm is full", "Enlarge the server's /dev/shm, or lower max_parallel_workers_per_gather.",
     "dsm_impl_posix"},
    {"54000", "transaction or multixact IDs are about to wrap around",
     "Look for old transactions, prepared transactions and replication slots. Then VACUUM the database that the "
     "message names.",
     "GetNew"},
    {"40001", "conflict with recovery on a standby",
     "Check the standby's hot_standby_feedback and max_standby_streaming_delay.", "Process"},
    {"23514", "no partition for the row", "Create the missing partition.", "ExecFindPartition"},
    {"53100", "disk full", "Free or add disk space at the server; check /dev/shm too. Never delete files in pg_wal."},
    {"53200", "out of memory", "Check the server's memory, work_mem and max_locks_per_transaction."},
    {"53300", "too many connections, or no free server connection", "Check the pool sizes and the server's limits."},
    {"57P03", "no server accepts connections", "Check \"bctl nodes\"."},
    {"53400", "a limit such as temp_file_limit is exceeded", "Check the statement's plan with EXPLAIN."},
    {"54000", "a limit of PostgreSQL, such as transaction ID wraparound or a row's size",
     "Check age(datfrozenxid) in pg_database, and the size of the values."},
    {"53", "insufficient resources", "Check the server's limits."},
    {"58", "system or I/O error", "Check the server's storage."},
    {"XX000", "internal error", "Check the server and its extensions."},
    {"XX", "corrupt data or index", "Check the server's storage, and keep the backups."},
    {"08006", "server connection lost",
     "Check whether the server crashes or restarts, the network drops connections, or clients disconnect during their "
     "statements."},
    {"25006", "read-only transaction",
     "Check default_transaction_read_only; some providers set it when the disk is full."},
    {"25P02", "transaction already failed", "The application must roll back after an error."},
    {"25P03", "idle transaction timeout", "Check idle_transaction_timeout, and why transactions stay open."},
    {"25P04", "transaction timeout", "Check transaction_timeout, and why transactions take so long."},
    {"40P01", "deadlock", "Take the locks in the same order in all transactions."},
    {"40001", "serialization failure or conflict with recovery",
     "Shorten the transactions that conflict, and retry them. For reads on standbys, check hot_standby_feedback."},
    {"40", "transaction rolled back", "Shorten the transactions that conflict."},
    {"42501", "permission denied", "Check the user's privileges."},
    {"42P01", "undefined table", kCheckDeployment},
    {"42703", "undefined column", kCheckDeployment},
    {"42883", "undefined function or operator", kCheckDeployment},
    {"42", "invalid statement", kCheckDeployment},
    {"55P03", "lock not available", "\"bctl sessions\" shows long transactions, which may hold the lock."},
    {"57014", "statement timeout or cancel",
     "Check statement_timeout and query_timeout. \"bctl sessions\" shows slow statements and long transactions."},
    {"57P01", "terminated by an administrator", "Check what calls pg_terminate_backend() or restarts the server."},
    {"0A000", "not supported, or a prepared statement's result type has changed",
     "After a migration, the application must prepare its statements again."},
    {"26000", "unknown prepared statement", kCheckDeployment},
    {"28P01", "wrong password or unknown user", "Check the password."},
    {"28", "not authorized", "Check the rules for the login."},
    {"3D000", "unknown database", kCheckDeployment},
    {"3F000", "unknown schema", kCheckDeployment},
    {"2200H", "a sequence has run out",
     "Change the column and its sequence to bigint, or raise the sequence's MAXVALUE. Changing the column rewrites and "
     "locks the table."},
    {"22003", "number out of range", "Check whether a key or a counter has outgrown its integer column."},
    {"22001", "value too long for its column", kCheckDeployment},
    {"23502", "null in a NOT NULL column", kCheckDeployment},
    {"23503", "foreign key violated", kCheckDeployment},
    {"23505", "duplicate key",
     "Check whether a sequence is behind its table, as after a restore, an import or a switchover by logical "
     "replication, or the application repeats its writes."},
    {"23514", "check constraint violated, or no partition for the row",
     "Check that the table has a partition for new rows, and check the last migration."},
    {"22", "invalid data", kCheckDeployment},
    {"23", "constraint violated", kCheckDeployment},
    {"P0", "raised by a function", kCheckDeployment},
    {"", "", kCheckDeployment},
};

const ErrorMeaning &meaning_of(std::string_view sqlstate, std::string_view routine) {
    return *std::ranges::find_if(kErrorMeanings, [&](const auto &one) {
        return sqlstate.starts_with(one.prefix) && routine.starts_with(one.routine);
    });
}

bool is_unreachable(std::string_view sqlstate) {
    return sqlstate == "08001" || sqlstate == "08006" || sqlstate.starts_with("57P");
}

const char *refusal_advice(std::string_view sqlstate) {
    return sqlstate == "28P01"        ? "Give pgbalancer the role's current password (pool_passwd, auth_file or "
                                        "password_command), and run \"bctl reload\". Check the role's VALID UNTIL."
           : sqlstate == "55000"      ? "Unless the database is closed on purpose, open it with ALTER DATABASE ... "
                                        "ALLOW_CONNECTIONS true."
           : sqlstate == "42501"      ? "Grant the user CONNECT on the database."
           : sqlstate == "3D000"      ? "Check whether the database was dropped or renamed."
           : is_unreachable(sqlstate) ? "Check that the server runs, and check the database's host and port."
           : sqlstate != "28000" ? "Check the last change of the server's, the database's or the role's settings, and "
                                   "see the server's log."
                                 : "Check that the server's pg_hba.conf admits the user from pgbalancer's address, "
                                   "that the role has LOGIN, and that pgbalancer has its password.";
}

int64_t idle_ms_of(const HeldConnection &held) { return held.is_running ? 0 : held.state_ms; }

} // namespace

std::string error_text(std::string_view sqlstate, std::string_view routine) {
    return fmt::format("SQLSTATE {}{}", sqlstate, in_brackets({meaning_of(sqlstate, routine).meaning}));
}

std::string error_advice(std::string_view sqlstate, std::string_view routine) {
    return fmt::format("{} The server's or the application's log has the messages.",
                       meaning_of(sqlstate, routine).advice);
}

std::optional<WaitExplanation> explain_errors(const ErrorFacts &facts) {
    if (facts.latest.empty()) {
        return std::nullopt;
    }
    const std::string &code = *std::ranges::max_element(facts.latest, {}, [&facts](const std::string &one) {
        return std::pair(one != "25P02", std::ranges::count(facts.latest, one)); // 25P02 follows another error
    });
    // BEGIN and ROLLBACK succeed around a failing statement, so transactions count too. A read-only server still reads.
    const bool hits_statements = 2 * facts.errors > facts.statements;
    const bool hits_transactions = facts.transactions >= kManyErrors && 2 * facts.errors > facts.transactions;
    if (is_server_fault(code) ? facts.errors < kManyServerFaults
        : code == "08006" ? std::ranges::count(facts.latest, code) < kManyLostConnections
                          : facts.errors < kManyErrors || !(hits_statements || hits_transactions || code == "25006")) {
        return std::nullopt;
    }
    const std::string what =
        fmt::format("{}{}", error_text(code),
                    !names_node(facts.node) || !is_server_fault(code) ? "" : fmt::format(" on node {}", facts.node));
    ExplanationWriter writer(is_server_fault(code) ? WaitCause::server_errors : WaitCause::failing_statements,
                             static_cast<int32_t>(error_class_of(code)));
    writer.say(
        fmt::format("{} of {} statements{} of {}/{} have failed in the last {}, lately with {}.", facts.errors,
                    std::max(facts.statements, facts.errors),
                    hits_transactions && !hits_statements ? fmt::format(" in {} transactions", facts.transactions) : "",
                    facts.database, facts.user, span_text(facts.span_ms), what),
        "statements fail with " + what);
    if (facts.quiet_ms >= kErrorsEndedMs) {
        writer.say(fmt::format("None has failed for {}.", span_text(facts.quiet_ms)), "");
    }
    writer.advise(code == "25006" && facts.has_standby_leader
                      ? "A standby cluster takes no writes. Send them to the other site."
                      : error_advice(code));
    return writer.finish(facts.span_ms, facts.database, facts.user);
}

bool shows_timeouts(const ErrorFacts &facts) {
    const auto is_timeout = [](const std::string &code) { return code == "55P03" || code == "57014"; };
    return facts.quiet_ms < kErrorsEndedMs && std::ranges::count_if(facts.latest, is_timeout) > 1;
}

std::optional<WaitExplanation> explain_refusals(const RefusalFacts &facts) {
    // A mistyped name does not cause 28P01, because pgbalancer has already checked the client's own password. Another
    // pooler refuses a name with 08P01. template0 is always closed, but some tools try every database.
    const bool may_be_typo = !facts.names_exist && (facts.sqlstate == "28000" || facts.sqlstate == "3D000" ||
                                                    facts.sqlstate == "42501" || facts.sqlstate == "08P01");
    if (facts.count < kManyRefusals || facts.quiet_ms >= kRefusalsLastMs || may_be_typo ||
        facts.database == "template0") {
        return std::nullopt;
    }
    const std::string server = !names_node(facts.node) ? "the server" : fmt::format("node {}", facts.node);
    ExplanationWriter writer(WaitCause::refused_logins, static_cast<int32_t>(error_class_of(facts.sqlstate)));
    writer.say(fmt::format("The last {} logins of {}/{} at {} have failed within {}: {} (SQLSTATE {}).", facts.count,
                           facts.database, facts.user, server, span_text(facts.span_ms), facts.message, facts.sqlstate),
               fmt::format("{} refuses a pool's logins with SQLSTATE {}", server, facts.sqlstate));
    if (facts.quiet_ms >= kErrorsEndedMs) {
        writer.say(fmt::format("None has been tried for {}.", span_text(facts.quiet_ms)), "");
    }
    writer.advise(refusal_advice(facts.sqlstate));
    return writer.finish(facts.span_ms, facts.database, facts.user);
}

std::optional<WaitExplanation> explain_refused_clients(const RefusalFacts &facts) {
    if (facts.count < kManyRefusals || facts.quiet_ms >= kRefusalsLastMs) {
        return std::nullopt;
    }
    const bool is_limit = facts.sqlstate == "53300";
    ExplanationWriter writer(WaitCause::refused_logins, -1);
    const std::string largest =
        facts.clients > 0 && facts.message.contains("max_client_conn")
            ? fmt::format(" while {}/{} has {} of the client connections", facts.database, facts.user, facts.clients)
            : "";
    writer.say(fmt::format("pgbalancer has refused {} clients within {}{}, lately with: {}", facts.count,
                           span_text(facts.span_ms), largest, facts.message),
               is_limit ? "pgbalancer refuses clients because too many are connected"
                        : "pgbalancer refuses clients of a disabled database");
    if (facts.quiet_ms >= kErrorsEndedMs) {
        writer.say(fmt::format("None has been refused for {}.", span_text(facts.quiet_ms)), "");
    }
    writer.advise(
        is_limit
            ? "\"bctl sessions\" shows which application keeps the connections. Close unused ones, or raise the limit."
            : "Run ENABLE in the console.");
    return writer.finish(facts.span_ms);
}

std::optional<WaitExplanation> explain_open_transactions(std::span<const HeldConnection> all,
                                                         const std::function<int(const HeldConnection &)> &limit_of) {
    std::map<int, HeldList> by_pool;
    size_t total = 0;
    bool any_is_very_old = false;
    for (const HeldConnection &held : all) {
        // A long statement is not named, because its transaction is at work.
        const bool never_ends = held.block_ms - held.state_ms >= kBusyTransactionMs &&
                                (!held.is_running || held.state_ms < kIdleTransactionMs);
        if (held.in_transaction && (never_ends || idle_ms_of(held) >= kIdleTransactionMs)) {
            by_pool[held.row].push_back(&held);
            total++;
            any_is_very_old = any_is_very_old || never_ends || idle_ms_of(held) >= kLoneIdleTransactionMs;
        }
    }
    if (total < kManyIdleTransactions && !any_is_very_old) {
        return std::nullopt;
    }
    const HeldList &old = std::ranges::max_element(by_pool, {}, [](const auto &pool) {
                              return std::pair(pool.second.size(), pool.second.front()->block_ms);
                          })->second;
    std::map<std::string_view, size_t> by_application;
    for (const HeldConnection *held : old) {
        by_application[held->application]++;
    }
    const HeldConnection &typical = **std::ranges::max_element(old, {}, [&](const HeldConnection *held) {
        return std::pair(by_application[held->application], held->block_ms);
    });
    const int64_t age_ms = std::max(typical.block_ms, typical.state_ms);
    ExplanationWriter writer(WaitCause::open_transactions);
    writer.say(fmt::format("Old open transactions hold {} of the {} server connections that {}/{} can have. That of {} "
                           "is {} old, and the session is {}.",
                           old.size(), std::max<int64_t>(limit_of(typical), std::ssize(old)), typical.client_database,
                           typical.user, name_of_session(typical), span_text(age_ms), state_text(typical)),
               "");
    if (total > old.size()) {
        writer.say(fmt::format("Other pools have {} more.", total - old.size()), "");
    }
    writer.advise_stopping(
        old,
        fmt::format("These transactions keep their locks, and can delay VACUUM. Check in \"bctl sessions\" "
                    "that none is a backup or a migration. {} limits such transactions.",
                    idle_ms_of(typical) >= kIdleTransactionMs ? "idle_transaction_timeout" : "transaction_timeout"));
    return writer.finish(age_ms, typical.client_database, typical.user);
}

std::string lag_remark(const LagFacts &facts) {
    const int64_t long_ms =
        facts.threshold_ms == 0 ? kLongLagMs : std::clamp(facts.threshold_ms, kShortestLongLagMs, kLongLagMs);
    // A long lag is measured less exactly, so an intended delay gets a margin.
    const int64_t limit_ms = long_ms + (facts.is_paused ? 0 : facts.apply_delay_ms + facts.apply_delay_ms / 4);
    if (std::min(facts.lag_ms, facts.behind_ms) < limit_ms) {
        return {};
    }
    const bool has_stopped = facts.stalled_ms >= limit_ms / 2;
    return fmt::format("the standby {}{}",
                       has_stopped ? "has replayed nothing for " + span_text(facts.stalled_ms)
                                   : fmt::format("is {} behind the primary", span_text(facts.lag_ms)),
                       facts.is_paused                  ? ", because replay is paused"
                       : facts.is_blocked               ? ", because replay waits for a lock"
                       : facts.lacks_wal && has_stopped ? ", because it receives no WAL"
                                                        : "");
}

std::optional<WaitExplanation> explain_lag(const LagFacts &facts) {
    const std::string remark = lag_remark(facts);
    if (remark.empty()) {
        return std::nullopt;
    }
    const ServerActivity &server = facts.server;
    ExplanationWriter writer(WaitCause::standby_lag, server.id);
    writer.say(fmt::format("Node {} ({}, port {}): {}.", server.id, server.host, server.port, remark), "");
    if (facts.is_paused) {
        writer.advise_resuming_replay(server);
    } else if (facts.lacks_wal) {
        writer.advise("Check the standby's log, its disk and its network to the primary.");
    } else {
        writer.advise(
            "Check the standby's load and its long reads, which hold up replay for max_standby_streaming_delay.");
    }
    return writer.finish(facts.lag_ms);
}

std::optional<WaitExplanation> explain_site_lag(const SiteFacts &facts) {
    if (facts.link_problem.empty() && facts.lagging.empty()) {
        return std::nullopt;
    }
    ExplanationWriter writer(WaitCause::standby_lag, kNoNodeNumber);
    if (!facts.link_problem.empty()) {
        writer.say(fmt::format("This site falls behind: {}.", facts.link_problem), "");
    }
    for (const std::string &sentence : facts.lagging) {
        writer.say(sentence, "");
    }
    if (!facts.error.empty()) {
        writer.say("pgbalancer's own connection to the other site fails.", "");
        writer.tell_operators(facts.error);
    }
    writer.advise(!facts.has_primary
                      ? "Check the network and the other site. If that site is lost for good, \"bctl site "
                        "take-over\" makes this one take writes."
                  : facts.link_problem.empty() ? "Check the nodes' replay, and the bandwidth between the sites."
                                               : "The standby leader's log says why it cannot stream.");
    return writer.finish(facts.lasted_ms);
}

WaitExplanation explain_interruption(const Interruption &facts) {
    const bool is_failover = facts.kind == Interruption::Kind::failover;
    const bool repeats = !is_failover && facts.count > 1;
    ExplanationWriter writer(WaitCause::interruption, repeats ? kRepeatedInterruption : 0);
    const std::string panic = facts.panic.empty() ? "" : " with " + error_text(facts.panic);
    if (is_failover) {
        writer.say(fmt::format("A failover replaced the {}, node {}, with node {} about {} ago{}.", facts.role,
                               facts.node, facts.successor, span_text(facts.last_ms),
                               panic.empty() ? "" : ", after a crash" + panic),
                   "");
        writer.advise(
            fmt::format("The former {0}'s log shows why it was lost. Statements can be slow until the new {0}'s "
                        "cache is filled. See RUNBOOK.md.",
                        facts.role));
    } else {
        writer.say(
            fmt::format("The server of node {} {} {}{} ago, and its connections were lost.", facts.node,
                        facts.kind == Interruption::Kind::crash ? "crashed" + panic + " and restarted" : "restarted",
                        repeats ? fmt::format("{} times in {}, last ", facts.count, span_text(facts.first_ms)) : "",
                        span_text(facts.last_ms)),
            "");
        writer.advise("Unless that was intended, read the server's log, which names a crashed process and its "
                      "statement. Check the kernel's log for a lack of memory.");
    }
    if (!panic.empty()) {
        writer.advise(error_advice(facts.panic));
    }
    WaitExplanation result = writer.finish(facts.first_ms);
    result.is_planned = true; // nodes have their own events
    return result;
}

bool is_root_cause(const WaitExplanation &problem) {
    return problem.cause == WaitCause::waiting_commits || problem.cause == WaitCause::server_errors ||
           (problem.cause == WaitCause::interruption && problem.subject == kRepeatedInterruption);
}

int problem_rank(const WaitExplanation &problem) {
    // Timeouts, and clients that give up, follow from slow statements.
    const auto is_class = [&](const char *code) {
        return static_cast<size_t>(problem.subject) == error_class_of(code);
    };
    switch (problem.cause) {
    case WaitCause::server_errors:
    case WaitCause::refused_logins: return 0;
    case WaitCause::failing_statements: return is_class("57") || is_class("08") ? 6 : 1;
    case WaitCause::server_full:
    case WaitCause::open_transactions:
    case WaitCause::long_statements: return 2;
    case WaitCause::standby_lag: return 3;
    case WaitCause::changed_load: return 4;
    case WaitCause::interruption: return 5; // it is over, but explains lost connections
    default: return 7;                      // dangers harm no client yet, and failed logins may be a stranger's
    }
}

WaitExplanation explain_former_primary(const NodeSnapshot &node, int64_t lasted_ms) {
    ExplanationWriter writer(WaitCause::former_primary, node.id);
    writer.say(fmt::format("Node {} ({}, port {}) is a former primary. {}", node.id, node.hostname.view(), node.port,
                           node.status == NodeStatus::quarantined
                               ? "The server runs, and accepts writes from clients that bypass pgbalancer."
                               : "The server does not answer, and would start as a second primary."),
               "");
    const std::string command = fmt::format("bctl nodes recover {}", node.id);
    if (node.fault == NodeFault::other_cluster) {
        writer.advise("The server has another cluster, as after pg_upgrade, and lacks the commits since the failover. "
                      "Stop it, move its data away, and recover the node. To upgrade, see MAINTENANCE.md.",
                      command);
    } else {
        writer.advise("Make the server a standby; its machine must be running. That removes any commits that only "
                      "this server has.",
                      command);
    }
    return writer.finish(lasted_ms);
}

WaitExplanation explain_danger(WaitCause cause, const ServerActivity &server, std::string_view message,
                               std::string hint, int64_t lasted_ms) {
    ExplanationWriter writer(cause, server.id);
    writer.say(fmt::format("Node {} ({}, port {}): {}.", server.id, server.host, server.port, message), "");
    hint[0] = static_cast<char>(toupper(hint[0]));
    writer.advise(hint + ".");
    return writer.finish(lasted_ms);
}

} // namespace pgbalancer
