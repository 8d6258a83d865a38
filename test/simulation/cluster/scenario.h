// scenario.h: what happens to one cluster: its configuration, 30 s of random trouble, and the repair.
#pragma once

#include "simulation/cluster/cluster.h"

namespace pgbalancer::test {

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
    suspend_operation,
    stall_replication,
    slow_checkpoint,
    request_drain,
    count
};

// A sequence of events that random trouble rarely produces. All but the first need three pgbalancers.
enum class Script {
    none,
    primary_is_never_seen,
    only_leader_sees_primary_starting,
    lost_primary_starts_before_restart
};

struct Plan {
    unsigned seed;
    bool is_managed = false;            // synchronous_mode is not off
    std::vector<Trouble> troubles = {}; // if set, only these occur, and more often
    WrongOrder wrong_order = WrongOrder::none;
    int crash_step = 0; // if set, the only trouble is one change of the primary, and a crash after that many steps
    Script script = Script::none; // if set, replaces the random trouble
    bool has_other_site = false;  // see site_scenario.h
    bool has_second = false;      // two lone pgbalancers with default settings, which both may promote
    bool has_slow_disks = false;  // so that a pgbalancer that is killed loses writes, as in a power failure
};

class Scenario : protected Cluster {
  public:
    Scenario(const Plan &plan, Totals &totals)
        : Cluster(plan.seed, plan.is_managed, plan.script > Script::primary_is_never_seen, plan.has_second, totals),
          plan_(plan) {
        const unsigned seed = plan.seed;
        const bool differs = has_peers() && chance_.percent(30);
        for (int number = 0; number < std::ssize(instances_); number++) {
            machines_.push_back(make_machine(number, differs && number == 2));
        }
        // Each seed has only some kinds of trouble, so that these meet often.
        servers_.has_slow_restarts = seed % 2 == 0;
        renumbers_ = seed % 4 == 2;
        has_old_backups_ = seed % 8 == 6 && !is_managed_;
        has_slow_restores_ = seed % 16 == 14;
        restores_pgbalancer_ = has_peers() && seed % 32 >= 16;
        for (Machine &machine : machines_) {
            machine.network.misleads = has_peers() && seed % 8 == 0;
            machine.network.passes_commands = seed % 3 == 0;
            machine.file.failover_require_stop = seed % 5 < 2 || usual_mode() == SynchronousMode::automatic;
            machine.file.auto_recovery_lossless = usual_mode() == SynchronousMode::automatic;
            machine.wrong_order = plan.wrong_order;
            if (plan.has_slow_disks) {
                machine.disk.make_slow(seed * 3 + static_cast<unsigned>(machine.file.pgbalancer_node_id));
            }
            machine.file.synchronous_mode = usual_mode();
            machine.file.synchronous_node_count = seed % 13 < 4 ? 2 : 1;
            if (seed % 7 == 0) {
                machine.network.check_timeout_us = 8 * kSecond; // longer than startup_grace
            }
            if (seed % 11 < 2) {
                machine.file.demote_command.clear();
                machine.file.switchover_via_sql = true;
            }
        }
        troubles_ = {Trouble::crash_server, Trouble::crash_server};
        for (int kind = 0; kind < static_cast<int>(Trouble::count); kind++) {
            // synchronous_mode promises nothing for a server that is restored from a backup.
            if (chance_.percent(45) && !(is_managed_ && static_cast<Trouble>(kind) == Trouble::restore_snapshot)) {
                troubles_.push_back(static_cast<Trouble>(kind));
            }
        }
        if (!plan.troubles.empty()) {
            troubles_ = plan.troubles;
        }
    }

    // Returns the broken invariant, or "".
    std::string run() {
        TRACE("{} servers, {} pgbalancers; synchronous_standby_names = '{}'", servers_.count(), instances_.size(),
              servers_.standby_names);
        if (plan_.script == Script::primary_is_never_seen) {
            cut_off_server(0, -1, INT64_MAX);
            servers_.crash(0);
        }
        run_until([this] { return commits_ >= 2 && (!is_managed_ || servers_.keeps_commits); }, 10 * kSecond);
        if (plan_.crash_step > 0) {
            change_primary();
        } else if (plan_.script == Script::only_leader_sees_primary_starting) {
            cut_off_starting_primary();
        } else if (plan_.script == Script::lost_primary_starts_before_restart) {
            interrupt_restart_of_lost_primary();
        } else {
            make_random_trouble();
        }
        repair();
        await_writes();
        return finish();
    }

