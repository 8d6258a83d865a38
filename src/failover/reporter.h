// reporter.h: reports an operation's progress and outcome to the supervisor, and detects when the supervisor is gone.
#pragma once

#include "ipc/control_channel.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

class Reporter {
  public:
    Reporter(UniqueFd control, uint64_t operation) : control_(std::move(control)), operation_(operation) {}

    void progress(int percent, std::string_view phase);
    void progress(std::string_view phase) { progress(percent_, phase); }
    void progress(int percent) { report(OperationStep::progress, percent, -1, {}); } // the phase stays the same
    void hold(int percent, std::string_view phase);
    void promoted(int node) { report(OperationStep::promoted, percent_, node, {}); }
    // Asks the other pgbalancers for permission to promote `node`, and blocks. Returns true when they have agreed, and
    // false if the supervisor has exited or canceled the operation, for example after losing the leadership.
    bool await_leave(int node);
    void release() { report(OperationStep::release, percent_, -1, {}); }
    // These report the operation's outcome, which also appears in the log. They return the process's exit code.
    int succeed(std::string_view outcome);
    int fail(std::string_view why);

    bool supervisor_lives();

  private:
    void report(OperationStep step, int percent, int node, std::string_view text);

    ControlChannel control_;
    uint64_t operation_;
    int percent_ = 0;
    bool alone_ = false;
};

} // namespace pgbalancer
