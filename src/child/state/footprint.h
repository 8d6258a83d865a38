// footprint.h: which statements were sent on a leased server connection, and which state they may leave there.
//
// src/sql (statement_classifier.cpp) decides from the text and the catalog what a statement may do; Footprint collects
// the results. At a *boundary*, the server reports that no transaction is open, and no reply is outstanding. Pure.
// boundary_policy.h decides what follows at a boundary, and loss_policy.h what follows if the connection is lost.
#pragma once

#include "child/state/loss_policy.h"
#include "sql/classification.h"

#include <cstdint>
#include <string_view>
#include <utility>

namespace pgbalancer {

class Footprint {
  public:
    // -- Since the last boundary.
    uint32_t effects() const { return effects_; }
    SentKinds sent() const { return sent_; }
    bool may(uint32_t effects) const { return (effects_ & effects) != 0; }
    bool has_sent(SentKinds kinds) const { return (sent_ & kinds) != 0; }
    bool failed() const { return failed_; } // the current statement or batch has failed
    // The number of statements in the last Query.
    uint32_t query_size() const { return query_size_; }

    // -- Since the connection was leased.
    bool ever_may(uint32_t effects) const { return ((traces_ | effects_) & effects) != 0; }
    uint32_t traces() const { return traces_; } // the effects of the statements before the last boundary

    // -- Called before a statement is sent.
    void follow(SentKinds next) { sent_ = followed_by(sent_, effects_, next); }
    // Call after follow(). `effects` come from the text and the catalog. If `catalog_known` is false, the functions
    // that the statement calls may do anything.
    void note(const Classification &what, uint32_t effects, bool catalog_known);
    void note_unread(SentKinds kinds);
    void add(uint32_t effects) {
        effects_ |= effects;
        lasting_temporary_ |= (effects & kPinTempObject) != 0;
    }
    void note_query(uint16_t statements) { query_size_ = statements; }
    // A portal outlives its batch as long as the transaction does: COMMIT may be bound in one and run in another.
    void note_bound(std::string_view portal, StatementKind kind) {
        if (end_portal_ != 0 || (sent_kind(kind) & kSentEnds) != 0) {
            note_end_bound(portal, kind);
        }
    }
    void note_executed(std::string_view portal) {
        if (end_portal_ != 0) {
            note_end_executed(portal);
        }
    }

    // -- The server's replies.
    // Returns true if the command tag shows that a statement which could not be classified may have been DDL.
    bool complete(std::string_view tag);
    void note_error() { failed_ = true; }
    void end_batch() { failed_ = false; }
    // Called when all replies have arrived. `idle` means that no transaction is open.
    void note_ready(bool idle) { sent_ &= idle ? kSentTraces : ~(kSentEnds | kSentSeveral); }
    // What was noted between two boundaries. After pass_boundary(), these effects remain only in traces().
    struct Passed {
        uint32_t effects; // without kPinTempObject if all temporary tables were dropped at commit
        bool failed;      // the last statement or batch has failed
        bool loaded;      // LOAD succeeded
        bool used_temporary;
    };
    Passed pass_boundary();
    // Returns and clears the effects after a read on a standby. They are not added to traces().
    uint32_t forget_effects() { return std::exchange(effects_, 0); }

  private:
    [[gnu::cold]] void note_end_bound(std::string_view portal, StatementKind kind);
    [[gnu::cold]] void note_end_executed(std::string_view portal);

    SentKinds sent_ = 0;
    uint32_t effects_ = 0;
    uint32_t traces_ = 0;
    uint32_t end_portal_ = 0; // key of the portal with a bound, not yet executed end of a transaction; 0 if none
    uint16_t query_size_ = 1;
    StatementKind end_bound_ = StatementKind::unknown;
    bool unknown_ = false; // a statement was sent that could not be classified
    bool failed_ = false;
    bool loaded_ = false;
    bool lasting_temporary_ = false;
};

} // namespace pgbalancer
