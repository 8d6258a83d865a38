#include "failover/reporter.h"

#include "common/heartbeat.h"
#include "common/log.h"
#include "common/words.h"

#include <cerrno>
#include <poll.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

// The supervisor never blocks. So if the control channel stays full this long, the supervisor no longer reads it.
constexpr int kPatienceMs = 5000;

} // namespace

void Reporter::progress(int percent, std::string_view phase) {
    log_at(LogLevel::info, "{}", phase);
    report(OperationStep::progress, percent, -1, phase);
}

void Reporter::hold(int percent, std::string_view phase) {
    log_at(LogLevel::info, "{}", phase);
    report(OperationStep::hold, percent, -1, phase);
}

int Reporter::succeed(std::string_view outcome) {
    report(OperationStep::succeeded, 100, -1, outcome);
    return 0;
}

int Reporter::fail(std::string_view why) {
    report(OperationStep::failed, percent_, -1, why);
    return 1;
}

bool Reporter::await_leave(int node) {
    report(OperationStep::promoting, percent_, node, {});
    while (supervisor_lives()) {
        pollfd readable{.fd = control_.fd(), .events = POLLIN, .revents = 0};
        heartbeat();
        poll(&readable, 1, static_cast<int>(kHeartbeatPeriod.count()));
        const auto received = control_.receive();
        if (received && *received && (*received)->type == ControlType::proceed) {
            return true;
        }
    }
    return false;
}

void Reporter::report(OperationStep step, int percent, int node, std::string_view text) {
    percent_ = percent;
    OperationReportBody body{
        .id = operation_, .step = step, .percent = static_cast<uint8_t>(percent), .node = node, .text = {}};
    shortened(text, sizeof body.text - 1).copy(body.text, sizeof body.text - 1);
    while (!control_.send_body(ControlType::operation_report, body)) {
        const BlockingCall waiting;
        pollfd writable{.fd = control_.fd(), .events = POLLOUT, .revents = 0};
        if (!supervisor_lives() || poll(&writable, 1, kPatienceMs) <= 0) {
            alone_ = true;
            return;
        }
    }
}

bool Reporter::supervisor_lives() {
    char byte = 0;
    const ssize_t n = recv(control_.fd(), &byte, 1, MSG_PEEK | MSG_DONTWAIT);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR)) {
        if (!alone_) {
            log_at(
                LogLevel::warning,
                "the supervisor has canceled the operation or has exited; the operation stops at the next safe point");
        }
        alone_ = true;
    }
    return !alone_;
}

} // namespace pgbalancer
