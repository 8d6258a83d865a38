// service_start.h: starts pgbalancer as this machine starts its services, for who has just set it up. Blocks.
#pragma once

#include "config/config.h"

#include <string>

namespace pgbalancer {

// Whether services of this machine go by that configuration file.
bool is_usual_file(const std::string &config_file);

enum class ServiceStarter : uint8_t { systemd, init_script, nobody };
// Who would start the one with this configuration file.
ServiceStarter service_starter(const std::string &config_file);

// Where pgbalancer-server is installed: beside this program.
std::string server_program_path();

bool is_running(const Config &config);
// Starts it, or has the running one read its configuration again. What it says goes to standard error. False: it
// failed.
bool start_or_reload(const Config &config, ServiceStarter starter);

} // namespace pgbalancer
