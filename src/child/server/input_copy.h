// input_copy.h: a copy of what a client has sent since its lease began, kept until the server answers.
//
// With idle_session_timeout, PostgreSQL may end a pooled connection while a statement is on its way there. It checks
// the timeout before it acts on a message, so nothing has run, and the session handles the same bytes again on another
// connection. Copying costs time, so it is done only on a connection that has been idle for a while.
//
// One per server connection; its memory is used again by the next lease. Single-threaded, no I/O.
#pragma once

#include "child/state/virtual_transaction.h"

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

class InputCopy {
  public:
    // Called when a lease begins, to say whether its input should be copied.
    void want(bool wanted) { state_ = wanted ? State::wanted : State::off; }
    bool is_wanted() const { return state_ == State::wanted; }
    bool is_on() const { return state_ == State::on; }
    void give_up() { state_ = State::off; }

    // Starts copying. `first` points to the lease's first message, inside the bytes that the next add() receives.
    void begin(const char *first, const VirtualTransaction &transaction) {
        state_ = State::on;
        first_ = first;
        bytes_.clear();
        transaction_ = transaction;
    }
    // Appends client bytes that the session has handled. Gives up copying beyond kMostBytes.
    void add(std::string_view handled) {
        if (const char *first = std::exchange(first_, nullptr)) {
            handled.remove_prefix(static_cast<size_t>(first - handled.data()));
        }
        if (bytes_.size() + handled.size() > kMostBytes) {
            give_up();
        } else {
            bytes_.append(handled);
        }
    }

    const std::string &bytes() const { return bytes_; }
    // The transaction state before the first message. A retry needs it to send a deferred BEGIN again.
    const VirtualTransaction &transaction() const { return transaction_; }

  private:
    enum class State : uint8_t { off, wanted, on };
    static constexpr size_t kMostBytes = 65536;

    State state_ = State::off;
    const char *first_ = nullptr;
    std::string bytes_;
    VirtualTransaction transaction_;
};

} // namespace pgbalancer
