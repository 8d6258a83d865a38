// position_sampler.h: samples every node's WAL position once per sr_check_period, and publishes the positions in shared
// memory.
//
// All servers are queried at the same moment, each over its own connection (NodeServers). Each answer is published when
// it arrives. PositionTable interprets the answers. CommitSampler adds short queries on demand.
//
// A standby leader counts as a primary that has written what it has replayed. OtherSiteWatch adds the other site.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/checks/address_book.h"
#include "health/replication/commit_sampler.h"
#include "health/replication/node_servers.h"
#include "health/replication/other_site_watch.h"
#include "health/replication/position_table.h"
#include "health/replication/settings_comparison.h"
#include "health/replication/synchronous_watch.h"
#include "shm/node_layout.h"
#include "shm/shared_state.h"

#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <vector>

namespace pgbalancer {

class PositionSampler final : private PositionConnection::Owner {
  public:
    // Starts sampling at once. Clears what an earlier sampler has published, except the set of synchronous standbys.
    // `on_synchronous_change` is called when that set has changed in shared memory.
    PositionSampler(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                    std::function<void()> on_synchronous_change, PositionWakeups wakeups = {});

    // Call this after the configuration or a node's addresses have changed.
    void configure(const Config &config);
    void retry_refused_functions();
    bool awaits_other_site() const { return site_ && site_->awaits_first_answer(); }

  private:
    void on_period();
    void on_position(int node, const PositionSample &sample) override;
    void on_lsn(int node, const LsnSample &sample) override;
    void on_position_lost(int node) override;
    void on_details(int node, const NodeDetails &details) override { shared_.publish_details(node, details); }
    void on_settings(int node, ServerSettings settings, int64_t queried_us) override;
    void take_primary(int node, const PositionSample &sample);
    PositionSample as_primary(PositionSample leader) const;
    void watch_other_site();
    void note_primary();
    void find_gap();
    void publish();

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    uint64_t nodes_generation_ = 0;
    PositionTable table_;
    bool has_standby_leader_ = false; // the table's primary is one
    std::optional<OtherSiteWatch> site_;
    SynchronousWatch synchronous_;
    std::chrono::nanoseconds synchronous_sampled_at_{0};
    std::chrono::nanoseconds longest_spacing_{0}; // between two samples of the primary, without a gap
    uint64_t primary_answers_ = 0;                // SharedState::answers() at the last period
    SettingsComparison settings_;
    bool promotes_standbys_ = false; // if not, no warning about a failover is given
    std::vector<NodePosition> published_;
    std::vector<bool> nosync_;                          // by node index: whether backend_tagsN has nosync
    std::vector<std::unique_ptr<NodeServers>> servers_; // by node index
    CommitSampler commits_;
    int wakeup_to_workers_;
    TimerEvent period_;
};

} // namespace pgbalancer
