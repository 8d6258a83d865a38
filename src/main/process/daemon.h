// daemon.h: detaches from the terminal, and reports the result of the start to the process that the user started.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <string_view>

namespace pgbalancer {

// The pipe from the daemon to the original process, which waits for the start. Empty when running in the foreground.
class StartNotice {
  public:
    StartNotice() = default;
    explicit StartNotice(UniqueFd pipe) : pipe_(std::move(pipe)) {}
    // Sends the waiting process its exit code and a message for standard error. Only the first call counts. If the
    // daemon exits without a call, the waiting process reports that and exits with 1.
    void tell(int exit_code, std::string_view message = {});

  private:
    UniqueFd pipe_;
};

// Returns in the daemon, which has no terminal and no standard streams. The calling process waits for the StartNotice,
// and then exits.
Result<StartNotice> become_daemon();

} // namespace pgbalancer
