// state_file.h: saves what must survive a restart: operators' decisions about nodes, the cluster's identity, the
// history, and schedules.
//
// The file is JSON in work_dir, and is replaced whole. It names nodes by number, because their indexes in the node
// table may differ at the next start. An invalid file causes only a warning, and the service starts without it.
// Supervisor only.
#pragma once

#include "common/result.h"
#include "main/nodes/node_table.h"
#include "shm/shared_state.h"

#include <string>
#include <vector>

namespace pgbalancer {

struct SavedState {
    RememberedNodes nodes;
    std::vector<Event> events;         // oldest first; `node` and `old_primary` are node numbers, not indexes
    std::vector<Operation> operations; // also with node numbers
    int64_t maintenance_since_us = 0;  // 0 = off
    std::vector<Schedule> schedules;   // `node` and `candidate` are node numbers
};

std::string write_state(const SavedState &state);
Result<SavedState> read_state(const std::string &text);

class StateFile {
  public:
    static std::string path_in(const std::string &work_dir) { return work_dir + "/pgbalancer.state"; }

    explicit StateFile(std::string path) : path_(std::move(path)) {}

    // Returns the saved nodes, and copies history, operations and schedules to shared memory. Call it before anything
    // else writes there. `config` maps node numbers to their current indexes.
    RememberedNodes restore(SharedState &shared, const Config &config) const;
    // Writes the file if the state has changed. Publishes a failure in SharedState::storage_error.
    void save(const NodeTable &nodes, const SharedState &shared);
    // Writes the file again if the last write failed, or if the directory looks unwritable. Otherwise writes nothing.
    void check(const NodeTable &nodes, const SharedState &shared);

  private:
    bool looks_writable() const;
    void note(const Status &stored, const SharedState &shared);

    std::string path_;
    std::string written_;
    bool failing_ = false;
};

} // namespace pgbalancer
