// Runs the supervisor's real decisions (instance.h) and the real operations (operation_process.h) against model
// servers, while servers, pgbalancers and links fail at random, and operators interfere. Each seed is one cluster, with
// one pgbalancer or three. These invariants must hold:
//
// 1. auto_recovery never overwrites the last copy of a commit that was acknowledged under synchronous replication, or
//    of a commit on a server that was promoted by hand. Only --force or a requested recovery gives such a commit up.
// 2. Writes never go to a server that lacks an acknowledged synchronous commit.
// 3. Two servers never take pgbalancer's writes at the same time, and none does while an agreed promotion is open.
// 4. Health is not `ok` while writes wait for a primary or a mandate, or for a hold that has lasted 2 s.
// 5. When all is repaired, the cluster takes writes again, if necessary after the requests that the manual names.
// 6. Each pgbalancer learns the primary's WAL position from its peers, whatever their node numbers are.
// 7. A restart with other node numbers does not change which server counts as the last primary.
// 8. No failover begins by itself while the other two pgbalancers use the primary.
// 9. With failover_require_stop, a primary that still streams to a standby is not replaced.
// 10. When a failover promotes a standby, no other standby still streams from the unreachable primary.
//
// No policy can prevent the following, so the ledger (model_servers.h) allows it:
// - A standby that is set back to a snapshot loses commits that it has confirmed. A failover may then give up those
//   after the standby's last saved position.
// - A pgbalancer whose configuration lacks a synchronous standby warns, and may promote a standby that lacks
//   commits. Invariant 1 still holds.
// - A server that is set back to a snapshot, or promoted by hand, may lack commits after the last position that
//   pgbalancer has saved. It may get writes, but invariant 1 still holds.
#include "common/text.h"
#include "config/config_loader.h"
#include "simulation/cluster/model_watchdog.h"

#include <cstdlib>
#include <deque>
#include <sys/syscall.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// The product and libevent read the simulated time. The wall clock shows the seconds since the seed began.
constexpr int64_t kBeginUs = 86400 * kSecond;
extern "C" int clock_gettime(clockid_t clock, timespec *time) noexcept {
    if (now_us == 0) {
        return static_cast<int>(syscall(SYS_clock_gettime, clock, time));
    }
    *time = {.tv_sec = now_us / kSecond, .tv_nsec = now_us % kSecond * 1000};
    return 0;
}

struct Totals {
    int commits = 0;
    int failovers = 0;
    int switchovers = 0;
    int overwrites = 0;
    int elections = 0;
    int reloads = 0;
    int interruptions = 0; // operations that lost their process or their supervisor
    int health_checks = 0; // how often health was asked while writes waited
    int healed_alone = 0;  // clusters that needed no request to take writes again
};

enum class Trouble {
    crash_server,
    restart_server,
    cut_replication,
    cut_off_server,
    stall_promotion,
    restore_snapshot,
    promote_by_hand,
    restart_pgbalancer,
    kill_operation,
    change_leader,
    request_promotion,
    request_restart,
    request_cancel,
    request_force,
    fail_promotions,
    reload,
    count
};

class Scenario {
  public:
    Scenario(unsigned seed, Totals &totals)
        : totals_(totals), chance_((now_us = kBeginUs, seed)), servers_(make_servers(chance_)),
          instances_(chance_.percent(30) ? 3 : 1), clients_(instances_.size()), watchdog_(chance_, instances_) {
        const bool differs = has_peers() && chance_.percent(30);
        for (int number = 0; number < std::ssize(instances_); number++) {
            machines_.push_back(make_machine(number, differs && number == 2));
        }
        // Each seed has only some kinds of trouble, so that these meet often.
        servers_.has_slow_restarts = seed % 2 == 0;
        renumbers_ = seed % 4 == 2;
        has_old_backups_ = seed % 8 == 6;
        has_slow_restores_ = seed % 16 == 14;
        restores_pgbalancer_ = has_peers() && seed % 32 >= 16;
        for (Machine &machine : machines_) {
            machine.network.misleads = has_peers() && seed % 8 == 0;
            machine.network.passes_commands = seed % 3 == 0;
            machine.file.failover_require_stop = seed % 5 < 2;
            if (seed % 7 == 0) {
                machine.network.check_timeout_us = 8 * kSecond; // longer than startup_grace
            }
            if (seed % 11 < 2) {
                machine.file.demote_command.clear();
                machine.file.switchover_via_sql = true;
            }
        }
        troubles_ = {Trouble::crash_server};
        for (int kind = 0; kind < static_cast<int>(Trouble::count); kind++) {
            if (chance_.percent(45)) {
                troubles_.push_back(static_cast<Trouble>(kind));
            }
        }
    }

