// agreed_state.h: the state that the pgbalancers of a cluster have agreed on, the supervisor's proposals to change it,
// and its copy on disk. Runs in the watchdog process.
#pragma once

#include "common/json.h"
#include "ipc/control_channel.h"
#include "watchdog/consensus/consensus.h"
#include "watchdog/mandate/leader_mandate.h"

#include <cstdint>
#include <deque>
#include <functional>
#include <list>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- The state machine ----
//
// AgreedState holds what the pgbalancers of a cluster have agreed on: named values, and a list of events.
//
// This is the state machine behind the consensus engine. It is pure and deterministic: the same commands in the same
// order give the same state in every version. A command therefore says what to store, never what follows from it. A
// command names the revisions it is based on; if one of them has changed, the whole command has no effect. Only the
// supervisor interprets the values (main/nodes/stored_state.h).
//
// A command is a JSON object: {"expect": {name: revision}, "set": {name: value or null}, "events": [value]}. Each key
// is optional. Revision 0 expects that the value does not exist; null removes a value. Unknown keys are ignored.
// The command {"state": text()} replaces the whole state, with its revisions.

class AgreedState {
  public:
    static constexpr size_t kMaxEvents = 256;

    struct Value {
        uint64_t revision = 0; // log index of the command that set the value
        std::string json;
        bool operator==(const Value &) const = default;
    };

    // Applies the command at log position `index`. Returns false and changes nothing if the command is malformed or an
    // expected revision does not match. Setting a value to its current content still gives it a new revision.
    bool apply(uint64_t index, std::string_view command);

    // Log index of the last command that changed anything; 0 if nothing is agreed yet.
    uint64_t revision() const { return revision_; }
    const std::map<std::string, Value, std::less<>> &values() const { return values_; }

    // {"revision": n, "values": {name: {"revision": n, "value": value}}, "events": [{"revision": n, "value": value}]}
    std::string text() const;
    std::string summary() const { return R"({"state":)" + text() + "}"; } // the command that gives this state

  private:
    void replace(const Json &state);
    bool is_expected(const Json &revisions) const;

    uint64_t revision_ = 0;
    std::map<std::string, Value, std::less<>> values_;
    std::deque<Value> events_; // the latest kMaxEvents events
};

// ---- Proposals ----
//
// ProposalQueue holds the agreed state and the supervisor's pending proposals.
//
// After a change, the supervisor gets the whole state, and only the latest version. A proposal of the supervisor is
// answered when it is committed and every instance that serves clients has applied it.

class ProposalQueue {
  public:
    // Proposals beyond this number of pending proposals are refused.
    static constexpr size_t kMaxProposals = 256;

    using Send = std::function<bool(const ProposedBody &)>; // returns false if sending must be retried later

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
    void answer(bool leads, const std::function<bool(uint64_t)> &is_in_force, const Send &send);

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

// ---- The copy on disk ----
//
// SavedAgreedState is the last agreed state known to this pgbalancer, as saved in work_dir/watchdog/agreed. Pure.
//
// After a start, the engine knows no committed command until it hears from a leader. A pgbalancer that reaches no
// leader uses this saved state, because a hold on writes that other peers rely on must survive a restart.

struct SavedAgreedState {
    uint64_t revision = 0; // 0 if nothing is saved
    uint64_t command = 0;  // log index of the last command known to be committed
    bool founded = false;
    Voters planned = 0;
    std::string state;            // AgreedState::text()
    PerPeer<Progress> progress{}; // of the peers

    std::string text() const;
    static SavedAgreedState from_text(std::string_view text); // returns an empty state if the text is invalid
};

} // namespace pgbalancer
