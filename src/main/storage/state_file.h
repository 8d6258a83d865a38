// state_file.h: reads `pgbalancer.state` at the start, and decides when it is saved. main/nodes/stored_state.h has the
// format. Supervisor only, except for state_file_advice().
//
// A file that cannot be read may name another primary than the servers that answer now. So it is never overwritten, and
// the node table is told that its state is lost (Lineage::is_lost). Both last until the next start.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "main/storage/stored_files.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

inline std::string state_file_path(const std::string &work_dir) { return work_dir + "/pgbalancer.state"; }

// Returns the saved nodes, and copies history, operations and schedules to shared memory. Call it before anything else
// writes there. `config` maps node numbers to their current indexes.
SavedNodes restore_state(const StoredFiles &files, SharedState &shared, const Config &config);

// Says why the state file in `work_dir` cannot be used, and what to do. Returns "" if it can, or does not exist.
std::string state_file_advice(const std::string &work_dir);

class StateFile {
  public:
    // All references must outlive this object. With an empty `work_dir`, the state is not stored.
    StateFile(EventLoop &loop, StoredFiles &files, SharedState &shared, NodeTable &nodes, std::string work_dir)
        : loop_(loop), files_(files), shared_(shared), nodes_(nodes), work_dir_(std::move(work_dir)) {}

    // Passes the state to StoredFiles, if it has changed.
    void save();
    // The same after a short delay, so that a burst of changes causes one write.
    void save_soon();
    // Saves what has changed in this turn of the event loop, as urgently as the change needs.
    void after_turn();
    // Notices a work_dir that has become full or read-only. Call it once a second.
    void tick();

  private:
    SavedState present_state() const;

    EventLoop &loop_;
    StoredFiles &files_;
    SharedState &shared_;
    NodeTable &nodes_;
    const std::string work_dir_;
    std::string saved_; // the text of the last save()
    uint64_t saved_event_ = 0;
    uint64_t saved_epoch_ = 0;
    uint64_t saved_operation_ = 0;
    TimerEvent timer_;
};

} // namespace pgbalancer
