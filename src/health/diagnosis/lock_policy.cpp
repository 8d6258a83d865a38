#include "health/diagnosis/lock_policy.h"

#include <algorithm>
#include <deque>
#include <fmt/format.h>
#include <iterator>
#include <map>
#include <set>

namespace pgbalancer {

namespace {

using namespace wait_text;

constexpr int64_t kLastingLockWaitMs = 1800; // three answers in a row
constexpr int64_t kGuessedLockWaitMs = 5000; // at a server that cannot be asked
constexpr int64_t kHarmfulLockWaitMs = 10000;
constexpr size_t kManyLockWaits = 3;
constexpr size_t kLinksWithDetails = 5; // a longer chain would not fit into the sentence
constexpr const char *kRepairStandby = "Commits wait for a synchronous standby; start or repair one. Do not cancel "
                                       "them: they would report success, and a failover could lose them.";

using LockWaiters = std::map<int32_t, std::vector<int32_t>>; // by blocker

LockWaiters lock_waiters_at(const ServerActivity &server) {
    LockWaiters waiters;
    for (const auto &[pid, process] : server.processes) {
        for (const int32_t blocker : process.blockers) {
            waiters[blocker].push_back(pid);
        }
    }
    return waiters;
}

// Returns the processes behind the holder, each with the next process on its shortest way to the holder.
std::map<int32_t, int32_t> waiting_behind(int32_t holder, const LockWaiters &waiters) {
    std::map<int32_t, int32_t> found;
    for (std::deque<int32_t> next{holder}; !next.empty(); next.pop_front()) {
        if (const auto direct = waiters.find(next.front()); direct != waiters.end()) {
            std::ranges::copy_if(direct->second, std::back_inserter(next),
                                 [&](int32_t pid) { return found.emplace(pid, direct->first).second; });
        }
    }
    return found;
}

const HeldConnection *find_own(std::span<const HeldConnection> all, int node, int32_t pid) {
    const auto own = std::ranges::find_if(
        all, [=](const HeldConnection &held) { return held.node == node && held.pid == pid && pid != 0; });
    return own != all.end() ? &*own : nullptr;
}

std::string name_of_process(int32_t pid, uint32_t session) {
    return session != 0 ? fmt::format("session {}", session)
           : pid != 0   ? fmt::format("server process {}", pid)
                        : "a prepared transaction";
}

// PostgreSQL queues ordinary statements behind a client that waits for one of these locks on a table.
bool awaits_strong_lock(const ServerProcess &process) {
    const std::string &mode = process.lock_mode;
    return process.lock_type == "relation" && !process.user.empty() &&
           (mode == "AccessExclusiveLock" || mode == "ExclusiveLock" || mode == "ShareRowExclusiveLock" ||
            mode == "ShareLock");
}

// Whether sessions have waited long for this holder. Applications elect a leader by waiting for an advisory lock, so
// such a wait counts only behind an open transaction.
bool blocks_for_long(const LockHolder &holder, const ServerActivity &server) {
    const int64_t transaction_ms = holder.own != nullptr        ? holder.own->block_ms
                                   : holder.process != nullptr  ? holder.process->transaction_ms
                                   : holder.prepared != nullptr ? holder.prepared->age_ms
                                                                : 0;
    const bool is_same_session = holder.own == nullptr || holder.own->held_ms >= server.age_ms + kStuckMs;
    // A busy row's lock passes from holder to holder, and none of them is to blame.
    const bool keeps_lock =
        (holder.process != nullptr ? holder.process->head_ms : transaction_ms) >= kLastingLockWaitMs;
    return keeps_lock && holder.has_lasted() && is_same_session &&
           std::ranges::any_of(holder.blocked, [&](const auto *held) {
               const ServerProcess &process = server.processes.at(held->pid);
               return (held->pool_times_out ||
                       (held->state_ms >= kSlowStatementMs && process.blocked_ms >= kLastingLockWaitMs)) &&
                      (process.lock_type != "advisory" || transaction_ms >= kSlowStatementMs);
           });
}

// Names a statement such as ALTER TABLE that waits for the holder, because ordinary statements queue behind it.
std::string held_up_text(const LockHolder &holder, const ServerActivity &server) {
    for (const auto &[pid, process] : server.processes) {
        if (awaits_strong_lock(process) && std::ranges::count(process.blockers, holder.pid) > 0) {
            return fmt::format(", which holds up a waiting {}",
                               process.command.empty() ? "schema change" : process.command);
        }
    }
    return {};
}

void find_oldest_prepared(LockHolder &holder, const ServerActivity &server, const std::map<int32_t, int32_t> &behind) {
    for (const HeldConnection *held : holder.blocked) {
        int32_t pid = held->pid;
        while (behind.at(pid) != holder.pid) {
            pid = behind.at(pid);
        }
        const auto found = server.prepared.find(server.processes.at(pid).prepared_blocker);
        if (found != server.prepared.end() &&
            (holder.prepared == nullptr || found->second.age_ms > holder.prepared->age_ms)) {
            holder.prepared_xid = found->first;
            holder.prepared = &found->second;
        }
    }
}

// Returns what the holder runs, for operators.
std::string holder_statement(const LockHolder &holder, bool has_others) {
    if (holder.own != nullptr && !holder.own->is_running) {
        return {};
    }
    const std::string text = holder.own != nullptr && !holder.own->statement.empty() ? holder.own->statement
                             : holder.process != nullptr                             ? holder.process->statement
                                                                                     : "";
    const bool is_idle =
        holder.own == nullptr && holder.process != nullptr && holder.process->state.starts_with("idle");
    return text.empty() ? "" : (is_idle ? "the holder last ran " : has_others ? "the first runs " : "") + text;
}

} // namespace

std::vector<LockHolder> find_lock_holders(const QueueFacts &facts) {
    std::vector<LockHolder> holders;
    for (const auto &[node, server] : facts.servers) {
        const LockWaiters waiters = lock_waiters_at(*server);
        for (const auto &[pid, direct] : waiters) {
            const auto listed = server->processes.find(pid);
            LockHolder holder{
                .node = node, .pid = pid, .process = listed != server->processes.end() ? &listed->second : nullptr};
            if (holder.process != nullptr ? !holder.process->blockers.empty() : pid != 0) {
                continue;
            }
            const auto behind = waiting_behind(pid, waiters);
            std::ranges::copy_if(facts.connections, std::back_inserter(holder.blocked), [&](const auto *held) {
                return held->node == holder.node && behind.contains(held->pid);
            });
            if (!holder.blocked.empty()) {
                holder.own = find_own(facts.all_connections, node, pid);
                if (pid == 0) {
                    find_oldest_prepared(holder, *server, behind);
                }
                holders.push_back(std::move(holder));
            }
        }
    }
    std::ranges::stable_sort(holders, std::greater(), [](const LockHolder &holder) { return holder.blocked.size(); });
    return holders;
}

size_t count_blocked(const std::vector<LockHolder> &holders) {
    std::set<const HeldConnection *> all;
    for (const LockHolder &holder : holders) {
        all.insert(holder.blocked.begin(), holder.blocked.end());
    }
    return all.size();
}

bool may_be_victim(const HeldConnection &held, const ServerActivity &server) {
    const auto found = server.processes.find(held.pid);
    return held.is_running &&
           (!server.unknown.empty() || (found != server.processes.end() && !found->second.blockers.empty()));
}

bool LockExplainer::awaits_standby(const HeldConnection &held) const {
    const auto &processes = facts_.servers.at(held.node)->processes;
    return processes.contains(held.pid) && processes.at(held.pid).awaits_standby;
}

void LockExplainer::advise_stopping_safely(HeldList culprits, std::string_view durable) {
    std::erase_if(culprits, [this](const auto *held) { return may_be_victim(*held, *facts_.servers.at(held->node)); });
    if (std::ranges::any_of(culprits, [this](const auto *held) { return awaits_standby(*held); })) {
        advise(kRepairStandby);
    } else if (culprits.empty()) {
        advise(fmt::format("{} {}", kLookForLocks, durable));
    } else {
        advise_stopping(culprits, durable);
    }
}

void LockExplainer::explain_lock_holders(const std::vector<LockHolder> &holders, std::string start) {
    const LockHolder &worst = holders.front();
    start += " for a lock of";
    const std::string end = holders.size() == 1 ? "." : fmt::format(", or of {} more.", holders.size() - 1);
    const std::string held_up = held_up_text(worst, *facts_.servers.at(worst.node));
    if (worst.own != nullptr) {
        say(fmt::format("{} {}{}, {}{}", start, name_of_session(*worst.own), held_up, state_text(*worst.own), end),
            fmt::format("{} a session that is {}{}", start, state_text(*worst.own), end));
        HeldList own;
        std::ranges::transform(holders, std::back_inserter(own), &LockHolder::own);
        std::erase(own, nullptr);
        advise_stopping_safely(own, worst.own->is_running ? "The locks last until the holder's transaction ends. Do "
                                                            "such work in smaller steps, and set lock_timeout."
                                    : worst.own->in_transaction ? kLimitIdleTransactions
                                                                : "The application has not released an advisory lock.");
    } else if (worst.is_other_client()) {
        const ServerProcess &process = *worst.process;
        say(fmt::format("{} server process {}{} on node {}{}{}{}", start, worst.pid,
                        in_brackets({"user " + process.user, process.application, process.address}),
                        facts_.servers.at(worst.node)->id, held_up,
                        process.state.empty() ? ""
                                              : fmt::format(", {} for {}", process.state, span_text(process.state_ms)),
                        end),
            fmt::format("{} a session outside pgbalancer{}", start, end));
        std::vector<int32_t> pids;
        for (const LockHolder &holder : holders) {
            if (holder.is_other_client() && holder.node == worst.node) {
                pids.push_back(holder.pid);
            }
        }
        const ServerActivity &server = *facts_.servers.at(worst.node);
        if (std::ranges::any_of(pids, [&server](int32_t pid) { return server.processes.at(pid).awaits_standby; })) {
            advise(kRepairStandby);
        } else {
            advise(
                fmt::format("The holder is no client of this pgbalancer; ask its owner. {} Only if the clients cannot "
                            "wait, end the holder at the server, as a superuser; its transaction is rolled back.",
                            process.state.starts_with("idle")
                                ? "idle_in_transaction_session_timeout limits idle transactions."
                                : kLetWorkFinish),
                terminating(server, is_among(pids)));
        }
    } else if (worst.prepared != nullptr) {
        explain_prepared_holder(worst, start, held_up + end);
    } else {
        say(fmt::format("{} the server itself, such as for replay or vacuum{}", start, end));
        advise("On a standby, the lock lasts until its transaction on the primary ends. A vacuum that prevents a "
               "wraparound must finish. lock_timeout limits such waits.");
    }
    tell_operators(holder_statement(worst, holders.size() > 1));
    say_chain(worst);
    advise_cheaper(worst);
}

void LockExplainer::explain_prepared_holder(const LockHolder &holder, const std::string &start,
                                            const std::string &end) {
    const PreparedTransaction &prepared = *holder.prepared;
    say(fmt::format("{} {}, prepared {} ago{}", start, name_of_prepared(holder.prepared_xid, prepared),
                    span_text(prepared.age_ms), end),
        fmt::format("{} a prepared transaction.", start));
    advise("The lock lasts until COMMIT PREPARED or ROLLBACK PREPARED, even after a restart; see pg_prepared_xacts. "
           "Ask the transaction manager which is right. Roll back, as a superuser, only if no other part of the "
           "transaction has committed; its changes are lost.",
           prepared.identifier
               ? psql_command(*facts_.servers.at(holder.node),
                              "ROLLBACK PREPARED " + enclosed(*prepared.identifier, '\'', "''"), prepared.database)
               : "");
}

// If the server cannot be asked, an idle transaction that is older than all stuck statements is the likely cause.
bool LockExplainer::guess_lock_holder(const HeldList &running, std::string start, int64_t idle_ms) {
    if (facts_.servers.at(running.front()->node)->unknown.empty()) {
        return false;
    }
    const HeldConnection &first = **std::ranges::max_element(running, {}, &HeldConnection::state_ms);
    const HeldConnection *suspect = nullptr;
    for (const HeldConnection &held : facts_.all_connections) {
        // held_ms is as exact as a worker's tick, so a transaction may seem a little younger than it is.
        if (held.in_transaction && !held.is_running && held.state_ms >= idle_ms && held.node == first.node &&
            (held.node != kPlainNode || held.client_database == first.client_database) &&
            held.database == first.database && held.held_ms + kStuckMs / 2 >= first.state_ms &&
            (suspect == nullptr || held.held_ms > suspect->held_ms)) {
            suspect = &held;
        }
    }
    if (suspect == nullptr) {
        return false;
    }
    start += " may be waiting for a lock of";
    say(fmt::format("{} {}, {}.", start, name_of_session(*suspect), state_text(*suspect)),
        fmt::format("{} a session that is {}.", start, state_text(*suspect)));
    say_if_locks_unknown(first.node);
    advise_stopping_safely({suspect}, kLimitIdleTransactions);
    return true;
}

void LockExplainer::say_if_locks_unknown(int node) {
    if (const std::string &why = facts_.servers.at(node)->unknown; !why.empty()) {
        say(fmt::format("The server's locks are not known: {}.", why), "");
    }
}

std::string LockExplainer::name_in_chain(int node, int32_t pid) const {
    const HeldConnection *own = find_own(facts_.all_connections, node, pid);
    return name_of_process(pid, own != nullptr ? own->session : 0);
}

// Names the longest chain that ends at the holder, if other processes stand in it.
void LockExplainer::say_chain(const LockHolder &holder) {
    const ServerActivity &server = *facts_.servers.at(holder.node);
    const auto behind = waiting_behind(holder.pid, lock_waiters_at(server));
    std::vector<int32_t> longest;
    for (const HeldConnection *held : holder.blocked) {
        std::vector<int32_t> chain{held->pid};
        for (int32_t pid = held->pid; behind.at(pid) != holder.pid; pid = behind.at(pid)) {
            if (server.processes.at(pid).lock_type != "tuple") { // that blocker is only the first in a row's queue
                chain.push_back(behind.at(pid));
            }
        }
        if (chain.size() > longest.size()) {
            longest = std::move(chain);
        }
    }
    std::string links;
    for (size_t i = 1; i < longest.size(); i++) {
        const ServerProcess &process = server.processes.at(longest[i]);
        const std::string what = process.user.empty()          ? "the server itself"
                                 : !process.command.empty()    ? process.command
                                 : awaits_strong_lock(process) ? "wants " + process.lock_mode + " on a table"
                                                               : "";
        const HeldConnection *own = find_own(facts_.all_connections, holder.node, longest[i]);
        const std::string details = in_brackets({own != nullptr ? own->application : process.application, what});
        links += fmt::format("{}{}, which waits for ", name_in_chain(holder.node, longest[i]),
                             longest.size() - i <= kLinksWithDetails ? details : "");
    }
    if (!links.empty()) {
        say(fmt::format("The chain: {} waits for {}{}.", name_in_chain(holder.node, longest.front()), links,
                        name_in_chain(holder.node, holder.pid)),
            "");
    }
}

// Replaces the advice if most sessions wait only because a statement such as ALTER TABLE waits before them. That
// statement has not begun its work on the table, so cancelling it loses less than stopping the holder.
void LockExplainer::advise_cheaper(const LockHolder &holder) {
    const ServerActivity &server = *facts_.servers.at(holder.node);
    LockWaiters waiters = lock_waiters_at(server);
    std::vector<int32_t> pids;
    HeldList own;
    for (const auto &[pid, next] : waiting_behind(holder.pid, waiters)) {
        if (awaits_strong_lock(server.processes.at(pid))) {
            waiters.erase(pid);
            pids.push_back(pid);
            if (const auto *held = find_own(facts_.all_connections, holder.node, pid);
                held != nullptr && held->session != 0) {
                own.push_back(held);
            }
        }
    }
    const auto still_behind = waiting_behind(holder.pid, waiters);
    HeldList others = holder.blocked;
    std::erase_if(others, [&pids](const auto *held) { return std::ranges::binary_search(pids, held->pid); });
    const auto freed =
        std::ranges::count_if(others, [&](const auto *held) { return !still_behind.contains(held->pid); });
    if (freed < std::max<int64_t>(std::ssize(pids), 1) || 2 * freed < std::ssize(others)) {
        return;
    }
    const std::string &command = server.processes.at(pids.front()).command;
    const std::string advice = fmt::format(
        "Cancel the waiting {} of {}{}, whose transaction then fails. That frees {}, and is cheaper than stopping {}. "
        "Run it again later, with a lock_timeout.",
        command.empty() ? "statement" : command, name_in_chain(holder.node, pids.front()),
        pids.size() == 1 ? "" : fmt::format(" and {} more", pids.size() - 1),
        counted(static_cast<uint64_t>(freed), "session", "sessions"), name_in_chain(holder.node, holder.pid));
    if (own.size() == pids.size()) {
        advise_on_sessions(advice, own, WaitRemedy::cancel_sessions);
    } else {
        result_.session_count = 0;
        advise(advice,
               psql_command(server, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE " + is_among(pids)));
    }
}

std::optional<WaitExplanation> explain_lock_queue(const QueueFacts &facts) {
    std::vector<LockHolder> holders = find_lock_holders(facts);
    std::erase_if(holders,
                  [&](const auto &holder) { return !blocks_for_long(holder, *facts.servers.at(holder.node)); });
    HeldList waiting = holders.empty() ? facts.connections : holders.front().blocked;
    const std::string &database = waiting.front()->client_database;
    LockExplainer explainer(facts);
    if (!holders.empty()) {
        const size_t count = count_blocked(holders);
        explainer.explain_lock_holders(
            holders, fmt::format("In {}, {}", database, counted(count, "session waits", "sessions wait")));
    } else {
        std::erase_if(waiting, [](const HeldConnection *held) { return held->state_ms < kGuessedLockWaitMs; });
        const std::string start = fmt::format("In {}, {} sessions", database, waiting.size());
        if (waiting.size() < 2 || !explainer.guess_lock_holder(waiting, start, kGuessedLockWaitMs)) {
            return std::nullopt;
        }
    }
    const HeldConnection &first = **std::ranges::max_element(waiting, {}, &HeldConnection::state_ms);
    WaitExplanation result = explainer.finish(first.state_ms, database, first.user);
    result.hint.set(waiting.size() >= kManyLockWaits && first.state_ms >= kHarmfulLockWaitMs
                        ? fmt::format("{} sessions wait for a lock", waiting.size())
                        : "");
    return result;
}

std::optional<WaitExplanation> explain_waiting_commits(int node, const ServerActivity &server,
                                                       std::span<const HeldConnection> all,
                                                       std::span<const AwaitedStandby> standbys) {
    uint64_t count = 0;
    int64_t longest_ms = 0;
    for (const HeldConnection &held : all) {
        const auto found = server.processes.find(held.pid);
        if (held.node == node && held.is_running && held.state_ms >= kSlowStatementMs &&
            found != server.processes.end() && found->second.awaits_standby &&
            found->second.blocked_ms >= kLastingLockWaitMs) {
            count++;
            longest_ms = std::max(longest_ms, held.state_ms);
        }
    }
    if (count == 0) {
        return std::nullopt;
    }
    std::string absent;
    for (const auto &[state, standby] : standbys) {
        if (state == AwaitedStandby::State::unavailable) {
            absent += fmt::format("; node {} ({}, port {}) is not available", standby.id, standby.host, standby.port);
        }
    }
    ExplanationWriter writer(WaitCause::waiting_commits, server.id);
    writer.say(fmt::format("On node {}, {} for a synchronous standby, for up to {}{}.", server.id,
                           counted(count, "commit waits", "commits wait"), span_text(longest_ms), absent),
               "commits wait for a synchronous standby");
    writer.advise("Start or repair a standby that synchronous_standby_names lists; see \"bctl nodes\". Emptying that "
                  "setting, or changing synchronous_mode from strict to on, also ends the wait, but a failover can "
                  "then lose commits.");
    return writer.finish(longest_ms);
}

std::vector<ServerWait> find_server_waits(int node, const ServerActivity &server, std::span<const HeldConnection> all) {
    std::map<int32_t, uint32_t> sessions; // by pid
    for (const HeldConnection &held : all) {
        if (held.node == node && held.held_ms >= server.age_ms) {
            sessions[held.pid] = held.session;
        }
    }
    std::vector<ServerWait> waits;
    for (const auto &[pid, process] : server.processes) {
        if (sessions[pid] == 0 || (process.blockers.empty() && !process.awaits_standby)) {
            continue;
        }
        ServerWait &wait = waits.emplace_back();
        wait.session = sessions[pid];
        wait.server_pid = pid;
        wait.text.set(process.blockers.empty()
                          ? "synchronous standby"
                          : "lock of " + name_of_process(process.blockers.front(), sessions[process.blockers.front()]));
    }
    return waits;
}

} // namespace pgbalancer
