// ctl_command.cpp: `pgbalancer ctl`: parses a request, sends it over the control socket of the running service, and
// prints the answer. The supervisor writes the answers, including the tables (main/nodes/cluster_report.h).
#include "cli/commands.h"
#include "common/clock.h"
#include "common/options.h"
#include "common/text.h"
#include "ipc/control_channel.h"
#include "main/control_socket.h"
#include "main/process/child_policy.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <cstring>
#include <optional>
#include <poll.h>
#include <string_view>
#include <thread>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr const char *kCtlHelp = R"(Requests to the running pgbalancer (N is a node number, as in backend_hostnameN):

  nodes                              show the status of every node
  history                            show recent node events
  operations                         show failovers, switchovers, recoveries and restarts
  forecast                           show what would happen if the primary were lost now
  attach N [--force]                 send queries to the node again. --force also accepts a node that does not answer
                                     yet. If the cluster has no primary, --force accepts a primary with different data
  detach N [--drain SECS] [--force]  stop sending queries to the node. Running transactions have SECS to finish.
                                     --force detaches the node at once, even if it is the primary
  weight N WEIGHT                    set the node's share of the reads, until backend_weightN changes
  promote [N] [--force] [--at TIME]  make the node the primary (default: the most advanced standby).
                                     --force promotes the node even if writes may be lost
  recover N [--force]                make the node a standby of the current primary.
                                     --force recovers even a node that is in use
  restart N [--force] [--at TIME] [--timeout SECS] [--if-pending] [--if-role ROLE] [--if-older-than VERSION]
                                     restart the node's server, which must accept connections again within SECS.
                                     --force restarts the server even if transactions do not end
                                     --if-pending: only if a changed setting needs a restart
                                     --if-role: only if the node has this role (primary or standby)
                                     --if-older-than: only if the server runs an older PostgreSQL version
  schedules                          list the operations scheduled with --at (TIME is like 2026-12-24T03:00:00+01:00)
  unschedule NUMBER                  cancel a scheduled operation
  reconnect [N]                      replace the server connections to the node (default: all nodes) once they are idle
  pause [--wait SECS]                make new transactions wait, and wait for running ones; clients stay connected.
                                     If transactions still run after SECS, the request fails, but the pause continues
  resume                             end the pause
  maintenance [on|off]               show or set maintenance mode, which turns off automatic failover
  set NAME=VALUE ...                 change parameters; these values override the configuration file
  reset NAME ...                     undo "set", so that the configuration file applies again
  reload                             reload the configuration, and wait until it is in effect
  logrotate                          reopen the log files
  stop [smart|fast|immediate]        stop pgbalancer

promote, recover and restart return as soon as the operation has started; "operations" shows the outcome.
With --wait SECS they wait for the outcome, and fail if the operation fails or is still running after SECS.

Exit code: 0 success, 1 refused or failed, 2 invalid request, 3 pgbalancer is not running.
)";

// What follows a request's name, besides options.
enum class Operands : uint8_t { none, node, optional_node, node_and_weight, mode, settings, names, on_off, schedule };

struct RequestSyntax {
    std::string_view name;
    RequestKind kind;
    Operands operands = Operands::none;
    std::string_view options = {}; // the names of the options that the request accepts
};

