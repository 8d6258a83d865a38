// restore_command.h: detects and bypasses a hanging restore_command, for example when the archive's machine is lost.
//
// While the command runs, the standby neither leaves recovery nor connects to a primary, and it reads no configuration.
// Killing the command does not help, because PostgreSQL then shuts down. So the command is *set aside* (replaced by a
// command that finds nothing), and the standby is restarted. The restart also cancels a promotion request. The standby
// keeps all WAL that it has received.
#pragma once

#include "failover/workbench.h"

#include <chrono>
#include <string>

namespace pgbalancer {

class RestoreWatch {
  public:
    RestoreWatch(Workbench &bench, int node) : bench_(&bench), node_(node) {}

    // Call this in a loop that waits for the standby. Queries it at most every 100 ms, and not in the first 100 ms.
    void look();
    // Returns how long the current run of restore_command has been observed, or 0 if the command is not running.
    std::chrono::nanoseconds running_for() const { return looked_at_ - running_since_; }
    bool hangs() const;
    // Returns a message such as "node 1 (db2:5432) hangs in its restore_command".
    std::string cause() const;

    // Returns true if set_aside() and restart() can make the standby run without its restore_command.
    bool can_bypass() const;
    Status set_aside();
    // Restarts the standby with restart_command, else through restart_after_crash. Waits until it answers again.
    Status restart();

  private:
    Status begin_restart();

    Workbench *bench_;
    int node_;
    std::chrono::nanoseconds looked_at_ = monotonic_now();
    std::chrono::nanoseconds running_since_ = looked_at_;
    std::string run_;         // identifies the current run of restore_command; empty if it is not running
    std::string startup_pid_; // process ID of the standby's startup process
    int server_version_ = 0;
    bool restarts_after_crash_ = false;
};

// Re-enables a restore_command that this operation or an earlier one has set aside. Otherwise does nothing.
void put_back_restore_command(Workbench &bench, int node);

} // namespace pgbalancer
