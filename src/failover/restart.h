// restart.h: restarts one server with restart_command, while new transactions are kept away from that server.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

int run_restart(Workbench &bench);

} // namespace pgbalancer
