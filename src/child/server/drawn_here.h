// drawn_here.h: DrawnHere records which session owns the sequence values of a server connection.
//
// currval() and lastval() return the values last drawn on their connection, whichever session asks. So the session that
// drew them is recorded as the owner. If several sessions drew values, none may see the others' values. Pure.
#pragma once

#include "sql/sequence_questions.h"

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// A session that draws sequence values. `identity` is never reused; 0 means no session.
struct SequenceUser {
    uint64_t identity;
    uint32_t index; // the session's index in the worker
    uint32_t draws; // how many of the session's transactions may have advanced a sequence, on any connection
};

// A pending query for the sequence values of a server process: see Pools::ask_for_numbers().
struct NumbersAsked {
    std::string sources;
    std::vector<uint32_t> sequences; // the sequences to read, if `sure` is set
    bool searched = false;
    bool sure = false;
    bool partly = false;             // runs in a transaction; a read omits sequences advanced only before it began
    Asked restored = Asked::nothing; // if set, the query restores values instead: see Pools::restore_numbers()
};

class DrawnHere {
  public:
    void note_draw(const SequenceUser &by) {
        if (owner_ != by.identity) {
            forget_restored();
        }
        // Values left by another session may remain, so the connection then has no single owner.
        owner_ = owner_ == 0 || owner_ == by.identity ? by.identity : kSeveral;
        index_ = by.index;
        draws_ = by.draws;
    }
    // Records that the connection no longer holds sequence values.
    void forget() {
        owner_ = 0;
        forget_restored();
    }
    // Records that the connection holds sequence values that no session may see.
    void disown() {
        owner_ = kSeveral;
        forget_restored();
    }

    bool any() const { return owner_ != 0; }
    // Returns the owner's identity, or 0 if there is no owner or there are several.
    uint64_t owner() const { return owner_ == kSeveral ? 0 : owner_; }
    uint32_t owner_index() const { return index_; }
    // Returns true if the session owns the values here and has drawn none on another connection since.
    bool are_last_of(const SequenceUser &session) const {
        return owner_ == session.identity && draws_ == session.draws;
    }

    // Records that the values which the owner drew elsewhere were restored here, as far as the calls in `asked` need.
    void note_restored(const SequenceUser &by, Asked asked, bool all) {
        note_draw(by);
        restored_ = asked;
        knows_all_ = all && asked == Asked::any;
    }
    void forget_restored() {
        restored_ = Asked::nothing;
        knows_all_ = false;
    }
    bool has_restored(Asked asked) const { return restored_ >= asked; }
    // True if the server itself can answer every currval() and lastval() call of the owner.
    bool knows_all() const { return knows_all_; }
    // Records whether the temporary sequence used to restore values exists and would survive a rollback.
    void note_temporary(bool stays) { has_temporary_ = stays; }
    bool has_temporary() const { return has_temporary_; }
    // Records an incomplete restore. One statement runs without the missing values, and the next statement retries.
    void note_attempt(const SequenceUser &by) { attempted_for_ = by.identity; }
    bool take_attempt(const SequenceUser &by) { return std::exchange(attempted_for_, 0) == by.identity; }

    // Records the session that last changed rows here; 0 clears the record. A table that was created elsewhere may use
    // a sequence that the cached catalog facts do not list yet.
    void note_writer(uint64_t identity) { writer_ = identity; }
    bool written_by_another(uint64_t identity) const { return writer_ != 0 && writer_ != identity; }

    // Remembers a query for sequence values until its answer arrives.
    void note_asked(NumbersAsked asked) { asked_ = std::move(asked); }
    NumbersAsked take_asked() { return std::exchange(asked_, {}); }

  private:
    static constexpr uint64_t kSeveral = UINT64_MAX;

    uint64_t owner_ = 0;
    uint32_t index_ = 0;
    uint32_t draws_ = 0;
    Asked restored_ = Asked::nothing;
    bool knows_all_ = false;
    bool has_temporary_ = false;
    uint64_t attempted_for_ = 0;
    uint64_t writer_ = 0;
    NumbersAsked asked_;
};

} // namespace pgbalancer
