// config_checks.h: checks that the parameters are consistent with each other.
//
// These checks run after all settings have been read.
#pragma once

#include "config/config_loader.h"
#include "config/config_reader.h"
#include "config/parameter_types.h"

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Where each parameter was last set, by its full name. A parameter without an entry has its default.
struct SettingPlace {
    int line;
    bool accepted; // false if the value was refused, so the Config holds a different value
};
using SettingPlaces = std::map<std::string, SettingPlace, std::less<>>;

// Checks the length of a secret key: a short key gives an error or a warning.
void check_secret(std::string_view name, std::string_view secret, const SettingPlaces &places, ProblemList &problems);

// Pure. `complete` is false if part of the text was unreadable; then no parameter is reported as missing.
void check_consistency(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems);

// Checks that this build supports the configuration, that the files with secrets and rules are readable, and that a
// configuration file with a password is not readable by all users. Opens the files, but never blocks on them.
void check_files(const Config &config, const SettingPlaces &places, ProblemList &problems);

class SettingCheck {
  protected:
    SettingCheck(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems)
        : config_(config), places_(places), complete_(complete), problems_(problems) {}

    int line_of(std::string_view name) const {
        const auto found = places_.find(name);
        return found == places_.end() ? 0 : found->second.line;
    }
    // Returns true if the value is empty because it was not set, and not because its setting was unreadable.
    bool is_missing(std::string_view name, const std::string &value) const {
        const auto found = places_.find(name);
        return value.empty() && complete_ && (found == places_.end() || found->second.accepted);
    }

    const Config &config_;
    const SettingPlaces &places_;
    const bool complete_; // false if part of the text was unreadable; then nothing is reported as missing
    ProblemList &problems_;
};

void check_habits(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems);

// Pure.
void check_ports(const Config &config, const SettingPlaces &places, ProblemList &problems);

void check_watchdog(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems);

struct FormProblem {
    std::string message; // does not contain the value
    ConfigSeverity severity;
};

// Returns nullopt if the value does not look like a mistake.
std::optional<FormProblem> find_form_problem(const Setting &setting, const Parameter &parameter);

} // namespace pgbalancer
