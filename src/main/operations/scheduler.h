// scheduler.h: switchovers and restarts that are scheduled for a certain time.
//
// Schedules are published in shared memory, and saved in the state file to survive a restart. Every change of a
// schedule, and the reason for dropping one, goes to the log and the history. Supervisor only.
#pragma once

#include "main/nodes/node_table.h"
#include "main/operations/operation_policy.h"
#include "main/operations/operations.h"
#include "main/requests/agreement.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <string>

namespace pgbalancer {

class Scheduler {
  public:
    // All arguments must outlive this object.
    Scheduler(SharedState &shared, const NodeTable &nodes, Operations &operations)
        : shared_(shared), nodes_(nodes), operations_(operations) {}

    struct Answer {
        AnswerCode code = AnswerCode::done;
        std::string message; // shown to the operator
        uint64_t schedule = 0;
    };
    // Schedules a promotion or restart for RequestBody::at_us. The caller has checked that the nodes exist.
    Answer add(const RequestBody &request);
    Answer remove(uint64_t id);

    // Call this first. Only the group's leader starts scheduled operations.
    void join(const Agreement &group) { group_ = &group; }
    // Notes the highest schedule number that any pgbalancer has assigned, so that it is not used again.
    void note_last(uint64_t id) { last_id_ = std::max(last_id_, id); }

    // Drops and reports saved schedules whose time has passed. Call it once at startup, before check().
    void drop_missed();
    // Starts the operations that are due. Call it after every change of nodes or operations, and at the returned time.
    NextCheck check();

  private:
    Answer validate(const Schedule &schedule) const;
    bool exists(int node) const;
    std::string describe(const Schedule &schedule) const;
    void drop(const Schedule &schedule, std::string_view why);
    void begin(const Schedule &schedule);
    uint64_t record(const Schedule &schedule, const std::string &text);

    SharedState &shared_;
    const NodeTable &nodes_;
    Operations &operations_;
    const Agreement *group_ = nullptr;
    uint64_t last_id_ = 0;
};

} // namespace pgbalancer