    // Returns the broken invariant, or "".
    std::string run() {
        TRACE("{} servers, {} pgbalancers; synchronous_standby_names = '{}'", servers_.count(), instances_.size(),
              servers_.standby_names);
        run_until([this] { return commits_ >= 2; }, 10 * kSecond);
        if (has_old_backups_) {
            restore_standby_as_primary_fails();
        }
        is_troubled_ = true;
        run_until([] { return false; }, 30 * kSecond);
        is_troubled_ = false;
        heal();
        totals_.overwrites += servers_.overwrites;
        totals_.commits += commits_;
        totals_.elections += watchdog_.elections();
        return servers_.violation;
    }

  private:
    // The client of one pgbalancer.
    struct Client {
        std::optional<Commit> waiting; // for the synchronous standbys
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

    // ---- The cluster ----

    static Servers make_servers(Chance &chance) {
        const auto count = static_cast<int>(chance.one_of({2, 2, 3, 3, 3, 3, 4, 5}));
        const auto num_sync = static_cast<int>(chance.one_of({0, 1, 1, 1, 1, count >= 4 ? 2 : 1}));
        return {chance, count,
                num_sync == 0 ? "" : fmt::format("{} {} (*)", chance.percent(50) ? "ANY" : "FIRST", num_sync)};
    }

    // A configuration that `differs` lacks the last server, or numbers the servers in reverse.
    Machine make_machine(int number, bool differs) {
        static const Config defaults = *load_config_text("backend_hostname0 = 'server'\n", "simulation.conf").config;
        Machine machine{.file = defaults, .network = {.servers = servers_, .server_of = {}, .cut_off_until_us = {}}};
        const bool lacks_one = differs && servers_.count() > 2 && chance_.percent(50);
        machine.network.cut_off_until_us.resize(static_cast<size_t>(servers_.count()));
        Config &config = machine.file;
        config.backend_slots = 3 * static_cast<size_t>(servers_.count());
        config.backends.resize(static_cast<size_t>(servers_.count() - (lacks_one ? 1 : 0)), defaults.backends[0]);
        for (int id = 0; id < std::ssize(config.backends); id++) {
            const int server = differs && !lacks_one ? servers_.count() - 1 - id : id;
            config.backends[id].id = id;
            config.backends[id].hostname = config.backends[id].application_name = name_of_server(server);
        }
        if (differs) {
            TRACE("pgbalancer {} {}", number, lacks_one ? "lacks the last server" : "numbers the servers in reverse");
        }
        config.work_dir = "/nonexistent";
        config.use_watchdog = has_peers();
        config.pgbalancer_node_id = number;
        config.auto_recovery = true;
        config.cluster_admin_user = "postgres";
        config.recovery_command = "recover";
        config.demote_command = "demote %a";
        config.restart_command = "restart";
        config.failover_command_timeout = std::chrono::seconds(4);
        config.failover_confirm_time = std::chrono::seconds(1);
        config.startup_grace = std::chrono::seconds(4);
        return machine;
    }

    // Gives each server the number of the one before it.
    static void renumber(Machine &machine) {
        std::vector<BackendConfig> &backends = machine.file.backends;
        std::rotate(backends.begin(), backends.begin() + 1, backends.end());
        for (int id = 0; BackendConfig & backend : backends) {
            backend.id = id++;
        }
        TRACE("pgbalancer {} will have {} as node 0", machine.file.pgbalancer_node_id, backends[0].hostname);
    }

    bool has_peers() const { return instances_.size() > 1; }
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
        if (is_troubled_ && chance_.below(3000) < passed_ms) {
            make_trouble(-1);
        }
        servers_.turn();
        if (has_peers()) {
            watchdog_.turn();
        }
        for (int number = 0; number < std::ssize(instances_); number++) {
            run_pgbalancer(number);
            run_processes(number);
        }
        check_writers();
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
            const SavedNodes before = machines_[number].saved;
            machines_[number].use(machines_[number].file);
            instance = std::make_unique<Instance>(chance_, machines_[number]);
            if (last_primary_in(before) != last_primary_in(machines_[number].saved)) {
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
        if (has_peers() && was_idle && instance->operations.running() &&
            instance->operations.record().published.kind == OperationKind::failover) {
            check_consensus(number);
        }
        run_client(number);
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
        const int node = instance == nullptr ? -1 : instance->writes_to();
        if (node < 0 || !instance->machine.network.answers(node) || !instance->health.knows_server(node)) {
            return -1;
        }
        const int server = instance->machine.network.server_of[node];
        return servers_[server].is_primary() ? server : -1;
    }

