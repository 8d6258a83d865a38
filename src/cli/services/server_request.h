// server_request.h: a request that the server service run pgbalancer-server for a server on its machine, and the
// answers to it.
//
// A request is one action and some of pgbalancer-server's environment variables. Each variable has a type and a
// maximum length. No variable names a program, a unit or an account, and no value is run by a shell. The answers are
// the action's lines of output, and then its exit code. The member service relays both unchanged between machines.
//
// Only send_server_request() does I/O. It blocks, so it is for commands, and never for the supervisor or its children.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

enum class ServerAction : uint8_t { recover, stop, start, resume, restart, check, fence, admit, halt };

std::string_view server_action_name(ServerAction action);
Result<ServerAction> parse_server_action(std::string_view name);

struct ServerRequest {
    ServerAction action = ServerAction::check;
    // By the name of the environment variable. Empty values are left out. Some values are passwords.
    std::map<std::string, std::string, std::less<>> values = {};

    std::string value(std::string_view variable) const; // empty if the request does not have it
    bool operator==(const ServerRequest &) const = default;
};

// Neither a request's text nor an answer's text is longer.
constexpr size_t kMaxServerMessageBytes = 32768;

// Takes the values from this process's environment. An error never quotes a value.
Result<ServerRequest> server_request_from_environment(std::string_view action);

// The text is "pgbalancer-server 1", the action, and NAME=VALUE for each value, each followed by a zero byte.
std::string server_request_text(const ServerRequest &request);
// Validates every value, and drops variables that this release does not know. An error never quotes a value.
Result<ServerRequest> parse_server_request(std::string_view text);

// A line of output, or the exit code, which is the last answer.
struct ServerAnswer {
    std::string line = {}; // without a newline
    std::optional<int> exit_code = {};

    bool operator==(const ServerAnswer &) const = default;
};

// The text is "line TEXT" or "exit CODE". A very long line is cut.
std::string server_answer_text(const ServerAnswer &answer);
Result<ServerAnswer> parse_server_answer(std::string_view text);

// ---- The client ----

// Returns PGBALANCER_SERVER_SOCKET, or else the path of pgbalancer-server.socket.
std::string server_service_socket();

struct ServerListener {
    std::function<void(std::string_view)> on_line = [](std::string_view) {};
    // Called about ten times a second. Returning false closes the connection, and the service then kills the action.
    std::function<bool()> keep_running = [] { return true; };
};

// Sends the request to this machine's server service, and returns the action's exit code. If the service refuses the
// request, it says why in a line and answers with exit code 1. An error means that the result is not known: the service
// could not be reached, or the connection ended early.
Result<int> send_server_request(const ServerRequest &request, const ServerListener &listener);
// The same for any message that the service understands.
Result<int> ask_server_service(std::string_view message, const ServerListener &listener);

} // namespace pgbalancer
