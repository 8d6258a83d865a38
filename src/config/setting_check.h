// setting_check.h: the base class for checks that involve several settings.
#pragma once

#include "config/config_checks.h"

#include <string>
#include <string_view>

namespace pgbalancer {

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

} // namespace pgbalancer
