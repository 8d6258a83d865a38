// agreed_state.h: what the pgbalancers of a cluster have agreed on: named values, and a list of events.
//
// This is the state machine behind the consensus engine. It is pure and deterministic: the same commands in the same
// order give the same state in every version. A command therefore says what to store, never what follows from it. A
// command names the revisions it is based on; if one of them has changed, the whole command has no effect. Only the
// supervisor interprets the values (main/agreement/agreed_text.h).
//
// A command is a JSON object: {"expect": {name: revision}, "set": {name: value or null}, "events": [value]}. Each key
// is optional. Revision 0 expects that the value does not exist; null removes a value. Unknown keys are ignored.
#pragma once

#include "common/json.h"

#include <cstdint>
#include <deque>
#include <map>
#include <string>
#include <string_view>

namespace pgbalancer {

class AgreedState {
  public:
    static constexpr size_t kMostEvents = 256;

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

  private:
    struct Event {
        uint64_t revision = 0;
        std::string json;
    };

    bool is_expected(const Json &revisions) const;

    uint64_t revision_ = 0;
    std::map<std::string, Value, std::less<>> values_;
    std::deque<Event> events_; // the latest kMostEvents events
};

} // namespace pgbalancer
