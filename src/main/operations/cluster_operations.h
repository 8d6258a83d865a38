// cluster_operations.h: the supervisor's side of failover, switchover, recovery and restart. It checks each request
// against the configuration and the nodes, and owns the parts that do the rest. Supervisor only.
#pragma once

#include "config/config.h"
#include "main/nodes/node_table.h"
#include "main/operations/automatic_operations.h"
#include "main/operations/current_operation.h"
#include "main/operations/operations.h"
#include "shm/shared_state.h"

#include <string>
#include <string_view>

namespace pgbalancer {

class ClusterOperations final : public Operations {
  public:
    explicit ClusterOperations(const CurrentOperation::Parts &parts);

    CurrentOperation &current() { return current_; }
    const CurrentOperation &current() const { return current_; }
    // Starts any automatic operation that is due; see AutomaticOperations::check().
    NextCheck check() { return automatic_.check(); }
    // Returns why a reload to `next` must not turn synchronous_mode on, or "" if it may, or does not.
    std::string why_mode_is_refused(const Config &next) const;

    StartResult promote(int node, Consent consent) override;
    StartResult hand_over(int node) override;
    StartResult recover(int node, Consent consent) override { return begin_recovery(node, consent, 0); }
    StartResult restart(const Restart &asked) override;
    StartResult take_over_site(Consent consent) override;
    StartResult follow_site(std::string_view servers, Consent consent) override;
    StartResult cancel(uint64_t id, bool force) override { return current_.cancel(id, force); }
    StartResult cancel_outcome(uint64_t id) const override { return current_.cancel_outcome(id); }
    bool moves_primary() const override { return current_.moves_primary(); }
    bool running() const override { return current_.running(); }
    bool runs_recovery() const override { return current_.runs_recovery(); }
    std::string missing_settings(OperationKind kind, bool force) const override;
    std::string forecast() const override;

  private:
    StartResult begin_recovery(int node, Consent consent, int64_t given_up_us);

    SharedState &shared_;
    const NodeTable &nodes_;
    const Config &config_;
    CurrentOperation current_;
    AutomaticOperations automatic_;
};

} // namespace pgbalancer
