// environment.cpp: reads the settings that come from this machine: PGBALANCER_CONF_* variables, and its own
// pgbalancer_node_id.
#include "common/files.h"
#include "common/network.h"
#include "common/text.h"
#include "config/config_reader.h"
#include "config/parameters.h"

#include <algorithm>
#include <filesystem>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kPrefix = "PGBALANCER_CONF_";
constexpr std::string_view kFileSuffix = "_FILE";

// Returns true if the _FILE suffix means "read from a file". Some parameter names themselves end in _FILE.
bool names_file(std::string_view parameter) {
    return parameter.ends_with(kFileSuffix) && !find_parameter(parameter) &&
           find_parameter(parameter.substr(0, parameter.size() - kFileSuffix.size()));
}

ConfigVariable variable_of(std::string_view variable, std::string_view value) {
    std::string_view parameter = variable.substr(std::min(kPrefix.size(), variable.size()));
    parameter.remove_suffix(names_file(parameter) ? kFileSuffix.size() : 0);
    return {.variable = std::string(variable), .parameter = std::string(parameter), .value = std::string(value)};
}

// Reads a value from a file, without the trailing line ends that editors and `kubectl create secret` leave.
Result<std::string> value_in(const std::string &path) {
    const auto file = read_edited_file(path, kMaxConfigBytes);
    if (!file) {
        return make_error("cannot read \"{}\": {}", printable(path), file.error().message);
    }
    std::string_view text = file->text.view();
    while (text.ends_with('\n') || text.ends_with('\r')) {
        text.remove_suffix(1);
    }
    return std::string(text);
}

} // namespace

std::vector<ConfigVariable> find_config_variables(const char *const *environment,
                                                  std::vector<ConfigProblem> &problems) {
    std::vector<ConfigVariable> found;
    for (; *environment != nullptr; environment++) {
        std::string_view value = *environment;
        const std::string_view name = take_until(value, '=');
        if (!name.starts_with(kPrefix)) {
            continue;
        }
        ConfigVariable variable = variable_of(name, value);
        const auto report = [&](std::string text) {
            problems.push_back({.file = variable.variable, .line = 0, .message = std::move(text)});
        };
        if (names_file(name.substr(kPrefix.size()))) {
            const Result<std::string> read = value_in(variable.value);
            if (!read) {
                report(read.error().message);
                continue;
            }
            variable.value = *read;
        }
        if (has_control_character(variable.value)) {
            report("the value contains a control character or more than one line");
            continue;
        }
        found.push_back(std::move(variable));
    }
    std::ranges::sort(found, {}, &ConfigVariable::variable);
    return found;
}

std::string config_variables_text(const std::vector<ConfigVariable> &variables) {
    std::string text;
    for (const ConfigVariable &variable : variables) {
        text += variable.variable + "=" + variable.value + "\n";
    }
    return text;
}

std::vector<ConfigVariable> parse_config_variables(std::string_view text) {
    std::vector<ConfigVariable> variables;
    while (!text.empty()) {
        std::string_view value = take_until(text, '\n');
        const std::string_view name = take_until(value, '=');
        variables.push_back(variable_of(name, value));
    }
    return variables;
}

std::string own_number_path(const Config &config) {
    return std::filesystem::path(config.source_path).replace_filename("pgbalancer_node_id").string();
}

Result<std::optional<int>> read_own_number(const std::string &path) {
    constexpr size_t kMaxBytes = 1024;
    if (access(path.c_str(), F_OK) != 0 && errno == ENOENT) {
        return std::optional<int>();
    }
    const auto file = read_edited_file(path, kMaxBytes);
    if (!file) {
        return make_error("\"{}\" cannot be read: {}", path, file.error().message);
    }
    const std::string_view text = file->text.view();
    const auto number = parse_number_of(Numbered::peer, text.substr(0, text.find_last_not_of(" \t\r\n") + 1));
    return number ? Result(number)
                  : make_error("\"{}\" must contain a number from 0 to {} and nothing else", path,
                               highest_number(Numbered::peer));
}

int detect_own_number(const std::vector<PeerConfig> &peers) {
    const auto is_own = [](const PeerConfig &peer) {
        return is_own_address(peer.hostname) || is_own_name(peer.hostname);
    };
    const auto found = std::ranges::find_if(peers, is_own);
    const bool alone = found != peers.end() && std::none_of(found + 1, peers.end(), is_own);
    return alone ? found->id : -1;
}

} // namespace pgbalancer
