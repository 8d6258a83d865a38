// operation_process.h: runs the product's run_operation() on the model servers. The process stops before each statement
// and command, and after each change of a server, so that anything can fail between two steps.
#pragma once

#include "failover/operations/surroundings.h"
#include "failover/successor.h"
#include "simulation/cluster/model_statements.h"

#include <list>
#include <sys/socket.h>
#include <ucontext.h>

namespace pgbalancer::test {

// A thread that runs only within resume(), so that a seed always gives the same schedule.
class Fiber {
  public:
    explicit Fiber(std::function<void()> body) : body_(std::move(body)) {
        getcontext(&own_);
        own_.uc_stack = {.ss_sp = stack_.get(), .ss_flags = 0, .ss_size = kStackBytes};
        own_.uc_link = &caller_;
        makecontext(&own_, run, 0);
    }

    bool has_ended() const { return has_ended_; }
    bool is_ready() const { return !has_ended_ && now_us >= wakes_at_us_; }
    void resume() {
        running_ = this;
        swapcontext(&caller_, &own_);
    }
    // Called within a fiber. Makes resume() return.
    static void sleep(int64_t time_us) {
        running_->wakes_at_us_ = now_us + time_us;
        swapcontext(&running_->own_, &running_->caller_);
    }

  private:
    static constexpr size_t kStackBytes = 512 << 10;

    static void run() {
        running_->body_();
        running_->has_ended_ = true;
    }

    static inline Fiber *running_ = nullptr;
    std::function<void()> body_;
    std::unique_ptr<char[]> stack_ = std::make_unique_for_overwrite<char[]>(kStackBytes);
    ucontext_t own_{};
    ucontext_t caller_{};
    int64_t wakes_at_us_ = 0;
    bool has_ended_ = false;
};

class OperationProcess final : private Surroundings {
  public:
    // The process shares `segment`, because it may outlive its supervisor.
    OperationProcess(Network &network, OperationContext context, std::shared_ptr<SharedState> segment, pid_t pid)
        : pid(pid), network_(network), servers_(network.servers), segment_(std::move(segment)),
          context_(std::move(context)), control_(dup(context_.control.get())) {
        for (const BackendConfig &backend : context_.config.backends) {
            server_of_.push_back(number_of_server(backend.hostname));
        }
        server_ = context_.operation.node < 0 ? -1 : server_of_[context_.operation.node];
        if (kind() == OperationKind::failover && !context_.resumes) {
            begin_failover();
        }
        fibers_.emplace_back([this] { exit_code_ = run_operation(context_, *this); });
    }

    // Kills the process. To free its memory, it runs to its end on a clock of its own, and reaches nothing.
    ~OperationProcess() override {
        watch_failover();
        shutdown(control_.get(), SHUT_RDWR);
        is_killed_ = true;
        const int64_t killed_us = now_us;
        const LogLevel level = std::exchange(log_detail::threshold, LogLevel::fatal);
        while (!has_ended()) {
            now_us += 100 * kSecond;
            resume();
        }
        log_detail::threshold = level;
        now_us = killed_us;
    }

    const pid_t pid;
    bool is_orphan = false;
    int64_t suspended_until_us = 0;

    OperationKind kind() const { return context_.operation.kind; }
    int server() const { return server_; } // the server that was changed last, or else the operation's; -1 = none
    bool has_ended() const { return fibers_.front().has_ended(); }
    bool has_succeeded() const { return exit_code_ == 0; }

    enum class Step { waits, asks, has_changed_server };
    Step take_step() {
        watch_failover();
        step_ = Step::waits;
        if (now_us >= suspended_until_us) {
            resume();
        }
        return step_;
    }

  private:
    static constexpr int64_t kNextTurn = 5 * kMs;

    void resume() {
        for (Fiber &fiber : fibers_) {
            if (fiber.is_ready()) {
                fiber.resume();
            }
        }
    }
    void end_step(Step step) {
        step_ = std::max(step_, step);
        Fiber::sleep(0);
    }
    void note_change(int server) {
        server_ = server;
        end_step(Step::has_changed_server);
    }

    // ---- Time ----

    void pause(std::chrono::nanoseconds time) override { Fiber::sleep(time.count() / 1000); }
    void await_input(int) override { Fiber::sleep(kNextTurn); }

    std::unique_ptr<Thread> start_thread(std::function<void()> body) override {
        struct FiberThread final : Thread {
            explicit FiberThread(const Fiber &fiber) : fiber(fiber) {}
            ~FiberThread() override {
                while (!fiber.has_ended()) {
                    Fiber::sleep(kNextTurn);
                }
            }
            const Fiber &fiber;
        };
        return std::make_unique<FiberThread>(fibers_.emplace_back(std::move(body)));
    }

