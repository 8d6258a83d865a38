// watchdog_checks.h: checks that the watchdog parameters are consistent. Pure.
#pragma once

#include "config/config_checks.h"

namespace pgbalancer {

void check_watchdog(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems);

} // namespace pgbalancer
