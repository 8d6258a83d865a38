// password_desk.h: the process that runs password_command, and gives what it has printed to who logs in to servers.
//
// A process of its own, since nobody else may wait for a command or start one, and what is secret is no matter of
// shared memory. Whoever needs a password asks by a socket (server/asked_password.h). However many ask at once, the
// command runs once for them; what it has printed is given out until it gets old, or a server has refused it.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "main/process/attendant.h"

#include <string>
#include <sys/types.h>

namespace pgbalancer {

// The supervisor's part: there is the process as long as there is a command.
class PasswordDesk {
  public:
    PasswordDesk(EventLoop &loop, ProcessTitle &title, ChildWatch &watch) : loop_(loop), process_(title, &watch) {}
    ~PasswordDesk();

    // With this configuration from now on. Who has asked the former process asks the next one again.
    void serve(const Config &config);
    // True if that was the process.
    bool reap(pid_t pid);

  private:
    void start();

    EventLoop &loop_;
    Attendant process_;
    Config config_;
    std::string path_;
    pid_t owner_ = 0;   // of the file there
    UniqueFd listener_; // kept open: who asks while there is no process is answered by the next
    TimerEvent again_;
};

} // namespace pgbalancer
