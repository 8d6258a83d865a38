// ctl_command.cpp: `pgbalancer ctl`, which takes the commands of bctl (bctl/commands.cpp). If a command's row names a
// request, its one-word spelling goes over the control socket, and so works without the REST API process. The
// supervisor then writes the answer, including its table (main/nodes/cluster_report.h). bctl's code runs all others.
#include "bctl/session.h"
#include "cli/commands.h"
#include "common/clock.h"
#include "common/text.h"
#include "common/text_table.h"
#include "ipc/control_channel.h"
#include "ipc/operation_hints.h"
#include "main/process/child_policy.h"
#include "main/requests/control_socket.h"
#include "pgclient/server_text.h"

#include <cmath>
#include <cstdio>
#include <cstring>
#include <optional>
#include <string_view>
#include <thread>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// Returns one line per parameter. Values are quoted, so that the configuration parser takes them literally.
std::string parameter_lines(std::span<const bctl::NamedValue> values) {
    std::string text;
    for (const auto &[name, value] : values) {
        text += name;
        if (value) {
            text += " = '";
            for (const char c : *value) {
                text += c == '\'' ? "''" : std::string(1, c);
            }
            text += "'";
        }
        text += "\n";
    }
    return text;
}

Status store_ctl_options(const bctl::CommandLine &line, CtlRequest &request) {
    RequestBody &body = request.body;
    const bool is_pause = body.kind == RequestKind::pause;
    request.wait = is_pause ? std::nullopt : line.wait; // the supervisor observes all other limits
    const auto limit = is_pause ? line.wait : line.drain ? line.drain : line.seconds;
    body.seconds = static_cast<uint32_t>(limit.value_or(0s).count());
    body.wait_until_detached = line.drain.has_value();
    body.force = line.force;
    body.terminate = line.terminate;
    body.node = line.node ? static_cast<int32_t>(*line.node) : -1;
    body.conditions.pending = line.if_pending ? 1 : 0;
    if (line.at) {
        const auto time = parse_timestamp(*line.at);
        if (!time) {
            return Error{explain(time.error(), *line.at)};
        }
        body.at_us = *time;
    }
    if (line.if_role) {
        if (line.if_role != "primary" && line.if_role != "standby") {
            return Error{"--if-role must be primary or standby"};
        }
        body.conditions.role = line.if_role == "primary" ? NodeRole::primary : NodeRole::standby;
    }
    if (line.if_older_than) {
        const auto version = version_number(*line.if_older_than);
        if (!version) {
            return make_error("\"{}\" is not a PostgreSQL version, such as 16.4", *line.if_older_than);
        }
        body.conditions.older_than = *version;
    }
    return Ok{};
}

// The command's row has decided how many arguments there are.
Status store_ctl_arguments(const bctl::CommandLine &line, CtlRequest &request) {
    RequestBody &body = request.body;
    if (line.arguments.empty() && body.kind != RequestKind::stop) {
        return Ok{};
    }
    const std::string &word = line.arguments.empty() ? line.mode : line.arguments[0];
    switch (body.kind) {
    case RequestKind::configure: {
        const auto values = bctl::parse_named_values(line);
        request.text = values ? parameter_lines(*values) : "";
        return values ? Status(Ok{}) : Error{values.error().message};
    }
    case RequestKind::stop: {
        const auto mode = parse_stop_mode(word, false);
        body.mode = mode ? *mode : body.mode;
        return mode ? Status(Ok{}) : mode.error();
    }
    case RequestKind::show_maintenance:
        body.kind = word == "on" ? RequestKind::begin_maintenance : RequestKind::end_maintenance;
        return word == "on" || word == "off" ? Status(Ok{})
                                             : make_error("maintenance must be on or off, not \"{}\"", word);
    case RequestKind::unschedule: {
        const auto id = parse_number<uint64_t>(word);
        body.schedule = id.value_or(0);
        return id ? Status(Ok{}) : make_error("\"{}\" is not a schedule number; \"bctl schedules\" lists them", word);
    }
    case RequestKind::cancel_operation:
        body.schedule = parse_number<uint64_t>(word).value_or(0);
        return body.schedule != 0
                   ? Status(Ok{})
                   : make_error("\"{}\" is not an operation number; \"bctl operations\" lists them", word);
    case RequestKind::set_weight:
        body.weight = parse_number<double>(line.arguments[1]).value_or(NAN);
        if (!std::isfinite(body.weight)) {
            return Error{"the weight must be a number"};
        }
        [[fallthrough]];
    default:
        body.node = parse_number<int32_t>(word).value_or(-1);
        return body.node >= 0 ? Status(Ok{}) : make_error("\"{}\" is not a node number", word);
    }
}

