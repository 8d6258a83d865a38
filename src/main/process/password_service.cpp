#include "main/process/password_service.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "common/privileges.h"
#include "common/text.h"
#include "main/process/subprocess.h"
#include "pgclient/asked_password.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <fcntl.h>
#include <functional>
#include <map>
#include <memory>
#include <sys/socket.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

// PostgreSQL's limit (PG_MAX_AUTH_TOKEN_LENGTH), minus room for the rest of a packet.
constexpr size_t kMaxPasswordBytes = 65000;
constexpr size_t kMaxErrorBytes = 16384;

// Appends all available input to `text`, up to `most` bytes in total. Returns false at end of file or on an error.
bool read_into(const UniqueFd &fd, SecretText &text, size_t most) {
    return read_available(fd.get(), [&](std::string_view more) {
        text.append(more.substr(0, most - std::min(most, text.view().size())));
    });
}

} // namespace

ShellCommand password_command_for(std::string_view command, const PasswordQuestion &question) {
    const Placeholder placeholders[] = {{"%u", "PGBALANCER_USER", question.user},
                                        {"%h", "PGBALANCER_HOST", question.host},
                                        {"%p", "PGBALANCER_PORT", std::to_string(question.port)},
                                        {"%d", "PGBALANCER_DATABASE", question.database}};
    return expand_placeholders(command, placeholders);
}

Result<SecretText> printed_password(std::string_view output) {
    if (output.size() > kMaxPasswordBytes) {
        return make_error("printed more than {} bytes", kMaxPasswordBytes);
    }
    output.remove_suffix(output.ends_with('\n') ? 1 : 0);
    output.remove_suffix(output.ends_with('\r') ? 1 : 0);
    if (output.empty()) {
        return Error{"printed nothing"};
    }
    if (output.find_first_of(std::string_view("\n\r\0", 3)) != std::string_view::npos) {
        return Error{"printed more than one line"};
    }
    return SecretText(output);
}

namespace {

using namespace std::chrono_literals;

constexpr int kMostWaiting = 4096;
constexpr size_t kMostRuns = 16;
constexpr size_t kLargestQuestion = 65536;
// For this long after a failed run, a request without a usable cached password is refused without a new run. For this
// long after a successful run, the password is given out again even if a server has refused it.
constexpr auto kPause = 1s;
constexpr auto kLongestRun = 60s; // time limit of the command if connect_timeout is 0
constexpr auto kRestart = 1s;

// One run of password_command, for one login. Destroying the run kills the command's process group.
class PasswordRun {
  public:
    // Receives the result. It is the run's last callback, and must not destroy the run.
    using Callback = std::function<void(Result<SecretText>)>;
    PasswordRun(EventLoop &loop, Callback on_end) : loop_(loop), on_end_(std::move(on_end)) {}

    Status start(const ShellCommand &command, std::chrono::milliseconds timeout);
    // Returns the lines that the command has written to standard error. Lines that contain `password` are hidden.
    std::vector<std::string> error_lines(std::string_view password) const;

  private:
    void on_output(short what);
    void on_errors(short what);
    void on_exit_event(short) { check_exit(); }
    void check_exit();
    void on_timeout() { finish(Error{"did not finish in time"}); }
    void finish(Result<SecretText> password);

