// sequence_values.h: keeping currval() and lastval() correct, although PostgreSQL keeps them per server connection.
//
// Before another session gets the connection, the session receives its sequence values from the pool.
// These saved values replace its later calls of currval() and lastval(). A statement's "sources" are the tables and
// functions through which it may advance a sequence (../state/sequences.h).
//
// Saving costs a query, and its DISCARD SEQUENCES wastes the numbers that a sequence has cached. So a pool is
// *guarded* in this way only if a client or an object has asked for a value, or if sequence_pin is on and no sequence
// has a cache. Elsewhere, each statement is *on trial* for its first runs, which are guarded too. Later runs leave
// their values on the connection, among those of other sessions. A call that could see such values discards them first.
#pragma once

#include "child/protocol/wire.h"
#include "child/server/connection_state.h"
#include "child/state/sequences.h"
#include "sql/sequence_calls.h"
#include "sql/statement_cache.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class Session;

inline constexpr uint32_t kCurrval = 1575; // function OIDs from pg_proc.dat
inline constexpr uint32_t kLastval = 2559;

enum class SequenceAccess : uint8_t {
    own,     // the server connection has this session's sequence values, or none
    wait,    // the session must wait while sequence values are discarded, fetched or restored
    foreign, // the connection has another session's values, which cannot be discarded now
    ahead,   // like `own`, but later statements of the batch may need more values: see restore_for_batch()
};

class SessionSequences {
  public:
    // Returns what the session knows about its sequence values; null if it is not known to have used a sequence.
    const SessionSequenceValues *values() const { return values_.get(); }

    // -- Before a statement with these effects is sent. `statement` is null if the text is not known.
    void note_reading(Session &session, uint32_t effects) {
        reading_ = (effects & kReadsSequenceState) != 0;
        if (reading_) {
            note_asking(session);
        }
    }
    // `batch` begins with the statement's Parse or Bind, if that may be the first message of a batch.
    SequenceAccess access(Session &session, uint32_t effects, const StatementRef &statement = {},
                          std::string_view text = {}, std::string_view batch = {}) {
        return (effects & (kReadsSequenceState | kMayMoveSequences)) == 0
                   ? SequenceAccess::own
                   : access_values(session, effects, statement, text, batch);
    }
    bool restore_for_batch(Session &session, SequenceAccess sequences, std::string_view batch);
    bool can_substitute(uint32_t effects) const { return (effects & kReadsSequenceState) != 0 && values_ != nullptr; }
    [[gnu::cold]] std::string substitute(const Session &session, const StatementRef &statement, std::string_view text,
                                         CallTime runs = CallTime::at_once) const;
    std::string substitute_call(const Session &session, std::string_view body) const;
    void note_statement(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text);
    void note_hidden_use(Session &session);

    // -- When the server has answered.
    std::string_view on_error(Session &session, const ServerReport &report); // returns a hint
    void on_discarded(Session &session);
    uint32_t forget_transient(Session &session, uint32_t effects);
    void end_transaction(Session &session);

    // -- For the pools.
    bool will_be_read(const Session &session) const;
    bool has_unsaved(const Session &session) const;
    bool need_saving(const Session &session) const;
    void on_saved(Session &session, SequenceValueSet values);
    void on_lost(Session &session, std::optional<int64_t> last = {});
    void forget() { values_.reset(); }
    static bool can_unpin(const Session &session, bool urgent);
    static void unpin(Session &session);

    void carry(StateArchive &archive);

  private:
    SessionSequenceValues &make_values();
    SequenceAccess access_values(Session &session, uint32_t effects, const StatementRef &statement,
                                 std::string_view text, std::string_view batch);
    [[gnu::cold]] static void note_asking(Session &session);
    void abandon(Session &session);
    SequenceAccess refresh(Session &session, bool asks, const StatementRef &statement, std::string_view text);
    SequenceAccess restore(Session &session, SequenceReads asked, std::string unsearched);
    SequenceValueSet still_valid(const Session &session) const;
    void note_use(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text);

    std::unique_ptr<SessionSequenceValues> values_;
    bool reading_ = false;       // the current statement calls currval() or lastval()
    bool was_unguarded_ = false; // a statement may have advanced a sequence after its trial
};

// Adds kPinSequence for an opaque statement, because hidden code may read or advance a sequence.
inline uint32_t with_hidden_sequence_use(const StatementRef &statement, uint32_t effects) {
    return (statement->what().effects & kOpaque) != 0 ? effects | kPinSequence : effects;
}
// Whether the session's application, or an object in its database, is known to call currval() or lastval().
bool may_read_sequences(const Session &session);
// sources_of() for a statement of this session.
std::string sources_in(const Session &session, const Classification &what, uint32_t effects, std::string_view text);
uint32_t sequence_effects(const Session &session, const StatementRef &statement);
bool sequences_pin_session(const Session &session);
uint32_t release_unproven_pin(Session &session, uint32_t effects);

// -- Restoring values on a server (restored_sequences.cpp).
SequenceReads values_read_indirectly(const Session &session, const StatementRef &statement, std::string_view text,
                                     std::string &unsearched);

// Returns one Query that yields one row, for a server process that has no sequence values. An open transaction stays as
// it was. Restarting a sequence needs a lock, which waits for all open transactions that have used the sequence, and
// blocks other sessions meanwhile. So the query waits a few milliseconds at a time, and retries for one second.
std::string restore_sequences_query(const SequenceValueSet &values, SequenceReads asked, bool in_transaction);

struct RestoreResult {
    bool last = true;       // lastval() is right; if false, the query ran DISCARD SEQUENCES, so currval() fails too
    bool denied = false;    // the session's role does not own one of the sequences
    bool failed = false;    // a sequence could not be restored this time
    bool temporary = false; // the value of lastval() comes from a temporary sequence
};

std::optional<RestoreResult> parse_restore_result(std::string_view text);

} // namespace pgbalancer
