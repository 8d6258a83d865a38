// instance.h: one run of a pgbalancer. The supervisor's classes are the product's. Instance connects them as Supervisor
// does, and stands in for the child processes.
#pragma once

#include "config/config_loader.h"
#include "main/operations/cluster_operations.h"
#include "main/process/daemon.h"
#include "main/requests/group_of_one.h"
#include "main/requests/watchdog_client.h"
#include "restapi/core/api_server.h"
#include "restapi/native/native_api.h"
#include "simulation/cluster/model_disk.h"
#include "simulation/cluster/model_health.h"
#include "simulation/cluster/model_keeper.h"
#include "simulation/cluster/operation_process.h"

#include <csignal>
#include <memory>

namespace pgbalancer::test {

// Returns the value of standby_cluster in these overrides, if they have one.
inline std::optional<std::string> standby_cluster_in(std::string_view overrides) {
    const size_t line = overrides.find("standby_cluster = ");
    if (line == std::string_view::npos) {
        return std::nullopt;
    }
    overrides.remove_prefix(overrides.find('\'', line) + 1);
    return std::string(take_until(overrides, '\''));
}

// What outlasts the runs of one pgbalancer.
struct Machine {
    Config file;        // what a start or a reload reads
    Config config = {}; // of the last run
    Network network;
    ModelDisk disk = {};
    std::list<OperationProcess> processes = {};
    pid_t last_pid = 0;
    WrongOrder wrong_order = WrongOrder::none;
    std::string first_other_site = {}; // standby_cluster without the overrides
    std::pair<std::string, SavedNodes> last_read = {};

    // Returns the content of the state file.
    const SavedNodes &saved() {
        const std::string text = disk.read(state_file_path(file.work_dir))->value_or("");
        if (text != last_read.first) {
            last_read = {text, text.empty() ? SavedNodes{} : read_state(text)->nodes};
        }
        return last_read.second;
    }
    // Only standby_cluster is ever changed.
    std::string overrides() const { return disk.read(overrides_path(file.work_dir))->value_or(""); }
    void apply(std::string_view overrides) {
        config.standby_cluster = file.standby_cluster = standby_cluster_in(overrides).value_or(first_other_site);
    }

    void use(Config next) {
        config = std::move(next);
        network.server_of.clear();
        for (const BackendConfig &backend : config.backends) {
            network.server_of.push_back(backend.removed ? -1 : number_of_server(backend.hostname));
        }
    }
};

class Instance final : private WatchdogClient::Host, private RequestHandler::Service {
  public:
    Instance(Chance &chance, Machine &machine)
        : segment_(make_segment(machine.config)), machine(machine), shared(*segment_), files(machine.disk, shared),
          nodes(shared, machine.config, restore_state(files, shared, machine.config)),
          state(loop_, files, shared, nodes, machine.config.work_dir),
          operations({.loop = loop_,
                      .shared = shared,
                      .nodes = nodes,
                      .title = title_,
                      .config = machine.config,
                      .configure = std::bind_front(&Instance::reload, this),
                      .launch = launcher()}),
          health(chance, machine.network, shared, machine.config,
                 {.node_changed = [this](int node) { on_node_report(node); },
                  .synchronous_changed = [this] { state.save_soon(); }}),
          keeper(chance, machine.network, shared, machine.config, machine.wrong_order),
          scheduler_(shared, nodes, operations), requests_(loop_, shared, nodes, operations, scheduler_, *this) {
        shared.worker(0).state = static_cast<uint32_t>(WorkerState::serving);
        if (machine.config.use_watchdog) {
            shared.watchdog().writes_until_us = 0;
            watchdog_.emplace(WatchdogClient::Parts{.loop = loop_,
                                                    .shared = shared,
                                                    .config = machine.config,
                                                    .disk = machine.disk,
                                                    .files = files,
                                                    .nodes = nodes,
                                                    .operation = operations.current(),
                                                    .scheduler = scheduler_,
                                                    .requests = requests_,
                                                    .host = *this});
        } else {
            alone_.emplace(GroupOfOne::Parts{.shared = shared,
                                             .files = files,
                                             .state = state,
                                             .nodes = nodes,
                                             .operation = operations.current(),
                                             .scheduler = scheduler_,
                                             .requests = requests_,
                                             .check_nodes = [this] { check_nodes(); }});
        }
        on_nodes_changed();
    }

  private:
    EventLoop loop_;
    ProcessTitle title_{0, nullptr};
    std::shared_ptr<SharedState> segment_;

  public:
    Machine &machine;
    SharedState &shared;
    StoredFiles files;
    NodeTable nodes;
    StateFile state;
    ClusterOperations operations;
    ModelHealth health;
    ModelKeeper keeper;
    bool has_sync_report = false; // the keeper has sent that message
    const int64_t started_us = now_us;

    // What the supervisor has sent to the watchdog process.
    struct Proposal {
        uint64_t tag;
        std::string command;
    };
    std::optional<Proposal> proposal;
    AppliedRevisionBody applied{};

    void enter() const { log_set_role("pgbalancer", machine.config.pgbalancer_node_id); }
    bool decides() const { return !watchdog_ || watchdog_->leads(); }
    bool is_held() const { return (shared.hold() & kNodeHolds) != 0; }
    // Returns the node to which the workers send writes, or -1 if writes wait or are refused.
    int writes_to() const { return !is_held() && accepts_writes(shared) ? shared.primary_node() : -1; }