    EventLoop &loop_;
    Callback on_end_;
    UniqueFd output_, errors_;
    Subprocess process_;
    SecretText output_text_;
    SecretText error_text_; // standard error, which may contain secrets
    IoEvent output_event_, errors_event_, exit_event_;
    TimerEvent exit_poll_; // replaces exit_event_ if the kernel has no pidfd
    TimerEvent timeout_;
};

Status PasswordRun::start(const ShellCommand &command, std::chrono::milliseconds timeout) {
    Pipe output;
    Pipe errors;
    const std::string service = command_service_socket();
    if (!output.open() || !errors.open() ||
        !process_.start(
            command, {.output = output.write_end.get(), .errors = errors.write_end.get(), .service_socket = service})) {
        return system_error("could not be run");
    }
    output_ = std::move(output.read_end);
    errors_ = std::move(errors.read_end);
    fcntl(output_.get(), F_SETFL, O_NONBLOCK);
    fcntl(errors_.get(), F_SETFL, O_NONBLOCK);
    output_event_.arm<&PasswordRun::on_output>(loop_, output_.get(), EV_READ, this);
    errors_event_.arm<&PasswordRun::on_errors>(loop_, errors_.get(), EV_READ, this);
    // Wait for the process to exit, not for the end of its output, which its children may keep open.
    if (process_.exit_fd() >= 0) {
        exit_event_.arm<&PasswordRun::on_exit_event>(loop_, process_.exit_fd(), EV_READ, this);
    } else {
        exit_poll_.arm<&PasswordRun::check_exit>(loop_, Subprocess::kPollPeriod, this, true);
    }
    timeout_.arm<&PasswordRun::on_timeout>(loop_, timeout, this);
    return Ok{};
}

void PasswordRun::on_output(short) {
    if (!read_into(output_, output_text_, kMaxPasswordBytes + 1)) {
        output_event_.disarm();
    }
}

void PasswordRun::on_errors(short) {
    if (!read_into(errors_, error_text_, kMaxErrorBytes)) {
        errors_event_.disarm();
    }
}

void PasswordRun::check_exit() {
    if (const auto status = process_.try_wait()) {
        on_output(0);
        on_errors(0);
        const std::string failure = command_failure(*status);
        finish(failure.empty() ? printed_password(output_text_.view()) : Error{failure});
    }
}

void PasswordRun::finish(Result<SecretText> password) {
    output_event_.disarm();
    errors_event_.disarm();
    exit_event_.disarm();
    exit_poll_.disarm();
    timeout_.disarm();
    on_end_(std::move(password));
}

std::vector<std::string> PasswordRun::error_lines(std::string_view password) const {
    std::vector<std::string> lines;
    std::string_view rest = error_text_.view();
    while (!rest.empty()) {
        // Drop a last line that was truncated: it may hold part of a secret, which the search below would miss.
        const bool cut = rest.find('\n') == std::string_view::npos && error_text_.view().size() == kMaxErrorBytes;
        const std::string_view line = trimmed(take_until(rest, '\n'));
        if (!line.empty() && !cut) {
            const bool shows = !password.empty() && line.find(password) != std::string_view::npos;
            lines.push_back(shows ? "(line hidden, because it contains the password)" : printable(line));
        }
    }
    return lines;
}

// A connection from a process that needs a password for a server login. It carries one request and one answer.
class Asker {
  public:
    using Callback = std::function<void(Asker &, const PasswordQuestion &)>;
    Asker(EventLoop &loop, UniqueFd fd, Callback on_request) : fd_(std::move(fd)), on_request_(std::move(on_request)) {
        event_.arm<&Asker::on_io>(loop, fd_.get(), EV_READ, this);
    }
    bool gone() const { return !fd_; }
    void answer(const SecretText &packet) {
        const std::string_view text = packet.view();
        // Fails only if the asker has gone.
        (void)send(fd_.get(), text.data(), text.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        leave();
    }

  private:
    void on_io(short) {
        std::array<char, kLargestQuestion> packet;
        const ssize_t n = recv(fd_.get(), packet.data(), packet.size(), MSG_DONTWAIT);
        const auto question =
            n > 0 && !has_asked_ ? PasswordQuestion::parse({packet.data(), static_cast<size_t>(n)}) : std::nullopt;
        if (!question) {
            leave();
            return;
        }
        has_asked_ = true;
        on_request_(*this, *question);
    }
    void leave() {
        event_.disarm();
        fd_.reset();
    }

    UniqueFd fd_;
    Callback on_request_;
    bool has_asked_ = false;
    IoEvent event_;
};

// The cached password of one login, and the askers that wait for it.
struct Issue {
    ShellCommand command;
    std::string whom; // user and server, for the log
    IssuedPassword password;
    std::chrono::nanoseconds printed{0};
    std::string problem; // error of the last run; empty = none
    std::chrono::nanoseconds failed{0};
    bool renews = false; // the command should run again before the password expires
    std::unique_ptr<PasswordRun> run;
    std::vector<Asker *> askers;
};

// The password process.
class Desk {
  public:
    Desk(const Config &config, int listener, int order)
        : config_(config), listener_(listener), last_number_(random_u32()) {
        newcomers_.arm<&Desk::on_newcomer>(loop_, listener_, EV_READ, this);
        order_.arm<&Desk::on_order>(loop_, order, EV_READ, this);
    }

    int run() {
        HeartbeatTimer heart(loop_);
        while (!dismissed_ && loop_.turn()) {
            ended_.clear();
            forget_gone();
            start_waiting();
        }
        return 0;
    }

  private:
    void on_order(short) { dismissed_ = true; }

    void on_newcomer(short) {
        bool stranger = false;
        if (UniqueFd fd = accept_privately(listener_, stranger)) {
            askers_.push_back(std::make_unique<Asker>(loop_, std::move(fd), std::bind_front(&Desk::on_question, this)));
        } else if (stranger) {
            log_at(LogLevel::warning, "refused a password request from another operating system account");
        }
    }

