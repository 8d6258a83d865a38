#include "health/diagnosis/wait_policy.h"

#include "common/text.h"
#include "health/diagnosis/lock_policy.h"
#include "health/diagnosis/problem_policy.h"
#include "health/diagnosis/wait_text.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/format.h>
#include <iterator>
#include <set>

namespace pgbalancer {

namespace {

using namespace wait_text;

constexpr int64_t kWorthStoppingMs = 10000;
// Many sessions that each end their work in this time are the application's ordinary requests.
constexpr size_t kManySessions = 10;
constexpr int64_t kOrdinaryRequestMs = 30000;
constexpr int64_t kIdleLeaseMs = 100; // a pause within a transaction that is more than a round trip
constexpr int64_t kAssumedRoom = 20;  // free connections of a server that cannot be asked

const char *standby_state_text(AwaitedStandby::State state) {
    using enum AwaitedStandby::State;
    switch (state) {
    case paused: return "is behind, because replay is paused";
    case blocked: return "is behind, because replay waits for a lock";
    case unavailable: return "is not available";
    case behind: return "is behind the primary";
    case without_weight: return "has the weight 0";
    default: return "is not known to be usable for them";
    }
}

constexpr const char *kLimitOutsider =
    "Check that application for a leak. Connect it through pgbalancer, or give it a role with a CONNECTION LIMIT.";

// The connections of one user and application that bypass pgbalancer.
struct Outsider {
    std::string name = {};
    std::vector<int32_t> pids = {};
};

// An empty `user` or `database` stands for all.
Outsider largest_outsider(int node, const ServerActivity &server, std::span<const HeldConnection> all,
                          std::string_view user = {}, std::string_view database = {}) {
    std::set<int32_t> own;
    for (const HeldConnection &held : all) {
        own.insert(held.node == node ? held.pid : 0);
    }
    std::map<std::string, std::vector<int32_t>> others;
    for (const auto &[pid, process] : server.processes) {
        if (!process.user.empty() && !process.database.empty() && !own.contains(pid) &&
            !process.application.starts_with("pgbalancer ") && (user.empty() || process.user == user) &&
            (database.empty() || process.database == database)) {
            others[process.user + in_brackets({process.application})].push_back(pid);
        }
    }
    const auto most = std::ranges::max_element(others, {}, [](const auto &other) { return other.second.size(); });
    return most == others.end() ? Outsider() : Outsider{most->first, most->second};
}

class Explainer : LockExplainer {
  public:
    explicit Explainer(const QueueFacts &facts) : LockExplainer(facts), pool_(facts.pools.front()) {
        for (const WaitingPool &pool : facts.pools) {
            result_.queued += pool.queued;
        }
        for (const HeldConnection *held : facts.connections) {
            if (held->session != 0 && held->held_ms >= kStuckMs) {
                (held->pin_reason.empty() ? slow_ : pinned_).push_back(held);
            }
        }
        std::ranges::stable_sort(slow_, std::greater(), &HeldConnection::held_ms);
        std::ranges::stable_sort(pinned_, std::greater(), [](const HeldConnection *held) {
            return std::tuple(!held->is_running, !held->in_transaction, held->state_ms);
        });
    }

    WaitExplanation explain() {
        switch (facts_.limit) {
        case QueueLimit::unknown:
        case QueueLimit::silent_worker: explain_silence(); break;
        case QueueLimit::pause:
        case QueueLimit::database_pause: explain_pause(); break;
        case QueueLimit::primary: explain_missing_primary(); break;
        case QueueLimit::standby: explain_missing_standby(); break;
        default: explain_full_limit();
        }
        say(result_.queued != 0                   ? counted(result_.queued, "client is queued.", "clients are queued.")
            : facts_.limit == QueueLimit::primary ? "No client is queued now."
                                                  : "New clients are refused.");
        return finish(facts_.waited_ms, pool_.database, pool_.user);
    }

  private:
    bool is_most(size_t connections) const { return connections > 0 && 2 * connections >= facts_.connections.size(); }
    std::string since() const { return "since " + span_text(facts_.waited_ms); }
    const ServerActivity &server() const { return *facts_.servers.at(facts_.node); }

