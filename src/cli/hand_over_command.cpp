// hand_over_command.cpp: `pgbalancer hand-over`, which pgbalancer-hand-over.service runs when it is stopped.
//
// If the machine is shutting down and its server is the primary, the command asks for a switchover and waits for it.
// The leader decides whether that is possible (Operations::hand_over()). If it is not, the server stays the primary,
// and systemd stops it as usual. Every wait has a limit, because the machine's shutdown waits for this command.
#include "cli/commands.h"
#include "cli/services/member_request.h"
#include "cli/services/server_service.h"
#include "common/clock.h"
#include "common/files.h"
#include "ipc/operation_hints.h"
#include "main/process/subprocess.h"
#include "main/requests/control_socket.h"

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <thread>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr std::chrono::milliseconds kHandOverAnswerTime = 15s; // the leader may first have to cancel a recovery
constexpr auto kHandOverTime = 45s;                            // mostly for checkpoints, while clients still work
constexpr auto kHandOverPoll = 20ms;
constexpr auto kLeaderPoll = 1s;

bool is_machine_stopping() {
    const ShellCommand test{.text = "[ \"$(timeout 10 systemctl is-system-running)\" = stopping ]", .environment = {}};
    Subprocess shell;
    return shell.start(test, {}) && shell.wait() == 0;
}

class HandOver {
  public:
    HandOver(UniqueFd socket, const BackendConfig &server) : channel_(std::move(socket)), server_(server) {}

    int run() {
        const Result<AnswerBody> begun = request_switchover();
        if (!begun || begun->code != AnswerCode::begun) {
            fmt::print("node {} is not handed over: {}\n", server_.id,
                       begun ? message_in(*begun) : begun.error().message);
            return 0;
        }
        operation_ = begun->operation;
        const Result<AnswerBody> outcome = await_outcome();
        if (!outcome) {
            return report_error(outcome.error());
        }
        const std::string message = message_in(*outcome);
        if (outcome->code == AnswerCode::done) {
            fmt::print("{}\n", message);
            return 0;
        }
        if (message.contains(kNeedsConsent)) {
            fmt::print("node {} is not handed over: {}\n", server_.id, message);
            return 0;
        }
        if (message.ends_with(kStartsAsPrimary) && has_server_consent()) {
            remove_standby_signal();
        }
        return report_error(Error{message});
    }

  private:
    Result<AnswerBody> ask(RequestKind kind, int32_t node, uint64_t operation) {
        RequestBody request{};
        request.kind = kind;
        request.node = node;
        request.schedule = operation;
        const auto received = send_and_receive(channel_, request, {}, static_cast<int>(kHandOverAnswerTime.count()));
        if (!received) {
            return received.error();
        }
        const auto answer = received->body_as<AnswerBody>();
        return answer ? Result<AnswerBody>(*answer) : Error{"could not understand pgbalancer's answer"};
    }

    Result<AnswerBody> request_switchover() { return ask(RequestKind::hand_over, to_integer(server_.id), 0); }

    // Without a leader, the operation gets no outcome. That happens when the other machines shut down too. So the
    // request is repeated: a leader refuses it while the switchover runs.
    Result<AnswerBody> await_outcome() {
        const auto deadline = monotonic_now() + kHandOverTime;
        for (auto asked_at = monotonic_now(); monotonic_now() < deadline; std::this_thread::sleep_for(kHandOverPoll)) {
            Result<AnswerBody> outcome = ask(RequestKind::show_operations, -1, operation_);
            if (!outcome || outcome->code != AnswerCode::begun) {
                return outcome;
            }
            if (monotonic_now() - asked_at < kLeaderPoll) {
                continue;
            }
            const Result<AnswerBody> again = request_switchover();
            if (!again || again->code == AnswerCode::unavailable) {
                return make_error("the outcome of the switchover is not known: {}",
                                  again ? message_in(*again) : again.error().message);
            }
            operation_ = again->code == AnswerCode::begun ? again->operation : operation_;
            asked_at = monotonic_now();
        }
        (void)ask(RequestKind::cancel_operation, -1, operation_);
        return Error{"the switchover has not ended in time"};
    }

    void remove_standby_signal() const {
        const std::string &data = server_.data_directory;
        if (const Status removed = data.empty() ? Ok{} : remove_file(data + "/standby.signal"); !removed) {
            fmt::print(stderr, "{}\n", removed.error().message);
        }
    }

    ControlChannel channel_;
    const BackendConfig &server_;
    uint64_t operation_ = 0;
};

int hand_over_nothing(std::string_view why) {
    fmt::print("nothing to hand over: {}\n", why);
    return 0;
}

} // namespace

int run_hand_over(const CommandLine &line) {
    if (!line.arguments.empty()) {
        return report_usage_error(Error{"hand-over takes no arguments"}, "--help");
    }
    if (!is_machine_stopping()) {
        return hand_over_nothing("the machine is not shutting down");
    }
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitFailed;
    }
    const BackendConfig *own = config->use_watchdog ? node_of_member(*config, config->pgbalancer_node_id) : nullptr;
    if (own == nullptr) {
        return hand_over_nothing("no backend_memberN names this pgbalancer");
    }
    auto socket = connect_control_socket(config->work_dir);
    return socket ? HandOver(std::move(*socket), *own).run() : hand_over_nothing("pgbalancer is not running");
}

} // namespace pgbalancer
