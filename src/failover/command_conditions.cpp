#include "failover/command_conditions.h"

#include "failover/command_environment.h"

namespace pgbalancer {

namespace {

bool needs_directory(const std::string &command) {
    return command.find("%D") != std::string::npos || command.find("PGBALANCER_NODE_DIRECTORY") != std::string::npos ||
           names_server_command(command);
}

std::string_view without_last_slashes(std::string_view path) { return path.substr(0, path.find_last_not_of('/') + 1); }

// Returns true if `answer` reports `finding` for the path that is configured now, not for an earlier path.
bool has_found(std::string_view answer, const std::string &finding, const BackendConfig &server) {
    return answer == finding + "\n" + server.data_directory;
}

std::string wrong_directory_for(const Subject &subject, const std::string &parameter, const std::string &command) {
    if (!needs_directory(command)) {
        return {};
    }
    const BackendConfig &server = subject.backend();
    const std::string name = "backend_data_directory" + std::to_string(server.id);
    const std::string own(subject.answer("data_directory"));
    const std::string correction = own.empty() ? "" : ": the server's data directory is \"" + own + "\"";
    if (server.data_directory.empty()) {
        return parameter + " needs " + name + ", which is not set" + correction;
    }
    const std::string_view answer = subject.answer("configured_directory");
    if (own.empty() || own == without_last_slashes(server.data_directory) || has_found(answer, "own", server)) {
        return {};
    }
    // A path where the server finds no data may still be right for a user's command, for example outside a container. A
    // path that the server could not be asked about is accepted only for pgbalancer-server, which checks it itself.
    const bool finds_none = has_found(answer, "none", server);
    const bool wrong = has_found(answer, "other", server) || finds_none == names_server_command(command);
    return wrong ? parameter + " would use the wrong directory \"" + server.data_directory + "\" (set in " + name +
                       ")" + correction
                 : "";
}

} // namespace

std::string wrong_directory_for_recovery(const Subject &subject) {
    return wrong_directory_for(subject, "recovery_command", subject.cluster.config.recovery_command);
}

std::string wrong_directory_for_demotion(const Subject &subject) {
    return wrong_directory_for(subject, "demote_command", subject.cluster.config.demote_command);
}

std::string wrong_directory_for_restart(const Subject &subject) {
    return wrong_directory_for(subject, "restart_command", subject.cluster.config.restart_command);
}

bool would_touch_other_directory(const std::string &command, const BackendConfig &server, const Answers &answers) {
    const auto answer = answers.find("configured_directory");
    return needs_directory(command) && answer != answers.end() && has_found(answer->second, "other", server);
}

// The files of a server that is down may have been corrected since its last answer.
std::string would_not_start(const Subject &subject) {
    const std::string mistake(subject.answer("start_mistake"));
    const bool present = subject.cluster.nodes[static_cast<size_t>(subject.node)].present;
    return mistake.empty() || !present ? "" : "the server would not start again: " + mistake;
}

} // namespace pgbalancer