    // One turn of the supervisor's loop.
    void turn() {
        if (now_us - started_us >= kSecond && !nodes.cluster().first_check_over) {
            nodes.limit_first_check();
            check_nodes();
        }
        if (std::exchange(has_sync_report, false)) {
            state.save_soon();
            nodes.synchronous().update_promise();
            if (machine.wrong_order == WrongOrder::list_before_disk) {
                nodes.synchronous().note_agreed(nodes.synchronous().promise());
            }
        }
        shared.worker(0).held = shared.hold();
        loop_.turn_without_waiting();
        after_turn();
    }

    // Takes a message from the watchdog process.
    template <class Body> void receive(ControlType type, const Body &body, std::string_view text = {}) {
        const auto bytes = std::as_bytes(std::span(&body, 1));
        ControlMessage message{.type = type,
                               .body = {bytes.begin(), bytes.end()},
                               .fd = text.empty() ? UniqueFd() : std::move(*seal_text(text))};
        enter();
        (void)watchdog_->handle(message);
        after_turn();
    }

    void reap(pid_t pid, int wait_status) {
        enter();
        operations.current().reap(pid, wait_status);
        for (int node = 0; node < nodes.size(); node++) {
            health.suspect(node);
        }
        check_nodes();
        after_turn();
    }

    // Applies the changes, or else reads Machine::file.
    Status reload(const std::string &changes) override {
        enter();
        if (!changes.empty()) {
            const std::string path = overrides_path(machine.file.work_dir);
            const std::string overrides = merge_overrides(files.read(path)->value_or(""), changes);
            files.replace(path, overrides);
            machine.apply(overrides);
            nodes.configure(machine.config);
            on_configured();
            return Ok{};
        }
        Config next = config_after_reload(machine.config, machine.file);
        for (int node = 0; node < nodes.size(); node++) {
            if (next.backends[node].removed && !machine.config.backends[node].removed &&
                !operations.current().why_needed(node).empty()) {
                return Error{operations.current().why_needed(node)};
            }
        }
        const std::vector<int> before = machine.network.server_of;
        machine.use(std::move(next));
        nodes.configure(machine.config);
        if (machine.network.server_of != before) {
            health.on_other_nodes();
        }
        on_configured();
        after_turn();
        return Ok{};
    }

    void on_nodes_changed() override {
        check_nodes();
        state.save();
    }
    // Call it after a request, as the supervisor's loop would go on.
    void on_request() {
        on_nodes_changed();
        if (alone_) {
            after_turn();
        }
    }

    // Asks GET /api/v1/health.
    bool is_health_ok() {
        ControlChannel unused{UniqueFd()};
        ApiServer api(loop_, shared, unused, machine.config, native_api());
        ApiCall call;
        const RouteTable routes = health_routes();
        const Reply reply = find_route(routes, HttpMethod::get, "/api/v1/health").route->handler(api, call);
        return reply->body.contains("\"ok\"");
    }

  private:
    static std::shared_ptr<SharedState> make_segment(const Config &config) {
        const auto nodes = static_cast<uint32_t>(config.backends.size());
        return std::make_shared<SharedState>(
            std::move(*SharedState::create({.workers = 1,
                                            .max_pool = 1,
                                            .sessions_per_worker = 1,
                                            .nodes = nodes,
                                            .spare_nodes = static_cast<uint32_t>(config.backend_slots) - nodes})));
    }

    std::function<pid_t(OperationContext)> launcher() {
        return [this](OperationContext context) {
            if (!machine.processes.empty()) {
                context.obstacle = "an earlier operation holds the lock on work_dir";
            }
            return machine.processes.emplace_back(machine.network, std::move(context), segment_, ++machine.last_pid)
                .pid;
        };
    }

    void on_configured() {
        if (watchdog_) {
            watchdog_->on_configured();
        }
        on_nodes_changed();
    }

    void on_node_report(int node) {
        nodes.observe(node);
        if (nodes.has_second_primary() && node != nodes.primary()) {
            health.suspect(nodes.primary());
        }
        check_nodes();
    }

    void check_nodes() override {
        nodes.check();
        for (int node = 0; node < nodes.size(); node++) {
            if (nodes.cluster().needs_check(node)) {
                health.suspect(node);
            }
        }
        const NextCheck operation_due = operations.check();
        node_timer_.disarm();
        if (const NextCheck next = earliest(nodes.next_check(), operation_due)) {
            const int64_t wait_us = std::chrono::duration_cast<std::chrono::microseconds>(*next).count() - now_us;
            node_timer_.arm<&Instance::check_nodes>(loop_, std::chrono::microseconds(std::max(wait_us, 5 * kMs)), this);
        }
    }

    void after_turn() {
        do {
            (watchdog_ ? static_cast<Agreement &>(*watchdog_) : *alone_).after_turn();
            state.after_turn();
        } while (machine.disk.finish_until(now_us) && alone_);
    }

    bool send_to_watchdog(ControlType type, std::span<const std::byte> body, int text) override {
        const ControlMessage message{.type = type, .body = {body.begin(), body.end()}, .fd = {}};
        if (type == ControlType::in_force) {
            applied = *message.body_as<AppliedRevisionBody>();
        } else if (type == ControlType::propose) {
            proposal = {.tag = message.body_as<TagBody>()->tag, .command = *read_sealed_text(UniqueFd(dup(text)))};
        }
        return true;
    }

    Status set(const std::string &) override { return Ok{}; }
    Status reopen_logs() override { return Ok{}; }
    bool is_reloading() const override { return false; }
    std::string outdated() const override { return {}; }
    void stop(ShutDownMode) override {}
    bool stopping() const override { return false; }

    Scheduler scheduler_;
    RequestHandler requests_;
    std::optional<WatchdogClient> watchdog_;
    std::optional<GroupOfOne> alone_;
    TimerEvent node_timer_;
};

using Instances = std::vector<std::unique_ptr<Instance>>; // by the pgbalancers' numbers; null = not running

} // namespace pgbalancer::test
