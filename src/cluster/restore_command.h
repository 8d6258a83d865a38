// restore_command.h: a standby that hangs in its restore_command, as when the archive was on the lost machine.
//
// While the command runs, the standby neither leaves recovery nor connects to a primary, and it reads no configuration.
// To kill the command does not help: PostgreSQL shuts down when a signal has ended it. So the command is *set aside*
// (replaced by one that finds nothing), and the standby is restarted. The restart also makes it forget a request to
// leave recovery. All WAL that it has received is kept.
#pragma once

#include "cluster/workbench.h"

#include <chrono>
#include <string>

namespace pgbalancer {

class RestoreWatch {
  public:
    RestoreWatch(Workbench &bench, int node) : bench_(&bench), node_(node) {}

    // To be called in a loop that waits for the standby. Asks it ten times a second at most, and not at once.
    void look();
    // For how long one run of the command has been seen; 0 = none runs.
    std::chrono::nanoseconds running_for() const { return looked_at_ - running_since_; }
    bool hangs() const;
    // "node 1 (db2:5432) hangs in its restore_command"
    std::string cause() const;

    // Whether the standby runs without the command after set_aside() and restart().
    bool can_bypass() const;
    Status set_aside();
    // By restart_command, else by PostgreSQL's own restart after a crash. Returns when the standby answers again.
    Status restart();

  private:
    Status begin_restart();

    Workbench *bench_;
    int node_;
    std::chrono::nanoseconds looked_at_ = monotonic_now();
    std::chrono::nanoseconds running_since_ = looked_at_;
    std::string run_;         // tells one run of the command from the next; empty = none runs
    std::string startup_pid_; // of the standby's startup process
    int server_version_ = 0;
    bool restarts_after_crash_ = false;
};

// Does nothing unless the command is set aside, by this operation or by an earlier one.
void put_back_restore_command(Workbench &bench, int node);

} // namespace pgbalancer
