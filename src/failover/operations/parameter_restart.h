// parameter_restart.h: takes stored parameters back if a server cannot start with them. Runs in a restart's process.
#pragma once

#include "failover/operations/parameter_servers.h"

#include <string>

namespace pgbalancer {

// The stored values that wait for a restart of one server.
class PendingValues {
  public:
    // Asks the servers only if any parameter is stored.
    PendingValues(RunningOperation &op, int node);

    bool empty() const { return former_.empty(); }

    // No statement reaches a server that does not start. So this writes the values in force to a file in its data
    // directory, which pgbalancer-server applies if the start fails.
    void leave_former_values();

    // Stores the former values again, and gives them to every server that answers. Returns the end of the restart's
    // outcome, which begins with "; ".
    std::string take_back();

  private:
    RunningOperation &op_;
    const int node_;
    ServerParameters former_; // a reset if postgresql.auto.conf did not set the value in force
    std::string lines_;
};

} // namespace pgbalancer
