// group_of_one.h: the Agreement of a pgbalancer without use_watchdog. It always leads, and a decision is agreed when
// the state file has it on disk. It opens no port, and has no process of its own. Supervisor only.
//
// Without a work_dir, a decision is agreed at once. If the write fails, the decision takes effect all the same, because
// clients need a primary more than a record. Only the record of synchronous_mode waits until it is stored.
#pragma once

#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "main/operations/current_operation.h"
#include "main/operations/scheduler.h"
#include "main/requests/agreement.h"
#include "main/requests/request_handler.h"
#include "main/storage/state_file.h"
#include "main/storage/stored_files.h"

#include <deque>
#include <functional>
#include <optional>

namespace pgbalancer {

class GroupOfOne final : public Agreement {
  public:
    // All parts must outlive the group.
    struct Parts {
        const SharedState &shared;
        const StoredFiles &files;
        StateFile &state;
        NodeTable &nodes;
        CurrentOperation &operation;
        Scheduler &scheduler;
        RequestHandler &requests;
        std::function<void()> check_nodes; // runs the supervisor's decisions again
    };
    explicit GroupOfOne(Parts parts);

    void after_turn() override;
    int self() const override { return -1; }
    bool leads() const override { return true; }
    uint64_t note_change() override;
    ChangeStatus status_of(uint64_t change) const override;
    void begin_hold() override {}
    int promised_node() const override { return parts_.nodes.find_id(parts_.nodes.promotion().node); }
    bool majority_finds_lost(int) const override { return true; }
    bool majority_has_lost_primary() const override { return true; }

  private:
    bool agree_on_operation();
    void agree_on_synchronous_promise();

    struct Proposal {
        uint64_t change;
        AgreedOperation operation;
    };

    Parts parts_;
    AgreedOperation proposed_;       // the operation in the latest proposal
    std::deque<Proposal> proposals_; // those that are not on disk yet, the oldest first
    SavedPromise proposed_promise_;
    std::optional<uint64_t> promise_change_; // set until `proposed_promise_` is on disk
};

} // namespace pgbalancer
