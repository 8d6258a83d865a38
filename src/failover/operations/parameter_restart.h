// parameter_restart.h: takes stored parameters back if a server cannot start with them. Runs in a restart or
// switchover.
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

    // Returns false if there are no values, or if the error of a start has another cause.
    bool may_cause(std::string_view error) const;

    // Stores the former values again, and gives them to every server that answers. Returns the end of the operation's
    // outcome, which begins with "; ".
    std::string take_back();

  private:
    RunningOperation &op_;
    const int node_;
    ServerParameters former_; // a reset if postgresql.auto.conf did not set the value in force
};

} // namespace pgbalancer
