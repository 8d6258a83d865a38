// simulated_service.h: several whole workers in one process, with their shared memory, model servers and simulated
// time. The test plays the supervisor. In each step, every worker runs one turn of its loop.
#pragma once

#include "child/worker/worker_process.h"
#include "config/packed_config.h"
#include "support/model_server.h"
#include "support/worker_harness.h"

#include <cstring>
#include <list>
#include <map>

// Workers must not see the real processor time, or a seed would not repeat. Nothing here needs another file.
extern "C" int open(const char *, int, ...) {
    errno = ENOENT;
    return -1;
}

namespace pgbalancer::test {

inline constexpr int64_t kStepMs = 4;
// The only statements that take time.
inline constexpr std::string_view kWork = "select 4711";
inline constexpr std::string_view kWorkOnPrimary = "/*+ pgbalancer: primary */ select 4711";
inline constexpr std::string_view kWorkOnStandby = "/*+ pgbalancer: standby */ select 4711";

inline int64_t simulated_ms() { return virtual_system.now.count() / 1000000; }

// The test's end of a socket.
struct SimulatedPeer {
    UniqueFd fd;
    std::string received;
    bool is_closed = false; // by the worker
    int worker = 0;         // for a client, the worker that has accepted it
    std::string database;
    std::string user;

    void send(std::string_view bytes) const { (void)::send(fd.get(), bytes.data(), bytes.size(), MSG_NOSIGNAL); }
};

struct ServerProcess : SimulatedPeer {
    int node = 0;
    ModelServer model;
    std::string reply;
    int64_t busy_until_ms = 0;
    bool has_worked = false;
    bool listens = false; // its session is pinned
    bool is_exiting = false;
};

class SimulatedService {
  public:
    // Called for each login. Returns the PostgreSQL function that refuses it as one too many, or null.
    std::function<const char *(const ServerProcess &)> on_login;
    std::function<int64_t(const ServerProcess &)> work_ms;
    int64_t login_ms = 0;
    std::list<ServerProcess> processes;
    std::map<std::string, int64_t> isolation_shown_ms; // when a worker last asked for it, by database and user

    // Without `clients_move`, all clients stay at their workers, as clients with TLS do. Node 0 is the primary.
    SimulatedService(std::string configuration, int workers, bool clients_move)
        : text_(std::move(configuration)), shared_(make_state(config(), workers)), clients_move_(clients_move) {
        std::vector<NodeSnapshot> nodes(static_cast<size_t>(shared_.node_capacity()));
        for (size_t i = 0; i < nodes.size(); i++) {
            nodes[i].id = NodeNumber{static_cast<int>(i)};
            nodes[i].status = NodeStatus::up;
            nodes[i].role = i == 0 ? NodeRole::primary : NodeRole::standby;
            nodes[i].weight = i == 0 ? 0 : 1;
            nodes[i].hostname.set(fmt::format("/node{}", i));
        }
        shared_.publish_nodes(nodes, 0);
        for (int i = 0; i < workers; i++) {
            inboxes_.push_back(std::move(*ControlChannel::make_pair()));
        }
        for (int i = 0; i < workers; i++) {
            workers_.push_back(start_worker(i));
        }
    }

    SharedState &shared() { return shared_; }

    void connect(SimulatedPeer &client) {
        int ends[2];
        require(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0, "a socketpair");
        watch(client, UniqueFd(ends[1]));
        workers_[static_cast<size_t>(client.worker)]->process.add_client(UniqueFd(ends[0]), {});
        const std::string names = fmt::format("user{0}{1}{0}database{0}{2}{0}{0}", '\0', client.user, client.database);
        client.send(std::string{0, 0, 0, static_cast<char>(names.size() + 8), 0, 3, 0, 0} + names);
    }

    void reload(std::string configuration) {
        text_ = std::move(configuration);
        const auto sealed = seal_text(pack_config(config(), ""));
        for (const auto &worker : workers_) {
            require(worker->supervisor.send(ControlType::reload, {}, sealed->get()), "a reload");
        }
    }

    // The worker leaves behind the places of its busy and closing connections.
    void replace_worker(int index) {
        workers_[static_cast<size_t>(index)].reset();
        virtual_system.connected.clear();
        processes.remove_if([index](const ServerProcess &process) { return process.worker == index; });
        shared_.clear_worker(index);
        workers_[static_cast<size_t>(index)] = start_worker(index);
    }

    void step() {
        virtual_system.now += std::chrono::milliseconds(kStepMs);
        for (const auto &worker : workers_) {
            require(worker->process.turn(), "that workers keep running");
            for (VirtualSystem::Connected &made : virtual_system.connected) {
                watch(processes.emplace_back(), std::move(made.fd));
                processes.back().worker = worker->process.index();
                processes.back().node = made.path[std::strlen("/node")] - '0';
            }
            virtual_system.connected.clear();
        }
        receive();
        const int64_t now_ms = simulated_ms();
        for (auto process = processes.begin(); process != processes.end();) {
            process = serve(*process, now_ms) ? std::next(process) : processes.erase(process);
        }
    }

  private:
    struct RunningWorker {
        RunningWorker(WorkerContext context, UniqueFd control)
            : supervisor(std::move(control)), process(std::move(context)) {
            event.arm<&RunningWorker::on_ready>(process.loop(), always_ready.get(), EV_READ, this);
            process.start();
        }
        void on_ready(short) {}

        ControlChannel supervisor;
        WorkerProcess process;
        UniqueFd always_ready{eventfd(1, 0)}; // so that no turn waits
        IoEvent event;
    };

