// position_sampler.h: samples every node's WAL position once per sr_check_period, and publishes the positions in shared
// memory.
//
// All servers are queried at the same moment, each over its own connection. Each answer is published when it arrives.
// position_table.h interprets the answers. Health process only.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/position_link.h"
#include "health/position_table.h"
#include "health/settings_comparison.h"
#include "health/synchronous_set.h"
#include "shm/shared_state.h"

#include <functional>
#include <memory>
#include <optional>
#include <vector>

namespace pgbalancer {

// Returns the address and login for monitoring queries. nullopt if the node is removed, unresolved or has no such user.
std::optional<NodeTarget> target_of_questions(const Config &config, const AddressBook &addresses, int node);

class PositionSampler final : private PositionLink::Owner {
  public:
    // Starts sampling at once. Clears what an earlier sampler has published, except the set of synchronous standbys.
    // `on_synchronous_change` is called when that set has changed in shared memory.
    PositionSampler(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                    std::function<void()> on_synchronous_change);

    // Call this after the configuration or a node's addresses have changed.
    void configure(const Config &config);

  private:
    void on_period();
    void on_position(int node, const PositionSample &sample) override;
    void on_position_lost(int node) override;
    void on_details(int node, const NodeDetails &details) override { shared_.publish_details(node, details); }
    void on_settings(int node, ServerSettings settings, int64_t asked_us) override;
    void note_primary();
    void note_synchronous(PositionSample sample);
    void publish();

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    std::function<void()> on_synchronous_change_;
    uint64_t nodes_generation_ = 0;
    PositionTable table_;
    SynchronousSet synchronous_;
    SettingsComparison settings_;
    SynchronousDoubt told_doubt_ = SynchronousDoubt::none; // the last doubt that was logged
    std::vector<NodePosition> published_;
    std::vector<bool> nosync_; // by node index: whether backend_tagsN has nosync
    std::vector<std::unique_ptr<PositionLink>> links_;
    TimerEvent period_;
};

} // namespace pgbalancer