    void explain_silence() {
        result_.cause = WaitCause::no_answer;
        if (facts_.limit == QueueLimit::silent_worker) {
            say("A worker process of pgbalancer does not respond.");
            advise("Check the machine's load. pgbalancer replaces the worker after child_response_timeout.");
        } else if (!explain_silent_node()) {
            say(fmt::format("No limit is reached, but new server connections of {}/{} do not open {}.", pool_.database,
                            pool_.user, since()),
                fmt::format("New server connections do not open {}.", since()));
            advise("Check that the server runs and accepts logins. pgbalancer's log has the errors.");
        }
    }

    // Returns false if all nodes that matter answer. Without a limit, clients may be waiting for any node.
    bool explain_silent_node() {
        for (const auto &[node, server] : facts_.servers) {
            const auto held =
                static_cast<uint64_t>(std::ranges::count(facts_.connections, node, &HeldConnection::node));
            if (server->is_silent && (held > 0 || facts_.limit == QueueLimit::unknown)) {
                result_.cause = WaitCause::no_answer;
                const std::string holds = held == 0 ? "" : ", and holds " + counted(held, "connection", "connections");
                say(fmt::format("Node {} ({}, port {}) does not answer{}.", server->id, server->host, server->port,
                                holds),
                    fmt::format("A server does not answer{}.", holds));
                advise("Check that server, its load and the network. \"bctl nodes\" shows whether the health checks "
                       "have given it up.");
                return true;
            }
        }
        return false;
    }

    void explain_pause() {
        result_.cause = WaitCause::paused;
        result_.is_planned = true;
        if (facts_.limit == QueueLimit::pause) {
            say("An operator has paused pgbalancer.");
            advise("End the pause.", "bctl resume", WaitRemedy::resume);
        } else {
            say(fmt::format("An operator has paused database {}.", pool_.database), "The database is paused.");
            advise("Run RESUME in the console.");
        }
    }

    void explain_lost_majority(const LostMajority &lost) {
        result_.is_planned = true; // the watchdog logs it
        say(fmt::format("This pgbalancer has no majority since {}: it cannot reach {} {}.",
                        span_text(facts_.primary.missing_ms), lost.missing.size() == 1 ? "member" : "members",
                        fmt::join(lost.missing, ", ")),
            "This pgbalancer cannot reach a majority of the pgbalancers.");
        say(fmt::format("It refuses {}, and promotes no standby.", lost.serves_reads ? "writes" : "reads and writes"));
        if (names_node(lost.guarded)) {
            say(fmt::format("The guard keeps the server of node {} stopped until the majority is back.", lost.guarded),
                "");
        }
        advise("Start the missing machines and their pgbalancers, or repair the network. If a majority runs elsewhere, "
               "connect clients there. If the members are lost for good, see \"A majority is lost\" in WATCHDOG.md.",
               "bctl watchdog members");
    }

