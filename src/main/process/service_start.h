// service_start.h: starts pgbalancer through the machine's service manager, after `pgbalancer init`. Blocks.
#pragma once

#include "config/config.h"

#include <string>

namespace pgbalancer {

// Returns true if this is the default configuration file, which the systemd unit and the init script use.
bool is_usual_file(const std::string &config_file);

enum class ServiceStarter : uint8_t { systemd, init_script, nobody };
// Returns the service manager that would start a pgbalancer with this configuration file.
ServiceStarter service_starter(const std::string &config_file);

// Returns the path of pgbalancer-server, which is installed beside this program.
std::string server_program_path();

bool is_running(const Config &config);
// Starts pgbalancer, or reloads it if it already runs. Its output goes to standard error. Returns false on failure.
bool start_or_reload(const Config &config, ServiceStarter starter);

} // namespace pgbalancer