constexpr RequestSyntax kRequests[] = {
    {"nodes", RequestKind::show_nodes},
    {"history", RequestKind::show_history},
    {"operations", RequestKind::show_operations},
    {"forecast", RequestKind::show_forecast},
    {"attach", RequestKind::attach, Operands::node, "force"},
    {"detach", RequestKind::detach, Operands::node, "force drain"},
    {"weight", RequestKind::set_weight, Operands::node_and_weight},
    {"promote", RequestKind::promote, Operands::optional_node, "force wait at"},
    {"recover", RequestKind::recover, Operands::node, "force wait"},
    {"restart", RequestKind::restart, Operands::node, "force wait at timeout if-pending if-role if-older-than"},
    {"schedules", RequestKind::show_schedules},
    {"unschedule", RequestKind::unschedule, Operands::schedule},
    {"reconnect", RequestKind::reconnect, Operands::optional_node},
    {"pause", RequestKind::pause, Operands::none, "wait"},
    {"resume", RequestKind::resume},
    {"maintenance", RequestKind::show_maintenance, Operands::on_off},
    {"set", RequestKind::configure, Operands::settings},
    {"reset", RequestKind::configure, Operands::names},
    {"reload", RequestKind::reload},
    {"logrotate", RequestKind::reopen_logs},
    {"stop", RequestKind::stop, Operands::mode},
};

// Returns the handler of --drain, --timeout or --wait. The service observes the limit, except that `ctl` itself waits
// for the outcome of an operation.
OptionHandler store_ctl_seconds(std::string_view option, CtlRequest &request) {
    return [option, &request](const std::string &value) -> Status {
        const auto seconds = parse_number<uint32_t>(value);
        if (!seconds) {
            return make_error("--{} takes a number of seconds", option);
        }
        if (option == "wait" && request.body.kind != RequestKind::pause) {
            request.wait = std::chrono::seconds(*seconds);
        } else {
            request.body.seconds = *seconds;
            request.body.wait_until_detached = option == "drain";
        }
        return Ok{};
    };
}

// Returns the options of all requests.
std::vector<OptionSpec> ctl_options(CtlRequest &request) {
    RequestBody &body = request.body;
    const auto store_time = [&body](const std::string &value) -> Status {
        const auto time = parse_timestamp(value);
        body.at_us = time ? *time : 0;
        return time ? Status(Ok{}) : Error{explain(time.error(), value)};
    };
    const auto store_role = [&body](const std::string &value) -> Status {
        body.conditions.role = value == "primary" ? NodeRole::primary : NodeRole::standby;
        return value == "primary" || value == "standby" ? Status(Ok{}) : Error{"--if-role must be primary or standby"};
    };
    const auto store_version = [&body](const std::string &value) -> Status {
        const auto version = version_number(value);
        body.conditions.older_than = version.value_or(0);
        return version ? Status(Ok{}) : make_error("\"{}\" is not a PostgreSQL version, such as 16.4", value);
    };
    return {
        {"force", 0, OptionValue::none, store_constant(body.force, true)},
        {"drain", 0, OptionValue::next_word, store_ctl_seconds("drain", request)},
        {"timeout", 0, OptionValue::next_word, store_ctl_seconds("timeout", request)},
        {"wait", 0, OptionValue::next_word, store_ctl_seconds("wait", request)},
        {"at", 0, OptionValue::next_word, store_time},
        {"if-pending", 0, OptionValue::none, store_constant(body.conditions.pending, 1)},
        {"if-role", 0, OptionValue::next_word, store_role},
        {"if-older-than", 0, OptionValue::next_word, store_version},
    };
}

// Appends one line per parameter to `text`. Values are quoted, so that the configuration parser takes them literally.
Result<size_t> parse_settings(std::span<const std::string> words, bool with_values, std::string &text) {
    if (words.empty()) {
        return Error{"the parameter name is missing"};
    }
    for (const std::string &word : words) {
        const size_t equals = word.find('=');
        if ((equals != std::string::npos) != with_values || equals == 0) {
            return make_error("\"{}\" is not of the form {}", word, with_values ? "NAME=VALUE" : "NAME");
        }
        if (word.find_first_of(std::string_view("\n\r\0", 3)) != std::string::npos) {
            return Error{"a value cannot contain a line break"};
        }
        text += word.substr(0, equals);
        if (with_values) {
            text += " = '";
            for (const char c : word.substr(equals + 1)) {
                text += c == '\'' ? "''" : std::string(1, c);
            }
            text += "'";
        }
        text += "\n";
    }
    return words.size();
}