    void explain_missing_primary() {
        const MissingPrimary &primary = facts_.primary;
        result_.cause = WaitCause::no_primary;
        if (primary.lost_majority) {
            return explain_lost_majority(*primary.lost_majority);
        }
        const HoldOwner &hold = primary.hold;
        const std::string why =
            !hold.text.view().empty()   ? std::string(hold.text.view())
            : !primary.activity.empty() ? primary.activity
            : primary.is_isolated       ? "this pgbalancer has no contact with a leader of the watchdog cluster"
            : !names_node(primary.node) ? "no node has answered as a primary"
                                        : fmt::format("node {} is {}", primary.node, name_of(primary.status));
        const std::string crash = !primary.panic.empty() ? ", after a crash with " + error_text(primary.panic)
                                  : primary.has_crashed  ? ", after a crash"
                                                         : "";
        say(fmt::format("No primary is available since {}: {}{}.", span_text(primary.missing_ms), why, crash));
        if (hold.is_stuck && hold.operation == 0) {
            advise("Add the node to the configuration, and reload.");
        } else if (hold.operation != 0) {
            result_.is_planned = !hold.is_stuck;
            result_.value = static_cast<int32_t>(hold.operation);
            advise(hold.is_stuck ? "Correct the cause, which the leader's log shows, or give up the promotion."
                                 : "Wait; the clients continue afterwards. Or cancel the operation.",
                   fmt::format("bctl cancel {}", hold.operation), WaitRemedy::cancel_operation);
        } else if (!primary.activity.empty()) {
            result_.is_planned = true;
            advise("Wait; the clients continue afterwards.");
        } else if (primary.is_isolated) {
            advise("Restore the network or start the other pgbalancers; \"bctl watchdog\" lists them.");
        } else if (is_taken_out(primary.status)) {
            result_.value = to_integer(primary.node);
            advise("Attach the node.", fmt::format("bctl nodes attach {}", primary.node), WaitRemedy::attach);
        } else if (!primary.panic.empty() &&
                   (primary.status == NodeStatus::starting || !names_node(primary.successor))) {
            advise(error_advice(primary.panic));
        } else if (primary.status == NodeStatus::starting) {
            advise("Read the server's log. Wait if it shows progress. If the server crashes again, check its disk "
                   "space and memory.");
        } else if (primary.reached_by >= 0) {
            advise(fmt::format("The server runs, because pgbalancer {} reaches it. Repair this machine's connection to "
                               "the server; do not promote a standby.",
                               primary.reached_by));
        } else if (primary.status == NodeStatus::quarantined) {
            advise("The server runs; \"bctl nodes\" shows why it is not used. Before you promote a standby, stop that "
                   "server. See \"Quarantined nodes\" in FAILOVER.md.");
        } else if (names_node(primary.successor)) {
            result_.value = to_integer(primary.successor);
            if (primary.fails_over && primary.grace_ms > 0) {
                say(fmt::format("The server was shut down cleanly, and has {} to return (shutdown_grace).",
                                span_text(primary.grace_ms)));
            }
            advise(fmt::format("{}, or promote node {} now. \"bctl forecast\" shows what would be lost.",
                               primary.fails_over && primary.grace_ms == 0 ? "Wait for the automatic failover"
                                                                           : "Start the server",
                               primary.successor),
                   fmt::format("bctl nodes promote {}", primary.successor), WaitRemedy::promote);
        } else {
            const bool restarts = primary.can_restart && names_node(primary.node);
            result_.value = to_integer(primary.node);
            advise("Start the primary's server. \"bctl forecast\" shows why no standby takes its place.",
                   restarts ? fmt::format("bctl nodes restart {}", primary.node) : "",
                   restarts ? WaitRemedy::restart : WaitRemedy::none);
        }
    }

    void explain_missing_standby() {
        result_.cause = WaitCause::standby_lag;
        result_.subject = -1;
        say(fmt::format("Sessions wait for a standby {}.", since()));
        for (const AwaitedStandby &standby : facts_.standbys) {
            say(fmt::format("Node {} {}.", standby.server.id, standby_state_text(standby.state)), "");
        }
        const auto first = std::ranges::min_element(facts_.standbys, {}, &AwaitedStandby::state);
        if (first == facts_.standbys.end()) {
            advise("Add a standby, or give the sessions the target prefer-standby.");
        } else if (first->state == AwaitedStandby::State::paused) {
            advise_resuming_replay(first->server);
        } else if (first->state == AwaitedStandby::State::blocked) {
            advise("End the long transaction on that standby (\"bctl sessions\"). It holds up replay for "
                   "max_standby_streaming_delay.");
        } else {
            advise("Check the standbys with \"bctl nodes\", and see their logs.");
        }
    }

    void say_shared_connections() {
        size_t connections = 0;
        size_t listeners = 0;
        for (const HeldConnection *held : facts_.connections) {
            connections += held->listeners > 0 ? 1 : 0;
            listeners += held->listeners;
        }
        if (connections > 0) {
            say(fmt::format("{} shared by {}.", counted(connections, "is", "are"),
                            counted(listeners, "listener", "listeners")));
        }
    }