    void run_client(int number) {
        Client &client = clients_[number];
        const int server = writes_to(instances_[number].get());
        client.writes_since_us = server < 0 ? 0 : client.writes_since_us == 0 ? now_us : client.writes_since_us;
        if (client.waiting &&
            (server != client.waiting->server || servers_[server].started_us != client.server_started_us)) {
            client.waiting.reset();
        }
        if (client.waiting && servers_.acknowledge(*client.waiting)) {
            TRACE("server {} has acknowledged the commit at {:X}", server, client.waiting->lsn);
            client.waiting.reset();
            commits_++;
            if (now_us < forced_until_us_) {
                servers_.give_up_what_lacks(forced_);
            }
        }
        if (server >= 0) {
            servers_.check_primary(server);
            if (!client.waiting && chance_.percent(60)) {
                client.waiting = servers_.append(server);
                client.server_started_us = servers_[server].started_us;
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
            if (server >= 0 && has_promise(instance->operations.record())) {
                servers_.violate(fmt::format("writes are not held for an agreed promotion: server {}", server));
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
        int32_t &writer = position.history.writer;
        const int node = instances_[number]->nodes.find_id(writer);
        writer = node < 0 ? -1 : machines_[number].network.server_of[node];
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
                if (own.writer >= 0 && is_same_history(own, known) && own.lsn < known.lsn) {
                    servers_.violate(fmt::format("a peer's position has not arrived: pgbalancer {}", number));
                }
            }
        }
        for (int number = 0; number < std::ssize(instances_); number++) {
            positions_.push_back(position_of(number));
        }
    }

    // ---- Trouble ----

    void after_step(int number, int server, bool has_changed_server) {
        if (is_troubled_ && has_peers() && server >= 0 && now_us < servers_[server].restart_ends_us &&
            chance_.percent(50)) {
            stop_pgbalancer(number);
        } else if (is_troubled_ && chance_.percent(has_changed_server ? 10 : 1)) {
            if (chance_.percent(50)) {
                servers_.turn();
            }
            make_trouble(server);
        }
    }

    int64_t some_time_later() { return now_us + chance_.one_of({100 * kMs, 2 * kSecond, 5 * kSecond, 12 * kSecond}); }

    // Prefers the server that an operation is working on (-1 = none), and then one that runs as a primary.
    int choose_server(int involved) {
        int server = chance_.below(servers_.count());
        for (int tries = 0; tries < 2 && !servers_[server].is_primary(); tries++) {
            server = chance_.below(servers_.count());
        }
        return involved >= 0 && chance_.percent(60) ? involved : server;
    }

    void make_trouble(int involved) {
        const Trouble trouble = troubles_[chance_.below(troubles_.size())];
        const int server = choose_server(involved);
        const int any = chance_.below(servers_.count());
        const int peer =
            watchdog_.leader() >= 0 && chance_.percent(70) ? watchdog_.leader() : chance_.below(instances_.size());
        switch (trouble) {
        case Trouble::crash_server: return crash(server, some_time_later());
        case Trouble::restart_server: crash(server, now_us + 500 * kMs); return boot_some();
        case Trouble::cut_replication:
            TRACE("server {} gets no WAL for a while", any);
            servers_[any].cut_off_until_us = some_time_later();
            return;
        case Trouble::cut_off_server: return cut_off_server(server, chance_.percent(50) ? peer : -1);
        case Trouble::stall_promotion:
            servers_[involved >= 0 ? involved : any].stuck_until_us = some_time_later();
            return;
        case Trouble::fail_promotions: servers_.promotions_fail_until_us = now_us + 12 * kSecond; return;
        case Trouble::restore_snapshot: return use_snapshot(server);
        case Trouble::promote_by_hand: return promote_by_hand(any);
        case Trouble::restart_pgbalancer: stop_pgbalancer(peer); return boot_some();
        case Trouble::kill_operation: return kill_operation(peer);
        case Trouble::reload: return reload(peer);
        case Trouble::change_leader: return change_leader(peer);
        default: return make_request(trouble);
        }
    }

    void crash(int server, int64_t boots_at_us) {
        TRACE("server {} crashes", server);
        servers_.crash(server);
        servers_[server].boots_at_us = boots_at_us;
    }

    // As after a power failure, stopped servers may boot just when something else restarts.
    void boot_some() {
        for (int server = 0; server < servers_.count(); server++) {
            if (chance_.percent(50)) {
                servers_.start(server);
            }
        }
    }

    // Cuts the server off from one pgbalancer, or from all (-1). Its replication continues.
    void cut_off_server(int server, int peer) {
        const int64_t until_us = some_time_later();
        for (int number = 0; number < std::ssize(machines_); number++) {
            Network &network = machines_[number].network;
            if (peer < 0 || peer == number) {
                TRACE("pgbalancer {} cannot reach server {} for {} ms", number, server, (until_us - now_us) / kMs);
                network.cut_off_until_us[server] = until_us;
            }
        }
    }

    void use_snapshot(int number) {
        Server &server = servers_[number];
        if (!server.snapshot) {
            server.snapshot = server.data;
            return;
        }
        TRACE("server {} is set back to its snapshot at {:X}", number, server.snapshot->wal.back().end_lsn);
        servers_.crash(number);
        servers_.restore(number);
        server.snapshot.reset();
        server.boots_at_us = some_time_later();
    }

    // The other standbys get no WAL meanwhile, so the restored one has confirmed the last commits alone.
    void restore_standby_as_primary_fails() {
        constexpr int64_t kAgeUs = 12 * kSecond;
        for (int other = 2; other < servers_.count(); other++) {
            servers_[other].cut_off_until_us = now_us + kAgeUs + kSecond;
        }
        use_snapshot(1);
        const SavedNodes backup = machines_[has_peers() ? 1 : 0].saved;
        run_until([] { return false; }, kAgeUs);
        use_snapshot(1);
        if (restores_pgbalancer_) {
            stop_pgbalancer(1);
            machines_[1].saved = backup;
            clients_[1].restarts_at_us = now_us;
            watchdog_.hand_over(1);
        }
        servers_[1].replay_waits_until_us = has_slow_restores_ ? servers_[1].boots_at_us + 10 * kSecond : 0;
        crash(0, some_time_later());
    }

    void promote_by_hand(int number) {
        if (!servers_[number].is_standby()) {
            return;
        }
        TRACE("server {} is promoted by hand", number);
        servers_.promote(number, true);
        for (int other = 0; other < servers_.count(); other++) {
            if (servers_[other].is_standby() && chance_.percent(30)) {
                TRACE("server {} is pointed to server {} by hand", other, number);
                servers_.set_source(other, number);
                servers_.reload(other);
            }
        }
    }

    void stop_pgbalancer(int number) {
        std::unique_ptr<Instance> &instance = instances_[number];
        if (!instance) {
            return;
        }
        std::list<OperationProcess> &processes = machines_[number].processes;
        const bool is_clean = processes.empty() && chance_.percent(40);
        TRACE("pgbalancer {} {}", number, is_clean ? "stops" : "is killed");
        if (is_clean) {
            instance->save_state();
        }
        watchdog_.on_stop(number);
        totals_.interruptions += processes.empty() ? 0 : 1;
        if (!processes.empty() && chance_.percent(50)) {
            TRACE("its operation is killed too");
            processes.clear();
        }
        for (OperationProcess &process : processes) {
            process.is_orphan = true;
        }
        instance.reset();
        if (renumbers_) {
            renumber(machines_[number]);
        }
        clients_[number].restarts_at_us = now_us + chance_.one_of({100 * kMs, kSecond, 4 * kSecond});
    }

    void kill_operation(int number) {
        if (!machines_[number].processes.empty()) {
            TRACE("the operation's process is killed");
            totals_.interruptions++;
            end_process(number, machines_[number].processes.back());
        }
    }

    void reload(int number) {
        Machine &machine = machines_[number];
        if (!instances_[number]) {
            return;
        }
        std::vector<BackendConfig> &backends = machine.file.backends;
        // Each new number takes a slot in the node table.
        if (renumbers_ && machine.config.backends.size() + backends.size() <= machine.config.backend_slots) {
            renumber(machine);
        }
        backends[chance_.below(backends.size())].weight = 1 + chance_.below(3);
        TRACE("pgbalancer {} reloads", number);
        totals_.reloads += instances_[number]->reload({}) ? 1 : 0;
    }

    void change_leader(int peer) {
        if (has_peers() && chance_.percent(50)) {
            TRACE("pgbalancer {} is cut off from its peers", peer);
            watchdog_.cut_off(peer, some_time_later());
        } else if (has_peers()) {
            watchdog_.hand_over(-1);
        }
    }

    // ---- Operators' requests ----

    void make_request(Trouble kind) {
        Instance *instance = leader();
        if (instance == nullptr) {
            return;
        }
        instance->enter();
        const int node = instance->machine.network.node_of(chance_.below(servers_.count()));
        if (node < 0) {
            return;
        }
        ClusterOperations &operations = instance->operations;
        if (kind == Trouble::request_force || kind == Trouble::request_promotion) {
            for (int server = 0; server < servers_.count(); server++) {
                servers_[server].restart_ends_us = 0; // an operator need not wait for an interrupted restart
            }
        }
        if (kind == Trouble::request_force) {
            force(*instance, node);
        } else if (kind == Trouble::request_promotion) {
            const int wanted = chance_.percent(50) ? node : -1;
            note_request(fmt::format("promote {}", wanted), operations.promote(wanted, {}).message);
        } else if (kind == Trouble::request_restart) {
            note_request(fmt::format("restart {}", node),
                         operations.restart({.node = node, .force = false, .conditions = {}, .timeout = {}}).message);
        } else {
            note_request("cancel", operations.cancel(0, false).message);
        }
        instance->on_nodes_changed();
    }

    static void note_request(const std::string &request, const std::string &answer) {
        TRACE("ctl {}: {}", request, answer);
    }

    // Makes the node the primary with --force, if there is none.
    void force(Instance &instance, int node) {
        if (instance.nodes.primary() >= 0) {
            return;
        }
        if (!instance.machine.network.server(node).is_primary()) {
            note_request(fmt::format("promote {} --force", node),
                         instance.operations.promote(node, {.force = true}).message);
            return;
        }
        const NodeAnswer answer = instance.nodes.attach(node, true);
        note_request(fmt::format("attach {} --force", node), answer.message);
        if (answer.code == AnswerCode::done) {
            forced_ = instance.machine.network.server_of[node];
            forced_until_us_ = now_us + (has_peers() ? 2 * kWriteMandateUs : 0);
            servers_.give_up_what_lacks(forced_);
        }
    }

    // ---- The end ----

    void heal() {
        TRACE("all is repaired");
        servers_.promotions_fail_until_us = 0;
        for (int server = 0; server < servers_.count(); server++) {
            servers_[server].cut_off_until_us = servers_[server].stuck_until_us = 0;
            servers_.start(server);
        }
        for (int number = 0; number < std::ssize(machines_); number++) {
            std::ranges::fill(machines_[number].network.cut_off_until_us, 0);
            watchdog_.cut_off(number, 0);
        }
        run_until([] { return false; }, 5 * kSecond); // auto_recovery begins within this time
        const auto takes_writes = [this, before = commits_] { return commits_ >= before + 2; };
        if (run_until(takes_writes, 15 * kSecond)) {
            totals_.healed_alone++;
            return;
        }
        for (int round = 0; round < 20; round++) {
            repair_by_request();
            if (run_until(takes_writes, 4 * kSecond)) {
                return;
            }
        }
        servers_.violate("the repaired cluster takes no writes: not even after requests");
    }

    // Does what an operator would: chooses a primary if there is none, and recovers the other servers.
    void repair_by_request() {
        if (has_peers() && watchdog_.leader() != 0) {
            return watchdog_.hand_over(0); // its configuration is complete
        }
        Instance *instance = leader();
        if (instance == nullptr || instance->operations.running()) {
            return;
        }
        instance->enter();
        for (int server = 0; server < servers_.count(); server++) {
            servers_.start(server);
        }
        if (instance->is_held()) {
            note_request("cancel --force", instance->operations.cancel(0, true).message);
        }
        const int primary = instance->nodes.primary();
        if (primary < 0) {
            force(*instance, instance->machine.network.node_of(chance_.below(servers_.count())));
        }
        for (int node = 0; node < instance->nodes.size() && primary >= 0; node++) {
            const std::vector<int> &server_of = instance->machine.network.server_of;
            if (node != primary && server_of[node] >= 0 && !servers_.streams(server_of[node], server_of[primary])) {
                servers_.requested_recoveries |= 1U << server_of[node];
                note_request(fmt::format("recover {} --force", node),
                             instance->operations.recover(node, {.force = true}).message);
                break;
            }
        }
        instance->on_nodes_changed();
    }

    Totals &totals_;
    Chance chance_;
    Servers servers_;
    std::deque<Machine> machines_;
    Instances instances_;
    std::vector<Client> clients_;
    ModelWatchdog watchdog_;
    std::vector<Trouble> troubles_;
    bool renumbers_ = false; // a pgbalancer's node numbers change whenever it is stopped
    bool has_old_backups_ = false;
    bool has_slow_restores_ = false;
    bool restores_pgbalancer_ = false; // an old backup includes the state file of the next leader
    bool is_troubled_ = false;
    int commits_ = 0;
    int forced_ = -1;             // the server that was attached with --force
    int64_t forced_until_us_ = 0; // until then, another pgbalancer may not know that
    int used_ = -1;               // the server to which the leader sends writes
    int64_t used_since_us_ = 0;
    std::vector<int64_t> watched_since_us_; // for each server, see note_recorded_standbys()
    std::deque<Position> positions_;        // the oldest first
};

unsigned from_environment(const char *name, unsigned otherwise) {
    const char *text = getenv(name);
    return text == nullptr ? otherwise : number_or_zero<unsigned>(text);
}

std::string run_seed(unsigned seed, Totals &totals, bool shows) {
    (void)log_configure({.file = {}, .level = shows ? LogLevel::notice : LogLevel::fatal});
    std::string violation = Scenario(seed, totals).run();
    now_us = 0;
    return violation;
}

TEST(no_commit_is_lost_in_random_failures) {
    const unsigned first = from_environment("SIMULATION_SEED", 1);
    const int count = static_cast<int>(from_environment("SIMULATION_SCHEDULES", 200));
    const bool shows = from_environment("SIMULATION_SHOWS", 0) != 0;
    Totals totals;
    int wrong = 0;
    for (unsigned seed = first; seed < first + count; seed++) {
        if (const std::string violation = run_seed(seed, totals, shows); !violation.empty()) {
            if (Totals unused; wrong++ == 0 && !shows) {
                run_seed(seed, unused, true);
            }
            print_error("SIMULATION_SEED=%u: %s\n", seed, violation.c_str());
        }
    }
    print_message("%d clusters: %d commits, %d failovers, %d switchovers, %d servers overwritten, %d elections, %d "
                  "reloads, %d operations interrupted, health "
                  "asked %d times while writes waited; %d clusters took writes again without a request\n",
                  count, totals.commits, totals.failovers, totals.switchovers, totals.overwrites, totals.elections,
                  totals.reloads, totals.interruptions, totals.health_checks, totals.healed_alone);
    assert_int_equal(wrong, 0);
    // A pgbalancer that did nothing would break no invariant.
    if (count >= 100) {
        assert_true(totals.commits > 10 * count && totals.failovers > count / 2 && totals.overwrites > count / 4);
        assert_true(totals.switchovers > count / 20 && totals.elections > count / 4 && totals.health_checks > count);
        assert_true(totals.healed_alone > count * 2 / 3);
    }
}

TEST(no_commit_is_lost_in_rare_failures) {
    for (const unsigned seed : {
             670,   // the leader is restored from a backup together with a standby
             2684,  // a lost primary starts by itself just before a restart, during which the leader is lost
             2704,  // for the leader alone, the primary's address leads to a standby
             4899,  // a standby is promoted by hand while a switchover promotes another
             7047,  // a recovered standby confirms a commit while it still counts as diverged
             7157,  // a standby reconnects and confirms a commit after the primary's last sample
             8454,  // a standby is restored from a backup between two samples of its position
             10137, // the same, with a standby that was down at that sample
             10815, // a standby streams from a primary that was set back, and overtakes the one with the commits
             14639, // only the leader still sees the primary starting when startup_grace ends
         }) {
        Totals totals;
        if (const std::string violation = run_seed(seed, totals, false); !violation.empty()) {
            fail_msg("SIMULATION_SEED=%u: %s", seed, violation.c_str());
        }
    }
}
