// server_service_command.cpp: `pgbalancer server-service ACCOUNT`, which systemd starts, and its client
// `pgbalancer server-request`, which pgbalancer-server runs. See services/server_service.h.
#include "cli/commands.h"
#include "cli/services/server_request.h"
#include "cli/services/server_service.h"

#include <cstdio>
#include <unistd.h>

namespace pgbalancer {

namespace {

Result<std::string> server_message_for(const std::vector<std::string> &words) {
    if (words.size() == 2 && (words[0] == "start-unit" || words[0] == "check-unit")) {
        return unit_request_text(words[1], words[0] == "check-unit");
    }
    if (words.size() != 1) {
        return Error{"server-request needs an action, or start-unit or check-unit with a data directory"};
    }
    const auto request = server_request_from_environment(words[0]);
    if (!request) {
        return request.error();
    }
    return server_request_text(*request);
}

void print_server_line(std::string_view line) {
    printf("%.*s\n", static_cast<int>(line.size()), line.data());
    fflush(stdout);
}

} // namespace

int run_server_service(const CommandLine &line) {
    if (line.arguments.size() != 1) {
        return report_error(Error{"server-service needs the name of pgbalancer's account"}, kExitUsage);
    }
    serve_server_connection(STDIN_FILENO, line.arguments[0]);
    return 0;
}

int run_server_request(const CommandLine &line) {
    const auto message = server_message_for(line.arguments);
    if (!message) {
        return report_error(message.error(), kExitUsage);
    }
    const auto exit_code = ask_server_service(*message, {.on_line = print_server_line});
    return exit_code ? *exit_code : report_error(exit_code.error());
}

} // namespace pgbalancer