    Config config() const {
        ConfigLoad load = load_config_text(text_, "/simulation.conf");
        require(load.config.has_value(), load.problems.empty() ? "" : load.problems.front().message.c_str());
        return std::move(*load.config);
    }

    static SharedState make_state(const Config &config, int workers) {
        virtual_system = {};
        virtual_timers.clear();
        return std::move(*SharedState::create({.workers = static_cast<uint32_t>(workers),
                                               .max_pool = static_cast<uint32_t>(config.max_pool),
                                               .sessions_per_worker = 256,
                                               .nodes = static_cast<uint32_t>(config.backends.size())}));
    }

    std::unique_ptr<RunningWorker> start_worker(int index) {
        ControlChannel::Pair control = std::move(*ControlChannel::make_pair());
        WorkerContext context{.config = config(),
                              .shared = &shared_,
                              .index = index,
                              .generation = shared_.begin_worker(index),
                              .listeners = {},
                              .control = std::move(control.child_end),
                              .login_key = {}};
        if (inboxes_.size() > 1) {
            context.inbox = dup(inboxes_[static_cast<size_t>(index)].child_end.get());
            for (const ControlChannel::Pair &inbox : inboxes_) {
                context.outboxes.push_back(dup(inbox.supervisor_end.get()));
            }
        }
        if (clients_move_) {
            shared_.worker(index).state = static_cast<uint32_t>(WorkerState::serving);
        }
        return std::make_unique<RunningWorker>(std::move(context), std::move(control.supervisor_end));
    }

    void watch(SimulatedPeer &peer, UniqueFd fd) {
        peer.fd = std::move(fd);
        peer.is_closed = false;
        peer.received.clear();
        epoll_event event{.events = EPOLLIN | EPOLLRDHUP, .data = {.ptr = &peer}};
        require(epoll_ctl(epoll_.get(), EPOLL_CTL_ADD, peer.fd.get(), &event) == 0, "epoll");
    }

    void receive() {
        epoll_event events[512];
        char bytes[65536];
        for (int i = epoll_pwait(epoll_.get(), events, std::size(events), 0, nullptr); i-- > 0;) {
            auto &peer = *static_cast<SimulatedPeer *>(events[i].data.ptr);
            const ssize_t size = recv(peer.fd.get(), bytes, sizeof bytes, 0);
            peer.received.append(bytes, static_cast<size_t>(std::max<ssize_t>(size, 0)));
            peer.is_closed = (events[i].events & EPOLLRDHUP) != 0;
        }
    }

    bool log_in(ServerProcess &process) {
        const auto packet = read_first_packet(process.received);
        const auto *startup = packet ? std::get_if<StartupMessage>(&*packet) : nullptr;
        if (startup == nullptr) {
            return false; // a cancel request
        }
        process.database = startup->database;
        process.user = startup->user;
        const char *routine = on_login(process);
        if (routine != nullptr) {
            MessageWriter error(process.reply);
            error.begin('E').string("SFATAL").string("C53300").string("Mtoo many").u8('R').string(routine).u8(0).end();
            process.send(process.reply);
        }
        return routine == nullptr;
    }

    // Returns false when the process has ended. After any work, that takes a moment.
    bool serve(ServerProcess &process, int64_t now_ms) {
        if (!process.is_exiting && (process.is_closed || process.model.over())) {
            process.is_exiting = true;
            process.busy_until_ms = now_ms + (process.has_worked ? 2 * kStepMs : 0);
        }
        if (process.is_exiting) {
            return now_ms < process.busy_until_ms;
        }
        if (!process.received.empty()) {
            const bool is_login = process.user.empty();
            if (is_login && !log_in(process)) {
                return false;
            }
            const auto has = [&](std::string_view text) { return process.received.contains(text); };
            process.has_worked |= has(kWork);
            process.busy_until_ms = now_ms + (is_login ? login_ms : has(kWork) ? work_ms(process) : 0);
            process.listens = has("LISTEN news") || (process.listens && !has("UNLISTEN") && !has("DISCARD ALL"));
            const auto is_only = [&](std::string_view sql) {
                return process.received.size() == kHeaderBytes + sql.size() + 1 && has(sql);
            };
            if (is_only(Pool::kDefaultsQuery)) {
                isolation_shown_ms[process.database + process.user] = now_ms;
                for (const std::string_view value : {"read committed", "none", "public"}) {
                    MessageWriter(process.reply)
                        .begin('D')
                        .u16(1)
                        .u32(static_cast<uint32_t>(value.size()))
                        .bytes(value)
                        .end();
                    append_command_complete(process.reply, "SHOW");
                }
                append_ready(process.reply, process.model.status());
            } else if (is_only(kWork) || is_only(kWorkOnPrimary) || is_only(kWorkOnStandby)) { // the model is slower
                append_command_complete(process.reply, "SELECT 0");
                append_ready(process.reply, process.model.status());
            } else {
                process.reply += process.model.take(process.received);
            }
            process.received.clear();
        }
        if (now_ms >= process.busy_until_ms && !process.reply.empty()) {
            process.send(std::exchange(process.reply, {}));
        }
        return true;
    }

    std::string text_;
    SharedState shared_;
    const bool clients_move_;
    UniqueFd epoll_{epoll_create1(0)};
    std::vector<ControlChannel::Pair> inboxes_;
    std::vector<std::unique_ptr<RunningWorker>> workers_;
};

} // namespace pgbalancer::test
