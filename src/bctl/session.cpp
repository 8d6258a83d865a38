#include "bctl/session.h"

#include "common/clock.h"
#include "common/password_prompt.h"
#include "common/text_table.h"
#include "common/version.h"
#include "config.h"

#include <algorithm>
#include <clocale>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <string_view>
#include <thread>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

constexpr const char *kDefaultUrl = "http://127.0.0.1:8080";
constexpr std::chrono::seconds kDefaultWait{3600};
constexpr std::chrono::milliseconds kLongestInterval{1000};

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
        command += value.empty() ? "" : option + terminal_safe(value);
    };
    add(" --url=", settings.url == kDefaultUrl ? "" : settings.url);
    add(" --cacert=", settings.ca_file);
    add(" --cert=", settings.certificate_file);
    add(" --key=", settings.key_file);
    return command + (settings.insecure ? " --insecure" : "") + " login admin";
}

// Shows progress on standard error: one changing line on a terminal, otherwise one line for each phase, and for each
// per cent of a copy.
class Progress {
  public:
    ~Progress() { fputs(terminal_ && !last_.empty() ? "\r\x1b[K" : "", stderr); }

    void show(int64_t percent, const std::string &phase) {
        percent = std::min<int64_t>(percent, 100);
        const bool copies = percent >= 0 && phase.starts_with("copied ");
        std::string line = percent >= 0 && (terminal_ || copies) ? fmt::format("{} % {}", percent, phase) : phase;
        if (copies) {
            line = fmt::format("[{:-<20}] {}", std::string(static_cast<size_t>(percent / 5), '#'), line);
        }
        const std::string step = copies && !terminal_ ? std::to_string(percent) : line;
        if (step != last_ && (terminal_ || !line.empty())) {
            fprintf(stderr, terminal_ ? "\r%s\x1b[K" : "%s\n", line.c_str());
            last_ = step;
        }
    }

  private:
    bool terminal_ = isatty(STDERR_FILENO) != 0;
    std::string last_;
};

// Gets `path` until its "status" differs from `status`, and returns that response. Passes the responses before it to
// `show`. `what` names the awaited work in the message about an expired `wait`.
CommandResult<Json> poll_while(std::string_view status, ApiClient &api, const std::string &path,
                               std::chrono::seconds wait, std::string_view what,
                               const std::function<void(Progress &, const Json &)> &show) {
    Progress progress;
    PollTimer timer(wait);
    do {
        auto response = api.get(path);
        if (!response || response->member("status").string() != status) {
            return response;
        }
        show(progress, *response);
    } while (timer.sleep());
    return Failure{ExitCode::no_answer, fmt::format("{} is still running; the --wait time has expired", what)};
}

} // namespace

Session::Session(const Settings &settings, Format format) : api_(settings), format_(format), colour_(wants_colour()) {
    if (format_ == Format::automatic) {
        format_ = isatty(STDOUT_FILENO) != 0 ? Format::table : Format::plain;
    }
}

OutputStyle Session::style() const {
    return {.audience = format_ == Format::table ? Audience::person : Audience::program,
            .colour = colour_ && format_ == Format::table,
            .width = terminal_width()};
}

ExitCode Session::show_rows(const CommandResult<Json> &response, const char *member, std::span<const Field> fields) {
    if (!response) {
        return fail(response.error());
    }
    // Validate the rows even for JSON output, so that an unexpected response is never printed.
    const auto text = rows_text(response->member(member), fields, style());
    return text && prints_json() ? print(response->dump(JsonStyle::indented) + "\n") : print(text);
}

ExitCode Session::show_record(const CommandResult<Json> &response, std::span<const Field> fields) {
    if (!response) {
        return fail(response.error());
    }
    const auto text = record_text(*response, fields, style());
    return text && prints_json() ? print(response->dump(JsonStyle::indented) + "\n") : print(text);
}

ExitCode Session::show_outcome(const CommandResult<Json> &response, const char *member) {
    if (!response) {
        return fail(response.error());
    }
    const auto text = response->member(member).string();
    if (!text) {
        return fail(unexpected_response(fmt::format("no {}", member)));
    }
    if (const auto warning = response->member("warning").string()) {
        fprintf(stderr, "warning: %s\n", terminal_safe(*warning).c_str());
    }
    return print((prints_json() ? response->dump(JsonStyle::indented) : terminal_safe(*text)) + "\n");
}

