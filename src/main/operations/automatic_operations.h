// automatic_operations.h: starts the operations that need no request. It starts a failover if
// failover/failover_policy.h finds one due. Otherwise StandbyRepairs may start a repair. Supervisor only.
#pragma once

#include "config/config.h"
#include "failover/failover_policy.h"
#include "main/nodes/node_table.h"
#include "main/operations/current_operation.h"
#include "main/operations/standby_repairs.h"
#include "shm/shared_state.h"

#include <chrono>
#include <string_view>

namespace pgbalancer {

class AutomaticOperations {
  public:
    // All arguments must outlive this object.
    AutomaticOperations(const SharedState &shared, const NodeTable &nodes, const Config &config,
                        CurrentOperation &current, StandbyRepairs::Recover recover)
        : shared_(shared), nodes_(nodes), config_(config), current_(current),
          repairs_(shared, nodes, config, current, std::move(recover)) {}

    // Call this when node state may have changed. In maintenance mode it only resumes a promised promotion. Returns
    // when to call again if nothing changes.
    NextCheck check();
    // See CurrentOperation::Parts::on_end.
    void note_end(std::string_view outcome, bool has_tried);

  private:
    NextCheck check_as_follower();
    // Returns when a failover is due if nothing changes (a past time means now), or nullopt if none is expected.
    NextCheck failover_due();
    void log_unknown_primary(bool is_unknown);
    NextCheck await_interrupted_restart(bool is_failover_due);

    const SharedState &shared_;
    const NodeTable &nodes_;
    const Config &config_;
    CurrentOperation &current_;
    StandbyRepairs repairs_;
    PrimaryWatch watch_;
    int watched_ = -1;                        // the primary that watch_ is tracking
    bool no_candidate_ = false;               // the primary is lost, and no standby can be promoted
    bool lacks_first_primary_ = false;        // the log has said that the primary was never known
    bool awaits_return_ = false;              // the log has said that the lost primary gets shutdown_grace
    bool in_maintenance_ = false;             // maintenance mode at the last check()
    bool failover_withheld_ = false;          // a failover is due, but maintenance mode, a restart or votes prevent it
    NextCheck restart_ends_at_;               // when an interrupted restart of the primary has timed out
    std::chrono::nanoseconds leads_since_{0}; // when this instance became the leader; 0 = it is not the leader
};

} // namespace pgbalancer
