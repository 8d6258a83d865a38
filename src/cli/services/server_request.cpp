#include "cli/services/server_request.h"

#include "common/descriptors.h"
#include "common/text.h"

#include <algorithm>
#include <cstdlib>
#include <poll.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kServerRequestHeader = "pgbalancer-server 1";
// In the order of ServerAction.
constexpr std::string_view kServerActionNames[] = {"recover", "stop",  "start", "resume", "restart",
                                                   "check",   "fence", "admit", "halt"};

// ---- The types of values. None is called with an empty text. ----

bool consists_of(std::string_view text, std::string_view characters) {
    return text.find_first_not_of(characters) == std::string_view::npos;
}

bool is_number_value(std::string_view text) { return parse_number<uint64_t>(text).has_value(); }
bool is_port_value(std::string_view text) { return parse_number<uint16_t>(text).has_value(); }
bool is_flag_value(std::string_view text) { return text == "on"; }
bool is_time_value(std::string_view text) { return consists_of(text, "0123456789-:. "); }
bool is_line_value(std::string_view text) { return text.find_first_of("\n\r") == std::string_view::npos; }
bool is_path_value(std::string_view text) { return text.starts_with('/') && !has_control_character(text); }

// A host's name or address. An IPv6 address may have a zone.
bool is_network_host(std::string_view text) {
    return !text.empty() && !text.starts_with('-') &&
           consists_of(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:%");
}

// As in libpq, a host may also be the directory of a socket, or the name of an abstract socket.
bool is_host_value(std::string_view text) {
    return is_network_host(text) || is_path_value(text) || (text.starts_with('@') && !has_control_character(text));
}

bool is_host_list_value(std::string_view text) {
    if (has_control_character(text)) {
        return false;
    }
    while (!text.empty()) {
        if (!is_network_host(trimmed(take_until(text, ',')))) {
            return false;
        }
    }
    return true;
}

struct ValueType {
    std::string_view description;
    size_t max_bytes;
    bool (*accepts)(std::string_view);
};
constexpr ValueType kNumberValue{"a number", 20, is_number_value};
constexpr ValueType kPortValue{"a port number", 5, is_port_value};
constexpr ValueType kFlagValue{"\"on\"", 2, is_flag_value};
constexpr ValueType kTimeValue{"a time", 40, is_time_value};
constexpr ValueType kNameValue{"one line", 256, is_line_value};
constexpr ValueType kTextValue{"one line", 4096, is_line_value};
constexpr ValueType kPathValue{"an absolute path", 1024, is_path_value};
constexpr ValueType kHostValue{"a host name or address", 256, is_host_value};
constexpr ValueType kHostListValue{"a list of host names or addresses", 8192, is_host_list_value};

struct RequestVariable {
    const char *name;
    const ValueType *type;
};
constexpr RequestVariable kRequestVariables[] = {
    {"PGUSER", &kNameValue},
    {"PGPASSWORD", &kTextValue},
    {"PGDATABASE", &kNameValue},
    {"PGBALANCER_SYSTEM_IDENTIFIER", &kNumberValue},
    {"PGBALANCER_REPLICATION_USER", &kNameValue},
    {"PGBALANCER_REPLICATION_PASSWORD", &kTextValue},
    {"PGBALANCER_STANDBY_CONNINFO", &kTextValue},
    {"PGBALANCER_NODE_NUMBER", &kNumberValue},
    {"PGBALANCER_NODE_NAME", &kNameValue},
    {"PGBALANCER_NODE_HOST", &kHostValue},
    {"PGBALANCER_NODE_PORT", &kPortValue},
    {"PGBALANCER_NODE_LISTEN_PORT", &kPortValue},
    {"PGBALANCER_NODE_DIRECTORY", &kPathValue},
    {"PGBALANCER_NODE_DIVERGED", &kFlagValue},
    {"PGBALANCER_PRIMARY_NUMBER", &kNumberValue},
    {"PGBALANCER_PRIMARY_HOST", &kHostValue},
    {"PGBALANCER_PRIMARY_PORT", &kPortValue},
    {"PGBALANCER_PRIMARY_DIRECTORY", &kPathValue},
    {"PGBALANCER_GIVEN_UP_AT", &kTimeValue},
    {"PGBALANCER_FORCE", &kFlagValue},
    {"PGBALANCER_MEMBER_HOSTS", &kHostListValue},
};

Status add_request_value(ServerRequest &request, const RequestVariable &variable, std::string_view value) {
    if (value.empty()) {
        return Ok{};
    }
    if (value.size() > variable.type->max_bytes || !variable.type->accepts(value)) {
        return make_error("{} must be {} of at most {} bytes", variable.name, variable.type->description,
                          variable.type->max_bytes);
    }
    if (!request.values.emplace(variable.name, value).second) {
        return make_error("the request has {} twice", variable.name);
    }
    return Ok{};
}

} // namespace

