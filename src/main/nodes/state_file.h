// state_file.h: what has to survive a restart: operators' decisions about nodes, what identifies the cluster, history,
// and what is to be done later.
//
// JSON in work_dir, replaced whole. Nodes are named by their numbers there, since their places in the node table may be
// others next time. A file that makes no sense is worth a warning, never a failure: the service starts without it.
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
    std::vector<Event> events;         // oldest first; `node` and `old_primary` are numbers
    std::vector<Operation> operations; // likewise
    int64_t maintenance_since_us = 0;  // 0 = off
    std::vector<Schedule> schedules;   // `node` and `candidate` are numbers
};

std::string write_state(const SavedState &state);
Result<SavedState> read_state(const std::string &text);

class StateFile {
  public:
    static std::string path_in(const std::string &work_dir) { return work_dir + "/pgbalancer.state"; }

    explicit StateFile(std::string path) : path_(std::move(path)) {}

    // What is known of nodes; history, operations and schedules go to shared memory, before anybody else writes there.
    // `config` tells which place each number has now.
    RememberedNodes restore(SharedState &shared, const Config &config) const;
    // Writes it if anything is new. Publishes whether that has failed (SharedState::storage_error).
    void save(const NodeTable &nodes, const SharedState &shared);
    // Writes it anew if the last attempt has failed, or if the directory looks as if the next one would. A disk that is
    // well is not written to.
    void check(const NodeTable &nodes, const SharedState &shared);

  private:
    bool looks_writable() const;
    void note(const Status &stored, const SharedState &shared);

    std::string path_;
    std::string written_;
    bool failing_ = false;
};

} // namespace pgbalancer
