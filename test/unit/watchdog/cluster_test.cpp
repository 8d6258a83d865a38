// Three watchdog processes, each with a supervisor that only does as it is told: they become a cluster, agree, and go
// on without one that is killed or leaves.
#include "watchdog/watchdog.h"

#include "common/clock.h"
#include "ipc/control_channel.h"
#include "unit/watchdog/peers.h"

#include <csignal>
#include <filesystem>
#include <functional>
#include <map>
#include <optional>
#include <poll.h>
#include <string>
#include <sys/wait.h>
#include <unistd.h>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

struct Instance {
    Config config;
    test::Listener listener;
    std::optional<SharedState> shared;
    std::optional<ControlChannel> control;
    pid_t pid = -1;
    AgreedBody agreed{};
    std::string state;
    std::map<uint64_t, ProposedBody> proposed;
    std::optional<int> exit_code;

    WatchdogView view() const {
        WatchdogView view;
        (void)shared->watchdog().view.read(view);
        return view;
    }
    bool leads() const { return pid > 0 && shared->watchdog().leads_until_us > monotonic_now_us(); }
    bool may_write() const { return pid > 0 && shared->watchdog().writes_until_us > monotonic_now_us(); }
};

class Cluster {
  public:
    explicit Cluster(size_t size) : instances_(size) {
        char directory[] = "/tmp/watchdog_cluster.XXXXXX";
        directory_ = mkdtemp(directory);
        std::vector<uint16_t> ports;
        for (const Instance &instance : instances_) {
            ports.push_back(instance.listener.port);
        }
        for (size_t i = 0; i < size; i++) {
            Instance &instance = instances_[i];
            instance.config = test::peer_config(static_cast<int>(i), ports);
            instance.config.work_dir = directory_ + "/" + std::to_string(i);
            auto shared = SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1});
            instance.shared.emplace(std::move(*shared));
            instance.shared->watchdog().writes_until_us = 0;
            start(i);
        }
    }
    ~Cluster() {
        for (size_t i = 0; i < instances_.size(); i++) {
            end(i, SIGKILL);
        }
        std::filesystem::remove_all(directory_);
    }

    Instance &operator[](size_t i) { return instances_[i]; }

    void start(size_t i) {
        Instance &instance = instances_[i];
        auto made = ControlChannel::make_pair();
        ControlChannel::Pair &ends = *made;
        instance.pid = fork();
        if (instance.pid == 0) {
            for (const Instance &other : instances_) {
                if (other.control) {
                    close(other.control->fd());
                }
            }
            close(ends.supervisor_end.release());
            log_set_role("watchdog", static_cast<int>(i));
            _exit(run_watchdog({.config = instance.config,
                                .shared = &*instance.shared,
                                .listeners = {instance.listener.fd.get()},
                                .control = std::move(ends.child_end)}));
        }
        instance.control.emplace(std::move(ends.supervisor_end));
        instance.exit_code.reset();
    }

    void end(size_t i, int signal) {
        Instance &instance = instances_[i];
        if (instance.pid > 0) {
            kill(instance.pid, signal);
            reap(instance, 0);
        }
    }

    bool until(std::chrono::milliseconds limit, const std::function<bool()> &condition) {
        const auto deadline = monotonic_now() + limit;
        while (!condition()) {
            if (monotonic_now() > deadline) {
                return false;
            }
            serve();
        }
        return true;
    }

    // -1: nobody does; -2: more than one.
    int leader() {
        int leader = -1;
        for (size_t i = 0; i < instances_.size(); i++) {
            if (instances_[i].leads()) {
                leader = leader == -1 ? static_cast<int>(i) : -2;
            }
        }
        return leader;
    }

    bool propose(size_t i, uint64_t tag, std::string_view command) {
        const auto text = seal_text(command);
        return text &&
               instances_[i].control->send(ControlType::propose, std::as_bytes(std::span(&tag, 1)), text->get());
    }

  private:
    static void reap(Instance &instance, int options) {
        int status = 0;
        if (instance.pid > 0 && waitpid(instance.pid, &status, options) == instance.pid) {
            instance.pid = -1;
            instance.exit_code = WIFEXITED(status) ? WEXITSTATUS(status) : -1;
            instance.control.reset();
        }
    }

    // What the supervisors do: whatever is agreed is in force at once.
    void serve() {
        std::vector<pollfd> readable;
        for (const Instance &instance : instances_) {
            readable.push_back({.fd = instance.control ? instance.control->fd() : -1, .events = POLLIN, .revents = 0});
        }
        poll(readable.data(), readable.size(), 5);
        for (size_t i = 0; i < instances_.size(); i++) {
            if (readable[i].revents != 0) {
                on_heartbeat(instances_[i]);
            }
            reap(instances_[i], WNOHANG);
        }
    }

    static void on_heartbeat(Instance &instance) {
        auto received = instance.control->receive();
        if (!received || !*received) {
            return;
        }
        const ControlMessage &message = **received;
        if (message.type == ControlType::agreed) {
            instance.agreed = *message.body_as<AgreedBody>();
            instance.state = *read_sealed_text(message.fd);
            (void)instance.control->send_body(
                ControlType::in_force,
                AppliedRevisionBody{.revision = instance.agreed.revision, .complied = instance.agreed.revision});
        } else if (message.type == ControlType::proposed) {
            const auto body = *message.body_as<ProposedBody>();
            instance.proposed[body.tag] = body;
        }
    }

    std::string directory_;
    std::vector<Instance> instances_;
};

TEST(three_processes_form_a_cluster) {
    Cluster cluster(3);
    const bool formed = cluster.until(10s, [&] {
        return cluster.leader() >= 0 && cluster[0].may_write() && cluster[1].may_write() && cluster[2].may_write();
    });
    const int first = cluster.leader();
    const bool proposed = first >= 0 && cluster.propose(first, 7, R"({"set":{"cluster":{"primary":1}}})");
    const bool in_force = cluster.until(3s, [&] { return cluster[first].proposed.contains(7); });
    const bool everywhere = cluster[0].state == cluster[1].state && cluster[1].state == cluster[2].state;
    cluster.end(first, SIGKILL);
    const bool again = cluster.until(10s, [&] { return cluster.leader() >= 0; });
    assert_true(formed && proposed && in_force && everywhere && again);
}
