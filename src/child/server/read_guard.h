// read_guard.h: keeping a read on a standby repeatable on the primary.
#pragma once

#include "child/state/prepared_statement.h"
#include "sql/fingerprint.h"

namespace pgbalancer {

// What a standby's error means for the read that caused it.
enum class Refusal : uint8_t {
    none,      // not specific to the standby, such as a data error, a cancel request or a timeout
    temporary, // a temporary problem of the standby; the primary may succeed
    permanent, // the statement will never run on a standby
    row_limit, // the result exceeds the row limit of its Execute, so the portal must stay open
};
Refusal refusal_of(std::string_view sqlstate, std::string_view routine = {});

// Whether a backend message of this type may be held back until later replies arrive.
bool may_be_held(char type);

// ReadGuard keeps a read that runs on a standby repeatable on the primary, until its first result arrives.
//
// The guard keeps the client's messages. It holds back ParseComplete, BindComplete, descriptions and notices until the
// first reply that shows the outcome. From then on all replies are forwarded, and the read cannot be repeated. If the
// standby refuses the read or is lost before that, the client has seen nothing. Each statement of a batch is guarded
// separately: after one has completed, the next is held back, and can be repeated with the statements that follow it.
//
// One per server connection to a standby, made with the first read there. Its memory is used again by the next read.
// Single-threaded, no I/O.
class ReadGuard {
  public:
    // Starts guarding a read. `batch` is everything that the client sent for it.
    void begin(std::string_view batch);
    void end();

    bool active() const { return state_ != State::none; }
    // Whether no reply to the current statement has been forwarded yet.
    bool holding() const { return state_ == State::holding; }
    bool refused() const { return state_ == State::refused; }
    bool may_run_again() const { return holding() || refused(); }

    // Holds a reply back. Returns false if the held replies would exceed kMaxHeldBytes.
    [[nodiscard]] bool hold(std::string_view message);
    std::string_view held() const { return held_; }
    void release() {
        state_ = State::passing;
        held_.clear();
    }
    // Called when a statement has completed and all its replies are forwarded. The next statement is held back.
    void complete() {
        state_ = State::holding;
        completed_++;
    }
    size_t completed() const { return completed_; }
    void refuse(Refusal why) {
        state_ = State::refused;
        why_ = why;
        held_.clear();
    }
    Refusal why() const { return why_; }

    // -- A row limit in a transaction (../reads/row_limits.h). The rows are held back too, until the result has ended.
    // Notes that the batch's last Execute has such a limit. `fetches_rest`: pgbalancer's own Execute follows it.
    void limit_rows(bool fetches_rest);
    bool has_row_limit() const { return limit_ != Limit::none; }
    bool holds_rows() const { return has_row_limit() && holding() && completed_ == limited_statement_; }
    bool is_beyond_limit() const { return limit_ >= Limit::reached && holds_rows(); }
    // Takes a row or notice, PortalSuspended, or the CommandComplete beyond the limit. May refuse the read.
    void hold_limited(std::string_view message);
    // Called at each tick. Returns true if the rows beyond the limit were awaited at the previous tick already.
    bool is_rest_overdue() { return is_beyond_limit() && std::exchange(limit_, Limit::awaited) == Limit::awaited; }
    // Returns the rows beyond the limit with their CommandComplete. Empty if the portal was not suspended.
    std::string take_rest_of_result() { return std::exchange(rest_of_result_, {}); }

    const std::string &batch() const { return batch_; }
    // Returns the offset at which the unanswered part of an extended-protocol batch begins; 0 for a Query.
    size_t answered_bytes() const;
    // Returns the messages to run again: the batch without its completed statements. For a Query, statement_rest()
    // removes those, and explains `rules` and `utf8`.
    std::string rest(LexRules rules, bool utf8) const;

    // A client's prepared statement as it was before the message at offset `at` defined, described or closed it. If
    // `named` holds no statement, the name did not exist.
    struct Before {
        size_t at;
        NamedStatement named;
    };
    std::vector<Before> &before() { return before_; }

    static constexpr size_t kMaxHeldBytes = 65536;
    static constexpr size_t kMaxHeldRowBytes = 4 << 20;

  private:
    enum class State : uint8_t { none, holding, passing, refused };
    enum class Limit : uint8_t { none, refuses_rest, fetches_rest, reached, awaited };

    State state_ = State::none;
    Limit limit_ = Limit::none;
    Refusal why_ = Refusal::none;
    std::string batch_;
    std::string held_;
    std::vector<Before> before_;
    size_t completed_ = 0; // the number of completed statements
    size_t limited_statement_ = 0;
    std::string rest_of_result_;
};

} // namespace pgbalancer
