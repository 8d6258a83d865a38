// footprint.h: what was sent on a leased server connection, and what that may leave behind there.
//
// What a statement may do is decided by its text in src/sql (statement_classifier.cpp), with what the catalog knows;
// here that is remembered. A *boundary* is where the server says that no transaction is open and nothing is under way.
// Pure; what comes of it is decided by boundary_policy.h, and by loss_policy.h if the connection is lost.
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
    bool failed() const { return failed_; } // the current statement or batch
    // Statements in the last Query.
    uint32_t query_size() const { return query_size_; }

    // -- Since the connection was leased.
    bool ever_may(uint32_t effects) const { return ((traces_ | effects_) & effects) != 0; }
    uint32_t traces() const { return traces_; } // of those before the last boundary

    // -- Something is about to be sent.
    void follow(SentKinds next) { sent_ = followed_by(sent_, effects_, next); }
    // Behind follow(). `effects`: by the text and by the catalog; `catalog_known`: else its functions may do anything.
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

    // -- What the server says.
    // True: by its command tag, a statement that could not be read may have been DDL.
    bool complete(std::string_view tag);
    void note_error() { failed_ = true; }
    void end_batch() { failed_ = false; }
    // All is answered. `idle`: no transaction is open.
    void note_ready(bool idle) { sent_ &= idle ? kSentTraces : ~(kSentEnds | kSentSeveral); }
    // A boundary: what has been noted since the last one, which is only a trace from now on.
    struct Passed {
        uint32_t effects; // without kPinTempObject if all temporary tables were dropped at commit
        bool failed;      // the last statement or batch
        bool loaded;      // LOAD succeeded
        bool used_temporary;
    };
    Passed pass_boundary();
    // A read on a standby is over: nothing comes of it but what the caller does now.
    uint32_t forget_effects() { return std::exchange(effects_, 0); }

  private:
    [[gnu::cold]] void note_end_bound(std::string_view portal, StatementKind kind);
    [[gnu::cold]] void note_end_executed(std::string_view portal);

    SentKinds sent_ = 0;
    uint32_t effects_ = 0;
    uint32_t traces_ = 0;
    uint32_t end_portal_ = 0; // to which the end of a transaction was bound that has not been run; 0: none
    uint16_t query_size_ = 1;
    StatementKind end_bound_ = StatementKind::unknown;
    bool unknown_ = false; // a statement was sent that could not be read
    bool failed_ = false;
    bool loaded_ = false;
    bool lasting_temporary_ = false;
};

} // namespace pgbalancer
