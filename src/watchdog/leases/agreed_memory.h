// agreed_memory.h: the last agreed state known to this pgbalancer, as saved in work_dir/watchdog/agreed. Pure.
//
// After a start, the engine knows no committed command until it hears from a leader. A pgbalancer that reaches no
// leader uses this saved state, because a hold on writes that other peers rely on must survive a restart.
#pragma once

#include "watchdog/leases/lease_policy.h"

#include <string>
#include <string_view>

namespace pgbalancer {

struct AgreedMemory {
    uint64_t revision = 0; // 0 if nothing is saved
    uint64_t command = 0;  // log index of the last command known to be committed
    bool founded = false;
    Voters planned = 0;
    std::string state; // AgreedState::text()

    std::string text() const;
    static AgreedMemory from_text(std::string_view text); // returns an empty state if the text is invalid
};

} // namespace pgbalancer
