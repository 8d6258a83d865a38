// cluster.h: lets time pass for the servers, for one pgbalancer, a group of three or two lone ones, and for their
// clients. These invariants must hold. model_servers.h checks 1 and 2, scenario.h checks 5, operation_process.h checks
// 9 and 10, and site_scenario.h checks 13 to 16 and 18.
//
// 1. auto_recovery never overwrites the last copy of a commit that was acknowledged under synchronous replication, or
//    of a commit on a server that was promoted by hand. Only --force or a requested recovery gives such a commit up.
// 2. Writes never go to a server that lacks an acknowledged synchronous commit.
// 3. Two servers never take pgbalancer's writes at the same time, and none does while a promotion is promised.
// 4. Health is not `ok` while writes wait for a primary or a mandate, or for a hold that has lasted 2 s.
// 5. When all is repaired, the cluster takes writes again, if necessary after the requests that the manual names.
//    With synchronous_mode it needs no request, unless an operator has overruled pgbalancer, or strict mode has
//    lost all standbys to a promotion that was given up.
// 6. Each pgbalancer learns the primary's WAL position from its peers, whatever their node numbers are.
// 7. A restart with other node numbers does not change which server counts as the last primary.
// 8. No failover begins by itself while the other two pgbalancers use the primary.
// 9. With failover_require_stop, a primary that still streams to a standby is not replaced.
// 10. When a failover promotes a standby, no other standby still streams from the unreachable primary.
// 11. Each standby that the stored record of synchronous_mode names has every acknowledged commit.
// 12. Nothing is promoted without a request until a pgbalancer has used a primary, and never by two at once.
//
// With a second site:
// 13. Nothing is promoted while standby_cluster is set.
// 14. Once it has been set, 12 applies anew. So removing the parameter promotes nothing.
// 15. A takeover without --force promotes nothing if the other site's primary has answered ever since the request.
// 16. A planned swap loses no acknowledged commit, in either direction.
// 17. No pgbalancer sends writes to a writable server while it has standby_cluster set.
// 18. When all is repaired, every node gets the other site's WAL through one standby leader, or this site takes writes.
//     That may need a repeated command, with --force only if pgbalancer has asked for that. See also recover_twin().
//
// No policy can prevent the following, so the ledger (model_servers.h) allows it:
// - A standby that is set back to a snapshot loses commits that it has confirmed. A failover may then give up those
//   after the standby's last saved position.
// - A pgbalancer whose configuration lacks a synchronous standby warns, and may promote a standby that lacks
//   commits. Invariant 1 still holds. With synchronous_mode, all do.
// - The second of two lone pgbalancers can send writes to a former primary, which a standby may still confirm. So only
//   the one that manages the list has a client.
// - A server that is set back to a snapshot, or promoted by hand, may lack commits after the last position that
//   pgbalancer has saved. It may get writes, but invariant 1 still holds.
#pragma once

#include "health/replication/commit_wait_sampler.h"
#include "simulation/cluster/model_watchdog.h"

#include <deque>

namespace pgbalancer::test {

struct Totals {
    int commits = 0;
    int failovers = 0;
    int switchovers = 0;
    int overwrites = 0;
    int elections = 0;
    int lists = 0; // steps of synchronous_mode
    int canceled_commits = 0;
    int planned_crashes = 0;
    int lost_writes = 0; // of files, by a power failure
    int reloads = 0;
    int interruptions = 0; // operations that lost their process or their supervisor
    int health_checks = 0; // how often health was asked while writes waited
    int healed_alone = 0;  // clusters that needed no request to take writes again
    int takeovers = 0;
    int follows = 0;
    int swaps = 0; // planned ones, whose commits were checked
};

class Cluster {
  protected:
    // With `is_managed`, the servers begin without synchronous standbys. The subclass fills `machines_`.
    Cluster(unsigned seed, bool is_managed, bool needs_peers, bool has_second, Totals &totals)
        : totals_(totals), chance_(seed), servers_(make_servers(chance_, is_managed)),
          instances_(has_second                           ? 2
                     : chance_.percent(30) || needs_peers ? 3
                                                          : 1),
          clients_(instances_.size()), watchdog_(chance_, instances_), is_managed_(is_managed) {
        servers_.on_promotion = [this](int server) { check_promotion(server); };
    }
    ~Cluster() = default;