  protected:
    std::string finish() {
        totals_.overwrites += servers_.overwrites;
        totals_.commits += commits_;
        totals_.elections += watchdog_.elections();
        return servers_.violation;
    }

    // ---- The cluster ----

    SynchronousMode usual_mode() const {
        return !is_managed_          ? SynchronousMode::off
               : plan_.has_second    ? SynchronousMode::automatic
               : plan_.seed % 17 < 5 ? SynchronousMode::strict
               : plan_.seed % 17 < 8 ? SynchronousMode::on
                                     : SynchronousMode::automatic;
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
            config.backends[id].id = NodeNumber{id};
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
        config.shutdown_grace = {};
        return machine;
    }

    // Gives each server the number of the one before it.
    static void renumber(Machine &machine) {
        std::vector<BackendConfig> &backends = machine.file.backends;
        std::rotate(backends.begin(), backends.begin() + 1, backends.end());
        for (int id = 0; BackendConfig &backend : backends) {
            backend.id = NodeNumber{id++};
        }
        TRACE("pgbalancer {} will have {} as node 0", machine.file.pgbalancer_node_id, backends[0].hostname);
    }

    // ---- Trouble ----

    void make_random_trouble() {
        if (has_old_backups_) {
            restore_standby_as_primary_fails();
        } else if (chance_.percent(15) && !plan_.has_second) {
            cut_off_server(0, -1, now_us + 12 * kSecond);
            if (chance_.percent(50)) {
                stop_pgbalancer(0);
            }
        }
        is_troubled_ = true;
        servers_.has_late_statements = chance_.percent(40);
        run_until([] { return false; }, 30 * kSecond);
        is_troubled_ = servers_.has_late_statements = false;
    }

    void change_primary() {
        steps_to_crash_ = plan_.crash_step;
        if (plan_.seed % 4 == 0) {
            crash(0, 0);
        } else if (plan_.seed % 4 == 3) {
            cut_off_server(0, -1, INT64_MAX);
        } else if (Instance *instance = leader()) {
            note_request("promote", instance->operations.promote(-1, {}).message);
            instance->on_request();
        }
        run_until([this] { return steps_to_crash_ == 0; }, 15 * kSecond);
        steps_to_crash_ = 0;
        run_until([] { return false; }, chance_.one_of({0, 8 * kSecond}));
    }

    void check_primary_until(NodeStatus status) {
        Instance &instance = *leader();
        instance.enter();
        const int node = instance.machine.network.node_of(0);
        for (int tries = 0; tries < 100 && current_snapshot(instance.shared, node).status != status; tries++) {
            instance.health.suspect(node);
            instance.health.turn();
        }
    }

    // Returns the leader's number when the leader has seen the primary down, and a little later starting.
    int crash_and_start_primary() {
        run_until([this] { return writes_to(leader()) == 0; }, 10 * kSecond);
        crash(0, 0);
        check_primary_until(NodeStatus::down);
        run_until([] { return false; }, 300 * kMs);
        servers_.start(0);
        check_primary_until(NodeStatus::starting);
        return watchdog_.leader();
    }

    void cut_off_starting_primary() {
        const int number = crash_and_start_primary();
        machines_[number].network.check_timeout_us = 8 * kSecond; // longer than startup_grace
        cut_off_server(0, number, INT64_MAX);
        run_until([] { return false; }, 8 * kSecond);
    }

    // The next leader has seen the start before the restart, but not yet the stop.
    void interrupt_restart_of_lost_primary() {
        const int number = crash_and_start_primary();
        servers_.has_slow_restarts = true;
        while (!servers_[0].is_primary()) {
            servers_.turn();
        }
        const int node = machines_[number].network.node_of(0);
        note_request(
            "restart",
            leader()->operations.restart({.node = node, .force = false, .conditions = {}, .timeout = {}}).message);
        leader()->on_request();
        if (!run_until([this] { return servers_[0].restart_ends_us != 0; }, 10 * kSecond)) {
            return servers_.violate("the requested restart has not begun");
        }
        cut_off_server(0, -1, INT64_MAX);
        watchdog_.hand_over((number + 1) % 3);
        run_until([] { return false; }, 4 * kSecond);
    }

    void before_turn(int64_t passed_ms) override {
        if (is_troubled_ && chance_.below(plan_.troubles.empty() ? 2500 : 1200) < passed_ms) {
            make_trouble(-1);
        }
    }