    void explain_full_limit() {
        say_what_is_full();
        if (explain_silent_node() || explain_commits() || explain_locks()) {
            return;
        }
        if (facts_.limit == QueueLimit::server) {
            explain_full_server();
        } else if (!is_most(slow_.size() + pinned_.size())) {
            explain_short_leases();
        } else if (pinned_.size() >= slow_.size()) {
            explain_pins();
        } else {
            explain_slow_sessions();
        }
        say_shared_connections();
    }

    void say_what_is_full() {
        const size_t count = facts_.connections.size();
        if (facts_.limit == QueueLimit::server) {
            const char *limit = facts_.server_limit == ServerLimit::role       ? "the role's connection limit"
                                : facts_.server_limit == ServerLimit::database ? "the database's connection limit"
                                                                               : "max_connections";
            const std::string rest = fmt::format("{}: {} is reached, and pgbalancer has {}.", since(), limit,
                                                 counted(count, "connection", "connections"));
            say(fmt::format("The server refuses connections of {}/{} {}", pool_.database, pool_.user, rest),
                "The server refuses connections " + rest);
            return;
        }
        const std::string owner = facts_.is_one_pool ? fmt::format(" of {}/{}", pool_.database, pool_.user)
                                  : facts_.limit == QueueLimit::database_connections ? " of database " + pool_.database
                                  : facts_.limit == QueueLimit::user_connections     ? " of user " + pool_.user
                                                                                     : "";
        std::set<int> workers;
        std::ranges::transform(facts_.connections, std::inserter(workers, workers.end()), &HeldConnection::worker);
        const std::string where = facts_.limit == QueueLimit::max_pool && std::ssize(workers) < facts_.workers
                                      ? fmt::format(" in {} of {} workers", workers.size(), facts_.workers)
                                      : "";
        const auto text = [&](std::string_view whose) {
            return count == 1 ? fmt::format("The only server connection{} is in use {}.", whose, since())
                              : fmt::format("All {} server connections{} are in use {}.", count, whose, since());
        };
        say(text(owner + where), text(where));
        continue_sentence(); // the first sentence names the cause
    }

    // Returns false unless a synchronous standby holds up most connections.
    bool explain_commits() {
        HeldList commits;
        std::ranges::copy_if(slow_, std::back_inserter(commits),
                             [this](const auto *held) { return awaits_standby(*held); });
        if (!is_most(commits.size())) {
            return false;
        }
        result_.cause = WaitCause::slow_statements;
        say(counted(commits.size(), "commit waits", "commits wait") + " for a synchronous standby.");
        advise_stopping_safely(commits, {});
        return true;
    }

    // Returns false if locks are not the main cause.
    bool explain_locks() {
        std::vector<LockHolder> holders = find_lock_holders(facts_);
        const size_t contending = count_blocked(holders);
        std::erase_if(holders, [](const LockHolder &holder) { return !holder.has_lasted(); });
        const size_t blocked = count_blocked(holders);
        // A lock outranks other reasons for stuck connections, unless those together hold twice as many.
        const size_t stuck = slow_.size() + pinned_.size();
        HeldList running;
        std::ranges::copy_if(slow_, std::back_inserter(running), &HeldConnection::is_running);
        if (blocked > 0 && is_most(stuck) && 3 * blocked >= stuck) {
            explain_lock_holders(holders, counted(blocked, "waits", "wait"));
        } else if (contending > 1 && is_most(contending) && holders.empty()) {
            say(fmt::format("{} wait for locks that pass from one short transaction to the next.", contending));
            advise("Shorten the transactions that change the same rows. More connections would not help.");
        } else if (!is_most(running.size()) || !guess_lock_holder(running, std::to_string(running.size()), kStuckMs)) {
            return false;
        }
        result_.cause = WaitCause::lock_holder;
        return true;
    }

