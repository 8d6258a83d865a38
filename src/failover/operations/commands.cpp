#include "failover/commands.h"

#include "common/text.h"
#include "common/text_table.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

std::string number_of(const BackendConfig *node) { return to_text(node == nullptr ? kNoNodeNumber : node->id); }
std::string host_of(const BackendConfig *node) { return node == nullptr ? "" : node->hostname; }
std::string port_of(const BackendConfig *node) { return node == nullptr ? "" : std::to_string(node->port); }
std::string directory_of(const BackendConfig *node) { return node == nullptr ? "" : node->data_directory; }

// Returns "local" if this pgbalancer runs on the node's machine, the number of another member that does, or else "".
std::string member_of(const Config &config, const BackendConfig &node) {
    if (!config.use_watchdog || node.member < 0) {
        return {};
    }
    return node.member == config.pgbalancer_node_id ? "local" : std::to_string(node.member);
}

// Returns the name under which `node` streams from `primary`.
std::string name_at(const BackendConfig *node, const BackendConfig *primary) {
    if (node == nullptr) {
        return {};
    }
    return primary == nullptr || names_node(primary->id) ? node->application_name : std::string(kStandbyLeaderName);
}

// Prefix of the environment variable that carries a placeholder's value. The placeholder's letter is appended.
constexpr std::string_view kValueVariable = "PGBALANCER_VALUE_";

} // namespace

ShellCommand expand_command(std::string_view command, const CommandNodes &nodes, std::string_view action) {
    const std::pair<char, std::string> values[] = {
        {'d', number_of(nodes.node)},
        {'h', host_of(nodes.node)},
        {'p', port_of(nodes.node)},
        {'D', directory_of(nodes.node)},
        {'A', name_at(nodes.node, nodes.new_primary)},
        {'m', number_of(nodes.new_primary)},
        {'H', host_of(nodes.new_primary)},
        {'r', port_of(nodes.new_primary)},
        {'R', directory_of(nodes.new_primary)},
        {'M', number_of(nodes.old_primary)},
        {'P', number_of(nodes.old_primary)},
        {'N', host_of(nodes.old_primary)},
        {'S', port_of(nodes.old_primary)},
        {'a', std::string(action)},
    };
    std::vector<Placeholder> placeholders;
    for (const auto &[letter, value] : values) {
        placeholders.push_back(
            {.text = {'%', letter}, .variable = std::string(kValueVariable) + letter, .value = value});
    }
    return expand_placeholders(command, placeholders);
}

std::string values_for_log(const ShellCommand &command) {
    std::string text;
    for (const auto &[variable, value] : command.environment) {
        text += fmt::format("{}{} = \"{}\"", text.empty() ? " with %" : ", %", variable.substr(kValueVariable.size()),
                            visible(value));
    }
    return text;
}

int parse_percent(std::string_view line) {
    for (size_t end = line.rfind('%'); end != std::string_view::npos && end > 0; end = line.rfind('%', end - 1)) {
        size_t begin = end;
        while (begin > 0 && line[begin - 1] >= '0' && line[begin - 1] <= '9') {
            begin--;
        }
        int value = 0;
        const auto parsed = std::from_chars(line.data() + begin, line.data() + end, value);
        if (begin < end && parsed.ec == std::errc{} && value <= 100) {
            return value;
        }
    }
    return -1;
}

std::string CopyProgress::phase_for(std::string_view line, std::chrono::nanoseconds now) {
    const auto done_kb = parse_number<uint64_t>(trimmed(take_until(line, '/')));
    const auto total_kb = parse_number<uint64_t>(take_until(line, ' '));
    if (!done_kb || !total_kb || !line.starts_with("kB")) {
        return {};
    }
    if (*done_kb < std::exchange(last_kb_, *done_kb)) { // the first line of a copy
        began_ = now;
        first_kb_ = *done_kb;
    }
    const auto done = static_cast<double>(*done_kb);
    const auto total = static_cast<double>(*total_kb);
    std::string phase = fmt::format("copied {} of {}", bytes_text(1024 * done), bytes_text(1024 * total));
    const double seconds = std::chrono::duration<double>(now - began_).count();
    if (done >= total) {
        phase += ", finishing";
    } else if (*done_kb > first_kb_ && seconds >= 0.5) {
        const double left = seconds * (total - done) / static_cast<double>(*done_kb - first_kb_);
        phase += fmt::format(", about {} left", seconds_text(std::ceil(left)));
    }
    return phase;
}

// ---- Environment variables ----

ServerAddress replication_address(const BackendConfig &server) {
    return {.host = server.replication_hostname.empty() ? server.hostname : server.replication_hostname,
            .port = static_cast<uint16_t>(server.replication_port != 0 ? server.replication_port : server.port)};
}

BackendConfig other_site_backend(const Config &config, const std::string &host, uint16_t port) {
    BackendConfig server = config.backends.front(); // for its TLS and TCP settings
    server.id = kNoNodeNumber;
    server.hostname = server.replication_hostname = host;
    server.replication_port = server.port = port;
    server.data_directory.clear();
    return server;
}

