// position_sampler.h: where every node stands in the write-ahead log, every sr_check_period, published in shared
// memory.
//
// All servers are asked at the same moment, each over a connection of its own, and each answer is published when it
// comes. What the answers mean is said in position_table.h. Health process only.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/position_link.h"
#include "health/position_table.h"
#include "health/settings_comparison.h"
#include "health/synchronous_set.h"
#include "shm/shared_state.h"

#include <memory>
#include <optional>
#include <vector>

namespace pgbalancer {

// Where and as whom a node is asked for more than whether it is up. Nothing: there is nobody to log in as.
std::optional<NodeTarget> target_of_questions(const Config &config, const AddressBook &addresses, int node);

class PositionSampler final : private PositionLink::Owner {
  public:
    class Owner {
      public:
        // In shared memory.
        virtual void on_synchronous_changed() = 0;

      protected:
        ~Owner() = default;
    };

    // Begins at once; forgets what a predecessor has published, but for the standbys that commits wait for.
    PositionSampler(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                    Owner &owner);

    // Also after a change of addresses.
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
    Owner &owner_;
    uint64_t nodes_generation_ = 0;
    PositionTable table_;
    SynchronousSet synchronous_;
    SettingsComparison settings_;
    SynchronousDoubt told_doubt_ = SynchronousDoubt::none; // in the log
    std::vector<NodePosition> published_;
    std::vector<bool> nosync_; // by node: backend_tagsN
    std::vector<std::unique_ptr<PositionLink>> links_;
    TimerEvent period_;
};

} // namespace pgbalancer
