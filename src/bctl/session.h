// session.h: one run of bctl: its API client, its output, and its waiting for long operations. Blocks.
//
// Standard output gets only the requested data, so that it can be piped; messages go to standard error. A response is
// printed completely or, if it has an unexpected form, not at all.
#pragma once

#include "bctl/api_client.h"
#include "bctl/command_line.h"
#include "bctl/output.h"

#include <chrono>
#include <cstdint>
#include <span>
#include <string>

namespace pgbalancer::bctl {

class Session {
  public:
    Session(const Settings &settings, Format format);

    ApiClient &api() { return api_; }
    bool prints_json() const { return format_ == Format::json; }
    OutputStyle style() const;

    // Prints the array `member` of a response, one line per element. With the format json, prints the whole response.
    ExitCode show_rows(const CommandResult<Json> &response, const char *member, std::span<const Field> fields);
    ExitCode show_record(const CommandResult<Json> &response, std::span<const Field> fields);
    // Prints the text `member` of the response to a change.
    ExitCode show_outcome(const CommandResult<Json> &response, const char *member = "message");

    ExitCode print(const std::string &text);
    ExitCode print(const CommandResult<std::string> &text) { return text ? print(*text) : fail(text.error()); }
    ExitCode fail(const Failure &failure);

  private:
    ApiClient api_;
    Format format_;
    bool colour_;
};

// Prints the help or the version, or loads the settings and runs the command.
ExitCode run_command(const CommandLine &line);

// Returns true if the command line lacks the consent to give up commits or other data.
bool asks_first(const CommandLine &line);
// Shows what would be lost, and returns true if a person at a terminal agrees.
bool accepts_loss(std::string_view loss);

// Paces polling. The interval starts short, because a switchover takes a fraction of a second, and then grows.
class PollTimer {
  public:
    explicit PollTimer(std::chrono::seconds limit);

    // Sleeps until the next poll. Returns false if the time limit has passed.
    [[nodiscard]] bool sleep();

  private:
    std::chrono::nanoseconds end_;
    std::chrono::milliseconds interval_{50};
};

// Waits for the operation in the response `started`, at most for --wait, and returns it if it has succeeded.
CommandResult<Json> await_operation(Session &session, const CommandLine &line, const Json &started);

// Waits for the operation in the response `started`, at most for --wait, and prints its outcome. With --wait=0, or if
// the operation was only scheduled, prints the message of `started` at once.
ExitCode follow_operation(Session &session, const CommandLine &line, const CommandResult<Json> &started);

// Waits until `node` is no longer draining, and meanwhile shows how many of its connections are in use.
ExitCode follow_drain(Session &session, const CommandLine &line, const CommandResult<Json> &started,
                      const std::string &node);

ExitCode show_why(Session &session, const CommandLine &line);    // in why_command.cpp
ExitCode restart_all(Session &session, const CommandLine &line); // in rolling_restart.cpp

// In report_command.cpp. `api` is a failure if the settings could not be loaded; the report is still written.
ExitCode write_report(const CommandResult<ApiClient *> &api, const CommandLine &line);

// In parameter_commands.cpp.
ExitCode show_server_parameters(Session &session, const CommandLine &line);
ExitCode set_server_parameters(Session &session, const CommandLine &line);

// In top_command.cpp.
ExitCode show_top(Session &session, const CommandLine &line);
ExitCode show_advice(Session &session, const CommandLine &line);

} // namespace pgbalancer::bctl
