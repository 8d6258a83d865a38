// habit_checks.h: warns about values that mean something else in pgpool-II's parameter of the same name. All these
// values are valid, so there are no errors.
#pragma once

#include "config/config_checks.h"

namespace pgbalancer {

void check_habits(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems);

} // namespace pgbalancer
