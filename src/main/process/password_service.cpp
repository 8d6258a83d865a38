#include "main/process/password_service.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "common/privileges.h"
#include "common/text.h"
#include "main/process/subprocess.h"
#include "pgclient/logins.h"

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

// Appends all available input to `text`, up to `max_bytes` bytes in total. Returns false at end of file or on an error.
bool read_into(const UniqueFd &fd, SecretText &text, size_t max_bytes) {
    return read_available(fd.get(), [&](std::string_view more) {
        text.append(more.substr(0, max_bytes - std::min(max_bytes, text.view().size())));
    });
}

} // namespace

ShellCommand password_command_for(std::string_view command, const PasswordRequest &request) {
    const Placeholder placeholders[] = {{"%u", "PGBALANCER_USER", request.user},
                                        {"%h", "PGBALANCER_HOST", request.host},
                                        {"%p", "PGBALANCER_PORT", std::to_string(request.port)},
                                        {"%d", "PGBALANCER_DATABASE", request.database}};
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

constexpr int kRequestBacklog = 4096;
constexpr size_t kMaxRuns = 16;
constexpr size_t kMaxRequestBytes = 65536;
// For this long after a failed run, a request without a usable cached password is refused without a new run. For this
// long after a successful run, the password is given out again even if a server has refused it.
constexpr auto kPause = 1s;
constexpr auto kDefaultTimeout = 60s; // time limit of the command if connect_timeout is 0
constexpr auto kRestartDelay = 1s;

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
        const bool cut = !rest.contains('\n') && error_text_.view().size() == kMaxErrorBytes;
        const std::string_view line = trimmed(take_until(rest, '\n'));
        if (!line.empty() && !cut) {
            const bool shows = !password.empty() && line.contains(password);
            lines.push_back(shows ? "(line hidden, because it contains the password)" : printable(line));
        }
    }
    return lines;
}

// A connection from a process that needs a password for a server login. It carries one request and one answer.
class PasswordClient {
  public:
    using Callback = std::function<void(PasswordClient &, const PasswordRequest &)>;
    PasswordClient(EventLoop &loop, UniqueFd fd, Callback on_request)
        : fd_(std::move(fd)), on_request_(std::move(on_request)) {
        event_.arm<&PasswordClient::on_io>(loop, fd_.get(), EV_READ, this);
    }
    bool closed() const { return !fd_; }
    void answer(const SecretText &packet) {
        const std::string_view text = packet.view();
        // Fails only if the client has gone.
        (void)send(fd_.get(), text.data(), text.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        disconnect();
    }

  private:
    void on_io(short) {
        std::array<char, kMaxRequestBytes> packet;
        const ssize_t n = recv(fd_.get(), packet.data(), packet.size(), MSG_DONTWAIT);
        const auto request =
            n > 0 && !has_request_ ? PasswordRequest::parse({packet.data(), static_cast<size_t>(n)}) : std::nullopt;
        if (!request) {
            disconnect();
            return;
        }
        has_request_ = true;
        on_request_(*this, *request);
    }
    void disconnect() {
        event_.disarm();
        fd_.reset();
    }

    UniqueFd fd_;
    Callback on_request_;
    bool has_request_ = false;
    IoEvent event_;
};

// The cached password of one login, and the clients that wait for it.
struct CacheEntry {
    ShellCommand command;
    std::string login; // user and server, for the log
    IssuedPassword password;
    std::chrono::nanoseconds printed{0};
    std::string problem; // error of the last run; empty = none
    std::chrono::nanoseconds failed{0};
    bool renews = false; // the command should run again before the password expires
    std::unique_ptr<PasswordRun> run;
    std::vector<PasswordClient *> clients;
};

// The password process.
class PasswordServer {
  public:
    PasswordServer(const Config &config, int listener, int dismissal)
        : config_(config), listener_(listener), last_number_(random_u32()) {
        listener_event_.arm<&PasswordServer::on_connection>(loop_, listener_, EV_READ, this);
        dismissal_.arm<&PasswordServer::on_dismissal>(loop_, dismissal, EV_READ, this);
    }

    int run() {
        HeartbeatTimer heart(loop_);
        while (!dismissed_ && loop_.turn()) {
            ended_.clear();
            remove_finished();
            start_waiting();
        }
        return 0;
    }

  private:
    void on_dismissal(short) { dismissed_ = true; }

    void on_connection(short) {
        bool refused = false;
        if (UniqueFd fd = accept_private_socket(listener_, refused)) {
            clients_.push_back(std::make_unique<PasswordClient>(loop_, std::move(fd),
                                                                std::bind_front(&PasswordServer::on_request, this)));
        } else if (refused) {
            log_at(LogLevel::warning, "refused a password request from another operating system account");
        }
    }