    void explain_full_server() {
        result_.cause = WaitCause::server_full;
        const bool of_role = facts_.server_limit == ServerLimit::role;
        const bool of_database = facts_.server_limit == ServerLimit::database;
        const Outsider most = largest_outsider(facts_.node, server(), facts_.all_connections, of_role ? pool_.user : "",
                                               of_database ? facts_.server_database : "");
        const bool blames_others = most.pids.size() > facts_.connections.size();
        if (blames_others) {
            continue_sentence();
            say(fmt::format("user {} has {} outside pgbalancer.", most.name, most.pids.size()),
                "another application has more.");
        }
        const auto may_be_idle = [this](int32_t pid) {
            const std::string &state = server().processes.at(pid).state;
            return state.empty() || state == "idle";
        };
        if (blames_others && std::ranges::any_of(most.pids, may_be_idle)) {
            advise(
                fmt::format(
                    "{} If the clients cannot wait, end its idle connections, as a superuser; it must then reconnect.",
                    kLimitOutsider),
                terminating(server(), is_among(most.pids) + " AND state = 'idle'"));
        } else if (is_most(slow_.size() + pinned_.size())) {
            const HeldList &stuck = pinned_.size() > slow_.size() ? pinned_ : slow_;
            say_longest(stuck, "held by one session each");
            advise_stopping_safely(&stuck == &pinned_ ? enough_of(pinned_) : slow_, "Raise the server's limit.");
        } else if (of_role || of_database) {
            advise("Remove or raise the limit, as a superuser.",
                   psql_command(server(),
                                fmt::format("ALTER {} {} CONNECTION LIMIT -1", of_role ? "ROLE" : "DATABASE",
                                            enclosed(of_role ? pool_.user : facts_.server_database, '"', "\"\""))));
        } else if (server().unknown.empty()) {
            advise("Raise max_connections and restart the server, or reduce the load.");
        } else {
            // The server has no room for the question who is connected. A superuser can still log in.
            std::vector<int32_t> kept{0};
            for (const HeldConnection &held : facts_.all_connections) {
                if (held.node == facts_.node && !held.pin_reason.empty()) {
                    kept.push_back(held.pid);
                }
            }
            advise("Find the application with the most connections in pg_stat_activity, as a superuser, and limit it. "
                   "Only if the clients cannot wait, end the idle connections of all applications, which must then "
                   "reconnect.",
                   terminating(
                       server(),
                       fmt::format("state = 'idle' AND application_name NOT LIKE 'pgbalancer %' AND pid NOT IN ({})",
                                   fmt::join(kept, ", "))));
        }
    }

    void say_longest(const HeldList &stuck, std::string_view what) {
        const std::string start = fmt::format("{} {}", counted(stuck.size(), "is", "are"), what);
        const HeldConnection &first = *stuck.front();
        say(fmt::format("{}, such as {}, {}.", start, name_of_session(first), state_text(first)),
            fmt::format("{}; one is {}.", start, state_text(first)));
        tell_operators(first.statement);
    }

    // Returns as many of the sessions as free a connection for each queued client. max_pool is a limit of each worker.
    HeldList enough_of(const HeldList &stuck) const {
        std::map<int, uint64_t> taken;
        HeldList chosen;
        std::ranges::copy_if(stuck, std::back_inserter(chosen), [&](const HeldConnection *held) {
            if (facts_.limit != QueueLimit::max_pool) {
                return taken[0]++ < result_.queued;
            }
            const auto queued = facts_.queued_by_worker.find(held->worker);
            return queued != facts_.queued_by_worker.end() && taken[held->worker]++ < queued->second;
        });
        return chosen.empty() ? HeldList{stuck.front()} : chosen;
    }

    void explain_pins() {
        result_.cause = WaitCause::pinned_sessions;
        std::map<std::string, size_t> reasons;
        for (const HeldConnection *held : pinned_) {
            reasons[held->pin_reason]++;
        }
        const auto &[reason, count] =
            *std::ranges::max_element(reasons, {}, [](const auto &one) { return one.second; });
        say_longest(pinned_, fmt::format("pinned ({}{})", count == pinned_.size() ? "" : "mostly ", reason));
        // In session mode every client needs a connection, so no session is to blame.
        if (reason != "session mode" || facts_.limit == QueueLimit::max_pool || !advise_raising()) {
            advise_stopping_safely(enough_of(pinned_),
                                   fmt::format("Raise {} above the number of pinned sessions.", facts_.parameter));
        }
    }

