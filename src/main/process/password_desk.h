// password_desk.h: PasswordDesk, the process that runs password_command for all processes that log in to servers.
//
// It is a separate process, because the others must not start or wait for a command, and secrets do not belong in
// shared memory. A process requests a password over a socket (pgclient/asked_password.h). Concurrent requests for a
// login share one run of the command. The password is cached until it expires or a server refuses it.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "main/process/attendant.h"

#include <string>
#include <sys/types.h>

namespace pgbalancer {

// The supervisor's side: keeps the password process running while password_command is set.
class PasswordDesk {
  public:
    PasswordDesk(EventLoop &loop, ProcessTitle &title, ChildWatch &watch) : loop_(loop), process_(title, &watch) {}
    ~PasswordDesk();

    // Applies a configuration. If that restarts the password process, unanswered requests are sent again to the new
    // one.
    void serve(const Config &config);
    // Returns true if `pid` was the password process.
    bool reap(pid_t pid);

  private:
    void start();

    EventLoop &loop_;
    Attendant process_;
    Config config_;
    std::string path_;
    pid_t owner_ = 0;   // the process that created the socket file
    UniqueFd listener_; // stays open, so that requests sent during a restart reach the next process
    TimerEvent again_;
};

} // namespace pgbalancer
