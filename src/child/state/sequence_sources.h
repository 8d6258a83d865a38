// sequence_sources.h: which sequences a statement may have used, judged by its *sources*: the objects that it names.
//
// PostgreSQL reports a value only for a sequence that is named. So the worker searches the catalog once for the
// sequences behind a table's defaults, its triggers or a function (saved_numbers.h). It caches the result for each
// combination of sources until the catalog may have changed. Pure; one object per database and worker.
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
    filled = 1, // a relation whose defaults may be evaluated, or a sequence
    touched,    // any other relation
    called,     // a function
};

// Visits each source. In the string, a source is its kind (one byte), its name without schema, and a NUL.
template <class Visit> void for_each_source(std::string_view sources, Visit visit) {
    while (!sources.empty()) {
        const size_t end = sources.find('\0');
        visit(static_cast<SourceKind>(sources.front()), sources.substr(1, end - 1));
        sources.remove_prefix(end + 1);
    }
}

// Returns the sources of a statement with any of kMayMoveSequences, or "" if the statement does not show them.
std::string sources_of(const Classification &what, uint32_t effects, std::string_view text, LexRules rules);
// Adds the sources in `more` that `to` lacks. Returns false if they do not all fit.
bool add_sources(std::string &to, std::string_view more);
void remove_source(std::string &sources, SourceKind kind, std::string_view name);

// What a session knows about its sequence values. `told` holds the values that were read from servers.
struct DrawnNumbers {
    std::string from;     // the sources of the statements that used sequences since `told` was updated
    bool hidden = false;  // those statements may have used sequences that `from` does not lead to
    bool earlier = false; // some of the unread values were drawn before the open transaction
    SequenceNumbers told;

    bool untold() const { return hidden || !from.empty(); }
};

class SequenceSources {
  public:
    struct Known {
        std::vector<uint32_t> sequences;
        bool complete; // the sources lead to no other sequences
        bool missing;  // a named relation does not exist yet, so a later search may find more
        bool sure;     // so far, statements with these sources have always used all of `sequences`
        Asked asked;   // which values the sources ask for indirectly, as in a function

        bool nothing() const { return complete && !missing && sequences.empty(); }
    };

    // Returns null if the catalog has not been searched for these sources.
    const Known *find(const std::string &sources) const;
    void learn(const std::string &sources, const SavedNumbers &saved);
    // Sets Known::sure if `drawn` has values for all sequences of these sources, unless doubt() was called for them.
    void confirm(const std::string &sources, const SequenceNumbers &drawn);
    // Clears Known::sure, because a statement with these sources has not used all of their sequences.
    void doubt(const std::string &sources);
    void forget() { known_.clear(); } // doubted_ is kept

  private:
    static constexpr size_t kMost = 1000;
    std::unordered_map<std::string, Known> known_;
    std::unordered_set<std::string> doubted_;
};

} // namespace pgbalancer
