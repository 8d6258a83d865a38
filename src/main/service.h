// service.h: starts the service from a validated configuration, and creates everything needed before the first fork.
#pragma once

#include "config/config_loader.h"
#include "main/process/daemon.h"

#include <string>

namespace pgbalancer {

class ProcessTitle;

struct ServiceEnd {
    int exit_code = 0;
    std::string failure; // why the service could not start or continue; already logged
};

// Runs the supervisor in this process, and returns when the service has ended and cleaned up. `load` must have a
// config; its warnings are logged. `notice` is told when the service is ready. Exit code 2 means that the start failed
// (port in use, no directory, descriptor limit) and a retry would not help.
ServiceEnd run_service(ConfigLoad load, ProcessTitle &title, StartNotice &notice);

} // namespace pgbalancer
