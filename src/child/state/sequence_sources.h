// sequence_sources.h: from which sequences numbers may have been drawn, by way of what the statements name.
//
// PostgreSQL tells only of a sequence that it is asked about. Which there are behind a table's defaults, its triggers
// or a function is searched for in the catalog once (saved_numbers.h), and remembered for what was named together until
// the catalog may have changed. Pure; in a worker, one object for each database.
#pragma once

#include "child/state/saved_numbers.h"
#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <vector>

namespace pgbalancer {

enum class SourceKind : char {
    filled = 1, // a relation that may be given defaults, or a sequence
    touched,    // another relation
    called,     // a function
};

// What statements name is a string: for each name, without schema, its kind, the name and a NUL.
template <class Visit> void for_each_source(std::string_view sources, Visit visit) {
    while (!sources.empty()) {
        const size_t end = sources.find('\0');
        visit(static_cast<SourceKind>(sources.front()), sources.substr(1, end - 1));
        sources.remove_prefix(end + 1);
    }
}

// Those of a statement with any of kMayMoveSequences. Empty: nothing in it says from where it draws.
std::string sources_of(const Classification &what, uint32_t effects, std::string_view text, LexRules rules);
// Adds what is not there yet. False: they are too many.
bool add_sources(std::string &to, std::string_view more);
void remove_source(std::string &sources, SourceKind kind, std::string_view name);

// What a session knows of the numbers it has drawn.
struct DrawnNumbers {
    std::string from;     // what statements have named that drew since it was told
    bool hidden = false;  // some of them may have drawn from where nothing they name tells
    bool earlier = false; // some of them were drawn before the open transaction
    SequenceNumbers told;

    bool untold() const { return hidden || !from.empty(); }
};

class SequenceSources {
  public:
    struct Known {
        std::vector<uint32_t> sequences;
        bool complete; // there are no others
        bool missing;  // as yet, something that was named: there may be more next time
        bool sure;     // whoever names these has drawn from all of them so far
        Asked asked;   // what they ask for, out of sight

        bool nothing() const { return complete && !missing && sequences.empty(); }
    };

    // Null: the catalog has not been searched for them.
    const Known *find(const std::string &sources) const;
    void learn(const std::string &sources, const SavedNumbers &saved);
    // Somebody has named them again, and drawn from all.
    void confirm(const std::string &sources, const SequenceNumbers &drawn);
    // Somebody has drawn from fewer.
    void doubt(const std::string &sources);
    void forget() { known_.clear(); } // but for the doubts

  private:
    static constexpr size_t kMost = 1000;
    std::unordered_map<std::string, Known> known_;
    std::unordered_set<std::string> doubted_;
};

} // namespace pgbalancer
