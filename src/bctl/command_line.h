// command_line.h: the arguments of bctl and of `pgbalancer ctl`, and bctl's exit codes. No side effects, no output.
//
// The first words choose a row of the command table. The row says which arguments and options the command takes.
#pragma once

#include "common/result.h"
#include "ipc/control_channel.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer::bctl {

// The codes are a stable interface for scripts, listed in doc/bctl.1.
enum class ExitCode : uint8_t {
    done = 0,
    failed = 1,         // pgbalancer could not do it, or an operation has failed
    usage = 2,          // a wrong command line or bctl configuration, or a value that pgbalancer refuses
    no_answer = 3,      // no connection, a timeout, or a failed TLS verification
    not_allowed = 4,    // credentials are missing or insufficient
    not_found = 5,      // no such node, parameter, key
    conflict = 6,       // not possible in the present state
    not_understood = 7, // the response is not from pgbalancer, or not from a compatible one
    degraded = 8,       // bctl health: pgbalancer serves clients, but has a problem
    down = 9,           // bctl health: pgbalancer cannot serve clients
};

struct Failure {
    ExitCode code;
    std::string message; // human-readable
    bool needs_login = false;
    bool loses_commits = false; // the request was refused only because it would give up commits
};

template <class... Args> Failure usage_failure(fmt::format_string<Args...> format, Args &&...args) {
    return {ExitCode::usage, fmt::format(format, std::forward<Args>(args)...)};
}
inline Failure unexpected_response(std::string_view what) {
    return {ExitCode::not_understood, fmt::format("unexpected response from the REST API: {}", what)};
}

template <class T> using CommandResult = Result<T, Failure>;

enum class Format : uint8_t { automatic, table, json, plain };

enum class Tool : uint8_t { bctl, ctl };

struct CommandLine;
class Session;

// Calls the API, prints the result, and returns the exit code.
using Handler = std::function<ExitCode(Session &, const CommandLine &)>;

struct Command {
    std::string_view group; // such as "nodes"; empty for a one-word command
    std::string_view name;
    const char *arguments; // for the help text
    size_t min_arguments;
    size_t max_arguments;
    const char *options; // the names of the command options that the command accepts
    const char *about;
    struct {
        std::string_view heading; // the same for neighbours in the table
        std::string_view example; // what follows the command's name
        const char *data;         // says whether the command overwrites or loses data
    } help;
    Handler run;
    // What `pgbalancer ctl` sends to the supervisor instead, if the command is spelled as one word.
    std::optional<RequestKind> request = {};
};

// Returns the command table of commands.cpp, in the order of the help text.
std::span<const Command> all_commands();

struct CommandLine {
    const Command *command = nullptr; // null if `help` (with `arguments` as its topic) or `version` is set
    Tool tool = Tool::bctl;
    bool is_one_word = false; // the command was spelled as "nodes" or "attach", not as "nodes list" or "nodes attach"
    bool help = false;
    bool full_help = false; // the command `help` was given, which lists everything even at a terminal
    bool version = false;
    std::vector<std::string> arguments;

    Format format = Format::automatic;
    std::optional<std::string> config_file, host, url, ca_file, certificate_file, key_file;
    std::optional<uint16_t> port;
    bool insecure = false;

    bool force = false, follow = false, reset = false, if_pending = false, terminate = false, yes = false;
    bool renew = false, check = false;
    bool all = false; // stands for the command's node number
    std::optional<std::chrono::seconds> wait, seconds, drain;
    std::optional<uint32_t> node;
    std::optional<std::string> at, if_role, if_older_than;
    std::optional<std::string> state, user, database, application, sort, limit; // the REST API checks these
    std::string mode = "smart", role = "viewer";
};

// `arguments` begins with the program's name, as argv does. A group alone means its first command.
CommandResult<CommandLine> parse_command_line(std::span<const char *const> arguments, Tool tool = Tool::bctl);

// Returns the command that `words` name or probably mean, such as "pool list" for "pools", or "". Needs a word.
std::string nearest_command(std::span<const std::string> words);

// A parameter with its new value, or without one if it returns to the value in the configuration file.
struct NamedValue {
    std::string name;
    std::optional<std::string> value;
};
// Parses the arguments of `set` (NAME=VALUE...) or `reset` (NAME...).
CommandResult<std::vector<NamedValue>> parse_named_values(const CommandLine &line);

// Returns the help for all commands and options, or only for `topic`, such as "nodes" or "nodes promote".
std::string help_text(std::span<const std::string> topic = {}, Tool tool = Tool::bctl);
// Returns the help that fits a screen of 80 by 24 characters.
std::string short_help_text(Tool tool);

} // namespace pgbalancer::bctl