    void explain_slow_sessions() {
        std::map<std::string, HeldList> by_user;
        for (const HeldConnection *held : slow_) {
            by_user[held->user].push_back(held);
        }
        const auto most = std::ranges::max_element(by_user, {}, [](const auto &one) { return one.second.size(); });
        const std::string &user = most->first;
        const auto other = std::ranges::find_if(facts_.pools, [&user](const auto &pool) { return pool.user != user; });
        const bool holds_most = 2 * most->second.size() > facts_.connections.size();
        if (other != facts_.pools.end() && holds_most) {
            result_.cause = WaitCause::greedy_user;
            const std::string holds =
                fmt::format("holds {} for up to {}", most->second.size(), span_text(most->second.front()->held_ms));
            say(fmt::format("User {} {}, while user {} waits.", user, holds, other->user),
                fmt::format("One user {}.", holds));
            tell_operators(most->second.front()->statement);
            advise_limiting(user, most->second);
        } else if (facts_.load && facts_.load->is_slow &&
                   (facts_.load->blames_transaction || slow_[slow_.size() / 2]->held_ms < kWorthStoppingMs)) {
            explain_load(); // the runs end by themselves, and stopped sessions would send the statement again
        } else {
            result_.cause = WaitCause::slow_statements;
            const auto is_statement = [](const HeldConnection *held) {
                return held->is_running && held->state_ms >= kStuckMs / 2;
            };
            const bool are_statements = 2 * std::ranges::count_if(slow_, is_statement) >= std::ssize(slow_);
            say_longest(slow_, are_statements ? "held by slow statements" : "held by long transactions");
            if (holds_most && !facts_.is_one_pool && facts_.limit != QueueLimit::user_connections) {
                say(fmt::format("User {} holds {} of them.", user, most->second.size()), "");
            }
            const auto is_idle = [](const HeldConnection *held) {
                return !held->is_running && held->state_ms >= kStuckMs / 2;
            };
            const bool are_idle = 2 * std::ranges::count_if(slow_, is_idle) >= std::ssize(slow_);
            const char *durable = are_statements
                                      ? "Check the statement's plan with EXPLAIN; query_timeout limits statements."
                                  : are_idle ? kLimitIdleTransactions
                                             : "Shorten the transactions; transaction_timeout limits them.";
            if (slow_.size() > kManySessions && slow_[slow_.size() / 2]->held_ms < kOrdinaryRequestMs) {
                advise(durable);
            } else {
                advise_stopping_safely(slow_, durable);
            }
        }
        if (slow_.front()->is_running) {
            say_if_locks_unknown(slow_.front()->node);
        }
    }

    // A client that retries takes its connection again at once, so the user is first limited to half of them.
    void advise_limiting(const std::string &user, const HeldList &held) {
        const int limit = std::max(static_cast<int>(facts_.connections.size() / 2), 1);
        const auto entry = std::ranges::find(facts_.users, user, &UserLimit::user);
        const bool is_new = entry == facts_.users.end();
        if (!is_new && entry->max_connections != 0 && entry->max_connections <= limit) {
            advise_stopping_safely(held, "The user's limit applies once these transactions have ended.");
            return;
        }
        if (!facts_.can_set) {
            advise_stopping_safely(held, fmt::format("For the future, limit the user to {} in the configuration file "
                                                     "(user_max_connectionsN, or max_user_connections in [users]).",
                                                     limit));
            return;
        }
        const int id = !is_new ? entry->id : facts_.users.empty() ? 0 : facts_.users.back().id + 1;
        advise_stopping_safely(held, fmt::format("The command first limits the user: "
                                                 "user_name{0} with user_max_connections{0} = {1}.",
                                                 id, limit));
        if (result_.command.view().empty()) {
            return;
        }
        const std::string naming =
            is_new ? fmt::format("bctl config set user_name{} {} && ", id, shell_quoted(user)) : "";
        const std::string command =
            fmt::format("{}bctl config set user_max_connections{} {} && {}", naming, id, limit, result_.command.view());
        if (can_print(command) && !user.starts_with('-')) {
            result_.command.set(command);
        } else {
            advise_stopping_safely(
                held, fmt::format("For the future, set user_name{0}, and user_max_connections{0} = {1}.", id, limit));
        }
    }