    void on_request(PasswordClient &client, const PasswordRequest &request) {
        ShellCommand command = password_command_for(config_.password_command, request);
        CacheEntry &entry = cache_[command.environment];
        entry.command = std::move(command);
        entry.login = fmt::format("user \"{}\" at {}:{}", request.user, request.host, request.port);
        const auto now = monotonic_now();
        const auto age = now - entry.printed;
        const bool refused = request.refused == entry.password.number && age >= kPause;
        if (entry.password.number != 0 && age < config_.password_command_lifetime && !refused) {
            client.answer(entry.password.text());
            // Renew the password early, so that no login has to wait when it expires.
            entry.renews = entry.renews || age >= config_.password_command_lifetime * 3 / 4;
        } else if (!entry.problem.empty() && now - entry.failed < kPause) {
            client.answer(password_error_packet(entry.problem));
        } else {
            entry.clients.push_back(&client);
        }
    }

    void start_waiting() {
        for (auto &[names, entry] : cache_) {
            const bool wanted = !entry.clients.empty() || entry.renews;
            if (wanted && entry.run == nullptr && running_ < kMaxRuns) {
                start(entry);
            }
        }
    }

    void start(CacheEntry &entry) {
        entry.renews = false;
        entry.run = std::make_unique<PasswordRun>(
            loop_, [this, &entry](Result<SecretText> password) { on_run_ended(entry, std::move(password)); });
        running_++;
        const auto limit = config_.connect_timeout > 0ms ? config_.connect_timeout : kDefaultTimeout;
        if (const Status started = entry.run->start(entry.command, limit); !started) {
            on_run_ended(entry, started.error());
        }
    }

    void on_run_ended(CacheEntry &entry, Result<SecretText> password) {
        for (const std::string &line : entry.run->error_lines(password ? password->view() : std::string_view())) {
            log_at(LogLevel::warning, "password_command for {} wrote to standard error: {}", entry.login, line);
        }
        if (password) {
            entry.password = {.password = std::move(*password), .number = ++last_number_};
            entry.printed = monotonic_now();
            entry.problem.clear();
            log_at(LogLevel::debug, "password_command printed a password for {}", entry.login);
        } else {
            entry.problem = password.error().message;
            entry.failed = monotonic_now();
            log_at(LogLevel::error, "password_command for {} {}", entry.login, entry.problem);
        }
        for (PasswordClient *client : std::exchange(entry.clients, {})) {
            client->answer(password ? entry.password.text() : password_error_packet(entry.problem));
        }
        ended_.push_back(std::move(entry.run));
        running_--;
    }

    void remove_finished() {
        for (auto &[names, entry] : cache_) {
            std::erase_if(entry.clients, [](const PasswordClient *client) { return client->closed(); });
        }
        std::erase_if(clients_, [](const auto &client) { return client->closed(); });
        const auto now = monotonic_now();
        std::erase_if(cache_, [&](const auto &each) {
            const CacheEntry &entry = each.second;
            return entry.run == nullptr && entry.clients.empty() && now - entry.failed >= kPause &&
                   now - entry.printed >= config_.password_command_lifetime;
        });
    }

    const Config &config_;
    int listener_;
    uint64_t last_number_; // starts at random, to differ from the password numbers of an earlier process
    EventLoop loop_{{.forks = true}};
    std::map<std::vector<std::pair<std::string, std::string>>, CacheEntry> cache_;
    std::vector<std::unique_ptr<PasswordClient>> clients_;
    std::vector<std::unique_ptr<PasswordRun>> ended_;
    size_t running_ = 0;
    bool dismissed_ = false;
    IoEvent listener_event_, dismissal_;
};

} // namespace

void PasswordService::serve(const Config &config) {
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

void PasswordService::start() {
    if (config_.password_command.empty() || process_.running()) {
        return;
    }
    if (!listener_) {
        const std::string path = password_socket(config_.work_dir);
        auto listener = listen_private_socket(path, kRequestBacklog);
        if (!listener) {
            log_at(LogLevel::error, "cannot run password_command: {}", listener.error().message);
            return;
        }
        listener_ = std::move(*listener);
        socket_file_.emplace(path);
    }
    const auto body = [this](int dismissal) {
        drop_network_capabilities();
        return PasswordServer(config_, listener_.get(), dismissal).run();
    };
    if (const Status started = process_.start("passwords", body, {listener_.get()}); !started) {
        log_at(LogLevel::error, "cannot run password_command: {}", started.error().message);
        restart_timer_.arm<&PasswordService::start>(loop_, kRestartDelay, this);
    }
}

bool PasswordService::reap(pid_t pid) {
    const bool expected = process_.dismissed();
    if (!process_.reap(pid)) {
        return false;
    }
    if (expected) {
        start();
    } else {
        log_at(LogLevel::error, "the process that runs password_command exited unexpectedly");
        restart_timer_.arm<&PasswordService::start>(loop_, kRestartDelay, this);
    }
    return true;
}

} // namespace pgbalancer
