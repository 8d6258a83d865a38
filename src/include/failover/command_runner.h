// command_runner.h: interface for running an operator's command. src/main implements it, as only it starts processes.
#pragma once

#include "common/result.h"

#include <chrono>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class CommandRunner {
  public:
    struct Command {
        std::string text;                                             // for /bin/sh
        std::vector<std::pair<std::string, std::string>> environment; // added to pgbalancer's own environment
        std::chrono::milliseconds timeout{0};                         // 0 means no limit
    };
    class Listener {
      public:
        // Receives each line that the command writes to standard output or standard error, without the newline.
        virtual void on_line(std::string_view line) = 0;
        // Called periodically. Returning false terminates the command and all processes that it has started.
        virtual bool go_on() = 0;

      protected:
        ~Listener() = default;
    };

    // Runs the command and waits until it ends. Returns an error unless its exit code is 0.
    virtual Status run(const Command &command, Listener &listener) = 0;

  protected:
    ~CommandRunner() = default;
};

} // namespace pgbalancer
