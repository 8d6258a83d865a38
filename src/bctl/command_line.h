// command_line.h: the reason why a command failed, and the exit code that reports it to scripts. The codes are a stable
// interface, listed in doc/bctl.1.
#pragma once

#include "common/result.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer::bctl {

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
};

inline Failure usage_failure(const std::string &message) { return {.code = ExitCode::usage, .message = message}; }

template <class T> using Attempt = Result<T, Failure>;

// PART
// parses bctl's command line. No side effects, no output.
//
// The first words choose an entry of the command table. The entry says which arguments and options the command takes.

enum class Format : uint8_t { automatic, table, json, plain };

// Options that only some commands take, as bits.
enum CommandOption : uint32_t {
    kForce = 1,
    kWait = 2,
    kSeconds = 4,
    kMode = 8,
    kFollow = 16,
    kRole = 32,
    kReset = 64,
    kNode = 128,
    kAt = 256,
    kIfPending = 512,
    kIfRole = 1024,
    kIfOlderThan = 2048,
};

struct CommandLine;
class Session;

struct Command {
    std::string_view group; // such as "nodes"; empty for a one-word command
    std::string_view name;
    const char *arguments; // for the help text
    size_t min_arguments;
    size_t max_arguments;
    uint32_t options; // bit mask of the CommandOptions that the command accepts
    const char *about;
    ExitCode (*run)(Session &, const CommandLine &);
};

struct CommandLine {
    const Command *command = nullptr; // null if `help` (with `arguments` as its topic) or `version` is set
    bool help = false;
    bool version = false;
    std::vector<std::string> arguments;

    Format format = Format::automatic;
    std::optional<std::string> host, url, ca_file, certificate_file, key_file;
    std::optional<uint16_t> port;
    bool insecure = false;

    bool force = false, follow = false, reset = false, if_pending = false;
    std::optional<std::chrono::seconds> wait, seconds;
    std::optional<uint32_t> node;
    std::optional<std::string> at, if_role, if_older_than;
    std::string mode = "smart", role = "viewer";
};

// `arguments` begins with the program's name, as argv does. A group alone means its first command.
Attempt<CommandLine> parse_command_line(std::span<const char *const> arguments, std::span<const Command> commands);

// Returns the help for all commands and options, or only for `topic`, such as "nodes" or "nodes promote".
std::string help_text(std::span<const Command> commands, std::span<const std::string> topic = {});

} // namespace pgbalancer::bctl
