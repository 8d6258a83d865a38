#include "failover/command_text.h"

#include "common/words.h"

#include <charconv>
#include <vector>

namespace pgbalancer {

namespace {

std::string number_of(const BackendConfig *node) { return std::to_string(node == nullptr ? -1 : node->id); }
std::string host_of(const BackendConfig *node) { return node == nullptr ? "" : node->hostname; }
std::string port_of(const BackendConfig *node) { return node == nullptr ? "" : std::to_string(node->port); }
std::string directory_of(const BackendConfig *node) { return node == nullptr ? "" : node->data_directory; }

// Prefix of the environment variable that carries a placeholder's value. The placeholder's letter is appended.
constexpr std::string_view kValueVariable = "PGBALANCER_VALUE_";

bool is_digit(char c) { return c >= '0' && c <= '9'; }

} // namespace

ShellCommand fill_in(std::string_view command, const CommandNodes &nodes, std::string_view action) {
    const std::pair<char, std::string> values[] = {
        {'d', number_of(nodes.node)},
        {'h', host_of(nodes.node)},
        {'p', port_of(nodes.node)},
        {'D', directory_of(nodes.node)},
        {'A', nodes.node == nullptr ? "" : nodes.node->application_name},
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
        text += (text.empty() ? " with %" : ", %") + variable.substr(kValueVariable.size()) + " = \"" + visible(value) +
                "\"";
    }
    return text;
}

int percent_in(std::string_view line) {
    for (size_t end = line.rfind('%'); end != std::string_view::npos && end > 0; end = line.rfind('%', end - 1)) {
        size_t begin = end;
        while (begin > 0 && is_digit(line[begin - 1])) {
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

} // namespace pgbalancer
