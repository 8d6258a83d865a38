#include "bctl/session.h"

#include "bctl/printable.h"
#include "common/clock.h"

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <ctime>
#include <string_view>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

constexpr const char *kUsualUrl = "http://127.0.0.1:8080";

// https://no-color.org
bool wants_colour() {
    const char *no_colour = getenv("NO_COLOR");
    const char *terminal = getenv("TERM");
    return isatty(STDOUT_FILENO) != 0 && (no_colour == nullptr || no_colour[0] == '\0') && terminal != nullptr &&
           std::string_view(terminal) != "dumb";
}

// Returns the command that logs in with the same connection options. `pgbalancer init` creates the user `admin`.
std::string login_command(const Settings &settings) {
    std::string command = "bctl";
    const auto add = [&](const char *option, const std::string &value) {
        command += value.empty() ? "" : option + printable(value);
    };
    add(" --url=", settings.url == kUsualUrl ? "" : settings.url);
    add(" --cacert=", settings.ca_file);
    add(" --cert=", settings.certificate_file);
    add(" --key=", settings.key_file);
    return command + (settings.insecure ? " --insecure" : "") + " login admin";
}

} // namespace

Session::Session(const Settings &settings, Format format) : api_(settings), format_(format), colour_(wants_colour()) {
    if (format_ == Format::automatic) {
        format_ = isatty(STDOUT_FILENO) != 0 ? Format::table : Format::plain;
    }
}

Look Session::look() const {
    return {.reader = format_ == Format::table ? Reader::person : Reader::program,
            .colour = colour_ && format_ == Format::table};
}

ExitCode Session::show_rows(const Attempt<Json> &answer, const char *member, std::span<const Field> fields) {
    if (!answer) {
        return fail(answer.error());
    }
    // Validate the rows even for JSON output, so that an unexpected response is never printed.
    const auto text = rows_text(answer->member(member), fields, look());
    return text && prints_json() ? print(answer->dump(JsonStyle::indented) + "\n") : print(text);
}

ExitCode Session::show_record(const Attempt<Json> &answer, std::span<const Field> fields) {
    if (!answer) {
        return fail(answer.error());
    }
    const auto text = record_text(*answer, fields, look());
    return text && prints_json() ? print(answer->dump(JsonStyle::indented) + "\n") : print(text);
}

ExitCode Session::show_outcome(const Attempt<Json> &answer) {
    if (!answer) {
        return fail(answer.error());
    }
    const auto message = answer->member("message").string();
    if (!message) {
        return fail({.code = ExitCode::not_understood, .message = "unexpected response from the REST API: no message"});
    }
    return print((prints_json() ? answer->dump(JsonStyle::indented) : printable(*message)) + "\n");
}

ExitCode Session::print(const std::string &text) {
    if (fwrite(text.data(), 1, text.size(), stdout) != text.size() || fflush(stdout) != 0) {
        return fail({.code = ExitCode::failed, .message = "could not write to standard output"});
    }
    return ExitCode::done;
}

ExitCode Session::fail(const Failure &failure) {
    fprintf(stderr, "bctl: %s\n", failure.message.c_str());
    if (failure.needs_login) {
        fprintf(stderr, "Log in first: %s\n", login_command(api_.settings()).c_str());
    }
    return failure.code;
}

namespace {

constexpr std::chrono::seconds kDefaultWait{3600};
constexpr std::chrono::milliseconds kLongestInterval{1000};

Failure unexpected(const char *what) {
    return {.code = ExitCode::not_understood, .message = std::string("unexpected response from the REST API: ") + what};
}

Failure still_running(const std::string &what) {
    return {.code = ExitCode::no_answer, .message = what + " is still running; the --wait time has expired"};
}

} // namespace

Progress::Progress() : terminal_(isatty(STDERR_FILENO) != 0) {}

void Progress::show(int64_t percent, const std::string &phase) {
    const std::string line = (percent < 0 ? "" : std::to_string(std::min<int64_t>(percent, 100)) + " % ") + phase;
    if (terminal_) {
        if (line != last_) {
            fprintf(stderr, "\r%s\x1b[K", line.c_str());
            last_ = line;
        }
    } else if (phase != last_ && !phase.empty()) {
        fprintf(stderr, "%s\n", phase.c_str());
        last_ = phase;
    }
}

void Progress::clear() {
    if (terminal_ && !last_.empty()) {
        fputs("\r\x1b[K", stderr);
    }
    last_.clear();
}

Patience::Patience(std::chrono::seconds most) : end_(monotonic_now() + most) {}

bool Patience::pause() {
    const std::chrono::nanoseconds left = end_ - monotonic_now();
    if (left.count() <= 0) {
        return false;
    }
    const std::chrono::nanoseconds sleep = std::min<std::chrono::nanoseconds>(left, interval_);
    const timespec time{.tv_sec = sleep.count() / 1000000000, .tv_nsec = sleep.count() % 1000000000};
    nanosleep(&time, nullptr);
    interval_ = std::min(interval_ * 3 / 2, kLongestInterval);
    return true;
}

ExitCode follow_operation(Session &session, const CommandLine &line, const Attempt<Json> &begun) {
    const auto wait = line.wait.value_or(kDefaultWait);
    if (!begun || wait.count() == 0 || begun->member("schedule_id").integer()) {
        return session.show_outcome(begun);
    }
    const auto id = begun->member("operation_id").integer();
    if (!id) {
        return session.fail(unexpected("no operation_id"));
    }
    Progress progress;
    Patience patience(wait);
    for (;;) {
        const auto operation = session.api().get("operations/" + std::to_string(*id));
        if (!operation) {
            progress.clear();
            return session.fail(operation.error());
        }
        const Json root = *operation;
        const auto state = root.member("status").string();
        if (!state) {
            progress.clear();
            return session.fail(unexpected("no status"));
        }
        if (state == "succeeded") {
            progress.clear();
            return session.show_outcome(operation);
        }
        if (state != "running") {
            progress.clear();
            const auto message = root.member("message").string();
            return session.fail(
                {.code = ExitCode::failed, .message = printable(message.value_or("the operation failed"))});
        }
        progress.show(root.member("percent").integer().value_or(-1),
                      printable(root.member("phase").string().value_or("")));
        if (!patience.pause()) {
            progress.clear();
            return session.fail(still_running("operation " + std::to_string(*id)));
        }
    }
}

ExitCode follow_drain(Session &session, const CommandLine &line, const Attempt<Json> &begun, const std::string &node) {
    const auto wait = line.wait.value_or(kDefaultWait);
    if (!begun || wait.count() == 0) {
        return session.show_outcome(begun);
    }
    Progress progress;
    Patience patience(wait);
    for (;;) {
        const auto answer = session.api().get("nodes/" + node);
        if (!answer) {
            progress.clear();
            return session.fail(answer.error());
        }
        const auto status = answer->member("status").string();
        if (status != "draining") {
            progress.clear();
            const std::string now = "node " + node + " is " + printable(status.value_or("in an unknown state"));
            return status == "detached"
                       ? session.print(now + "\n")
                       : session.fail({.code = ExitCode::conflict, .message = now + ": the drain was interrupted"});
        }
        const auto active = answer->at("connections.active").integer();
        progress.show(-1, "draining" + (active ? ": " + std::to_string(*active) + " connections in use" : ""));
        if (!patience.pause()) {
            progress.clear();
            return session.fail(still_running("draining"));
        }
    }
}

} // namespace pgbalancer::bctl
