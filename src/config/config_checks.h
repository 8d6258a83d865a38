// config_checks.h: checks that the parameters are consistent with each other.
//
// These checks run after all settings have been read.
#pragma once

#include "config/problem_list.h"

#include <functional>
#include <map>
#include <string>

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

} // namespace pgbalancer
