#include "main/authenticator.h"

#include "authenticator/answering.h"
#include "common/event_loop.h"
#include "common/heartbeat.h"
#include "common/log.h"
#include "common/passed_descriptor.h"
#include "config/config_loader.h"
#include "config/log_options.h"
#include "ipc/handed_configuration.h"
#include "main/process/child_process.h"

#include <csignal>
#include <list>
#include <optional>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

// A forked process that checks one login. It is killed if the worker closes its end of the socket.
class Inquiry {
  public:
    Inquiry(EventLoop &loop, pid_t pid, UniqueFd socket) : pid_(pid), socket_(std::move(socket)) {
        asker_.arm<&Inquiry::on_asker_gone>(loop, socket_.get(), EV_CLOSED, this);
    }
    pid_t pid() const { return pid_; }
    void give_up() { kill(pid_, SIGKILL); } // not reaped yet, so the pid cannot have been reused

  private:
    void on_asker_gone(short) {
        asker_.disarm();
        give_up();
    }

    pid_t pid_;
    UniqueFd socket_; // closed when the process has ended, which the worker sees even if no answer was sent
    IoEvent asker_;
};

class Authenticator {
  public:
    explicit Authenticator(AuthenticatorContext context)
        : config_(std::move(context.config)), title_(context.title), control_(std::move(context.control)),
          questions_(context.questions) {}

    int run() {
        control_event_.arm<&Authenticator::on_control>(loop_, control_.fd(), EV_READ, this);
        questions_event_.arm<&Authenticator::on_questions>(loop_, questions_.get(), EV_READ, this);
        child_.arm<&Authenticator::on_child>(loop_, SIGCHLD, this);
        if (!control_.send(ControlType::ready)) {
            return 1;
        }
        HeartbeatTimer heart(loop_);
        while (!exit_code_ && loop_.turn()) {
        }
        for (Inquiry &inquiry : inquiries_) {
            inquiry.give_up();
        }
        return exit_code_.value_or(1);
    }

  private:
    void on_questions(short) {
        while (auto question = take_descriptor(questions_.get())) {
            begin(std::move(*question));
        }
    }

    void begin(UniqueFd socket) {
        ChildSpec spec;
        spec.role = "authentication";
        spec.keep.push_back(socket.get());
        spec.body = [&socket] { return answer_login(socket.get()); };
        const Result<pid_t> pid = fork_child(title_, spec);
        if (!pid) {
            log_at(LogLevel::error, "could not start a process to check a password: {}", pid.error().message);
            return;
        }
        inquiries_.emplace_back(loop_, *pid, std::move(socket));
    }

    void on_child(int) {
        for (;;) {
            int status = 0;
            const pid_t pid = waitpid(-1, &status, WNOHANG);
            if (pid <= 0) {
                return;
            }
            std::erase_if(inquiries_, [pid](const Inquiry &inquiry) { return inquiry.pid() == pid; });
        }
    }

    void on_control(short) {
        while (!exit_code_) {
            auto received = control_.receive();
            if (!received) {
                log_at(LogLevel::info, "{}: the supervisor has exited", received.error().message);
                exit_code_ = 1;
            } else if (!*received) {
                return;
            } else {
                handle(**received);
            }
        }
    }

    void handle(const ControlMessage &message) {
        switch (message.type) {
        case ControlType::shut_down: exit_code_ = 0; break;
        case ControlType::reload: reload(message.fd); break;
        case ControlType::reopen_logs:
            if (!log_reopen()) {
                log_at(LogLevel::error, "could not reopen the log file");
            }
            break;
        default:
            log_at(LogLevel::error, "unexpected control message of type {}", static_cast<int>(message.type));
            exit_code_ = 1;
        }
    }

    void reload(const UniqueFd &text) {
        const auto load = receive_configuration(text, config_.source_path, control_);
        if (!load) {
            return;
        }
        config_ = reloadable_part(config_, *load->config);
        if (!log_configure(log_options(config_))) {
            log_at(LogLevel::error, "reload: could not open the log file");
        }
        (void)control_.send(ControlType::reload_done);
    }

    Config config_;
    ProcessTitle &title_;
    EventLoop loop_;
    ControlChannel control_;
    UniqueFd questions_;
    std::list<Inquiry> inquiries_;
    IoEvent control_event_;
    IoEvent questions_event_;
    SignalEvent child_;
    std::optional<int> exit_code_;
};

} // namespace

int run_authenticator(AuthenticatorContext context) { return Authenticator(std::move(context)).run(); }

} // namespace pgbalancer