EnvironmentVariables command_environment(const Config &config, const CommandSubject &subject) {
    const ServerLogin admin = admin_login(config);
    const BackendConfig *node = subject.node;
    const BackendConfig *primary = subject.primary;
    const int listen_port =
        node != nullptr && subject.listen_port == 0 ? replication_address(*node).port : subject.listen_port;
    return {{"PGUSER", admin.user},
            {"PGPASSWORD", admin.password},
            {"PGDATABASE", admin.database},
            {"PGBALANCER_SYSTEM_IDENTIFIER",
             subject.system_identifier == 0 ? "" : std::to_string(subject.system_identifier)},
            {"PGBALANCER_REPLICATION_USER", config.replication_user},
            {"PGBALANCER_REPLICATION_PASSWORD", config.replication_password},
            {"PGBALANCER_STANDBY_CONNINFO", subject.standby_conninfo},
            {"PGBALANCER_NODE_NUMBER", node == nullptr ? "" : number_of(node)},
            {"PGBALANCER_NODE_NAME", name_at(node, primary)},
            {"PGBALANCER_NODE_HOST", host_of(node)},
            {"PGBALANCER_NODE_PORT", port_of(node)},
            {"PGBALANCER_NODE_LISTEN_PORT", node == nullptr ? "" : std::to_string(listen_port)},
            {"PGBALANCER_NODE_DIRECTORY", directory_of(node)},
            {"PGBALANCER_NODE_MEMBER", node == nullptr ? "" : member_of(config, *node)},
            {"PGBALANCER_CONFIG_FILE", config.source_path},
            {"PGBALANCER_PRIMARY_NUMBER", primary == nullptr || !names_node(primary->id) ? "" : number_of(primary)},
            {"PGBALANCER_PRIMARY_HOST", primary == nullptr ? "" : replication_address(*primary).host},
            {"PGBALANCER_PRIMARY_PORT", primary == nullptr ? "" : std::to_string(replication_address(*primary).port)},
            {"PGBALANCER_PRIMARY_DIRECTORY", directory_of(primary)},
            {"PGBALANCER_NODE_DIVERGED", subject.diverged ? "on" : ""},
            {"PGBALANCER_GIVEN_UP_AT", subject.given_up_at},
            {"PGBALANCER_FORCE", subject.force ? "on" : ""}};
}

bool runs_server_command(const std::string &command) { return command.contains("pgbalancer-server"); }

std::string option_value(const std::vector<ConninfoOption> &options, std::string_view keyword) {
    const auto found = std::ranges::find(options, keyword, &ConninfoOption::keyword);
    return found == options.end() ? "" : found->value;
}

void set_option(std::vector<ConninfoOption> &options, const std::string &keyword, const std::string &value) {
    std::erase_if(options, [&](const ConninfoOption &option) { return option.keyword == keyword; });
    if (!value.empty()) {
        options.push_back({.keyword = keyword, .value = value});
    }
}

bool may_copy_conninfo(const Config &config, const std::string &conninfo) {
    const auto options = parse_conninfo(conninfo);
    return options && !options->empty() &&
           (option_value(*options, "password").empty() || option_value(*options, "user") != admin_login(config).user);
}

// ---- pgbalancer-server ----

namespace {

constexpr std::string_view kNameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_";

struct CommandWord {
    size_t begin = 0;
    std::string text; // without its quotes
};

// Splits a shell command into words. Returns no words if it has several commands, a redirection, a command
// substitution, a comment or a backslash escape.
std::vector<CommandWord> words_of_command(std::string_view command) {
    std::vector<CommandWord> words;
    bool in_word = false;
    char quote = ' '; // the open quote character, or ' ' outside quotes
    for (size_t i = 0; i < command.size(); i++) {
        const char c = command[i];
        const std::string_view forbidden = quote == ' ' ? ";&|<>()`\\#\n" : quote == '"' ? "(`\\" : "";
        if (forbidden.contains(c)) {
            return {};
        }
        const bool separates = quote == ' ' && is_space(c);
        if (!separates && !in_word) {
            words.push_back({.begin = i, .text = {}});
        }
        in_word = !separates;
        if (quote == ' ' ? c == '\'' || c == '"' : c == quote) {
            quote = quote == ' ' ? c : ' ';
        } else if (in_word) {
            words.back().text += c;
        }
    }
    return words;
}

bool is_assignment(const CommandWord &word) {
    const size_t end = word.text.find_first_not_of(kNameCharacters);
    return end != 0 && end != std::string::npos && word.text[end] == '=';
}

} // namespace

std::string server_command(std::string_view program, std::string_view action) {
    const bool plain = program.find_first_not_of(std::string(kNameCharacters) + "/.+-") == std::string_view::npos;
    std::string word;
    for (const char c : program) {
        word += c == '\'' ? "'\"'\"'" : c == '%' ? "%%" : std::string{c};
    }
    return (plain ? word : "'" + word + "'") + " " + std::string(action);
}

std::string checking_command(std::string_view command) {
    command = command.substr(0, command.find_last_not_of(" \t\n") + 1); // a YAML block value ends with a newline
    const std::vector<CommandWord> words = words_of_command(command);
    if (words.size() < 2 || !std::all_of(words.begin(), words.end() - 2, is_assignment)) {
        return {};
    }
    const CommandWord &program = words[words.size() - 2];
    const bool is_ours = !is_assignment(program) && program.text.substr(program.text.rfind('/') + 1) == kServerProgram;
    return is_ours ? fmt::format("{}check", command.substr(0, words.back().begin)) : "";
}

} // namespace pgbalancer
