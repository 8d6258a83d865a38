#include "main/process/password_run.h"

#include "common/system_error.h"
#include "common/words.h"
#include "main/process/subprocess.h"
#include "pgclient/asked_password.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <fcntl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// PostgreSQL's limit (PG_MAX_AUTH_TOKEN_LENGTH), minus room for the rest of a packet.
constexpr size_t kLongestPassword = 65000;
constexpr size_t kMostSaid = 16384;

// Appends all available input to `text`, up to `most` bytes in total. Returns false at end of file or on an error.
bool read_into(const UniqueFd &fd, SecretText &text, size_t most) {
    std::array<char, 4096> buffer;
    for (;;) {
        const ssize_t n = read(fd.get(), buffer.data(), buffer.size());
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            wipe(buffer.data(), buffer.size());
            return n < 0 && errno == EAGAIN;
        }
        const size_t room = most - std::min(most, text.view().size());
        text.append({buffer.data(), std::min(static_cast<size_t>(n), room)});
    }
}

Error run_failed(std::string how) { return {.message = std::move(how)}; }

} // namespace

PasswordCommand password_command_for(std::string_view command, const PasswordQuestion &question) {
    const Placeholder placeholders[] = {{"%u", "PGBALANCER_USER", question.user},
                                        {"%h", "PGBALANCER_HOST", question.host},
                                        {"%p", "PGBALANCER_PORT", std::to_string(question.port)},
                                        {"%d", "PGBALANCER_DATABASE", question.database}};
    return {with_values(command, placeholders)};
}

Result<SecretText> printed_password(std::string_view output) {
    if (output.size() > kLongestPassword) {
        return run_failed("printed more than " + std::to_string(kLongestPassword) + " bytes");
    }
    output.remove_suffix(output.ends_with('\n') ? 1 : 0);
    output.remove_suffix(output.ends_with('\r') ? 1 : 0);
    if (output.empty()) {
        return run_failed("printed nothing");
    }
    if (output.find_first_of(std::string_view("\n\r\0", 3)) != std::string_view::npos) {
        return run_failed("printed more than one line");
    }
    return SecretText(output);
}

PasswordRun::~PasswordRun() {
    if (pid_ != 0) {
        kill(-pid_, SIGKILL);
        kill(pid_, SIGKILL); // the child may not have created its process group yet
        waitpid(pid_, nullptr, 0);
    }
}

Status PasswordRun::start(const PasswordCommand &command, std::chrono::milliseconds limit) {
    int output[2];
    int errors[2];
    if (pipe2(output, O_CLOEXEC) != 0) {
        return system_error("could not be run");
    }
    output_.reset(output[0]);
    const UniqueFd its_output(output[1]);
    if (pipe2(errors, O_CLOEXEC) != 0) {
        return system_error("could not be run");
    }
    errors_.reset(errors[0]);
    const UniqueFd its_errors(errors[1]);
    const pid_t pid = fork();
    if (pid == 0) {
        if (const std::string outside = outside_socket(); !outside.empty()) {
            stand_in_for_command(outside, command.text, command.environment, its_output.get(), its_errors.get());
        }
        become_command(command.text, command.environment, its_output.get(), its_errors.get());
    }
    if (pid < 0) {
        return system_error("could not be run");
    }
    pid_ = pid;
    process_.reset(static_cast<int>(syscall(SYS_pidfd_open, pid, 0)));
    if (!process_) {
        return system_error("could not be monitored");
    }
    fcntl(output_.get(), F_SETFL, O_NONBLOCK);
    fcntl(errors_.get(), F_SETFL, O_NONBLOCK);
    on_output_.arm<&PasswordRun::on_output>(loop_, output_.get(), EV_READ, this);
    on_errors_.arm<&PasswordRun::on_errors>(loop_, errors_.get(), EV_READ, this);
    // Wait for the process to exit, not for the end of its output, which its children may keep open.
    on_end_.arm<&PasswordRun::on_end>(loop_, process_.get(), EV_READ, this);
    limit_.arm<&PasswordRun::on_limit>(loop_, limit, this);
    return Ok{};
}

void PasswordRun::on_output(short) {
    if (!read_into(output_, printed_, kLongestPassword + 1)) {
        on_output_.disarm();
    }
}

void PasswordRun::on_errors(short) {
    if (!read_into(errors_, said_, kMostSaid)) {
        on_errors_.disarm();
    }
}

void PasswordRun::on_end(short) {
    int status = 0;
    if (waitpid(pid_, &status, WNOHANG) == 0) {
        return;
    }
    pid_ = 0;
    read_into(output_, printed_, kLongestPassword + 1);
    read_into(errors_, said_, kMostSaid);
    on_output_.disarm();
    on_errors_.disarm();
    on_end_.disarm();
    limit_.disarm();
    std::string end = end_of_command(status);
    owner_.on_run_ended(*this, end.empty() ? printed_password(printed_.view()) : run_failed(std::move(end)));
}

void PasswordRun::on_limit() {
    on_output_.disarm();
    on_errors_.disarm();
    on_end_.disarm();
    owner_.on_run_ended(*this, run_failed("did not finish in time"));
}

std::vector<std::string> PasswordRun::complaints(std::string_view password) const {
    std::vector<std::string> lines;
    std::string_view rest = said_.view();
    while (!rest.empty()) {
        const size_t end = std::min(rest.find('\n'), rest.size());
        const std::string_view line = trimmed(rest.substr(0, end));
        // Drop a last line that was truncated: it may hold part of a secret, which the search below would miss.
        const bool cut = end == rest.size() && said_.view().size() == kMostSaid;
        if (!line.empty() && !cut) {
            const bool shows = !password.empty() && line.find(password) != std::string_view::npos;
            lines.push_back(shows ? "(line hidden, because it contains the password)" : printable(line));
        }
        rest.remove_prefix(std::min(end + 1, rest.size()));
    }
    return lines;
}

} // namespace pgbalancer
