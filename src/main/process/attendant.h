// attendant.h: Attendant, a helper process for work that may block or take long. The process runs until the supervisor
// dismisses it. Supervisor only.
//
// The dismissal is the only message, so a pipe is enough. When the pipe closes, the process finishes its current work,
// undoes what must not remain, and exits. The pipe also closes when the supervisor dies.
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
    // For `watch`, see ChildSpec.
    Attendant(ProcessTitle &title, ChildWatch *watch) : title_(title), watch_(watch) {}

    // Forks the process. `body` runs there and returns the exit code; its argument is the pipe that closes on
    // dismissal. The process also inherits the descriptors in `keep`.
    Status start(const std::string &role, const std::function<int(int)> &body, std::vector<int> keep = {});
    void dismiss() { order_.reset(); }
    // Returns true if `pid` was the helper process, which can then be started again.
    bool reap(pid_t pid);

    bool running() const { return pid_ != 0; }
    bool dismissed() const { return running() && !order_; }

  private:
    ProcessTitle &title_;
    ChildWatch *watch_;
    pid_t pid_ = 0;
    UniqueFd order_;
};

// Called in the helper process: returns true if it has been dismissed. Waits up to `wait_ms` (at most 1000) for the
// dismissal. Each call counts as a heartbeat.
bool is_dismissed(int order, int wait_ms = 0);

} // namespace pgbalancer
