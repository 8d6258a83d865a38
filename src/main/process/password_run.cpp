#include "main/process/password_run.h"

#include "common/descriptors.h"
#include "common/system_error.h"
#include "common/words.h"
#include "pgclient/asked_password.h"

#include <algorithm>
#include <fcntl.h>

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
        const size_t end = std::min(rest.find('\n'), rest.size());
        const std::string_view line = trimmed(rest.substr(0, end));
        // Drop a last line that was truncated: it may hold part of a secret, which the search below would miss.
        const bool cut = end == rest.size() && error_text_.view().size() == kMaxErrorBytes;
        if (!line.empty() && !cut) {
            const bool shows = !password.empty() && line.find(password) != std::string_view::npos;
            lines.push_back(shows ? "(line hidden, because it contains the password)" : printable(line));
        }
        rest.remove_prefix(std::min(end + 1, rest.size()));
    }
    return lines;
}

} // namespace pgbalancer
