// sequences.h: which sequences a session may have used, and the queries that save a server process's currval() and
// lastval() values before they are discarded. ../sequences/sequence_values.h uses these.
//
// PostgreSQL cannot pass these values to another server process, raises an error for a value that does not exist, and
// does not list the sequences that a process has used. Pure; runs in a worker.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/catalog_facts.h"
#include "sql/classification.h"
#include "sql/fingerprint.h"
#include "sql/sequence_calls.h"

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <vector>

namespace pgbalancer {

// A search of the catalog for the sequences that `sources` (see below) may have used through defaults, triggers, rules
// and functions. It also finds out whether these call currval() or lastval(), and takes a few milliseconds.
struct SequenceSearch {
    std::string sql = {};                         // a part of search_sequences_query(); empty for no search
    SequenceReads asked = SequenceReads::nothing; // what the functions ask for; the server's answer has the rest
    bool is_partial = false; // cannot find all sequences, so it runs only if there are too many to try
};
SequenceSearch plan_sequence_search(std::string_view sources, const CatalogFacts &facts);

// The next two functions each return one Query that yields one row and then runs DISCARD SEQUENCES. The Query waits
// only briefly for locks, and leaves an open transaction as it was.

// Reads the values of the sequences that the search finds. If the search is incomplete or empty, the query tries up to
// 1000 sequences. It also rereads the sequences in `saved`, so that no saved value is outdated. In an open transaction,
// this fallback tries only the sequences that the transaction has locked.
std::string search_sequences_query(const SequenceSearch &search, const SequenceValueSet &saved, bool in_transaction);
// Reads the values of `sequences`. Catches each error, so that errors neither fill the log nor abort a transaction.
std::string safe_sequence_query(const std::vector<uint32_t> &sequences);
// Returns a much cheaper statement, to be prepared. It fails if the process has no value for one of the sequences, so
// it must not run in an open transaction.
std::string quick_sequence_query(const std::vector<uint32_t> &sequences);

struct SavedSequenceValues {
    SequenceValueSet values;
    std::vector<uint32_t> sequences; // the sequences that were found or asked for
    bool complete = false;           // there are no other sequences: no function uses dynamic SQL or computed names
    bool missing = false;            // a relation that was named does not exist
    SequenceReads asked = SequenceReads::nothing; // what the functions, views and defaults that were found ask for
    int64_t process = 0;                          // the server process that has answered; 0 if unknown
};

// The character that follows each column of the result row.
inline constexpr char kNextColumn = '\n';

std::optional<SavedSequenceValues> parse_saved_values(std::string_view text);
// Parses the answer to quick_sequence_query().
std::optional<SavedSequenceValues> parse_quick_values(std::string_view text, const std::vector<uint32_t> &sequences);

// -- Which sequences a statement may have used, judged by its *sources*: the objects that it names.
//
// PostgreSQL reports a value only for a sequence that is named. So the worker searches the catalog once for the
// sequences behind a table's defaults, its triggers or a function. It caches the result for each
// combination of sources until the catalog may have changed. Pure; one object per database and worker.

// Sessions keep these values in an upgrade.
enum class SourceKind : char {
    filled = 1, // a relation whose defaults may be evaluated, or a sequence
    touched,    // any other relation
    called,     // a function
    // "schema.role": the schema's relation hides another in search_path, but only if the role may use the schema
    hiding,
};

// Visits each source. In the string, a source is its kind (one byte), its name, and a NUL. A name has
// its schema only if several schemas have a relation of that name.
template <class Visit> void for_each_source(std::string_view sources, Visit visit) {
    while (!sources.empty()) {
        const size_t end = sources.find('\0');
        visit(static_cast<SourceKind>(sources.front()), sources.substr(1, end - 1));
        sources.remove_prefix(end + 1);
    }
}

// What is known about the schemas in which a statement finds its relations.
struct NameScope {
    const CatalogSnapshot *snapshot = nullptr;
    const ParameterSet *settings = nullptr; // null if search_path or the role may have changed since
    std::string_view user = {};
};

// Returns the sources of a statement with any of kMayMoveSequences: the relations and functions through which it may
// advance a sequence. Returns "" if the statement does not show them.
std::string sources_of(const Classification &what, uint32_t effects, std::string_view text, LexRules rules,
                       NameScope scope = {});
// Adds the sources in `more` that `to` lacks. Returns false if they do not all fit.
bool add_sources(std::string &to, std::string_view more);
void remove_source(std::string &sources, SourceKind kind, std::string_view name);

// What a session knows about its sequence values. `saved` holds the values that were read from servers.
struct SessionSequenceValues {
    std::string from;      // the sources of the statements that used sequences since `saved` was updated
    bool hidden = false;   // those statements may have used sequences that `from` does not lead to
    bool earlier = false;  // some of the unread values date from before the open transaction
    bool on_trial = false; // one of those statements was on trial; see ../sequences/sequence_values.h
    SequenceValueSet saved;