    void after_step(int number, int server, bool is_change) override {
        if (steps_to_crash_ > 0 && --steps_to_crash_ == 0) {
            totals_.planned_crashes++;
            stop_pgbalancer(number);
        } else if (is_troubled_ && has_peers() && server >= 0 && now_us < servers_[server].restart_ends_us &&
                   chance_.percent(50)) {
            stop_pgbalancer(number);
        } else if (is_troubled_ && chance_.percent(is_change ? 10 : 1)) {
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

    virtual void make_trouble(int involved) {
        const Trouble trouble = troubles_[chance_.below(troubles_.size())];
        const int server = choose_server(involved);
        const int any = chance_.below(servers_.count());
        const int peer =
            watchdog_.leader() >= 0 && chance_.percent(70) ? watchdog_.leader() : chance_.below(instances_.size());
        const int64_t later_us = some_time_later();
        switch (trouble) {
        case Trouble::crash_server: return crash(server, later_us);
        case Trouble::restart_server: crash(server, now_us + 500 * kMs); return boot_some();
        case Trouble::cut_replication:
            TRACE("server {} gets no WAL for a while", any);
            servers_[any].cut_off_until_us = later_us;
            return;
        case Trouble::cut_off_server: return cut_off_server(server, chance_.percent(50) ? peer : -1, later_us);
        case Trouble::stall_promotion: servers_[involved >= 0 ? involved : any].stuck_until_us = later_us; return;
        case Trouble::fail_promotions: servers_.promotions_fail_until_us = now_us + 12 * kSecond; return;
        case Trouble::restore_snapshot: return use_snapshot(server);
        case Trouble::promote_by_hand: return promote_by_hand(any);
        case Trouble::restart_pgbalancer: stop_pgbalancer(peer); return boot_some();
        case Trouble::kill_operation: return kill_operation(peer);
        case Trouble::reload: return reload(peer);
        case Trouble::change_leader: return change_leader(peer);
        case Trouble::suspend_operation:
            for (OperationProcess &process : machines_[peer].processes) {
                TRACE("the operation's process is suspended for {} ms", (later_us - now_us) / kMs);
                process.suspended_until_us = later_us;
            }
            return;
        case Trouble::stall_replication: servers_[any].stalled_until_us = later_us; return;
        case Trouble::slow_checkpoint: servers_[server].checkpoint_until_us = later_us; return;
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
    void cut_off_server(int server, int peer, int64_t until_us) {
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
        const auto backup = machines_[has_peers() ? 1 : 0].disk.files;
        run_until([] { return false; }, kAgeUs);
        use_snapshot(1);
        if (restores_pgbalancer_) {
            stop_pgbalancer(1);
            machines_[1].disk.files = backup;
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
        is_overruled_ = true;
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
        const bool is_clean = processes.empty() && plan_.crash_step == 0 && chance_.percent(40);
        TRACE("pgbalancer {} {}", number, is_clean ? "stops" : "is killed");
        if (is_clean) {
            instance->state.save();
            machines_[number].disk.finish_until(INT64_MAX);
        }
        totals_.lost_writes += machines_[number].disk.lose_power();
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
        if (is_managed_) {
            change_mode(machine.file);
        }
        TRACE("pgbalancer {} reloads", number);
        totals_.reloads += instances_[number]->reload({}) ? 1 : 0;
    }

    void change_mode(Config &file) {
        using enum SynchronousMode;
        file.synchronous_mode = chance_.percent(10)         ? off
                                : chance_.percent(30)       ? strict
                                : usual_mode() == automatic ? automatic
                                                            : on;
        file.synchronous_node_count = 1 + chance_.below(3);
        const char *tag = std::array{"", "", "nosync", "nofailover"}[chance_.below(4)];
        file.backends[chance_.below(file.backends.size())].tags = *NodeTags::parse(tag);
        if (file.synchronous_mode == off) {
            TRACE("synchronous_mode will be off");
            is_overruled_ = true;
            servers_.keeps_commits = false;
            servers_.ledger.clear();
        }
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
            may_promote_ = true;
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
        } else if (kind == Trouble::request_drain) {
            if (is_taken_out(current_snapshot(instance->shared, node).status)) {
                note_request(fmt::format("enable {}", node), instance->nodes.enable(node).message);
            } else if (current_snapshot(instance->shared, node).role == NodeRole::standby) {
                note_request(fmt::format("drain {}", node), instance->nodes.detach(node, {}, false).message);
            }
        } else {
            note_request("cancel", operations.cancel(0, false).message);
        }
        instance->on_request();
    }

    static void note_request(const std::string &request, const std::string &answer) {
        TRACE("ctl {}: {}", request, answer);
    }

    // Makes the node the primary with --force, if there is none.
    void force(Instance &instance, int node) {
        if (instance.nodes.primary() >= 0) {
            return;
        }
        is_overruled_ = may_promote_ = true;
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

    void repair() {
        TRACE("all is repaired");
        servers_.promotions_fail_until_us = 0;
        for (int server = 0; server < servers_.count(); server++) {
            servers_[server].cut_off_until_us = servers_[server].stuck_until_us = 0;
            servers_[server].stalled_until_us = servers_[server].checkpoint_until_us = 0;
            servers_.start(server);
        }
        for (int number = 0; number < std::ssize(machines_); number++) {
            std::ranges::fill(machines_[number].network.cut_off_until_us, 0);
            watchdog_.cut_off(number, 0);
        }
        run_until([] { return false; }, 5 * kSecond); // auto_recovery begins within this time
    }

    void await_writes() {
        const auto takes_writes = [this, before = commits_] {
            undo_restrictions();
            return commits_ >= before + 2;
        };
        if (run_until(takes_writes, 15 * kSecond)) {
            totals_.healed_alone++;
            return;
        }
        if (is_managed_ && !is_overruled_ && !lacks_standby_after_lost_promotion()) {
            for (int server = 0; server < servers_.count(); server++) {
                servers_.start(server); // an operation that was under way may have stopped it
            }
            if (leader() != nullptr && std::ssize(leader()->machine.file.backends) < servers_.count()) {
                watchdog_.hand_over(0); // its configuration is complete
            }
            // Failed operations are repeated after growing pauses.
            if (!run_until(takes_writes, 150 * kSecond)) {
                servers_.violate("the repaired cluster takes no writes by itself");
            }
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

    // A standby that was lost during its promotion may have begun a timeline, and other standbys may have followed it.
    // Only a request overwrites those servers, and in strict mode commits wait until then. The same holds for the
    // former primary of a site that has followed another.
    bool lacks_standby_after_lost_promotion() {
        const int primary = writes_to(leader());
        if (primary < 0 || usual_mode() != SynchronousMode::strict) {
            return false;
        }
        bool has_other_timeline = false;
        for (int server = 0; server < servers_.count(); server++) {
            if (server != primary && servers_[server].is_standby() && servers_[primary].has_all_of(servers_[server])) {
                return false;
            }
            has_other_timeline = has_other_timeline || (server != primary && servers_[server].last().timeline >=
                                                                                 servers_[primary].last().timeline);
        }
        return has_other_timeline || plan_.has_other_site;
    }

    // Takes back the operators' drains, tags and changes of the mode, any of which can be meant to stop commits.
    void undo_restrictions() {
        for (const auto &instance : instances_) {
            if (!instance) {
                continue;
            }
            Machine &machine = instance->machine;
            const auto has_tags = [](const BackendConfig &node) { return !node.removed && !node.tags.list().empty(); };
            if (machine.config.synchronous_mode != usual_mode() ||
                std::ranges::any_of(machine.config.backends, has_tags)) {
                machine.file.synchronous_mode = usual_mode();
                for (BackendConfig &backend : machine.file.backends) {
                    backend.tags = {};
                }
                (void)instance->reload({});
            }
            for (int node = 0; node < instance->nodes.size() && instance->decides(); node++) {
                if (is_taken_out(current_snapshot(instance->shared, node).status)) {
                    (void)instance->nodes.enable(node);
                    instance->on_request();
                }
            }
        }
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
        instance->on_request();
    }

    const Plan plan_;
    int steps_to_crash_ = 0;
    std::vector<Trouble> troubles_;
    bool renumbers_ = false; // a pgbalancer's node numbers change whenever it is stopped
    bool has_old_backups_ = false;
    bool has_slow_restores_ = false;
    bool restores_pgbalancer_ = false; // an old backup includes the state file of the next leader
    bool is_overruled_ = false;        // an operator has promoted by hand, used --force, or turned synchronous_mode off
    bool is_troubled_ = false;
};

} // namespace pgbalancer::test