    void on_question(Asker &asker, const PasswordQuestion &question) {
        ShellCommand command = password_command_for(config_.password_command, question);
        Issue &issue = issues_[command.environment];
        issue.command = std::move(command);
        issue.whom = fmt::format("user \"{}\" at {}:{}", question.user, question.host, question.port);
        const auto now = monotonic_now();
        const auto age = now - issue.printed;
        const bool refused = question.refused == issue.password.number && age >= kPause;
        if (issue.password.number != 0 && age < config_.password_command_lifetime && !refused) {
            asker.answer(issue.password.text());
            // Renew the password early, so that no login has to wait when it expires.
            issue.renews = issue.renews || age >= config_.password_command_lifetime * 3 / 4;
        } else if (!issue.problem.empty() && now - issue.failed < kPause) {
            asker.answer(refusal_text(issue.problem));
        } else {
            issue.askers.push_back(&asker);
        }
    }

    void start_waiting() {
        for (auto &[names, issue] : issues_) {
            const bool wanted = !issue.askers.empty() || issue.renews;
            if (wanted && issue.run == nullptr && running_ < kMostRuns) {
                start(issue);
            }
        }
    }

    void start(Issue &issue) {
        issue.renews = false;
        issue.run = std::make_unique<PasswordRun>(
            loop_, [this, &issue](Result<SecretText> password) { on_run_ended(issue, std::move(password)); });
        running_++;
        const auto limit = config_.connect_timeout > 0ms ? config_.connect_timeout : kLongestRun;
        if (const Status started = issue.run->start(issue.command, limit); !started) {
            on_run_ended(issue, started.error());
        }
    }

    void on_run_ended(Issue &issue, Result<SecretText> password) {
        for (const std::string &line : issue.run->error_lines(password ? password->view() : std::string_view())) {
            log_at(LogLevel::warning, "password_command for {} wrote to standard error: {}", issue.whom, line);
        }
        if (password) {
            issue.password = {.password = std::move(*password), .number = ++last_number_};
            issue.printed = monotonic_now();
            issue.problem.clear();
            log_at(LogLevel::debug, "password_command printed a password for {}", issue.whom);
        } else {
            issue.problem = password.error().message;
            issue.failed = monotonic_now();
            log_at(LogLevel::error, "password_command for {} {}", issue.whom, issue.problem);
        }
        for (Asker *asker : std::exchange(issue.askers, {})) {
            asker->answer(password ? issue.password.text() : refusal_text(issue.problem));
        }
        ended_.push_back(std::move(issue.run));
        running_--;
    }

    void forget_gone() {
        for (auto &[names, issue] : issues_) {
            std::erase_if(issue.askers, [](const Asker *asker) { return asker->gone(); });
        }
        std::erase_if(askers_, [](const auto &asker) { return asker->gone(); });
        const auto now = monotonic_now();
        std::erase_if(issues_, [&](const auto &each) {
            const Issue &issue = each.second;
            return issue.run == nullptr && issue.askers.empty() && now - issue.failed >= kPause &&
                   now - issue.printed >= config_.password_command_lifetime;
        });
    }

    const Config &config_;
    int listener_;
    uint64_t last_number_; // starts at random, to differ from the password numbers of an earlier process
    EventLoop loop_;
    std::map<std::vector<std::pair<std::string, std::string>>, Issue> issues_;
    std::vector<std::unique_ptr<Asker>> askers_;
    std::vector<std::unique_ptr<PasswordRun>> ended_;
    size_t running_ = 0;
    bool dismissed_ = false;
    IoEvent newcomers_, order_;
};

} // namespace

void PasswordDesk::serve(const Config &config) {
    const bool same = config.password_command == config_.password_command &&
                      config.password_command_lifetime == config_.password_command_lifetime &&
                      config.connect_timeout == config_.connect_timeout;
    if (same) {
        return;
    }
    config_ = config;
    if (process_.running()) {
        process_.dismiss(); // reap() then starts a new process
    } else {
        start();
    }
}

void PasswordDesk::start() {
    if (config_.password_command.empty() || process_.running()) {
        return;
    }
    if (!listener_) {
        const std::string path = password_socket(config_.work_dir);
        auto listener = listen_privately(path, kMostWaiting);
        if (!listener) {
            log_at(LogLevel::error, "cannot run password_command: {}", listener.error().message);
            return;
        }
        listener_ = std::move(*listener);
        socket_file_.emplace(path);
    }
    const auto body = [this](int order) {
        give_up_network_rights();
        return Desk(config_, listener_.get(), order).run();
    };
    if (const Status started = process_.start("passwords", body, {listener_.get()}); !started) {
        log_at(LogLevel::error, "cannot run password_command: {}", started.error().message);
        again_.arm<&PasswordDesk::start>(loop_, kRestart, this);
    }
}

bool PasswordDesk::reap(pid_t pid) {
    const bool expected = process_.dismissed();
    if (!process_.reap(pid)) {
        return false;
    }
    if (expected) {
        start();
    } else {
        log_at(LogLevel::error, "the process that runs password_command exited unexpectedly");
        again_.arm<&PasswordDesk::start>(loop_, kRestart, this);
    }
    return true;
}

} // namespace pgbalancer