Result<size_t> parse_node(Operands operands, std::span<const std::string> words, RequestBody &body) {
    if (words.empty()) {
        body.node = -1;
        return operands == Operands::optional_node ? Result<size_t>(0) : Error{"the node number is missing"};
    }
    body.node = parse_number<int32_t>(words[0]).value_or(-1);
    if (body.node < 0) {
        return make_error("\"{}\" is not a node number", words[0]);
    }
    if (operands != Operands::node_and_weight) {
        return 1;
    }
    body.weight = words.size() < 2 ? NAN : parse_number<double>(words[1]).value_or(NAN);
    return std::isfinite(body.weight) ? Result<size_t>(2) : Error{"the weight must be a number"};
}

// Stores the operands in the request. Returns how many of the words it has used, as the two functions above do.
Result<size_t> parse_operands(Operands operands, std::span<const std::string> words, CtlRequest &request) {
    RequestBody &body = request.body;
    if (operands == Operands::none || (words.empty() && (operands == Operands::mode || operands == Operands::on_off))) {
        return 0;
    }
    switch (operands) {
    case Operands::settings: return parse_settings(words, true, request.text);
    case Operands::names: return parse_settings(words, false, request.text);
    case Operands::mode: {
        const auto mode = parse_stop_mode(words[0], false);
        body.mode = mode ? *mode : body.mode;
        return mode ? Result<size_t>(1) : mode.error();
    }
    case Operands::on_off:
        if (words[0] != "on" && words[0] != "off") {
            return make_error("maintenance must be on or off, not \"{}\"", words[0]);
        }
        body.kind = words[0] == "on" ? RequestKind::begin_maintenance : RequestKind::end_maintenance;
        return 1;
    case Operands::schedule:
        if (const auto id = words.empty() ? std::nullopt : parse_number<uint64_t>(words[0])) {
            body.node = -1;
            body.schedule = *id;
            return 1;
        }
        return Error{"a schedule number is required; \"pgbalancer ctl schedules\" lists them"};
    default: return parse_node(operands, words, body);
    }
}

// How long to watch a new operation without --wait. A missing right or a wrong path makes it fail within this time.
constexpr std::chrono::seconds kEarlyFailureTime = 2s;
constexpr auto kOutcomePollInterval = 50ms;

// Sends a request and waits without a time limit, until the service answers or exits.
Result<ControlMessage> send_and_receive(ControlChannel &channel, const CtlRequest &request) {
    UniqueFd text;
    if (request.body.kind == RequestKind::configure) {
        auto sealed = seal_text(request.text);
        if (!sealed) {
            return sealed.error();
        }
        text = std::move(*sealed);
    }
    if (!channel.send(ControlType::request, std::as_bytes(std::span(&request.body, 1)), text.get())) {
        return Error{"could not send the request to pgbalancer"};
    }
    for (;;) {
        pollfd readable{.fd = channel.fd(), .events = POLLIN, .revents = 0};
        (void)poll(&readable, 1, -1);
        auto received = channel.receive();
        if (!received) {
            return Error{"pgbalancer exited before it answered"};
        }
        if (*received) {
            return std::move(**received);
        }
    }
}

void print_answer(const AnswerBody &answer, FILE *out) {
    fprintf(out, "%.*s\n", static_cast<int>(strnlen(answer.message, sizeof answer.message)), answer.message);
}

// Polls for an operation's outcome. Returns nullopt if it still runs after `timeout`, or the outcome is unavailable.
std::optional<AnswerBody> wait_for_outcome(ControlChannel &channel, uint64_t operation, std::chrono::seconds timeout) {
    CtlRequest request;
    request.body.kind = RequestKind::show_operations;
    request.body.schedule = operation;
    for (const auto deadline = monotonic_now() + timeout; monotonic_now() < deadline;) {
        std::this_thread::sleep_for(kOutcomePollInterval);
        const auto message = send_and_receive(channel, request);
        const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
        if (!answer || answer->operation != operation) { // pgbalancer has exited, or is an earlier release
            break;
        }
        if (answer->code != AnswerCode::begun) {
            return answer;
        }
    }
    return std::nullopt;
}

