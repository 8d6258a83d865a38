// synchronous_watch.h: publishes what the position samples show about the synchronous standbys. No I/O.
#pragma once

#include "health/replication/position_table.h"
#include "shm/shared_state.h"

#include <functional>

namespace pgbalancer {

class SynchronousWatch {
  public:
    // Continues from what is known in shared memory. `on_change` is called when observed_holders() has changed.
    SynchronousWatch(SharedState &shared, std::function<void()> on_change);

    // `warns` is false if pgbalancer promotes no standby, so that no warning about a failover is due.
    void take_primary(const PositionTable &table, PositionSample sample, bool warns);
    void take_standby(int node, const PositionSample &sample);
    void note_lost(int node) { set_.note_lost(node); }
    // While a primary is not sampled, any standby may become synchronous unnoticed.
    void note_gap();

  private:
    void publish();

    SharedState &shared_;
    std::function<void()> on_change_;
    SynchronousSet set_;
    SampledStandbys sampled_;
    SynchronousWarning logged_doubt_ = SynchronousWarning::none;
};

} // namespace pgbalancer
