// legacy_policy.h: decides what happens to a running operation when the leader of the pgbalancers changes. Pure.
#pragma once

#include "main/agreement/agreed_text.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

struct LegacySituation {
    bool leads = false;   // this pgbalancer is the leader now
    int self = -1;        // this pgbalancer's number
    int primary = -1;     // index of the primary; -1 = none
    bool at_work = false; // this pgbalancer's process for the operation still runs, or has reported its outcome
};

enum class LegacyStep : uint8_t {
    none,     // no operation is running, or another pgbalancer is responsible
    keep,     // this pgbalancer's own recovery continues, as no other has taken it over
    anew,     // this pgbalancer starts the operation again
    conclude, // the operation is marked as failed
};

struct LegacyDecision {
    LegacyStep step = LegacyStep::none;
    std::string why = {}; // for the log and the operation's outcome
};

// A failover, switchover or restart fails, because it depends on a hold, and sessions should not be held twice. A
// requested recovery starts again, because it has stopped a server that nothing else would start.
LegacyDecision decide_legacy(const AgreedOperation &left, const LegacySituation &now);

} // namespace pgbalancer