    bool has_unsaved() const { return hidden || !from.empty(); }
};

// How much of a session's sequence values is saved before another session gets the connection.
enum class SequenceSaving : uint8_t {
    all,
    last,        // only lastval(), by a query that fails if there is no such value
    last_safely, // only lastval(), by a slower query that does not fail
    nothing,
};

class SequenceSources {
  public:
    struct Known {
        std::vector<uint32_t> sequences;
        bool complete;       // the sources lead to no other sequences
        bool missing;        // a named relation does not exist yet, so a later search may find more
        bool sure;           // so far, statements with these sources have always used all of `sequences`
        SequenceReads asked; // which values the sources ask for indirectly, as in a function

        bool is_costly() const { return !complete || sequences.size() > kFewSequences; }
        bool nothing() const { return complete && !missing && sequences.empty(); }
    };

    // Returns null if the catalog has not been searched for these sources.
    const Known *find(const std::string &sources) const;
    void learn(const std::string &sources, const SavedSequenceValues &saved);
    // Sets Known::sure if `values` has values for all sequences of these sources, unless they are marked unreliable.
    void confirm(const std::string &sources, const SequenceValueSet &values);
    // Clears Known::sure, because a statement with these sources has not used all of their sequences.
    void mark_unreliable(const std::string &sources);
    void forget() { known_.clear(); } // unreliable_ is kept
    // Forgets each combination of sources that has a name for which `has_changed` returns true.
    void forget_if(const std::function<bool(std::string_view)> &has_changed);

    // -- Saving all values is *costly* if it tries every sequence, or many. After a few such savings for the same
    // sources, only those values are saved that clients of the database have `asked` for, and lastval() if there is
    // one.
    SequenceSaving choose_costly_saving(const std::string &sources, SequenceReads asked) const;
    void note_costly_saving(const std::string &sources, bool had_last);

  private:
    static constexpr size_t kMaxEntries = 20000;
    static constexpr size_t kFewSequences = 8;
    static constexpr int kFullSavings = 16;
    struct Savings {
        int count = 0;
        bool some_had_last = false;
        bool some_lacked_last = false;
    };
    std::unordered_map<std::string, Savings> costly_;
    std::unordered_map<std::string, Known> known_;
    std::unordered_set<std::string> unreliable_;
};

// The applications that a worker has seen calling currval() or lastval(). Their sessions keep the
// server connection on which they used a sequence, until another session needs it.
//
// Sessions with the same startup settings count as one application.
class SequenceReaders {
  public:
    bool is_known_reader(const ParameterSetRef &startup) const;
    bool any() const { return !asked_.empty(); }
    // Whether so many applications read sequence values that every application is assumed to read them.
    bool all_read() const { return asked_.size() == kMaxEntries; }
    void note_reader(const ParameterSetRef &startup);

  private:
    static constexpr size_t kMaxEntries = 32;
    std::vector<ParameterSetRef> asked_;
};

} // namespace pgbalancer
