// port_checks.h: checks that pgbalancer's own listeners do not share a port. A conflict with another program appears
// only when the port is opened.
#pragma once

#include "config/config_checks.h"

namespace pgbalancer {

// Pure.
void check_ports(const Config &config, const SettingPlaces &places, ProblemList &problems);

} // namespace pgbalancer
