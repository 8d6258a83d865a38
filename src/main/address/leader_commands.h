// leader_commands.h: runs the operator's commands for a change of leadership: if_up_cmd, arping_cmd and
// wd_escalation_command when this pgbalancer gains it; if_down_cmd and wd_de_escalation_command when it loses it.
//
// A helper process (Attendant) runs the commands in turn, and lives as long as this instance is the leader. It undoes
// their effect when it is dismissed, when the lease ends, or when the supervisor dies. If the helper itself is killed,
// a marker file shows the next helper that the address must still be removed.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <string>

namespace pgbalancer {

struct LeaderCommands {
    std::string bring_address; // each command is for /bin/sh; $_IP_$ is the address; empty = no command
    std::string remove_address;
    std::string announce_address;
    std::string gained;
    std::string lost;
    std::string address;   // delegate_ip; empty = no virtual address
    std::string left_file; // marker file; exists from before bring_address runs until the address is removed

    static LeaderCommands from(const Config &config);
    // Returns true if the marker file exists: bring_address may have added an address that was not removed yet.
    bool left_something() const;
    bool any() const { return !(bring_address + announce_address + gained + lost).empty(); }
};

// The body of the helper process. `order` closes on dismissal. Returns 0 unless adding or removing the address failed.
int run_leader_commands(const LeaderCommands &commands, WatchdogShm &watchdog, int order);

} // namespace pgbalancer
