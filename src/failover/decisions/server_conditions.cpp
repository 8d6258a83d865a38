#include "failover/decisions/server_conditions.h"

#include "failover/commands.h"

namespace pgbalancer {

namespace {

bool needs_directory(const std::string &command) {
    return command.contains("%D") || command.contains("PGBALANCER_NODE_DIRECTORY") || runs_server_command(command);
}

std::string_view without_last_slashes(std::string_view path) { return path.substr(0, path.find_last_not_of('/') + 1); }

// Returns true if `answer` reports `finding` for the path that is configured now, not for an earlier path.
bool has_found(std::string_view answer, const std::string &finding, const BackendConfig &server) {
    return answer == finding + "\n" + server.data_directory;
}

// Returns a message if `command` needs the node's data directory and that is unset or wrong; else an empty text.
std::string wrong_directory_for(const CheckedNode &subject, const std::string &parameter, const std::string &command) {
    if (!needs_directory(command)) {
        return {};
    }
    const BackendConfig &server = subject.backend();
    const std::string name = fmt::format("backend_data_directory{}", server.id);
    const std::string own(subject.answer("data_directory"));
    const std::string correction = own.empty() ? "" : fmt::format(": the server's data directory is \"{}\"", own);
    if (server.data_directory.empty()) {
        return fmt::format("{} needs {}, which is not set{}", parameter, name, correction);
    }
    const std::string_view answer = subject.answer("configured_directory");
    if (own.empty() || own == without_last_slashes(server.data_directory) || has_found(answer, "own", server)) {
        return {};
    }
    // A path where the server finds no data may still be right for a user's command, for example outside a container. A
    // path that the server could not be asked about is accepted only for pgbalancer-server, which checks it itself.
    const bool finds_none = has_found(answer, "none", server);
    const bool wrong = has_found(answer, "other", server) || finds_none == runs_server_command(command);
    return wrong ? fmt::format("{} would use the wrong directory \"{}\" (set in {}){}", parameter,
                               server.data_directory, name, correction)
                 : "";
}

} // namespace

std::string wrong_directory_for_recovery(const CheckedNode &subject) {
    return wrong_directory_for(subject, "recovery_command", subject.cluster.config.recovery_command);
}

std::string wrong_directory_for_demotion(const CheckedNode &subject) {
    return wrong_directory_for(subject, "demote_command", subject.cluster.config.demote_command);
}

std::string wrong_directory_for_restart(const CheckedNode &subject) {
    return wrong_directory_for(subject, "restart_command", subject.cluster.config.restart_command);
}

// The files of a server that is down may have been corrected since its last answer.
std::string would_not_start(const CheckedNode &subject) {
    const std::string mistake(subject.answer("start_mistake"));
    const bool present = subject.cluster.nodes[static_cast<size_t>(subject.node)].present;
    return mistake.empty() || !present ? "" : fmt::format("the server would not start again: {}", mistake);
}

// pgbalancer-server can have taken the server out of its unit. That command's own check knows more, if it has run.
std::string has_left_its_unit(const CheckedNode &subject) {
    const Config &config = subject.cluster.config;
    const bool starts_servers = runs_server_command(config.recovery_command) ||
                                runs_server_command(config.demote_command) ||
                                runs_server_command(config.restart_command);
    const std::string_view instance = subject.answer("deserted_unit");
    return instance.empty() || !starts_servers || !subject.asked().present || subject.has_answer("outside_unit")
               ? ""
               : fmt::format("the server runs outside its unit postgresql@{}, so systemctl and package updates do not "
                             "restart it",
                             instance);
}

bool would_touch_other_directory(const std::string &command, const BackendConfig &server, const Answers &answers) {
    const auto answer = answers.find("configured_directory");
    return needs_directory(command) && answer != answers.end() && has_found(answer->second, "other", server);
}

} // namespace pgbalancer
