// accord.h: holds the agreed state and the supervisor's pending proposals. Runs in the watchdog process.
//
// After a change, the supervisor gets the whole state, and only the latest version. A proposal of the supervisor is
// answered when it is committed and every instance that serves clients has applied it.
#pragma once

#include "ipc/control_message.h"
#include "watchdog/agreed/agreed_state.h"
#include "watchdog/engine/consensus.h"

#include <functional>
#include <list>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class Accord {
  public:
    // Proposals beyond this number of pending proposals are refused.
    static constexpr size_t kMostProposals = 256;

    using Tell = std::function<bool(const ProposedBody &)>; // returns false if sending must be retried later

    void on_command(uint64_t index, std::string_view command);
    const AgreedState &state() const { return state_; }
    uint64_t revision() const { return state_.revision(); }
    uint64_t last_command() const { return last_command_; } // its log index, even if the command changed nothing

    // Returns a numeric value that the watchdog processes themselves keep in the agreed state, or 0 if it is not set.
    uint64_t number(std::string_view name) const;
    uint64_t revision_of(std::string_view name) const;

    // Submits a command of the supervisor. If `engine` is null, the proposal is refused.
    void propose(Consensus *engine, uint64_t tag, std::string_view command);
    // Answers the finished proposals. `is_in_force` returns whether a revision is in force everywhere. `leads` is true
    // if this pgbalancer is still the leader.
    void answer(bool leads, const std::function<bool(uint64_t)> &is_in_force, const Tell &tell);

  private:
    struct Proposal {
        uint64_t tag;
        std::optional<ProposalOutcome> outcome; // in_force here means committed, but perhaps not yet applied everywhere
        uint64_t revision = 0;
    };

    AgreedState state_;
    uint64_t last_command_ = 0;
    bool last_applied_ = false; // the last command was applied, not rejected
    std::list<Proposal> proposals_;
};

} // namespace pgbalancer