    // The moments at which something can fail. A step is one of an operation or of synchronous_mode, by the pgbalancer
    // `number`. It concerns `server`, or none (-1).
    virtual void before_turn(int64_t passed_ms) = 0;
    virtual void after_step(int number, int server, bool is_change) = 0;

    virtual void check_promotion(int server) {
        if (!may_promote_) {
            servers_.violate(fmt::format("a standby is promoted although no primary was known: server {}", server));
        }
        const auto promotes = [](const auto &one) { return one && one->nodes.promotion().is_promised(); };
        if (has_second() && std::ranges::count_if(instances_, promotes) > 1) {
            servers_.violate(fmt::format("two pgbalancers promote: server {}", server));
        }
    }

    // The client of one pgbalancer.
    struct Client {
        std::optional<Commit> waiting; // for the synchronous standbys
        int64_t canceled_us = 0;       // when a cancel request has ended that wait at the server; 0 = it has not
        CommitConfirmations confirmations;
        int64_t server_started_us = 0;
        int64_t writes_since_us = 0; // 0 = a write would not succeed now
        uint64_t hold = 0;
        int64_t held_since_us = 0;
        int64_t asked_health_us = 0;
        int64_t restarts_at_us = 0; // when its pgbalancer starts again
    };

    // The WAL position that a pgbalancer has accepted.
    struct Position {
        AcceptedHistory history; // `writer` is the number of the server, not of the node
        int64_t known_us = 0;
    };

    static Servers make_servers(Chance &chance, bool is_managed) {
        const auto count = static_cast<int>(chance.one_of({2, 2, 3, 3, 3, 3, 4, 5}));
        const auto num_sync = static_cast<int>(chance.one_of({0, 1, 1, 1, 1, count >= 4 ? 2 : 1}));
        return {chance, count,
                num_sync == 0 || is_managed ? ""
                                            : fmt::format("{} {} (*)", chance.percent(50) ? "ANY" : "FIRST", num_sync)};
    }

    bool has_peers() const { return instances_.size() == 3; }
    bool has_second() const { return instances_.size() == 2; }
    // Returns the pgbalancer that takes requests, or null.
    Instance *leader() {
        Instance *instance = !has_peers()              ? instances_[0].get()
                             : watchdog_.leader() >= 0 ? instances_[watchdog_.leader()].get()
                                                       : nullptr;
        return instance != nullptr && instance->decides() ? instance : nullptr;
    }

    template <class Done> bool run_until(Done done, int64_t limit_us) {
        for (const int64_t end_us = now_us + limit_us; now_us < end_us && servers_.violation.empty();) {
            turn();
            if (done()) {
                return true;
            }
        }
        return false;
    }

    void turn() {
        const bool is_busy = std::ranges::any_of(instances_, [](const auto &instance) {
            return instance && (!instance->machine.processes.empty() || instance->proposal);
        });
        const int64_t passed_ms = is_busy ? chance_.one_of({10, 100, 400}) : chance_.one_of({100, 500, 700});
        now_us += passed_ms * kMs;
        log_set_role("model");
        before_turn(passed_ms);
        servers_.turn();
        if (has_peers()) {
            watchdog_.turn();
        }
        for (int number = 0; number < std::ssize(instances_); number++) {
            run_pgbalancer(number);
            run_processes(number);
            run_keeper(number);
        }
        check_writers();
        check_promise();
        if (has_peers()) {
            check_positions();
        }
    }

    static std::string last_primary_in(const SavedNodes &saved) {
        const auto node = std::ranges::find(saved.nodes, saved.primary, &SavedNode::id);
        return node == saved.nodes.end() ? "" : node->hostname;
    }

