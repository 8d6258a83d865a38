#include "main/command/ctl_request.h"

#include "common/number_text.h"
#include "common/timestamp.h"
#include "server/server_version.h"

#include <algorithm>
#include <cmath>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

const char *const kCtlHelp = R"(Requests to the running pgbalancer (N is a node's number, as in backend_hostnameN):

  nodes                              every node as it is now
  history                            what has happened to them
  operations                         failovers, switchovers, recoveries and restarts
  forecast                           what would happen if the primary were lost now
  attach N [--force]                 use it again. With --force also if it does not answer yet or, while nobody else
                                     takes writes, if it is a primary with other data than the cluster's
  detach N [--drain SECS] [--force]  begin nothing new there; it is detached when nothing is under way there any more,
                                     after SECS at the latest. With --force at once, and the primary, too
  weight N WEIGHT                    its share of the reads, until backend_weightN is changed
  promote [N] [--force] [--at TIME]  make it the primary; without N the most advanced standby. With --force even if
                                     writes may be lost
  recover N [--force]                make it a standby of the present primary again
  restart N [--force] [--at TIME] [--timeout SECS] [--if-pending] [--if-role ROLE] [--if-older-than VERSION]
                                     restart the server: only if a parameter waits for that, if it is the primary or a
                                     standby, if it is older. It has to take connections again within SECS. With --force
                                     also if transactions there do not end
  schedules                          what is to be done later, by --at 2026-12-24T03:00:00+01:00
  unschedule NUMBER                  or is not to be done after all
  reconnect [N]                      make server connections anew, to N or all, as soon as nobody uses them
  pause [--wait SECS]                no new transaction begins, nobody is disconnected; waits for those under way, and
                                     has failed if some are left after SECS, though the pause goes on
  resume
  maintenance [on|off]               while it is on, no standby takes a lost primary's place unless asked to; what it is
  set NAME=VALUE ...                 change parameters, over and above the configuration file
  reset NAME ...                     the configuration file says again what they are
  reload                             read the configuration again; returns when it is in force
  logrotate                          reopen log files
  stop [smart|fast|immediate]

promote, recover and restart are done when the operation has begun; `operations` shows its outcome. With --wait SECS
they wait for the outcome, and have failed if the operation has failed or still runs after SECS.

Exit code: 0 done, 1 refused or failed, 2 not understood, 3 pgbalancer does not run.
)";

namespace {

Error usage(const std::string &message) { return Error{.message = message, .sqlstate = {}}; }

enum Needs : uint8_t { kNothing, kNode, kNodeOrNot, kNodeAndWeight, kMode, kSettings, kNames, kOnOrOff, kSchedule };

struct RequestWord {
    std::string_view word;
    RequestKind kind;
    Needs needs;
    bool force;               // takes --force
    std::string_view seconds; // option that takes them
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

// An option of what may be done later, or under conditions. False: it is none of these.
bool take_term(RequestKind kind, const std::string &word, const std::string &value, RequestBody &body,
               std::string &wrong) {
    const bool restart = kind == RequestKind::restart;
    if (word == "--at" && (restart || kind == RequestKind::promote)) {
        const auto time = parse_timestamp(value);
        body.at_us = time ? *time : 0;
        wrong = time ? "" : explain(time.error(), value);
    } else if (word == "--if-role" && restart) {
        body.conditions.role = value == "primary" ? NodeRole::primary : NodeRole::standby;
        wrong = value == "primary" || value == "standby" ? "" : "--if-role is primary or standby";
    } else if (word == "--if-older-than" && restart) {
        const auto version = version_number(value);
        body.conditions.older_than = version.value_or(0);
        wrong = version ? "" : "\"" + value + "\" is no version of PostgreSQL, such as 16.4";
    } else {
        return false;
    }
    return true;
}

// Takes the options out of `words`. Returns what is wrong with them.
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
        return words.empty() ? "which node? Its number is missing" : "\"" + words.front() + "\" is no node's number";
    }
    body.node = *node;
    words.erase(words.begin());
    return std::nullopt;
}

std::optional<std::string> take_schedule(std::vector<std::string> &words, RequestBody &body) {
    const auto id = words.empty() ? std::nullopt : parse_number<uint64_t>(words.front());
    if (!id) {
        return "which one? `schedules` tells their numbers";
    }
    body.node = -1;
    body.schedule = *id;
    words.erase(words.begin());
    return std::nullopt;
}

std::optional<std::string> take_weight(std::vector<std::string> &words, RequestBody &body) {
    const auto weight = words.empty() ? std::nullopt : parse_number<double>(words.front());
    if (!weight || !std::isfinite(*weight)) {
        return "a weight is a number";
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
        return "unknown stop mode \"" + words.front() + "\": smart, fast or immediate";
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
        return "maintenance is on or off, not \"" + words.front() + "\"";
    }
    body.kind = words.front() == "on" ? RequestKind::begin_maintenance : RequestKind::end_maintenance;
    words.erase(words.begin());
    return std::nullopt;
}

// One line each; a value is quoted, so that nothing in it means anything to the reader but itself.
std::optional<std::string> take_settings(std::vector<std::string> &words, bool with_values, std::string &text) {
    if (words.empty()) {
        return "which parameter?";
    }
    for (const std::string &word : words) {
        const size_t equals = word.find('=');
        if ((equals != std::string::npos) != with_values || equals == 0) {
            return "\"" + word + "\" is not of the form " + (with_values ? "NAME=VALUE" : "NAME");
        }
        if (word.find_first_of(std::string_view("\n\r\0", 3)) != std::string::npos) {
            return "a value ends with its line";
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
        wrong = "\"" + rest.front() + "\" is one word too many";
    }
    if (wrong) {
        return usage(*wrong);
    }
    return request;
}

} // namespace pgbalancer