ExitCode Session::print(const std::string &text) {
    if (fwrite(text.data(), 1, text.size(), stdout) != text.size() || fflush(stdout) != 0) {
        return fail({ExitCode::failed, "could not write to standard output"});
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

ExitCode run_command(const CommandLine &line) {
    if (line.version || line.help) {
        const bool is_short = line.arguments.empty() && !line.full_help && isatty(STDOUT_FILENO) != 0;
        const std::string help = is_short ? short_help_text(line.tool) : help_text(line.arguments, line.tool);
        const size_t indent = line.arguments.empty() && !is_short ? 34 : 6; // where the explanations begin
        const std::string version = fmt::format("bctl " PGBALANCER_VERSION "\nCommit: {}\n", build_commit());
        fputs((line.version ? version : folded(help, terminal_width(), indent)).c_str(), stdout);
        return ExitCode::done;
    }
    const auto settings = load_settings(line);
    if (!settings) {
        fprintf(stderr, "bctl: %s\n", settings.error().message.c_str());
        return line.command->name == "report" ? write_report(settings.error(), line) : settings.error().code;
    }
    setlocale(LC_CTYPE, ""); // wcwidth() needs the locale to measure characters
    Session session(*settings, line.format);
    return line.command->run(session, line);
}

static bool has_terminal() { return isatty(STDIN_FILENO) != 0 && isatty(STDERR_FILENO) != 0; }

// A script consents by --force too, and by the two commands whose purpose is to give up another history.
bool asks_first(const CommandLine &line) {
    const bool implies_loss = line.force || line.command->name == "recover" || line.command->name == "take-over";
    return !line.yes && (has_terminal() || !implies_loss);
}

bool accepts_loss(std::string_view loss) {
    if (!has_terminal()) {
        fmt::print(stderr, "warning: {}\nTo accept that, add --yes.\n", loss);
        return false;
    }
    return confirm(fmt::format("warning: {}\n", loss));
}

PollTimer::PollTimer(std::chrono::seconds limit) : end_(monotonic_now() + limit) {}

bool PollTimer::sleep() {
    const std::chrono::nanoseconds left = end_ - monotonic_now();
    if (left.count() <= 0) {
        return false;
    }
    std::this_thread::sleep_for(std::min<std::chrono::nanoseconds>(left, interval_));
    interval_ = std::min(interval_ * 3 / 2, kLongestInterval);
    return true;
}

CommandResult<Json> await_operation(Session &session, const CommandLine &line, const Json &started) {
    const auto wait = line.wait.value_or(kDefaultWait);
    const auto id = started.member("operation_id").integer();
    if (!id) {
        return unexpected_response("no operation_id");
    }
    const auto show = [](Progress &progress, const Json &operation) {
        progress.show(operation.member("percent").integer().value_or(-1),
                      terminal_safe(operation.member("phase").string().value_or("")));
    };
    auto operation = poll_while("running", session.api(), fmt::format("operations/{}", *id), wait,
                                fmt::format("operation {}", *id), show);
    const auto status = operation ? operation->member("status").string() : std::nullopt;
    if (!operation || status == "succeeded") {
        return operation;
    }
    const std::string_view message = operation->member("message").string().value_or("the operation failed");
    return status ? Failure{ExitCode::failed, terminal_safe(message)} : unexpected_response("no status");
}

ExitCode follow_operation(Session &session, const CommandLine &line, const CommandResult<Json> &started) {
    const auto wait = line.wait.value_or(kDefaultWait);
    if (!started || wait.count() == 0 || started->member("schedule_id").integer()) {
        return session.show_outcome(started);
    }
    return session.show_outcome(await_operation(session, line, *started));
}

ExitCode follow_drain(Session &session, const CommandLine &line, const CommandResult<Json> &started,
                      const std::string &node) {
    const auto wait = line.wait.value_or(kDefaultWait);
    if (!started || wait.count() == 0) {
        return session.show_outcome(started);
    }
    const auto show = [](Progress &progress, const Json &draining) {
        const auto active = draining.at("connections.active").integer();
        progress.show(-1, active ? fmt::format("draining: {} connections in use", *active) : "draining");
    };
    const auto response = poll_while("draining", session.api(), "nodes/" + node, wait, "draining", show);
    if (!response) {
        return session.fail(response.error());
    }
    const auto status = response->member("status").string();
    if (status == "detached") {
        const std::string message = terminal_safe(started->member("message").string().value_or(""));
        const size_t warning = std::min(message.find("; warning: "), message.size());
        return session.print(fmt::format("node {} is detached{}\n", node, message.substr(warning)));
    }
    const std::string state = terminal_safe(status.value_or("in an unknown state"));
    return session.fail({ExitCode::conflict, fmt::format("node {} is {}: the drain was interrupted", node, state)});
}

} // namespace pgbalancer::bctl