    void run_pgbalancer(int number) {
        std::unique_ptr<Instance> &instance = instances_[number];
        if (!instance && now_us >= clients_[number].restarts_at_us) {
            log_set_role("pgbalancer", number);
            TRACE("pgbalancer {} starts", number);
            const SavedNodes before = machines_[number].saved();
            machines_[number].apply(machines_[number].overrides());
            machines_[number].use(machines_[number].file);
            instance = std::make_unique<Instance>(chance_, machines_[number]);
            if (last_primary_in(before) != last_primary_in(instance->nodes.saved_nodes())) {
                servers_.violate(fmt::format("the last primary has changed in a restart: pgbalancer {}", number));
            }
            clients_[number] = {};
        }
        if (!instance) {
            return;
        }
        instance->enter();
        const bool was_idle = !instance->operations.running();
        instance->health.turn();
        instance->turn();
        may_promote_ =
            may_promote_ || (instance->shared.primary_node() >= 0 && !is_standby_cluster(instance->machine.config));
        if (has_peers() && was_idle && instance->operations.running() &&
            instance->operations.current().record().published.kind == OperationKind::failover) {
            check_consensus(number);
        }
        run_client(number);
    }

    void run_keeper(int number) {
        const std::unique_ptr<Instance> &instance = instances_[number];
        log_set_role("keeper", number);
        while (is_managed_ && instance && chance_.percent(90) && instance->keeper.take_step()) {
            totals_.lists++;
            instance->has_sync_report = true;
            if (chance_.percent(80)) {
                instance->turn();
            }
            run_client(number);
            after_step(number, instance->keeper.server(), true);
        }
    }

    void run_processes(int number) {
        std::list<OperationProcess> &processes = machines_[number].processes;
        const pid_t last = machines_[number].last_pid;
        for (pid_t pid = processes.empty() ? last + 1 : processes.front().pid; pid <= last;) {
            const auto process = std::ranges::find(processes, pid, &OperationProcess::pid);
            if (process == processes.end() || chance_.percent(4) || !take_step(number, *process)) {
                pid++;
            }
        }
    }

    // Returns false if the process waits or has ended.
    bool take_step(int number, OperationProcess &process) {
        if (process.has_ended()) {
            totals_.failovers += process.has_succeeded() && process.kind() == OperationKind::failover ? 1 : 0;
            totals_.switchovers += process.has_succeeded() && process.kind() == OperationKind::switchover ? 1 : 0;
            totals_.takeovers += process.has_succeeded() && process.kind() == OperationKind::takeover ? 1 : 0;
            totals_.follows += process.has_succeeded() && process.kind() == OperationKind::follow ? 1 : 0;
            end_process(number, process);
            return false;
        }
        log_set_role("operation", number);
        const OperationProcess::Step step = process.take_step();
        if (instances_[number] && chance_.percent(30)) {
            instances_[number]->enter();
            instances_[number]->turn();
        }
        if (step == OperationProcess::Step::waits) {
            return process.has_ended();
        }
        after_step(number, process.server(), step == OperationProcess::Step::has_changed_server);
        return true;
    }

    // Kills the process unless it has ended.
    void end_process(int number, const OperationProcess &process) {
        const pid_t pid = process.pid;
        const bool is_orphan = process.is_orphan;
        const int wait_status = process.has_ended() ? 0 : SIGKILL;
        machines_[number].processes.remove_if([pid](const OperationProcess &one) { return one.pid == pid; });
        if (!is_orphan) {
            instances_[number]->reap(pid, wait_status);
        }
    }

    // ---- Clients ----

    // Returns the server on which a write through this pgbalancer would succeed now, or -1.
    int writes_to(const Instance *instance) {
        const bool has_client =
            instance != nullptr && (!has_second() || instance->shared.synchronous().record.read().promise.is_managed);
        const int node = has_client ? instance->writes_to() : -1;
        if (node < 0 || !instance->machine.network.answers(node) || !instance->health.knows_server(node)) {
            return -1;
        }
        const int server = instance->machine.network.server_of[node];
        return servers_[server].is_primary() ? server : -1;
    }

    // Asks the primary as CommitWaitSampler does.
    bool may_report_canceled(int number) {
        Client &client = clients_[number];
        const int primary = client.waiting->server;
        std::vector<uint64_t> standbys;
        for (int i = 0; i < servers_.count(); i++) {
            if ((servers_.synchronous_standbys(primary) >> i & 1) != 0) {
                standbys.push_back(servers_[i].last().end_lsn);
            }
        }
        return machines_[number].wrong_order == WrongOrder::success_before_confirmation ||
               client.confirmations.take({.asked_us = now_us,
                                          .flushed_lsn = servers_[primary].last().end_lsn,
                                          .needed = servers_[primary].synchronous.needed,
                                          .standbys = standbys}) >= client.canceled_us;
    }

