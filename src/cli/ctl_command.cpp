#include "cli/ctl_command.h"

#include "cli/ctl_request.h"
#include "cli/instance_command.h"
#include "common/clock.h"
#include "ipc/control_channel.h"
#include "main/requests/control_socket.h"

#include <cstdio>
#include <cstring>
#include <poll.h>
#include <thread>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr int kRefused = 1;
constexpr int kNotUnderstood = 2;
// How long to watch a new operation without --wait. A missing right or a wrong path makes it fail within this time.
constexpr std::chrono::seconds kFirstMoments = 2s;
constexpr auto kOutcomePause = 50ms;

// Sends a request and waits without a time limit, until the service answers or exits.
Result<ControlMessage> ask(ControlChannel &channel, const CtlRequest &request) {
    UniqueFd text;
    if (request.body.kind == RequestKind::configure) {
        auto sealed = seal_text(request.text);
        if (!sealed) {
            return sealed.error();
        }
        text = std::move(*sealed);
    }
    if (!channel.send(ControlType::request, std::as_bytes(std::span(&request.body, 1)), text.get())) {
        return Error{"could not send the request to pgbalancer"};
    }
    for (;;) {
        pollfd readable{.fd = channel.fd(), .events = POLLIN, .revents = 0};
        (void)poll(&readable, 1, -1);
        auto received = channel.receive();
        if (!received) {
            return Error{"pgbalancer exited before it answered"};
        }
        if (*received) {
            return std::move(**received);
        }
    }
}

void print_answer(const AnswerBody &answer, FILE *out) {
    fprintf(out, "%.*s\n", static_cast<int>(strnlen(answer.message, sizeof answer.message)), answer.message);
}

// Polls for an operation's outcome. Returns nullopt if it still runs after `patience`, or the outcome is unavailable.
std::optional<AnswerBody> await_outcome(ControlChannel &channel, uint64_t operation, std::chrono::seconds patience) {
    CtlRequest question;
    question.body.kind = RequestKind::show_operations;
    question.body.schedule = operation;
    for (const auto deadline = monotonic_now() + patience; monotonic_now() < deadline;) {
        std::this_thread::sleep_for(kOutcomePause);
        const auto message = ask(channel, question);
        const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
        if (!answer || answer->operation != operation) { // pgbalancer has exited, or is an earlier release
            break;
        }
        if (answer->code != AnswerCode::begun) {
            return answer;
        }
    }
    return std::nullopt;
}

// Prints an operation's outcome and returns the exit code. Without --wait, the exit code and standard output say only
// that the operation has begun, and the command waits briefly for an early failure only of a recovery, or if run at a
// terminal. So a script that moves or restarts a server in use is not delayed.
int tell_outcome(ControlChannel &channel, const CtlRequest &request, uint64_t operation) {
    fflush(stdout);
    const bool watches = request.body.kind == RequestKind::recover || isatty(STDERR_FILENO) != 0;
    const auto outcome = await_outcome(channel, operation, request.wait.value_or(watches ? kFirstMoments : 0s));
    const bool succeeded = outcome && outcome->code == AnswerCode::done;
    if (outcome) {
        print_answer(*outcome, succeeded && request.wait ? stdout : stderr);
    } else {
        fprintf(stderr, "The outcome is not known yet. Run \"pgbalancer ctl operations\" and look for number %llu.\n",
                static_cast<unsigned long long>(operation));
    }
    return succeeded || request.wait.value_or(0s) == 0s ? 0 : kRefused;
}

} // namespace

std::optional<int> explain_ctl(std::span<const std::string> words) {
    const auto request = parse_ctl_request(words);
    if (!request) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer ctl help\".\n", request.error().message.c_str());
        return kNotUnderstood;
    }
    if (!request->help) {
        return std::nullopt;
    }
    fputs(kCtlHelp, stdout);
    return 0;
}

int run_ctl(const Config &config, std::span<const std::string> words) {
    const auto request = parse_ctl_request(words);
    if (!request) {
        return kNotUnderstood;
    }
    auto connected = connect_control_socket(config.work_dir);
    if (!connected) {
        fprintf(stderr, "pgbalancer: not running: %s\n", connected.error().message.c_str());
        return kExitNotRunning;
    }
    ControlChannel channel(std::move(*connected));
    const auto message = ask(channel, *request);
    const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
    if (!answer) {
        fprintf(stderr, "pgbalancer: %s\n",
                message ? "could not understand pgbalancer's answer" : message.error().message.c_str());
        return kRefused;
    }
    const bool good = answer->code == AnswerCode::done || answer->code == AnswerCode::begun;
    if (message->fd) {
        const auto text = read_sealed_text(message->fd);
        fputs(text ? text->c_str() : text.error().message.c_str(), stdout);
    } else {
        print_answer(*answer, good ? stdout : stderr);
    }
    if (answer->code == AnswerCode::begun && answer->operation != 0) {
        return tell_outcome(channel, *request, answer->operation);
    }
    return good ? 0 : kRefused;
}

} // namespace pgbalancer
