#include "authenticator/authenticator.h"

#include "common/descriptors.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "ipc/control_loop.h"

#include <csignal>
#include <list>

namespace pgbalancer {

namespace {

// A forked process that checks one login. It is killed if the worker closes its end of the socket.
class CheckProcess {
  public:
    CheckProcess(EventLoop &loop, const AuthenticatorContext &context, pid_t pid, UniqueFd socket)
        : context_(context), pid_(pid), socket_(std::move(socket)) {
        closed_.arm<&CheckProcess::on_worker_closed>(loop, socket_.get(), EV_CLOSED, this);
    }
    pid_t pid() const { return pid_; }
    void abandon() const { context_.kill_check(pid_); } // not reaped yet, so the pid cannot have been reused

  private:
    void on_worker_closed(short) {
        closed_.disarm();
        abandon();
    }

    const AuthenticatorContext &context_;
    pid_t pid_;
    UniqueFd socket_; // closed when the process has ended, which the worker sees even if no answer was sent
    IoEvent closed_;
};

class AuthenticatorProcess final : private ControlLoop {
  public:
    explicit AuthenticatorProcess(AuthenticatorContext context)
        : context_(std::move(context)), requests_(context_.requests) {}

    int run() {
        requests_event_.arm<&AuthenticatorProcess::on_requests>(loop_, requests_.get(), EV_READ, this);
        child_signal_.arm<&AuthenticatorProcess::on_child_signal>(loop_, SIGCHLD, this);
        if (!context_.control.send(ControlType::ready)) {
            return kExitRestart;
        }
        const int code = run_loop(loop_, context_.control);
        for (const CheckProcess &check : checks_) {
            check.abandon();
        }
        return code;
    }

  private:
    // One fork for each turn of the loop, so that a long queue does not delay a shutdown.
    void on_requests(short) {
        if (auto socket = take_descriptor(requests_.get())) {
            if (const Result<pid_t> pid = context_.fork_check(socket->get())) {
                checks_.emplace_back(loop_, context_, *pid, std::move(*socket));
            } else {
                log_at(LogLevel::error, "could not start a process to check a password: {}", pid.error().message);
            }
        }
    }

    void on_child_signal(int) {
        for (pid_t pid = context_.reap_check(); pid > 0; pid = context_.reap_check()) {
            std::erase_if(checks_, [pid](const CheckProcess &check) { return check.pid() == pid; });
        }
    }

    void on_reload(ConfigLoad load) override {
        context_.config = config_after_reload(context_.config, *load.config);
        reconfigure_log(context_.config);
        (void)context_.control.send(ControlType::reload_done);
    }

    EventLoop loop_{{.forks = true}};
    AuthenticatorContext context_;
    UniqueFd requests_;
    std::list<CheckProcess> checks_;
    IoEvent requests_event_;
    SignalEvent child_signal_;
};

} // namespace

int run_authenticator(AuthenticatorContext context) { return AuthenticatorProcess(std::move(context)).run(); }

} // namespace pgbalancer