    // ---- Statements ----

    bool reaches(int server) const { return !is_killed_ && network_.reaches_server(server); }

    void query(std::span<ServerQuery> queries, std::chrono::milliseconds timeout) override {
        ask(server_of_, queries, timeout);
    }
    void query_other_site(std::span<ServerQuery> queries, const ServerLogin &,
                          std::chrono::milliseconds timeout) override {
        ask({servers_.count(), servers_.count() + 1}, queries, timeout);
    }

    void ask(const std::vector<int> &server_of, std::span<ServerQuery> queries, std::chrono::milliseconds timeout) {
        end_step(Step::asks);
        const int64_t deadline_us = now_us + timeout.count() * kMs;
        std::vector<ServerQuery *> open;
        for (ServerQuery &query : queries) {
            query.answer = Error{"the server did not answer in time"};
            open.push_back(&query);
        }
        do {
            std::erase_if(open, [&](ServerQuery *query) { return deliver(server_of[query->node], *query); });
            if (open.empty()) {
                return;
            }
            Fiber::sleep(kNextTurn);
        } while (now_us < deadline_us);
    }

    // Returns false if the statement has not reached its server.
    bool deliver(int number, ServerQuery &query) {
        if (!reaches(number)) {
            return false;
        }
        const Server &server = servers_[number];
        const StatementKind *kind = kind_of_statement(query.statement);
        query.answer = Error{"no connection"};
        if (kind == nullptr) {
            servers_.violate("kStatements lacks a row: " + query.statement);
        } else if (server.state == Server::up) {
            const bool was_promoting = server.is_promoting;
            Statement statement{.servers = servers_, .number = number, .text = query.statement};
            Result<Rows> answer = (statement.*kind->run)();
            if (server.is_promoting && !was_promoting) {
                check_fencing(number);
            }
            if (kind->changes_server) {
                TRACE("server {} runs {}", number, query.statement);
                note_change(number);
            }
            if (reaches(number) && server.state == Server::up) { // otherwise the answer is lost
                query.answer = std::move(answer);
            }
        }
        return true;
    }

    // ---- Commands, which do what pgbalancer-server does ----

    static std::string variable(const CommandSpec &command, std::string_view name) {
        const auto found =
            std::ranges::find_if(command.environment, [&](const auto &one) { return one.first == name; });
        return found->second;
    }

    Status run(CommandSpec command) override {
        end_step(Step::asks);
        const int number = number_of_server(variable(command, "PGBALANCER_NODE_HOST"));
        if (is_killed_ || !(reaches(number) || network_.passes_commands)) {
            return Error{"could not reach the server's machine"};
        }
        // demote_command has one placeholder, which is the action.
        const std::string action =
            command.text.starts_with("demote") ? command.environment.back().second : command.text;
        TRACE("server {} gets the command {}", number, action);
        if (action == "stop") {
            return stop(number, command);
        }
        if (action == "recover") {
            return recover(number, command);
        }
        Server &server = servers_[number];
        if (action == "resume") {
            servers_.on_promotion(number);
        }
        server.data.is_standby = action == "restart" ? server.data.is_standby : action == "start";
        return action == "resume" && server.is_primary() ? Ok{} : restart(number, command);
    }

    template <class Done> Status run_until(const CommandSpec &command, Done done) {
        const int64_t deadline_us = command.timeout.count() == 0 ? INT64_MAX : now_us + command.timeout.count() * kMs;
        for (; is_killed_ || !done(); Fiber::sleep(kNextTurn)) {
            if (is_killed_ || now_us >= deadline_us || !command.keep_running()) {
                return Error{"was terminated"};
            }
        }
        return Ok{};
    }

    Status stop(int number, const CommandSpec &command) {
        Server &server = servers_[number];
        server.data.is_standby = true;
        servers_.shut_down(number);
        const WalRecord last = server.last();
        note_change(number);
        if (!last.is_shutdown) {
            return Error{"found that the server did not shut down cleanly"};
        }
        command.on_line("Latest checkpoint location: " + lsn_text(last.end_lsn - 120));
        const int64_t ends_us = now_us + (servers_.has_slow_restarts ? 1500 * kMs : 0);
        return run_until(command, [&] { return now_us >= ends_us; });
    }

