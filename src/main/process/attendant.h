// attendant.h: a process beside the service for what may take long or block, and goes on until it is told to finish.
// Supervisor only.
//
// There is no more to say between the two than that, so a pipe does: its end closes when the process is to finish what
// it has begun, undo what must not stay, and end; also when the supervisor dies.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <functional>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch;
class ProcessTitle;

class Attendant {
  public:
    // `watch`: see ChildSpec.
    Attendant(ProcessTitle &title, ChildWatch *watch) : title_(title), watch_(watch) {}

    // `body` runs in the new process and returns its exit code. It is handed the descriptor that closes, and has those
    // in `keep` besides.
    Status start(const std::string &role, const std::function<int(int)> &body, std::vector<int> keep = {});
    void dismiss() { order_.reset(); }
    // True if that was it; it may be started anew.
    bool reap(pid_t pid);

    bool running() const { return pid_ != 0; }
    bool dismissed() const { return running() && !order_; }

  private:
    ProcessTitle &title_;
    ChildWatch *watch_;
    pid_t pid_ = 0;
    UniqueFd order_;
};

// In that process: whether it is to finish. Waits that long for it, a second at most, and is a heartbeat.
bool is_dismissed(int order, int wait_ms = 0);

} // namespace pgbalancer
