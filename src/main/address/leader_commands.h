// leader_commands.h: the operator's commands for the pgbalancer that leads: if_up_cmd, arping_cmd and
// wd_escalation_command when it does, if_down_cmd and wd_de_escalation_command when it does no longer.
//
// A process runs them one after the other (Attendant) and lives for as long as this instance leads. What they did it
// undoes when it is dismissed, when the lease is over, and when the supervisor has died. If it is killed itself, a file
// tells the next one what is left to undo.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <string>

namespace pgbalancer {

struct LeaderCommands {
    std::string bring_address; // for /bin/sh, as the others; $_IP_$ is the address; empty = none
    std::string remove_address;
    std::string announce_address;
    std::string gained;
    std::string lost;
    std::string address;   // empty: there is none
    std::string left_file; // exists while bring_address may have had an effect that remove_address has not ended

    static LeaderCommands from(const Config &config);
    // The address that a process has brought which cannot remove it any more.
    bool left_something() const;
    bool any() const { return !(bring_address + announce_address + gained + lost).empty(); }
};

// The process. `order` closes when it is dismissed. Returns 0 if the address was there for as long as it was to be.
int run_leader_commands(const LeaderCommands &commands, WatchdogShm &watchdog, int order);

} // namespace pgbalancer