    void explain_load() {
        const LoadFinding &load = *facts_.load;
        result_.cause = load.is_slow ? WaitCause::slow_statements : WaitCause::pool_too_small;
        say(load.clause + ".", load.is_slow ? "a statement is slow." : "a statement runs more often than before.");
        tell_operators(load.statement);
        advise(load.advice);
    }

    void explain_short_leases() {
        HeldList idle;
        std::ranges::copy_if(facts_.connections, std::back_inserter(idle), [](const HeldConnection *held) {
            return held->in_transaction && !held->is_running && held->state_ms >= kIdleLeaseMs;
        });
        if (facts_.load) {
            explain_load();
            if (!facts_.load->advice.empty()) {
                return;
            }
        } else if (is_most(idle.size())) {
            result_.cause = WaitCause::slow_statements;
            const std::string held =
                counted(idle.size(), "is", "are") + " held by transactions that wait for their application";
            say(fmt::format("{}, such as {}.", held, name_of_session(*idle.front())), held + ".");
            advise("Check what the application does within its transactions, such as a call to a slow service, and the "
                   "network to it.");
            return;
        }
        result_.cause = WaitCause::pool_too_small;
        say(fmt::format("{} are short, but {} = {} is too small for so many.",
                        facts_.load ? "Transactions" : "transactions", facts_.parameter, facts_.value));
        if (!advise_raising()) {
            advise("Reduce the load, or raise max_pool and the server's max_connections.");
        }
    }

    // Proposes a connection for each client, as far as the server has room. Returns false if the limit cannot grow.
    bool advise_raising() {
        const auto used = static_cast<int64_t>(facts_.connections.size());
        // One connection for each worker stays free, for login checks.
        const int64_t room =
            server().unknown.empty() ? server().free_connections - facts_.workers : std::max(used, kAssumedRoom);
        const int64_t more = std::min(static_cast<int64_t>(result_.queued), room);
        const bool is_max_pool = facts_.limit == QueueLimit::max_pool;
        const int64_t value = is_max_pool
                                  ? std::min<int64_t>(facts_.value + (more + facts_.workers - 1) / facts_.workers,
                                                      facts_.highest_max_pool)
                                  : std::min(facts_.value + more, int64_t{facts_.workers} * facts_.max_pool);
        if (value <= facts_.value) {
            return false;
        }
        if (!facts_.can_set) {
            advise(fmt::format("Raise {} to {} in the configuration file, and reload.", facts_.parameter, value));
            return true;
        }
        result_.parameter.set(facts_.parameter);
        result_.value = static_cast<int32_t>(value);
        advise(fmt::format("Raise {} to {}. That helps only if the server is not overloaded.", facts_.parameter, value),
               fmt::format("bctl config set {} {}", facts_.parameter, value), WaitRemedy::set_parameter);
        return true;
    }

    const WaitingPool &pool_;
    HeldList slow_;   // stuck and not pinned, the longest first
    HeldList pinned_; // stuck and pinned; those first that lose least by ending
};

} // namespace

WaitExplanation explain_wait(const QueueFacts &facts) { return Explainer(facts).explain(); }

std::optional<WaitExplanation> explain_crowded_server(int node, const ServerActivity &server,
                                                      std::span<const HeldConnection> all) {
    const Outsider most = largest_outsider(node, server, all);
    if (std::ssize(most.pids) <= std::ranges::count(all, node, &HeldConnection::node)) {
        return std::nullopt;
    }
    ExplanationWriter writer(WaitCause::server_full);
    writer.say(fmt::format("Node {} refuses logins because it has too many connections (max_connections); user {} has "
                           "{} outside pgbalancer.",
                           server.id, most.name, most.pids.size()),
               "");
    writer.advise(kLimitOutsider);
    WaitExplanation result = writer.finish(0);
    result.is_planned = true; // no client waits
    return result;
}

} // namespace pgbalancer