    // The server starts even if pgbalancer is killed meanwhile.
    Status restart(int number, const CommandSpec &command) {
        Server &server = servers_[number];
        servers_.shut_down(number);
        server.boots_at_us = now_us;
        if (servers_.has_slow_restarts && kind() == OperationKind::restart &&
            context_.operation.node == context_.operation.old_primary) {
            server.boots_at_us = server.restart_ends_us = now_us + 3400 * kMs;
        }
        note_change(number);
        return run_until(command, [&] { return server.state == Server::up; });
    }

    Status recover(int number, const CommandSpec &command) {
        const int primary = number_of_server(variable(command, "PGBALANCER_PRIMARY_HOST"));
        const std::string given_up_at = variable(command, "PGBALANCER_GIVEN_UP_AT");
        const auto is_later = [&](const Commit &commit) {
            return !given_up_at.empty() && commit.acknowledged_us > number_or_zero<int64_t>(given_up_at) &&
                   servers_.holds(number, commit) && !servers_.holds(primary, commit);
        };
        if (std::ranges::any_of(servers_.ledger, is_later)) {
            return Error{"found commits from after the failover"};
        }
        servers_[number].data.is_standby = true;
        servers_.crash(number);
        servers_[number].boots_at_us = 0;
        note_change(number);
        if (is_killed_ || !command.keep_running() || servers_[primary].state != Server::up ||
            !servers_.are_linked(number, primary)) {
            return Error{"has failed"};
        }
        servers_.crash(number);
        servers_.overwrite(number, primary);
        return restart(number, command);
    }

    // ---- What a failover may give up, and what it must fence ----

    void begin_failover() {
        const int lost =
            context_.operation.old_primary >= 0 ? context_.operation.old_primary : segment_->former_primary();
        if (lost < 0) {
            return;
        }
        lost_ = server_of_[lost];
        // A single pgbalancer relies on the lock on work_dir instead, which a killed process does not hold.
        // In a standby cluster, a failover promotes no server.
        if (context_.needs_permission && context_.operation.old_primary >= 0 && !is_standby_cluster(context_.config) &&
            now_us < servers_[lost_].restart_ends_us) {
            servers_.violate("a failover begins while restart_command is going to start the primary");
        }
        // If its address leads to an unknown standby, the primary cannot be told from one that was demoted.
        for (int node = 0; node < std::ssize(server_of_) && !network_.misleads; node++) {
            witnesses_.push_back(node);
        }
    }

    void watch_failover() {
        if (kind() != OperationKind::failover) {
            return;
        }
        std::erase_if(witnesses_, [this](int node) {
            return reaches(lost_) || !servers_[lost_].is_primary() || !reaches(server_of_[node]) ||
                   !servers_.streams(server_of_[node], lost_) ||
                   current_snapshot(*segment_, node).status != NodeStatus::up;
        });
        const std::vector<BackendConfig> &backends = context_.config.backends;
        const NodeNumber successor = segment_->accepted_history().successor();
        if (const int node = context_.operation.node; context_.force && !context_.resumes) {
            if (backends[node].id == successor || servers_[server_of_[node]].is_primary()) {
                servers_.give_up_what_lacks(server_of_[node]);
            }
        } else if (!servers_.standby_names.empty() &&
                   std::ranges::count(backends, false, &BackendConfig::removed) < servers_.count()) {
            for (size_t i = 0; i < backends.size(); i++) {
                if (backends[i].id == successor && !backends[i].removed) {
                    servers_.excuse_what_lacks(server_of_[i]);
                }
            }
        }
    }

    void check_fencing(int successor) {
        for (const int node : witnesses_) {
            if (context_.config.failover_require_stop && !context_.force) {
                servers_.violate(
                    fmt::format("a running primary is replaced despite failover_require_stop: server {}", lost_));
            } else if (server_of_[node] != successor) {
                servers_.violate(fmt::format("a standby can still confirm the replaced primary's commits: server {}",
                                             server_of_[node]));
            }
        }
    }

    Network &network_;
    Servers &servers_;
    std::shared_ptr<SharedState> segment_;
    OperationContext context_;
    UniqueFd control_;
    std::vector<int> server_of_; // as in Network, when the process began
    std::list<Fiber> fibers_;    // the main thread comes first
    Step step_ = Step::waits;
    int server_ = -1;
    int exit_code_ = -1;
    bool is_killed_ = false;
    int lost_ = -1; // the server that a failover replaces
    // The nodes that have been in use, and have streamed from that unreachable primary, ever since the failover began.
    std::vector<int> witnesses_;
};

} // namespace pgbalancer::test