// How long to watch a new operation without --wait. A missing right or a wrong path makes it fail within this time.
constexpr std::chrono::seconds kEarlyFailureTime = 2s;
constexpr auto kOutcomePollInterval = 50ms;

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
        const auto message = send_and_receive(channel, request.body, request.text);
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

Result<CtlRequest> make_ctl_request(RequestKind kind, const bctl::CommandLine &line) {
    CtlRequest request;
    request.body.kind = kind;
    const Status options = store_ctl_options(line, request);
    const Status stored = options ? store_ctl_arguments(line, request) : options;
    return stored ? Result<CtlRequest>(request) : stored.error();
}

int send_ctl_request(const Config &config, const CtlRequest &request) {
    auto connected = connect_control_socket(config.work_dir);
    if (!connected) {
        return report_error(make_error("not running: {}", connected.error().message), kExitNotRunning);
    }
    ControlChannel channel(std::move(*connected));
    const auto message = send_and_receive(channel, request.body, request.text);
    const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
    if (!answer) {
        return report_error(message ? Error{"could not understand pgbalancer's answer"} : message.error());
    }
    if (answer->code == AnswerCode::loses_commits) {
        CtlRequest agreed = request;
        agreed.body.asks_first = false;
        return bctl::accepts_loss(answer->message) ? send_ctl_request(config, agreed)
                                                   : report_error(Error{"nothing was changed"});
    }
    const bool accepted = answer->code == AnswerCode::done || answer->code == AnswerCode::begun;
    if (message->fd) {
        const auto text = read_sealed_text(message->fd);
        fputs(folded(text ? *text : text.error().message, terminal_width(), 6).c_str(), stdout);
    } else if (const std::string_view warning = warning_in(*answer); !warning.empty()) {
        printf("%.*s\n", static_cast<int>(strcspn(answer->message, ";")), answer->message);
        fmt::print(stderr, "warning: {}\n", warning);
    } else {
        print_answer(*answer, accepted ? stdout : stderr);
    }
    if (answer->code == AnswerCode::begun && answer->operation != 0) {
        return report_outcome(channel, request, answer->operation);
    }
    return accepted ? 0 : kExitFailed;
}

int run_ctl(const CommandLine &line) {
    std::vector<const char *> arguments{"ctl"};
    for (const std::string &word : line.arguments) {
        arguments.push_back(word.c_str());
    }
    auto parsed = bctl::parse_command_line(arguments, bctl::Tool::ctl);
    if (!parsed) {
        return report_usage_error(Error{parsed.error().message}, "ctl help");
    }
    CommandLine local = line;
    local.config_file = parsed->config_file.value_or(line.config_file);
    parsed->config_file = local.config_file;
    const std::optional<RequestKind> kind = parsed->is_one_word ? parsed->command->request : std::nullopt;
    if (!kind || parsed->all || parsed->format != bctl::Format::automatic) {
        return static_cast<int>(bctl::run_command(*parsed));
    }
    auto request = make_ctl_request(*kind, *parsed);
    if (!request) {
        return report_usage_error(request.error(), "ctl help");
    }
    request->body.asks_first = bctl::asks_first(*parsed);
    const auto config = load_configuration(local).config;
    return config ? send_ctl_request(*config, *request) : kExitDoNotRestart;
}

} // namespace pgbalancer
