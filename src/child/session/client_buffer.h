// client_buffer.h: a session's input from its client: the bytes that are not handled yet, and what they wait for.
//
// Bytes that cannot be handled yet are kept in a buffer. A message is streamed (passed on as it arrives) if it is too
// large to keep, or if its end need not be parsed. Pure: the session reads the socket and handles the messages.
#pragma once

#include "child/protocol/endpoint.h"
#include "child/session/waits.h"
#include "child/state/prepared_statement.h"
#include "common/state_archive.h"
#include "sql/statement_cache.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

// The work on a text above kLongestRead, which is spread over the turns in which the text arrives.
struct LongText {
    OutlineMaker maker;
    std::string copy{};              // of a Parse's text, which becomes PreparedStatement::text()
    PreparedStatementRef prepared{}; // keeps that statement alive while the Parse waits
};

class ClientBuffer {
  public:
    // What the session must do after the last byte of the streamed message.
    enum class AfterMessage : uint8_t {
        nothing,
        barrier,          // send nothing more until the message is answered
        barrier_and_sync, // like barrier, but first send the Sync that the server waits for
        ready,            // handle the server's ReadyForQuery, which was held back
    };
    // Returned by `process` instead of a byte count if no more input will be handled.
    static constexpr size_t kSessionEnded = SIZE_MAX;

    void await(Wait what) { waits_ |= bit_of(what); }
    bool is_waiting_for(Wait what) const { return (waits_ & bit_of(what)) != 0; }
    bool waits_only_for(Wait what) const { return waits_ == bit_of(what); }
    Waits waits() const { return waits_; }
    bool can_proceed() const { return waits_ == 0; }
    // Ends one reason to wait. Returns whether the session was waiting for it.
    bool end_wait(Wait what) {
        const bool waited = is_waiting_for(what);
        waits_ &= ~bit_of(what);
        return waited;
    }
    // Called when the current statement has ended. Returns whether the session was waiting for that.
    bool statement_ended() {
        const bool waited = end_wait(Wait::ready);
        return end_wait(Wait::outcome) || waited;
    }
    // Called when the server connection is gone. Ends all waits that depend on it.
    void forget_server() {
        waits_ &= ~kLeaseWaits;
        forwards_ = false;
        after_message_ = AfterMessage::nothing;
    }

    // -- The streamed message. Its `rest` bytes go to the server if `forward` is set, and are dropped otherwise.
    void stream(size_t rest, bool forward, AfterMessage then = AfterMessage::nothing) {
        rest_ = static_cast<uint32_t>(rest); // a message's length fits into 32 bits
        forwards_ = forward;
        after_message_ = then;
    }
    size_t rest() const { return rest_; }
    bool forwards() const { return rest_ > 0 && forwards_; }
    // Notes that `bytes` more bytes of the streamed message have arrived.
    void pass(size_t bytes) { rest_ -= static_cast<uint32_t>(bytes); }
    void postpone(AfterMessage then) { after_message_ = then; }
    AfterMessage due() {
        return rest_ > 0 ? AfterMessage::nothing : std::exchange(after_message_, AfterMessage::nothing);
    }

    // -- The buffer of bytes that are not handled yet.
    bool empty() const { return kept_.empty(); }
    size_t size() const { return kept_.size(); }
    std::string_view kept() const { return kept_.view(); }
    void keep(std::string_view bytes) { kept_.append(bytes); }
    void drop(size_t bytes) { kept_.consume(bytes); }
    void clear() { kept_.clear(); }
    // Replaces the first `instead_of` bytes of the buffer with `bytes`, so that these are handled next.
    void put_back(std::string_view bytes, size_t instead_of = 0) {
        forget_classified();
        kept_.consume(instead_of);
        const std::string behind(kept_.view());
        kept_.clear();
        kept_.append(bytes);
        kept_.append(behind);
    }

    // -- Moving. The other worker simply handles the message of a waiting session again, as retry_wait() does.
    bool can_move() const {
        return !ended_ && rest_ == 0 &&
               (can_proceed() ? empty() : (waits_ & kWaitsWith<&WaitRules::moves, false>) == 0);
    }
    void carry(StateArchive &archive) {
        if (const std::string_view unread = archive.text(1, kept()); archive.is_restoring()) {
            keep(unread);
        }
    }

    // -- The classification of the first message, if that is a Query which had to wait, or has a long text.
    void keep_classified(StatementRef statement) { classified_ = std::move(statement); }
    StatementRef take_classified() { return std::move(classified_); }
    const StatementRef &classified() const { return classified_; }
    // Null unless the first message has a long text.
    std::unique_ptr<LongText> &long_text() { return long_text_; }
    void forget_classified() {
        if (classified_ || long_text_) [[unlikely]] {
            classified_ = {};
            long_text_.reset();
        }
    }

    // -- Handling. `process` gets the available bytes, which begin a message or continue the streamed one. It returns
    // the number of bytes handled, or 0 if it needs more input or must wait.
    // take() handles bytes that have just been read. It returns true if the caller must call drain() next.
    template <class Process> [[nodiscard]] bool take(std::string_view fresh, Process process) {
        cut_ = false;
        if (!kept_.empty()) {
            keep(fresh);
            return true;
        }
        working_ = true;
        const size_t taken = process(fresh);
        working_ = false;
        if (taken == kSessionEnded) {
            return false;
        }
        if (taken < fresh.size()) {
            keep(fresh.substr(taken));
        }
        // A wait may have ended during process(), when the buffer was still empty and there was nothing to resume.
        return can_proceed() && !kept_.empty() && (taken > 0 || std::exchange(again_, false));
    }
    template <class Process> void drain(Process process) {
        if (working_) {
            return;
        }
        working_ = true;
        while (can_proceed() && !kept_.empty()) {
            const size_t taken = process(kept_.view());
            if (taken == kSessionEnded) {
                break;
            }
            drop(taken);
            if (taken == 0 && !std::exchange(again_, false)) {
                break;
            }
        }
        working_ = false;
    }
    // Called when the last wait has ended. If take() or drain() is running, it tries again by itself.
    void resume() { again_ = working_; }

    // Called when the client pauses within a batch. The messages so far are handled without waiting for the rest.
    void cut() { cut_ = true; }
    bool is_cut() const { return cut_; }
    // Called when the client will send nothing more.
    void end() { ended_ = true; }
    bool ended() const { return ended_; }

  private:
    StatementRef classified_;
    std::unique_ptr<LongText> long_text_;
    [[no_unique_address]] Buffer kept_; // the following members use its padding
    uint32_t rest_ = 0;
    Waits waits_ = 0;
    AfterMessage after_message_ = AfterMessage::nothing;
    bool working_ = false;
    bool again_ = false; // resume() was called while working_ was set
    bool forwards_ : 1 = false;
    bool cut_ : 1 = false;
    bool ended_ : 1 = false;
};

} // namespace pgbalancer
