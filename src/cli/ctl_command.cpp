#include "cli/commands.h"
#include "common/clock.h"
#include "common/number_text.h"
#include "common/timestamp.h"
#include "ipc/control_channel.h"
#include "main/requests/control_socket.h"
#include "pgclient/server_version.h"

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

const char *const kCtlHelp = R"(Requests to the running pgbalancer (N is a node number, as in backend_hostnameN):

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

namespace {

Error usage(const std::string &message) { return Error{message}; }

enum Needs : uint8_t { kNothing, kNode, kNodeOrNot, kNodeAndWeight, kMode, kSettings, kNames, kOnOrOff, kSchedule };

struct RequestWord {
    std::string_view word;
    RequestKind kind;
    Needs needs;
    bool force;               // takes --force
    std::string_view seconds; // the option that sets RequestBody::seconds; empty = none
};

constexpr RequestWord kWords[] = {
    {"nodes", RequestKind::show_nodes, kNothing, false, {}},
    {"history", RequestKind::show_history, kNothing, false, {}},
    {"operations", RequestKind::show_operations, kNothing, false, {}},
    {"forecast", RequestKind::show_forecast, kNothing, false, {}},
    {"attach", RequestKind::attach, kNode, true, {}},
    {"detach", RequestKind::detach, kNode, true, "--drain"},
    {"weight", RequestKind::set_weight, kNodeAndWeight, false, {}},
    {"promote", RequestKind::promote, kNodeOrNot, true, {}},
    {"recover", RequestKind::recover, kNode, true, {}},
    {"restart", RequestKind::restart, kNode, true, "--timeout"},
    {"schedules", RequestKind::show_schedules, kNothing, false, {}},
    {"unschedule", RequestKind::unschedule, kSchedule, false, {}},
    {"reconnect", RequestKind::reconnect, kNodeOrNot, false, {}},
    {"pause", RequestKind::pause, kNothing, false, "--wait"},
    {"resume", RequestKind::resume, kNothing, false, {}},
    {"maintenance", RequestKind::show_maintenance, kOnOrOff, false, {}},
    {"set", RequestKind::configure, kSettings, false, {}},
    {"reset", RequestKind::configure, kNames, false, {}},
    {"reload", RequestKind::reload, kNothing, false, {}},
    {"logrotate", RequestKind::reopen_logs, kNothing, false, {}},
    {"stop", RequestKind::stop, kMode, false, {}},
};

// Parses --at, --if-role or --if-older-than, and puts any error in `wrong`. Returns false for any other option.
bool take_term(RequestKind kind, const std::string &word, const std::string &value, RequestBody &body,
               std::string &wrong) {
    const bool restart = kind == RequestKind::restart;
    if (word == "--at" && (restart || kind == RequestKind::promote)) {
        const auto time = parse_timestamp(value);
        body.at_us = time ? *time : 0;
        wrong = time ? "" : explain(time.error(), value);
    } else if (word == "--if-role" && restart) {
        body.conditions.role = value == "primary" ? NodeRole::primary : NodeRole::standby;
        wrong = value == "primary" || value == "standby" ? "" : "--if-role must be primary or standby";
    } else if (word == "--if-older-than" && restart) {
        const auto version = version_number(value);
        body.conditions.older_than = version.value_or(0);
        wrong = version ? "" : "\"" + value + "\" is not a PostgreSQL version, such as 16.4";
    } else {
        return false;
    }
    return true;
}

// Parses the options and removes them from `words`. Returns an error message, or nullopt on success.
std::optional<std::string> take_options(const RequestWord &request, std::vector<std::string> &words,
                                        CtlRequest &parsed) {
    RequestBody &body = parsed.body;
    const bool begins_operation = request.kind == RequestKind::promote || request.kind == RequestKind::recover ||
                                  request.kind == RequestKind::restart;
    std::vector<std::string> rest;
    std::string wrong;
    for (size_t i = 0; i < words.size(); i++) {
        const std::string &word = words[i];
        if (request.force && word == "--force") {
            body.force = true;
        } else if (!request.seconds.empty() && word == request.seconds) {
            const auto seconds = i + 1 < words.size() ? parse_number<uint32_t>(words[++i]) : std::nullopt;
            if (!seconds) {
                return word + " takes a number of seconds";
            }
            body.seconds = *seconds;
            body.patient = request.kind == RequestKind::detach;
        } else if (begins_operation && word == "--wait") {
            const auto seconds = i + 1 < words.size() ? parse_number<uint32_t>(words[++i]) : std::nullopt;
            if (!seconds) {
                return word + " takes a number of seconds";
            }
            parsed.wait = std::chrono::seconds(*seconds);
        } else if (request.kind == RequestKind::restart && word == "--if-pending") {
            body.conditions.pending = 1;
        } else if (take_term(request.kind, word, i + 1 < words.size() ? words[i + 1] : "", body, wrong)) {
            if (!wrong.empty()) {
                return wrong;
            }
            i++;
        } else if (word.starts_with("--")) {
            return std::string(request.word) + " has no option " + word;
        } else {
            rest.push_back(word);
        }
    }
    words = std::move(rest);
    return std::nullopt;
}

std::optional<std::string> take_node(std::vector<std::string> &words, RequestBody &body) {
    const auto node = words.empty() ? std::nullopt : parse_number<int32_t>(words.front());
    if (!node || *node < 0) {
        return words.empty() ? "the node number is missing" : "\"" + words.front() + "\" is not a node number";
    }
    body.node = *node;
    words.erase(words.begin());
    return std::nullopt;
}

std::optional<std::string> take_schedule(std::vector<std::string> &words, RequestBody &body) {
    const auto id = words.empty() ? std::nullopt : parse_number<uint64_t>(words.front());
    if (!id) {
        return "a schedule number is required; \"pgbalancer ctl schedules\" lists them";
    }
    body.node = -1;
    body.schedule = *id;
    words.erase(words.begin());
    return std::nullopt;
}

std::optional<std::string> take_weight(std::vector<std::string> &words, RequestBody &body) {
    const auto weight = words.empty() ? std::nullopt : parse_number<double>(words.front());
    if (!weight || !std::isfinite(*weight)) {
        return "the weight must be a number";
    }
    body.weight = *weight;
    words.erase(words.begin());
    return std::nullopt;
}

std::optional<std::string> take_mode(std::vector<std::string> &words, RequestBody &body) {
    constexpr std::string_view kModes[] = {"smart", "fast", "immediate"};
    if (words.empty()) {
        return std::nullopt;
    }
    const auto *const mode = std::ranges::find(kModes, words.front());
    if (mode == std::end(kModes)) {
        return "unknown stop mode \"" + words.front() + "\": use smart, fast or immediate";
    }
    body.mode = static_cast<ShutDownMode>(mode - kModes);
    words.erase(words.begin());
    return std::nullopt;
}

std::optional<std::string> take_maintenance(std::vector<std::string> &words, RequestBody &body) {
    if (words.empty()) {
        return std::nullopt;
    }
    if (words.front() != "on" && words.front() != "off") {
        return "maintenance must be on or off, not \"" + words.front() + "\"";
    }
    body.kind = words.front() == "on" ? RequestKind::begin_maintenance : RequestKind::end_maintenance;
    words.erase(words.begin());
    return std::nullopt;
}

// Appends one line per parameter to `text`. Values are quoted, so that the configuration parser takes them literally.
std::optional<std::string> take_settings(std::vector<std::string> &words, bool with_values, std::string &text) {
    if (words.empty()) {
        return "the parameter name is missing";
    }
    for (const std::string &word : words) {
        const size_t equals = word.find('=');
        if ((equals != std::string::npos) != with_values || equals == 0) {
            return "\"" + word + "\" is not of the form " + (with_values ? "NAME=VALUE" : "NAME");
        }
        if (word.find_first_of(std::string_view("\n\r\0", 3)) != std::string::npos) {
            return "a value cannot contain a line break";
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
    words.clear();
    return std::nullopt;
}

std::optional<std::string> take_arguments(Needs needs, std::vector<std::string> &words, CtlRequest &request) {
    switch (needs) {
    case kNothing: return std::nullopt;
    case kNodeOrNot:
        if (words.empty()) {
            request.body.node = -1;
            return std::nullopt;
        }
        [[fallthrough]];
    case kNode: return take_node(words, request.body);
    case kNodeAndWeight: {
        auto wrong = take_node(words, request.body);
        return wrong ? wrong : take_weight(words, request.body);
    }
    case kMode: return take_mode(words, request.body);
    case kSettings: return take_settings(words, true, request.text);
    case kNames: return take_settings(words, false, request.text);
    case kOnOrOff: return take_maintenance(words, request.body);
    case kSchedule: return take_schedule(words, request.body);
    }
    return std::nullopt;
}

} // namespace

Result<CtlRequest> parse_ctl_request(std::span<const std::string> words) {
    CtlRequest request;
    if (words.empty() || words.front() == "help" || words.front() == "--help") {
        request.help = true;
        return request;
    }
    const auto *const found = std::ranges::find(kWords, words.front(), &RequestWord::word);
    if (found == std::end(kWords)) {
        return usage("unknown request \"" + words.front() + "\"");
    }
    request.body.kind = found->kind;
    std::vector<std::string> rest(words.begin() + 1, words.end());
    auto wrong = take_options(*found, rest, request);
    if (!wrong) {
        wrong = take_arguments(found->needs, rest, request);
    }
    if (!wrong && !rest.empty()) {
        wrong = "\"" + rest.front() + "\" is an unexpected argument";
    }
    if (wrong) {
        return usage(*wrong);
    }
    return request;
}

namespace {

using namespace std::chrono_literals;

constexpr int kRefused = 1;
constexpr int kNotUnderstood = 2;
// How long to watch a new operation without --wait. A missing right or a wrong path makes it fail within this time.
constexpr std::chrono::seconds kFirstMoments = 2s;
constexpr auto kOutcomePause = 50ms;

// Sends a request and waits without a time limit, until the service answers or exits.
Result<ControlMessage> ask(ControlChannel &channel, const CtlRequest &request) {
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

// Polls for an operation's outcome. Returns nullopt if it still runs after `patience`, or the outcome is unavailable.
std::optional<AnswerBody> await_outcome(ControlChannel &channel, uint64_t operation, std::chrono::seconds patience) {
    CtlRequest question;
    question.body.kind = RequestKind::show_operations;
    question.body.schedule = operation;
    for (const auto deadline = monotonic_now() + patience; monotonic_now() < deadline;) {
        std::this_thread::sleep_for(kOutcomePause);
        const auto message = ask(channel, question);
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
int tell_outcome(ControlChannel &channel, const CtlRequest &request, uint64_t operation) {
    fflush(stdout);
    const bool watches = request.body.kind == RequestKind::recover || isatty(STDERR_FILENO) != 0;
    const auto outcome = await_outcome(channel, operation, request.wait.value_or(watches ? kFirstMoments : 0s));
    const bool succeeded = outcome && outcome->code == AnswerCode::done;
    if (outcome) {
        print_answer(*outcome, succeeded && request.wait ? stdout : stderr);
    } else {
        fprintf(stderr, "The outcome is not known yet. Run \"pgbalancer ctl operations\" and look for number %llu.\n",
                static_cast<unsigned long long>(operation));
    }
    return succeeded || request.wait.value_or(0s) == 0s ? 0 : kRefused;
}

} // namespace

std::optional<int> explain_ctl(std::span<const std::string> words) {
    const auto request = parse_ctl_request(words);
    if (!request) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer ctl help\".\n", request.error().message.c_str());
        return kNotUnderstood;
    }
    if (!request->help) {
        return std::nullopt;
    }
    fputs(kCtlHelp, stdout);
    return 0;
}

int run_ctl(const Config &config, std::span<const std::string> words) {
    const auto request = parse_ctl_request(words);
    if (!request) {
        return kNotUnderstood;
    }
    auto connected = connect_control_socket(config.work_dir);
    if (!connected) {
        fprintf(stderr, "pgbalancer: not running: %s\n", connected.error().message.c_str());
        return kExitNotRunning;
    }
    ControlChannel channel(std::move(*connected));
    const auto message = ask(channel, *request);
    const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
    if (!answer) {
        fprintf(stderr, "pgbalancer: %s\n",
                message ? "could not understand pgbalancer's answer" : message.error().message.c_str());
        return kRefused;
    }
    const bool good = answer->code == AnswerCode::done || answer->code == AnswerCode::begun;
    if (message->fd) {
        const auto text = read_sealed_text(message->fd);
        fputs(text ? text->c_str() : text.error().message.c_str(), stdout);
    } else {
        print_answer(*answer, good ? stdout : stderr);
    }
    if (answer->code == AnswerCode::begun && answer->operation != 0) {
        return tell_outcome(channel, *request, answer->operation);
    }
    return good ? 0 : kRefused;
}

} // namespace pgbalancer
