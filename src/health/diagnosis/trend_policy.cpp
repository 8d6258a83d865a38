#include "health/diagnosis/trend_policy.h"

#include "common/text.h"
#include "health/diagnosis/lock_policy.h"
#include "health/diagnosis/problem_policy.h"
#include "health/diagnosis/wait_text.h"

#include <algorithm>
#include <fmt/format.h>
#include <functional>
#include <set>
#include <tuple>

namespace pgbalancer {

namespace {

using namespace wait_text;
using ChangeKind = StatementChange::Kind;

constexpr size_t kMostErrorFindings = 3;
constexpr int64_t kErrorsLastSeconds = 20;
// Each deadlock stalls several sessions for deadlock_timeout. So their number counts, and not their share of the calls.
constexpr std::string_view kDeadlock = "40P01";
constexpr double kManyDeadlocks = 5; // Rise::recent_errors of all statements of a pool

constexpr double kSlowerFactor = 5;
constexpr double kBusierFactor = 3;
constexpr double kLargeFactor = 10;
constexpr double kNoticeableMs = 10; // the least growth of a statement's time
constexpr double kSlowRunMs = 100;
constexpr double kNoticeableLoad = 0.2;
constexpr double kHeavyLoad = 2.5;
constexpr double kFloodOfStatements = 200; // per second
constexpr double kFloodOfLogins = 20;
constexpr int64_t kShortestPastSeconds = 3;
constexpr int64_t kLastingSeconds = 10;
constexpr int64_t kLongestBurstSeconds = 30;
constexpr int64_t kNewSeconds = 900;

constexpr size_t kManyLongRuns = 3;
constexpr int64_t kLongRunMs = 10000;      // if there are many; half of it if they are known to be fast
constexpr int64_t kUnusualRunMs = 30000;   // if the statement is known to be fast
constexpr int64_t kLoneLongRunMs = 300000; // otherwise

std::string figure_text(double value) { return fmt::format("{:.{}f}", value, value < 0.1 ? 2 : value < 10 ? 1 : 0); }
std::string run_time_text(double ms) { return ms < 1000 ? figure_text(ms) + " ms" : figure_text(ms / 1000) + " s"; }

std::string owner_text(const TrendName &name) {
    return fmt::format("{}/{}{}", name.database.view(), name.user.view(),
                       in_brackets({std::string(name.source.view())}));
}

bool is_usable(const Trend &trend) { return trend.has_runs() && trend.name.key != 0; }

// ---- Errors ----

struct ErrorRise {
    const Trend *trend = nullptr;
    std::string_view sqlstate = {};
    Rise rise = {};
    int64_t quiet = 0;        // seconds since the last error
    size_t subjects = 0;      // of the pool, that fail alike
    double recent_errors = 0; // of all these subjects
};

// 25P02 follows from another error. problem_policy.h and wait_policy.h name the logins that a limit or a server
// refuses.
bool is_named_elsewhere(std::string_view code, bool is_login) {
    return code == "25P02" || code == "other" ||
           (is_login && (code == "53300" || code == "57P03" || is_server_fault(code)));
}

// A guess from the shown text: an INSERT that lists the column id first brings its own key.
bool may_take_key_from_sequence(const TrendName &name) {
    std::string text = lower_case(name.text.view());
    std::erase_if(text, [](char c) { return c == '"' || c == ' '; });
    const auto has = [&text](const char *part) { return text.contains(part); };
    return text.starts_with("insert") && (!(has("(id,") || has("(id)")) || has("(default") || has("(nextval("));
}

bool is_unusual_share(const Rise &rise, std::string_view code, const TrendName &name) {
    const double share = std::min(rise.level, rise.amount / rise.runs);
    const double usual = rise.usual + 1 / std::max(rise.past_runs, 1.0); // a short past may lack errors by chance
    // A sequence can be behind from the first call on, as after a restore.
    if (code == "23505" && share >= 0.9 && (usual < 0.5 || may_take_key_from_sequence(name))) {
        return true;
    }
    // Applications provoke these on purpose, to learn that a row exists or is taken.
    if (code == "23505" || code == "23P01" || code == "55P03") {
        return share >= 0.4 && share >= kLargeFactor * usual;
    }
    const bool is_conflict = code == "40001"; // grows with each burst, and applications retry
    return share >= 0.9 || (share >= 0.25 && !rise.has_past() && !is_conflict) ||
           (share >= (is_conflict ? 0.25 : 0.05) && share >= 4 * usual) ||
           (share >= 0.01 && share >= kLargeFactor * usual && !is_conflict);
}

// A person who mistypes causes a few errors. A restart of a server causes many, but only for a moment.
bool has_enough_errors(const Rise &rise, std::string_view code) {
    const bool may_be_restart = code.starts_with("08") || code.starts_with("57") || code == "40001";
    return (rise.recent_errors >= 8 && rise.high_spans >= 3) ||
           (rise.recent_errors >= 5 && rise.level >= 0.9 && rise.high_spans >= 5) ||
           (rise.recent_errors >= 10 && !may_be_restart);
}

std::vector<ErrorRise> find_error_rises(const Trends &trends, int64_t now, bool are_logins) {
    std::map<std::array<std::string_view, 3>, ErrorRise> groups;
    for (const auto &[subject, trend] : trends) {
        for (size_t i = 0; i < Trend::kErrorKinds && is_usable(trend); i++) {
            const Trend::ErrorKind &kind = trend.error_kinds()[i];
            const std::string_view code = kind.sqlstate.view();
            if (code.empty() || now - kind.last >= kErrorsLastSeconds || is_named_elsewhere(code, are_logins)) {
                continue;
            }
            const Rise rise = code == kDeadlock ? trend.unbroken_errors(i, kErrorsLastSeconds) : trend.error_share(i);
            const bool has_recovered = kind.runs_after * rise.amount / rise.runs >= 5; // so many errors were due
            if (code == kDeadlock ||
                (!has_recovered && has_enough_errors(rise, code) && is_unusual_share(rise, code, trend.name))) {
                ErrorRise &group = groups[{trend.name.database.view(), trend.name.user.view(), code}];
                if (rise.amount > group.rise.amount) {
                    group = {&trend, code, rise, now - kind.last, group.subjects, group.recent_errors};
                }
                group.subjects++;
                group.recent_errors += rise.recent_errors;
            }
        }
    }
    std::vector<ErrorRise> found;
    found.reserve(groups.size());
    for (const auto &[key, group] : groups) {
        if (group.trend != nullptr && (group.sqlstate != kDeadlock || group.recent_errors >= kManyDeadlocks)) {
            found.push_back(group);
        }
    }
    // What has worked before comes first.
    std::ranges::stable_sort(found, std::greater(), [](const ErrorRise &one) {
        return std::pair(one.trend->has_succeeded(), one.rise.amount);
    });
    found.resize(std::min(found.size(), kMostErrorFindings));
    return found;
}

std::string error_counts_text(const Rise &rise, int64_t quiet, std::string_view what) {
    return fmt::format("{:.0f} of {:.0f} {} have failed{}.{}", rise.amount, rise.runs, what,
                       rise.has_past()
                           ? fmt::format(", and {:.0f} of {:.0f} before", rise.usual * rise.past_runs, rise.past_runs)
                           : "",
                       quiet >= 5 ? fmt::format(" None has failed for {} s.", quiet) : "");
}

// ---- Load ----

bool is_added_load(const StatementChange &change) {
    return change.kind == ChangeKind::busier || change.kind == ChangeKind::appeared;
}

// Whether a few statements have grown while the others go on as before. Otherwise there are just more clients.
bool has_mix_changed(std::span<const StatementChange> changes) {
    return 4 * std::ranges::count_if(changes, is_added_load) <= 3 * std::ssize(changes);
}

// Whether the change is more than one stall or one wave of runs. Slow runs may end in only a few seconds.
bool repeats(const StatementChange &change, const Rise &rise, int64_t spans) {
    const auto lasted = static_cast<double>(change.trend->last() - change.time.since);
    return change.time.level < kStuckMs
               ? rise.high_spans >= spans
               : change.time.high_spans >= 2 && lasted >= std::max(4.0, change.time.level / 1000);
}

// A burst makes all statements a little slower, so a small slowdown has to outlast a burst.
bool is_lasting_slowdown(const StatementChange &change, bool has_burst) {
    const bool is_severe = change.time.level >= kSlowRunMs;
    const bool is_clear = change.time.is_times(kLargeFactor) && !has_burst;
    return change.is_slower && change.load >= kNoticeableLoad && change.time.runs >= 5 &&
           repeats(change, change.time, is_severe ? 4 : 8) &&
           change.seconds >= (is_severe && is_clear   ? 0
                              : is_severe || is_clear ? kLastingSeconds
                                                      : kLongestBurstSeconds);
}

// Whether added load is worth naming although no statement is slower than before.
bool is_large_addition(const StatementChange &change, std::span<const StatementChange> all) {
    if (change.seconds < kLastingSeconds || change.seconds > kNewSeconds || !repeats(change, change.rate, 3) ||
        (change.load < kHeavyLoad && change.rate.level < kFloodOfStatements)) {
        return false;
    }
    if (!is_added_load(change) || !has_mix_changed(all)) { // after a start, no past shows such a load to be usual
        return change.load >= kHeavyLoad && change.time.level >= kStuckMs;
    }
    const auto is_far_rarer = [&](const StatementChange &other) {
        return is_added_load(other) || 5 * other.rate.level <= change.rate.level;
    };
    return (change.load >= kHeavyLoad && change.time.level >= kSlowRunMs) ||
           (change.seconds >= kLongestBurstSeconds &&
            change.rate.level >= std::max(kFloodOfStatements, kLargeFactor * change.rate.usual) &&
            std::ranges::all_of(all, is_far_rarer));
}

// Load that was added when a statement became slower is the likelier cause.
const StatementChange &likely_cause(const StatementChange &worst, std::span<const StatementChange> all) {
    const auto found = std::ranges::find_if(all, [&](const StatementChange &one) {
        return is_added_load(one) && 3 * one.load >= worst.load &&
               std::abs(one.seconds - worst.seconds) <= kLastingSeconds;
    });
    return worst.kind == ChangeKind::slower && found != all.end() ? *found : worst;
}

// Whether the slowdown is not that of one statement or table.
bool are_most_slower(const StatementChange &worst, std::span<const StatementChange> all) {
    const auto alike = std::ranges::count_if(
        all, [&](const StatementChange &one) { return one.is_slower && 5 * one.time.level >= worst.time.level; });
    return alike >= 3 && 3 * alike >= 2 * std::ssize(all);
}

// A transaction or statement at a server, other than the slow statement.
struct OtherWork {
    std::string name = {}; // with its node; empty = there is none
    int64_t age_ms = 0;
    bool competes = false; // it may rather be taking the primary's processors and disks
};

struct Circumstances {
    uint64_t blocked = 0; // sessions of the statement's database that wait for locks
    uint64_t commits = 0; // that wait for a synchronous standby
    OtherWork companion;  // has run since about the time of the change
    OtherWork oldest;     // keeps dead rows
};

std::string on_node(const ServerActivity &server) {
    return fmt::format(" on node {} ({}, port {})", server.id, server.host, server.port);
}

Circumstances find_circumstances(const StatementChange &change, const PresentFacts &present) {
    const std::string_view client_database = change.trend->name.database.view();
    std::string_view database = client_database; // at the server
    std::map<std::pair<int, int32_t>, const HeldConnection *> own;
    for (const HeldConnection &held : present.connections) {
        own[{held.node, held.pid}] = &held;
        database = held.client_database == client_database ? held.database : database;
    }
    // Anything shorter may be a run of the statement itself.
    const auto shortest_ms = static_cast<int64_t>(3 * (change.time.level + kStuckMs));
    Circumstances found{.companion = {}, .oldest = {.age_ms = shortest_ms}};
    for (const auto &[node, server] : present.servers) {
        for (const auto &[xid, prepared] : server->prepared) {
            if (prepared.age_ms > found.oldest.age_ms) {
                found.oldest = {name_of_prepared(xid, prepared) + on_node(*server), prepared.age_ms};
            }
        }
        for (const auto &[pid, process] : server->processes) {
            using enum ServerProcess::DeadRows;
            const HeldConnection *held = own[{node, pid}];
            const std::string name =
                (held != nullptr && held->session != 0
                     ? name_of_session(*held)
                     : fmt::format("server process {}{}", pid, in_brackets({process.user, process.application}))) +
                on_node(*server);
            if (process.awaits_standby) {
                found.commits += held != nullptr ? 1 : 0;
                continue;
            }
            if (!process.blockers.empty() && held != nullptr) {
                found.blocked += held->client_database == client_database ? 1 : 0;
                continue;
            }
            const bool is_companion = process.state == "active" && process.blockers.empty() &&
                                      !process.database.empty() && process.transaction_ms >= 0 &&
                                      process.state_ms >= shortest_ms &&
                                      std::abs(process.state_ms / 1000 - change.seconds) <= kLastingSeconds;
            if (is_companion && found.companion.name.empty()) {
                found.companion = {name};
            }
            // Without pg_monitor, only the age of pgbalancer's own transactions is known.
            const int64_t age_ms = std::max(process.transaction_ms, held != nullptr ? held->block_ms : 0);
            if ((process.keeps == all || (process.keeps == of_database && process.database == database)) &&
                !process.user.empty() && !lower_case(process.statement).starts_with("vacuum") &&
                age_ms > found.oldest.age_ms) {
                found.oldest = {name, age_ms, is_companion && !server->is_standby};
            }
        }
    }
    return found;
}

// Adds what the servers show beside a slowdown: waits for standbys or locks, an older transaction, which keeps dead
// rows from being removed, or work that began with the slowdown. `may_be_bloat` says that dead rows would explain it.
void add_circumstance(LoadFinding &finding, const StatementChange &change, const PresentFacts &present,
                      bool may_be_bloat) {
    const auto [blocked, commits, companion, oldest] = find_circumstances(change, present);
    const bool came_first = !oldest.name.empty() && oldest.age_ms / 1000 + kShortestPastSeconds >= change.seconds;
    if (!change.trend->name.is_query && commits > 0 && 2 * static_cast<double>(commits) >= change.load) {
        finding.clause +=
            fmt::format(", and {} for a synchronous standby", counted(commits, "commit waits", "commits wait"));
        finding.advice = "Check the synchronous standby's disk, load and network. More connections would not help.";
    } else if (blocked > 0 && 3 * static_cast<double>(blocked) >= change.load) {
        finding.clause += fmt::format(", and {} for locks", counted(blocked, "session waits", "sessions wait"));
        finding.advice = "Shorten the transactions that lock the same rows or tables; \"bctl sessions\" shows them. "
                         "More connections would not help.";
    } else if (came_first && may_be_bloat && !oldest.competes) {
        finding.blames_transaction = true;
        finding.clause = fmt::format("{} has kept VACUUM from removing dead rows for {}, and {}", oldest.name,
                                     span_text(oldest.age_ms), finding.clause);
        finding.advice = "Dead rows slow down tables that change often, such as queues. End that transaction, unless "
                         "it is a backup or a migration, and VACUUM the statement's tables. A standby keeps the "
                         "primary's dead rows through hot_standby_feedback. If the statement stays slow, check its "
                         "plan with EXPLAIN.";
    } else if (!companion.name.empty()) {
        finding.clause += fmt::format(", when {} began other work that still runs", companion.name);
        finding.advice =
            "That work may slow the server down; consider a quieter time or a standby for it. " + finding.advice;
    } else if (!oldest.name.empty() && oldest.age_ms >= (came_first ? kLongRunMs : kLoneLongRunMs)) {
        finding.clause += fmt::format(", while {} has kept VACUUM from removing dead rows for {}", oldest.name,
                                      span_text(oldest.age_ms));
        finding.advice += " Dead rows slow down tables that change often.";
    }
}

LoadFinding describe_load(const StatementChange &change, std::span<const StatementChange> all,
                          const PresentFacts &present) {
    const std::string owner = owner_text(change.trend->name);
    const std::string since = span_text(change.seconds * 1000);
    const std::string takes = fmt::format("takes {}{}", run_time_text(change.time.level),
                                          change.is_slower ? " instead of " + run_time_text(change.time.usual) : "");
    const std::string rate = figure_text(change.rate.level);
    LoadFinding finding{.statement = std::string(change.trend->name.text.view()),
                        .advice =
                            "Check the statement's plan with EXPLAIN: an index may be missing, or its tables may need "
                            "ANALYZE or VACUUM. "
                            "Check the last deployment or migration. More connections would add load to the server.",
                        .is_slow = change.is_slower || change.time.level >= kSlowRunMs};
    const bool is_commit =
        lower_case(finding.statement).starts_with("commit") || lower_case(finding.statement).starts_with("end");
    if (change.kind == ChangeKind::busier) {
        finding.clause = fmt::format("a statement of {} runs {} times a second instead of {} since {}, and {}", owner,
                                     rate, figure_text(change.rate.usual), since, takes);
        finding.advice =
            "Find out why the application sends it more often: a deployment, retries, an empty cache, or more users. "
            "More connections help only if the server is not overloaded.";
    } else if (change.kind != ChangeKind::slower) {
        finding.clause = fmt::format("a {}statement of {} {} and runs {} times a second since {}",
                                     change.kind == ChangeKind::appeared ? "new " : "", owner, takes, rate, since);
    } else if (are_most_slower(change, all)) {
        finding.clause =
            fmt::format("most statements are slower since {}, which points to the server or the network; one of {} {}",
                        since, owner, takes);
        finding.advice =
            "Check the server's processors, disks and network, and pg_stat_activity for a backup or another heavy job. "
            "If the statements share a table, check its indexes. More connections would add load to the server.";
    } else {
        finding.clause = fmt::format("a statement of {} {} since {}", owner, takes, since);
        if (is_commit) {
            const bool has_standby =
                std::ranges::any_of(present.servers, [](const auto &one) { return one.second->may_await_standbys; });
            finding.clause +=
                fmt::format(", which points to the primary's disk{}", has_standby ? " or a synchronous standby" : "");
            finding.advice = "Commits wait for the disk with the WAL, for synchronous standbys, and for deferred "
                             "triggers. Check these.";
        }
    }
    if (finding.is_slow) {
        add_circumstance(finding, change, present, change.kind == ChangeKind::slower && !is_commit);
    }
    return finding;
}

// ---- Statements that have not ended ----

bool is_known_as_fast(const HeldConnection &held) { return held.usual_ms > 0 && held.usual_ms < kSlowRunMs; }

bool runs_unusually_long(const HeldConnection &held, const PresentFacts &present) {
    if (!held.is_running || held.pin_reason == "replication" ||
        held.state_ms < (is_known_as_fast(held) ? kLongRunMs / 2 : kLongRunMs) ||
        static_cast<double>(held.state_ms) < kSlowerFactor * held.usual_ms) {
        return false;
    }
    const auto server = present.servers.find(held.node);
    if (server == present.servers.end() || !server->second->processes.contains(held.pid)) {
        return true;
    }
    const ServerProcess &process = server->second->processes.at(held.pid);
    return process.blockers.empty() && !process.awaits_standby; // lock_policy.h decides about the others
}

} // namespace

bool has_recent_errors(const Trend &trend, int64_t now) {
    return std::ranges::any_of(trend.error_kinds(), [now](const auto &kind) {
        return kind.last != 0 && now - kind.last < kErrorsLastSeconds;
    });
}

// A statement that has been slow from its first run may be the incident, so its time is not usual at first.
double usual_run_ms(const Trend &trend, int64_t now) {
    const Rise time = trend.has_runs() ? trend.run_ms() : Rise();
    return time.has_past()                                                                  ? time.usual
           : time.runs >= 5 && (time.level < kStuckMs || now - trend.first() > kNewSeconds) ? time.level
                                                                                            : 0;
}

std::vector<WaitExplanation> explain_failing_statements(const Trends &statements, int64_t now) {
    std::vector<WaitExplanation> found;
    for (const auto &[trend, code, rise, quiet, subjects, recent_errors] : find_error_rises(statements, now, false)) {
        const int64_t lasted_ms = (now - rise.since) * 1000;
        const ErrorOrigin origin =
            trend->name.last_error.sqlstate.view() == code ? trend->name.last_error : ErrorOrigin();
        // Providers make a server read-only when its disk is full.
        const bool became_read_only = code == "25006" && rise.has_past() && rise.usual < 0.5 && rise.level >= 0.9;
        ExplanationWriter writer(became_read_only ? WaitCause::server_errors : WaitCause::failing_statements,
                                 static_cast<int32_t>(error_class_of(code)));
        writer.say(fmt::format("A statement of {} fails with {} since {}.", owner_text(trend->name),
                               error_text(code, origin.routine.view()), span_text(lasted_ms)),
                   became_read_only ? "writes fail with " + error_text(code) : "");
        writer.tell_operators(fmt::format("{}{}{}", trend->name.text.view(),
                                          origin.constraint.view().empty() ? "" : " violates ",
                                          origin.constraint.view()));
        writer.say(error_counts_text(rise, quiet, "calls"), "");
        if (subjects > 1) {
            writer.say(fmt::format("{} likewise; see \"bctl top --sort=errors\".",
                                   counted(subjects - 1, "other statement fails", "other statements fail")),
                       "");
        }
        writer.advise(error_advice(code, origin.routine.view()));
        found.push_back(writer.finish(lasted_ms, trend->name.database.view(), trend->name.user.view()));
    }
    return found;
}

std::vector<WaitExplanation> explain_logins(const Trends &users, int64_t now) {
    std::vector<WaitExplanation> found;
    for (const auto &[subject, trend] : users) {
        if (!is_usable(trend) || now - trend.last() > 1 || !found.empty() || has_recent_errors(trend, now)) {
            continue;
        }
        const Rise rate = trend.runs_per_second();
        if (rate.past_runs > 0 && rate.level >= std::max(kFloodOfLogins, kLargeFactor * rate.usual) &&
            rate.high_spans >= kLastingSeconds && now - rate.since >= 2 * kLastingSeconds &&
            now - rate.since < kNewSeconds) {
            const int64_t lasted_ms = (now - rate.since) * 1000;
            ExplanationWriter writer(WaitCause::changed_load, 1);
            writer.say(fmt::format("User {} logs in {} times a second instead of {} since {}, lately from {}.",
                                   trend.name.user.view(), figure_text(rate.level), figure_text(rate.usual),
                                   span_text(lasted_ms), trend.name.source.view()),
                       "");
            writer.advise("Check whether the application restarts in a loop, or has stopped reusing its connections.");
            found.push_back(writer.finish(lasted_ms, {}, trend.name.user.view()));
        }
    }
    for (const auto &[trend, code, rise, quiet, subjects, recent_errors] : find_error_rises(users, now, true)) {
        const int64_t lasted_ms = (now - rise.since) * 1000;
        ExplanationWriter writer(WaitCause::failed_logins);
        writer.say(fmt::format("Logins of one user fail with {} since {}.", error_text(code), span_text(lasted_ms)),
                   "");
        writer.tell_operators(
            fmt::format("user {}, lately from {}", trend->name.user.view(), trend->name.source.view()));
        writer.say(error_counts_text(rise, quiet, "logins"), "");
        writer.advise(fmt::format(
            "If the client is yours, {}. pgbalancer's log has the details.",
            code == "28P01"
                ? "check that it and pgbalancer (pool_passwd, auth_file or auth_query) both have the current password"
            : code == "3D000" ? "check the name of its database"
                              : "check its TLS settings, and its rule with \"pgbalancer hba-test\""));
        found.push_back(writer.finish(lasted_ms));
        found.back().is_planned = true; // a stranger must not be able to create events
    }
    return found;
}

std::vector<StatementChange> find_changes(const Trends &statements, int64_t now) {
    std::vector<StatementChange> changes;
    int64_t oldest = now;
    for (const auto &[subject, trend] : statements) {
        if (!is_usable(trend) || now - trend.last() > kLastingSeconds) {
            continue;
        }
        StatementChange change{.trend = &trend, .time = trend.run_ms(), .rate = trend.runs_per_second()};
        if (static_cast<double>(now - trend.last()) <= 2 + change.time.level / 1000 &&
            change.time.runs + change.time.past_runs >= 3) {
            // In its first seconds, a load is still growing.
            const int64_t past = change.time.since - trend.first();
            change.is_slower = past > 1 &&
                               change.time.is_times(past < kLastingSeconds ? kLargeFactor : kSlowerFactor) &&
                               change.time.level >= change.time.usual + kNoticeableMs && change.time.high_spans > 0;
            if (change.time.level >= kStuckMs) { // runs are counted when they end, and may end in waves
                change.rate.level = change.time.runs / (static_cast<double>(trend.last() - change.time.since - 1) +
                                                        change.time.level / 1000);
            }
            change.load = change.rate.level * change.time.level / 1000;
            oldest = std::min(oldest, trend.first());
            changes.push_back(change);
        }
    }
    for (StatementChange &change : changes) {
        int64_t since = change.trend->first();
        // A rise of the rate long before a slowdown does not explain the slowdown.
        if (change.rate.is_times(kBusierFactor) && change.rate.since - since >= kShortestPastSeconds &&
            (!change.is_slower || std::abs(change.rate.since - change.time.since) <= kShortestPastSeconds)) {
            change.kind = ChangeKind::busier;
            since = change.rate.since;
        } else if (change.is_slower) {
            change.kind = ChangeKind::slower;
            since = change.time.since;
        } else if (since - oldest >= kShortestPastSeconds && now - since < kNewSeconds) {
            change.kind = ChangeKind::appeared;
        }
        change.seconds = now - since + std::max<int64_t>(static_cast<int64_t>(change.time.level / 1000) - 1, 0);
    }
    std::ranges::stable_sort(changes, std::greater(), &StatementChange::load);
    return changes;
}

std::optional<WaitExplanation> explain_changed_load(std::span<const StatementChange> changes,
                                                    const PresentFacts &present) {
    const bool has_burst = std::ranges::any_of(changes, [](const StatementChange &one) {
        return is_added_load(one) && one.load >= kNoticeableLoad && one.seconds < kLongestBurstSeconds;
    });
    const auto worst = std::ranges::find_if(changes, [&](const StatementChange &one) {
        return is_lasting_slowdown(one, has_burst) || is_large_addition(one, changes);
    });
    if (worst == changes.end()) {
        return std::nullopt;
    }
    const StatementChange &cause = likely_cause(*worst, changes);
    LoadFinding finding = describe_load(cause, changes, present);
    finding.clause.front() = static_cast<char>(toupper(finding.clause.front()));
    ExplanationWriter writer(WaitCause::changed_load);
    writer.say(finding.clause + ".", "");
    writer.tell_operators(finding.statement);
    writer.say(fmt::format("It keeps {} server connections busy.", figure_text(cause.load)), "");
    if (const auto others =
            std::ranges::count_if(changes, [&](const auto &one) { return one.is_slower && &one != &cause; })) {
        writer.say(counted(static_cast<uint64_t>(others), "other statement is slower than before.",
                           "other statements are slower than before."),
                   "");
    }
    writer.advise(finding.advice);
    return writer.finish(cause.seconds * 1000, cause.trend->name.database.view(), cause.trend->name.user.view());
}

std::optional<LoadFinding> find_filling_load(std::span<const StatementChange> changes, const HeldList &connections,
                                             const PresentFacts &present) {
    std::set<std::string_view> databases;
    for (const HeldConnection *held : connections) {
        databases.insert(held->client_database);
    }
    const StatementChange *worst = nullptr;
    double load = 0; // of the heaviest statement, and of those that have changed like it
    for (const StatementChange &one : changes) {
        if (databases.contains(one.trend->name.database.view())) {
            worst = worst != nullptr ? worst : &one;
            load += &one == worst || (one.kind == worst->kind && one.kind != ChangeKind::none) ? one.load : 0;
        }
    }
    if (worst == nullptr || 3 * load < static_cast<double>(connections.size())) {
        return std::nullopt;
    }
    const StatementChange &cause = likely_cause(*worst, changes);
    LoadFinding finding = describe_load(cause, changes, present);
    if (!finding.is_slow && cause.kind == ChangeKind::none) {
        return std::nullopt;
    }
    if (!finding.is_slow && !has_mix_changed(changes)) {
        finding.advice.clear();
    }
    return finding;
}

std::optional<WaitExplanation> explain_long_statements(const PresentFacts &present) {
    std::map<std::pair<int, std::string_view>, HeldList> alike; // by pool and text
    size_t total = 0;
    bool any_is_very_long = false;
    for (const HeldConnection &held : present.connections) {
        if (runs_unusually_long(held, present)) {
            alike[{held.row, held.statement}].push_back(&held);
            total++;
            any_is_very_long =
                any_is_very_long || held.state_ms >= (is_known_as_fast(held) ? kUnusualRunMs : kLoneLongRunMs);
        }
    }
    if (total < kManyLongRuns && !any_is_very_long) {
        return std::nullopt;
    }
    const HeldList &most = std::ranges::max_element(alike, {}, [](const auto &one) {
                               return std::pair(one.second.size(), one.second.front()->state_ms);
                           })->second;
    const HeldConnection &longest = **std::ranges::max_element(most, {}, &HeldConnection::state_ms);
    const auto asked = present.servers.find(longest.node);
    const ServerActivity *server = asked != present.servers.end() ? asked->second : nullptr;
    const bool is_silent = server != nullptr && server->is_silent;
    ExplanationWriter writer(WaitCause::long_statements);
    writer.say(fmt::format("{}{} of {}/{} {} {}{}, {}in {}.",
                           is_silent ? fmt::format("Node {} does not answer, and ", server->id) : "",
                           counted(most.size(), "statement", "statements"), longest.client_database, longest.user,
                           most.size() == 1 ? "has run for" : "have run for up to", span_text(longest.state_ms),
                           longest.usual_ms > 0 ? " instead of " + run_time_text(longest.usual_ms) : "",
                           most.size() == 1 ? "" : "the longest ", name_of_session(longest)),
               "");
    writer.tell_operators(longest.statement);
    if (total > most.size()) {
        writer.say(counted(total - most.size(), "other statement runs long too.", "other statements run long too."),
                   "");
    }
    // No command stops what may be a migration, a backup, or a commit that waits unseen for a standby.
    if (is_silent) {
        writer.advise("Check that server, its load and the network.");
    } else if (server == nullptr || may_be_victim(longest, *server)) {
        writer.advise(fmt::format("{} If they do not, check the plan with EXPLAIN.", kLookForLocks));
    } else if (most.size() >= kManyLongRuns && longest.is_query && !lower_case(longest.statement).starts_with("copy")) {
        writer.advise_on_sessions(
            "Check the query's plan with EXPLAIN. query_timeout limits statements. Cancel these queries only if they "
            "are not meant to take so long; their work is lost, and the application gets errors.",
            most, WaitRemedy::cancel_sessions);
    } else {
        writer.advise("Check in \"bctl sessions\" whether this is a migration, a backup or a report. If not, check the "
                      "plan with EXPLAIN. A canceled statement loses its work.");
    }
    return writer.finish(longest.state_ms, longest.client_database, longest.user);
}

} // namespace pgbalancer