std::string_view server_action_name(ServerAction action) { return kServerActionNames[static_cast<size_t>(action)]; }

Result<ServerAction> parse_server_action(std::string_view name) {
    const auto *found = std::ranges::find(kServerActionNames, name);
    if (found == std::end(kServerActionNames)) {
        return Error{"the action must be recover, stop, start, resume, restart, check, fence, admit or halt"};
    }
    return static_cast<ServerAction>(found - std::begin(kServerActionNames));
}

std::string ServerRequest::value(std::string_view variable) const {
    const auto found = values.find(variable);
    return found == values.end() ? std::string() : found->second;
}

Result<ServerRequest> server_request_from_environment(std::string_view action) {
    const auto known = parse_server_action(action);
    if (!known) {
        return known.error();
    }
    ServerRequest request{.action = *known};
    for (const RequestVariable &variable : kRequestVariables) {
        const char *value = getenv(variable.name);
        if (const Status added = add_request_value(request, variable, value == nullptr ? "" : value); !added) {
            return added.error();
        }
    }
    return request;
}

std::string server_request_text(const ServerRequest &request) {
    std::string text(kServerRequestHeader);
    text.append(1, '\0').append(server_action_name(request.action)).push_back('\0');
    for (const auto &[name, value] : request.values) {
        text.append(name).append("=").append(value).push_back('\0');
    }
    return text;
}

Result<ServerRequest> parse_server_request(std::string_view text) {
    if (text.size() > kMaxServerMessageBytes || !text.ends_with('\0')) {
        return Error{"the request is too long or incomplete"};
    }
    if (take_until(text, '\0') != kServerRequestHeader) {
        return Error{"the request has a format that this release of pgbalancer does not know"};
    }
    const auto action = parse_server_action(take_until(text, '\0'));
    if (!action) {
        return action.error();
    }
    ServerRequest request{.action = *action};
    while (!text.empty()) {
        std::string_view value = take_until(text, '\0');
        const std::string_view name = take_until(value, '=');
        const auto *variable = std::ranges::find(kRequestVariables, name, &RequestVariable::name);
        if (variable == std::end(kRequestVariables)) {
            continue;
        }
        if (const Status added = add_request_value(request, *variable, value); !added) {
            return added.error();
        }
    }
    return request;
}

std::string server_answer_text(const ServerAnswer &answer) {
    return answer.exit_code ? fmt::format("exit {}", *answer.exit_code)
                            : ("line " + answer.line).substr(0, kMaxServerMessageBytes);
}

Result<ServerAnswer> parse_server_answer(std::string_view text) {
    const bool fits = text.size() <= kMaxServerMessageBytes;
    const std::string_view kind = take_until(text, ' ');
    if (fits && kind == "line" && is_line_value(text)) {
        return ServerAnswer{.line = std::string(text)};
    }
    if (const auto code = parse_number<uint8_t>(text); fits && kind == "exit" && code) {
        return ServerAnswer{.exit_code = *code};
    }
    return Error{"the server service has sent an invalid answer"};
}

// ---- The client ----

std::string server_service_socket() {
    const char *path = getenv("PGBALANCER_SERVER_SOCKET");
    return path == nullptr || *path == '\0' ? "/run/pgbalancer-server" : path;
}

Result<int> send_server_request(const ServerRequest &request, const ServerListener &listener) {
    return ask_server_service(server_request_text(request), listener);
}

Result<int> ask_server_service(std::string_view message, const ServerListener &listener) {
    constexpr int kTurnMs = 100;
    const auto service = connect_private_socket(server_service_socket());
    if (!service) {
        return make_error("{}; see systemctl status pgbalancer-server.socket", service.error().message);
    }
    // The service refuses a stranger without reading. That causes EPIPE or ECONNRESET, but its answers still arrive.
    if (send(service->get(), message.data(), message.size(), MSG_NOSIGNAL) < 0 && errno != EPIPE &&
        errno != ECONNRESET) {
        return system_error("could not send the request to", server_service_socket());
    }
    std::string packet(kMaxServerMessageBytes, '\0');
    while (listener.keep_running()) {
        pollfd state{.fd = service->get(), .events = POLLIN, .revents = 0};
        if (poll(&state, 1, kTurnMs) <= 0) {
            continue;
        }
        const ssize_t size = recv(service->get(), packet.data(), packet.size(), 0);
        if (size < 0 && errno == ECONNRESET) {
            continue;
        }
        if (size <= 0) {
            return Error{"the server service has ended without a result: see journalctl -u 'pgbalancer-server@*'"};
        }
        const auto answer = parse_server_answer({packet.data(), static_cast<size_t>(size)});
        if (!answer) {
            return answer.error();
        }
        if (answer->exit_code) {
            return *answer->exit_code;
        }
        listener.on_line(answer->line);
    }
    return Error{"the action was canceled"};
}

} // namespace pgbalancer
