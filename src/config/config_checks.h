// config_checks.h: the checks that a parameter's type cannot make alone: whether parameters fit together, whether the
// files that they name are usable, and whether a value is written as its author probably meant it.
#pragma once

#include "config/config_loader.h"
#include "config/config_reader.h"
#include "config/parameter_types.h"
#include "config/parameters.h"

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Where each parameter was last set, by its full name. A parameter without an entry has its default.
struct SettingOrigin {
    int line;
    bool accepted; // false if the value was refused, so the Config holds a different value
};
using SettingOrigins = std::map<std::string, SettingOrigin, std::less<>>;

// A configuration after parsing, and the list that receives its problems.
struct ConfigCheck {
    const Config &config;
    const SettingOrigins &origins;
    bool complete; // false if part of the text was unreadable; then no parameter is reported as missing
    ProblemList &problems;

    SettingOrigin origin_of(std::string_view name) const {
        const auto found = origins.find(name);
        return found == origins.end() ? SettingOrigin{.line = 0, .accepted = true} : found->second;
    }
    int line_of(std::string_view name) const { return origin_of(name).line; }
    // Returns true if the value is empty because it was not set, and not because its setting was unreadable.
    bool is_missing(std::string_view name, const std::string &value) const {
        return value.empty() && complete && origin_of(name).accepted;
    }

    // These report a problem at the line that sets the parameter `name`.
    template <class... Args>
    void error(std::string_view name, fmt::format_string<Args...> format, Args &&...args) const {
        problems.error(line_of(name), format, std::forward<Args>(args)...);
    }
    template <class... Args>
    void warning(std::string_view name, fmt::format_string<Args...> format, Args &&...args) const {
        problems.warning(line_of(name), format, std::forward<Args>(args)...);
    }
};

// Returns the full name of a numbered parameter, such as backend_port3.
inline std::string numbered_name(std::string_view stem, int number) { return fmt::format("{}{}", stem, number); }
inline std::string numbered_name(std::string_view stem, NodeNumber node) {
    return numbered_name(stem, to_integer(node));
}

// Checks that the parameters fit together. Opens no file.
void check_consistency(const ConfigCheck &check);
// Two parts of check_consistency(), in watchdog_checks.cpp. For a short secret, check_secret() gives an error or a
// warning.
void check_watchdog(const ConfigCheck &check);
void check_secret(const ConfigCheck &check, std::string_view name, std::string_view secret);

// Checks that this build supports the configuration, that the files with secrets and rules are readable, and that a
// configuration file with a password is not readable by all users. Opens the files, but never blocks on them.
void check_files(const ConfigCheck &check);

struct FormProblem {
    std::string message; // does not contain the value
    ConfigSeverity severity;
};

// Returns nullopt if the value does not look like a mistake.
std::optional<FormProblem> find_form_problem(const Setting &setting, const Parameter &parameter);

} // namespace pgbalancer