// Prints an operation's outcome and returns the exit code. Without --wait, the exit code and standard output say only
// that the operation has begun, and the command waits briefly for an early failure only of a recovery, or if run at a
// terminal. So a script that moves or restarts a server in use is not delayed.
int report_outcome(ControlChannel &channel, const CtlRequest &request, uint64_t operation) {
    fflush(stdout);
    const bool watch_briefly = request.body.kind == RequestKind::recover || isatty(STDERR_FILENO) != 0;
    const auto outcome =
        wait_for_outcome(channel, operation, request.wait.value_or(watch_briefly ? kEarlyFailureTime : 0s));
    const bool succeeded = outcome && outcome->code == AnswerCode::done;
    if (outcome) {
        print_answer(*outcome, succeeded && request.wait ? stdout : stderr);
    } else {
        fprintf(stderr, "The outcome is not known yet. Run \"pgbalancer ctl operations\" and look for number %llu.\n",
                static_cast<unsigned long long>(operation));
    }
    return succeeded || request.wait.value_or(0s) == 0s ? 0 : kExitFailed;
}

} // namespace

Result<CtlRequest> parse_ctl_request(std::span<const std::string> words) {
    CtlRequest request;
    if (words.empty() || words.front() == "help" || words.front() == "--help") {
        request.help = true;
        return request;
    }
    const auto *const syntax = std::ranges::find(kRequests, words.front(), &RequestSyntax::name);
    if (syntax == std::end(kRequests)) {
        return make_error("unknown request \"{}\"", words.front());
    }
    request.body.kind = syntax->kind;
    std::vector<OptionSpec> options = ctl_options(request);
    std::erase_if(options, [&](const OptionSpec &option) { return !lists_option(syntax->options, option.name); });
    std::vector<std::string> operands;
    const Status read = read_exact_options(words.subspan(1), options, [&](const std::string &word) -> Status {
        operands.push_back(word);
        return word.starts_with("--") ? make_error("{} has no option {}", syntax->name, word) : Status(Ok{});
    });
    const auto used = read ? parse_operands(syntax->operands, operands, request) : read.error();
    if (!used) {
        return used.error();
    }
    if (*used < operands.size()) {
        return make_error("\"{}\" is an unexpected argument", operands[*used]);
    }
    return request;
}

int send_ctl_request(const Config &config, const CtlRequest &request) {
    auto connected = connect_control_socket(config.work_dir);
    if (!connected) {
        return report_error(make_error("not running: {}", connected.error().message), kExitNotRunning);
    }
    ControlChannel channel(std::move(*connected));
    const auto message = send_and_receive(channel, request);
    const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
    if (!answer) {
        return report_error(message ? Error{"could not understand pgbalancer's answer"} : message.error());
    }
    const bool accepted = answer->code == AnswerCode::done || answer->code == AnswerCode::begun;
    if (message->fd) {
        const auto text = read_sealed_text(message->fd);
        fputs(text ? text->c_str() : text.error().message.c_str(), stdout);
    } else {
        print_answer(*answer, accepted ? stdout : stderr);
    }
    if (answer->code == AnswerCode::begun && answer->operation != 0) {
        return report_outcome(channel, request, answer->operation);
    }
    return accepted ? 0 : kExitFailed;
}

int run_ctl(const CommandLine &line) {
    const auto request = parse_ctl_request(line.arguments);
    if (!request) {
        return report_usage_error(request.error(), "ctl help");
    }
    if (request->help) {
        fputs(kCtlHelp, stdout);
        return 0;
    }
    const auto config = load_configuration(line).config;
    return config ? send_ctl_request(*config, *request) : kExitDoNotRestart;
}

} // namespace pgbalancer
