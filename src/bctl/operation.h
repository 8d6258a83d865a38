// operation.h: waits for a long operation to end, and shows its progress. Blocks.
#pragma once

#include "bctl/command_line.h"
#include "bctl/session.h"

#include <chrono>
#include <cstdint>
#include <string>

namespace pgbalancer::bctl {

// Shows progress on standard error: one changing line on a terminal, otherwise one line for each phase.
class Progress {
  public:
    Progress();
    ~Progress() { clear(); }
    Progress(const Progress &) = delete;
    Progress &operator=(const Progress &) = delete;

    void show(int64_t percent, const std::string &phase);
    void clear();

  private:
    bool terminal_;
    std::string last_;
};

// Paces polling. The interval starts short, because a switchover takes a fraction of a second, and then grows.
class Patience {
  public:
    explicit Patience(std::chrono::seconds most);

    // Sleeps until the next poll. Returns false if the time limit has passed.
    [[nodiscard]] bool pause();

  private:
    std::chrono::nanoseconds end_;
    std::chrono::milliseconds interval_{50};
};

// Waits for the operation that `begun` started, at most for --wait, and prints its outcome. With --wait=0, or if the
// operation was only scheduled, prints the message of `begun` at once.
ExitCode follow_operation(Session &session, const CommandLine &line, const Attempt<Json> &begun);

// Waits until `node` is no longer draining, and meanwhile shows how many of its connections are in use.
ExitCode follow_drain(Session &session, const CommandLine &line, const Attempt<Json> &begun, const std::string &node);

} // namespace pgbalancer::bctl