    void run_client(int number) {
        Client &client = clients_[number];
        const int server = writes_to(instances_[number].get());
        client.writes_since_us = server < 0 ? 0 : client.writes_since_us == 0 ? now_us : client.writes_since_us;
        if (client.waiting &&
            (server != client.waiting->server || servers_[server].started_us != client.server_started_us)) {
            client.waiting.reset();
        }
        if (client.waiting && (client.canceled_us == 0 || may_report_canceled(number)) &&
            servers_.acknowledge(*client.waiting, client.canceled_us != 0)) {
            totals_.canceled_commits += client.canceled_us != 0 ? 1 : 0;
            TRACE("server {} has acknowledged the commit at {:X}", server, client.waiting->lsn);
            client.waiting.reset();
            commits_++;
            check_promise();
            if (now_us < forced_until_us_) {
                servers_.give_up_what_lacks(forced_);
            }
        }
        if (server >= 0) {
            if (is_standby_cluster(machines_[number].config)) {
                servers_.violate(fmt::format("a standby cluster takes writes: server {}", server));
            }
            servers_.check_primary(server);
            if (!client.waiting && chance_.percent(60)) {
                client.waiting = servers_.append(server);
                client.server_started_us = servers_[server].started_us;
                const bool has_defaults = machines_[number].config.synchronous_mode == SynchronousMode::automatic;
                client.canceled_us = has_defaults && client.waiting->id % 3 == 0 ? now_us : 0;
                client.confirmations = {};
            }
        }
        check_health(number);
    }

    void check_health(int number) {
        Instance &instance = *instances_[number];
        Client &client = clients_[number];
        // Each change of the reasons is counted in the hold's high bits, so an equal value means that it had no break.
        if (std::exchange(client.hold, instance.shared.hold()) != instance.shared.hold()) {
            client.held_since_us = now_us;
        }
        const bool waits = instance.is_held() ? now_us - client.held_since_us > 2 * kSecond : instance.writes_to() < 0;
        if (waits && now_us - client.asked_health_us > (instance.is_held() ? 1 : 10) * kSecond) {
            client.asked_health_us = now_us;
            totals_.health_checks++;
            if (has_peers()) {
                watchdog_.publish_view(number);
            }
            if (instance.is_health_ok()) {
                servers_.violate(fmt::format("health is ok while writes wait: pgbalancer {}", number));
            }
        }
    }

    void check_promise() {
        for (size_t number = 0; number < (has_peers() ? 1 : machines_.size()); number++) {
            check_promise(has_peers() ? watchdog_.agreed_promise() : machines_[number].saved().promise);
        }
    }

    void check_promise(const SavedPromise &stored) {
        if (stored.holders.empty()) {
            return;
        }
        // From now on the mode must keep every commit, also while it has no synchronous standby.
        servers_.keeps_commits = std::ranges::none_of(machines_, [](const Machine &machine) {
            return machine.file.synchronous_mode == SynchronousMode::off ||
                   machine.config.synchronous_mode == SynchronousMode::off;
        });
        const auto server_at = [](std::string_view address) { return number_of_server(take_until(address, ':')); };
        const int primary = server_at(stored.primary);
        for (const std::string &address : stored.holders) {
            const int holder = server_at(address);
            for (const Commit &commit : servers_.ledger) {
                if (!servers_.holds(holder, commit) && !commit.may_be_lost && !commit.may_be_missed &&
                    servers_.holds(primary, commit)) {
                    servers_.violate(
                        fmt::format("a recorded standby lacks a commit: server {} lacks {:X}", holder, commit.lsn));
                }
            }
        }
    }

