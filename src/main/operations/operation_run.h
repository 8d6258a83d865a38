// operation_run.h: this pgbalancer's run of an operation: its stage, and its process (src/failover). Supervisor only.
//
// Changing servers takes long and may block, so each operation runs in its own process, one at a time. That process
// holds a lock on work_dir. If it outlives its supervisor, it brings the cluster to a defined state by itself, and the
// next supervisor can run no operation until then.
#pragma once

#include "common/event_loop.h"
#include "failover/operation.h"
#include "main/process/child_process.h"

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <sys/types.h>

namespace pgbalancer {

// ---- Stages ----

enum class RunStage : uint8_t {
    idle,
    proposed, // the operation waits for the group's agreement
    running,
    closed,   // the channel is closed, so the process stops at the nearest defined state; its end is the operation's
    disowned, // the same, but this pgbalancer has lost the leadership, and ignores the outcome
    replaced, // the same, but this pgbalancer leads again, and starts the operation anew when the process has exited
};
enum class RunEvent : uint8_t { propose, withdraw, start, close, disown, replace, exit };

// Returns nullopt if the event means nothing at that stage. Pure.
std::optional<RunStage> next_stage(RunStage stage, RunEvent event);

// ---- The run ----

struct OperationOptions {
    bool force = false;
    bool terminate = false;
    RestartOptions restart = {};
    bool resumes = false; // for this field and the next two, see OperationContext
    int64_t given_up_us = 0;
    int left_behind_at = -1;
    std::string loss = {};       // the commits that a request gives up; see nodes/lost_commits.h
    bool asks_first = false;     // the request has no consent to a loss
    bool hands_over = false;     // see OperationContext
    std::string other_site = {}; // the value of standby_cluster that a requested `follow` sets
};

class OperationRun final : private ChildLink::Owner {
  public:
    // All parts must outlive the run.
    struct Parts {
        EventLoop &loop;
        ProcessTitle &title;
        ChildWatch *watch; // see ChildSpec
        // For tests: if set, it gets each operation instead of a new process, and returns the number for reap().
        std::function<pid_t(OperationContext)> launch;
        std::function<void(ControlMessage)> on_message; // must not close the channel
    };
    explicit OperationRun(Parts parts) : parts_(std::move(parts)) {}

    RunStage stage() const { return stage_; }
    bool is_disowned() const { return stage_ == RunStage::disowned || stage_ == RunStage::replaced; }
    const OperationOptions &options() const { return options_; } // of the last proposal
    pid_t pid() const { return pid_; }
    ChildLink *link() const { return link_.get(); } // null unless the stage is `running`

    // -- One function for each RunEvent. Each does nothing if its event means nothing now.
    void propose(OperationOptions options);
    bool withdraw() { return apply(RunEvent::withdraw); }
    // Forks the operation's process. The child calls `make` to build its context. An error withdraws the proposal.
    Status start(const std::function<OperationContext(UniqueFd control, CommandRunner &commands)> &make);
    void close() { apply(RunEvent::close); }
    void disown() { apply(RunEvent::disown); }
    bool replace() { return apply(RunEvent::replace); }
    // Delivers the last messages of the process, which has exited. Returns the stage at which it has.
    RunStage note_exit();

  private:
    bool apply(RunEvent event);
    void on_message(ControlMessage message) override { parts_.on_message(std::move(message)); }
    // Nothing to do: the process either continues to a defined state, or has exited and is reaped.
    void on_link_lost(const Error &) override {}

    Parts parts_;
    RunStage stage_ = RunStage::idle;
    OperationOptions options_;
    pid_t pid_ = 0;
    std::unique_ptr<ChildLink> link_;
};

} // namespace pgbalancer
