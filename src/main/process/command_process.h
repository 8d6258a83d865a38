// command_process.h: runs an operator's command in its own process group, with a time limit. Blocks, so the process of
// an operation may use it, but never the supervisor.
#pragma once

#include "failover/command_runner.h"

#include <string>
#include <utility>

namespace pgbalancer {

class CommandProcess final : public CommandRunner {
  public:
    CommandProcess() = default;
    // If the socket path `outside` is not empty, commands run in a separate service; see outside_command.h.
    explicit CommandProcess(std::string outside) : outside_(std::move(outside)) {}
    Status run(const Command &command, Listener &listener) override;

  private:
    std::string outside_;
};

} // namespace pgbalancer