    void check_consensus(int leader) {
        const auto writes = [this](int number) {
            const int64_t since_us = clients_[number].writes_since_us;
            return writes_to(instances_[number].get()) >= 0 && since_us != 0 && now_us - since_us > kSecond;
        };
        if (writes((leader + 1) % 3) && writes((leader + 2) % 3)) {
            servers_.violate(fmt::format("a failover begins against the majority: pgbalancer {}", leader));
        }
    }

    void check_writers() {
        int writer = -1;
        for (const auto &instance : instances_) {
            const int server = writes_to(instance.get());
            if (server >= 0 && writer >= 0 && server != writer) {
                servers_.violate(fmt::format("two servers take writes: {} and {}", writer, server));
            }
            if (server >= 0 && instance->nodes.promotion().is_promised()) {
                servers_.violate(fmt::format("writes are not held for a promised promotion: server {}", server));
            }
            writer = server >= 0 ? server : writer;
        }
        // The position is saved every 5 s, while the leader uses the primary.
        const int used = writes_to(leader());
        used_since_us_ = used >= 0 && used == std::exchange(used_, used) ? used_since_us_ : now_us;
        for (Commit &commit : servers_.ledger) {
            commit.is_recorded =
                commit.is_recorded || now_us - std::max(used_since_us_, commit.acknowledged_us) > 9 * kSecond;
        }
        note_recorded_standbys(used);
    }

    // A standby's position is saved in the same way, by each pgbalancer that reaches the standby and the primary.
    void note_recorded_standbys(int primary) {
        watched_since_us_.resize(static_cast<size_t>(servers_.count()), now_us);
        for (int server = 0; server < servers_.count(); server++) {
            const auto watches = [&](const auto &instance) {
                if (writes_to(instance.get()) != primary) {
                    return false;
                }
                const Network &network = instance->machine.network;
                const int node = network.node_of(server);
                return node >= 0 && network.answers(node);
            };
            if (primary < 0 || !servers_.streams(server, primary) || !std::ranges::all_of(instances_, watches)) {
                watched_since_us_[server] = now_us;
            }
            for (Commit &commit : servers_.ledger) {
                const int64_t since_us = std::max(watched_since_us_[server], commit.acknowledged_us);
                commit.recorded_on |= now_us - since_us > 9 * kSecond ? commit.confirmed_by & 1U << server : 0;
            }
        }
    }

    Position position_of(int number) const {
        Position position{.history = instances_[number]->shared.accepted_history(), .known_us = now_us};
        NodeNumber &writer = position.history.writer;
        const int node = instances_[number]->nodes.find_id(writer);
        writer = node < 0 ? kNoNodeNumber : NodeNumber{machines_[number].network.server_of[node]};
        return position;
    }

    // Notes the position of each pgbalancer, and expects it on the others a little later.
    void check_positions() {
        if (now_us - watchdog_.all_connected_since_us() < 3 * kSecond) {
            positions_.clear();
            return;
        }
        for (; !positions_.empty() && now_us - positions_.front().known_us > 2 * kSecond; positions_.pop_front()) {
            const AcceptedHistory &known = positions_.front().history;
            for (int number = 0; number < std::ssize(instances_); number++) {
                const AcceptedHistory own = position_of(number).history;
                if (names_node(own.writer) && is_same_history(own, known) && own.lsn < known.lsn) {
                    servers_.violate(fmt::format("a peer's position has not arrived: pgbalancer {}", number));
                }
            }
        }
        for (int number = 0; number < std::ssize(instances_); number++) {
            positions_.push_back(position_of(number));
        }
    }

    Totals &totals_;
    Chance chance_;
    Servers servers_;
    std::deque<Machine> machines_;
    Instances instances_;
    std::vector<Client> clients_;
    ModelWatchdog watchdog_;
    const bool is_managed_;
    bool may_promote_ = false; // a pgbalancer has used a primary, or an operator has asked for one
    int commits_ = 0;
    int forced_ = -1;             // the server that was attached with --force
    int64_t forced_until_us_ = 0; // until then, another pgbalancer may not know that
    int used_ = -1;               // the server to which the leader sends writes
    int64_t used_since_us_ = 0;
    std::vector<int64_t> watched_since_us_; // for each server, see note_recorded_standbys()
    std::deque<Position> positions_;        // the oldest first
};

} // namespace pgbalancer::test
