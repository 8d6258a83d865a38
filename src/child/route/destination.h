// destination.h: where one client's next Query or batch goes, and whether it may still go elsewhere.
//
// Chosen before a server connection is leased for it. The primary keeps what follows until the lease ends; a standby
// gets nothing but reads, and one Query or batch of them at a time. What it refuses, or is lost with, the primary runs
// in its place (read_guard.h). Belongs to the session. Single-threaded, no I/O.
#pragma once

#include "child/route/router.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <utility>

namespace pgbalancer {

class Destination {
  public:
    // What decide_route() goes by, and is to remember.
    RouteSession &memory() { return memory_; }
    const RouteSession &memory() const { return memory_; }
    // Of the Query or batch under way, or of the next one.
    const Route &route() const { return route_; }
    // Something of it is about to be sent. True: for the first time.
    bool note_sent() { return !std::exchange(sent_, true); }
    bool was_sent() const { return sent_; }

    // -- The choice.
    // It stays where the last one went, or goes to the primary for a reason that is known without looking at it.
    void go(const Route &route);
    // `bytes`: its size. `repeatable`: should the primary be lost, it is run again there.
    void choose(const Route &route, int primary, size_t bytes, bool repeatable);
    // The primary was chosen, and is to run it as a standby would: outside the transaction that is deferred.
    void choose_as_read(size_t bytes);
    // Whatever was chosen, more has to be seen of it.
    void reconsider();

    // -- What has become of it.
    // It is for a standby, which has got nothing of it yet.
    bool is_chosen() const { return state_ == State::chosen; }
    // A standby has it, or a part of it.
    bool is_read() const { return state_ == State::sent || state_ == State::refused; }
    // All of it has been sent there.
    bool is_under_way() const { return is_read() && left_ == 0; }
    bool is_refused() const { return state_ == State::refused; }
    // Whatever comes next is for the primary: it is run again there.
    bool is_retried() const { return state_ == State::retried; }
    // Bytes of it that have not been handled.
    uint32_t left() const { return left_; }

    void begin_read() { state_ = State::sent; }
    void handled(size_t bytes) { left_ -= static_cast<uint32_t>(std::min<size_t>(bytes, left_)); }
    void refuse() { state_ = State::refused; } // as soon as the lease has ended it is run again
    // Returns how much of it is still to be handled: that comes again, too.
    uint32_t retry();
    // It has been answered, or was lost.
    void end() {
        left_ = 0;
        state_ = State::none;
    }
    // How much of it is to be kept, for the primary. Once.
    size_t take_kept() { return std::exchange(kept_, uint16_t{0}); }
    bool has_kept() const { return kept_ != 0; }

  private:
    enum class State : uint8_t { none, chosen, sent, refused, retried };

    RouteSession memory_;
    Route route_;
    uint32_t left_ = 0; // of a read for a standby
    uint16_t kept_ = 0;
    State state_ = State::none;
    bool sent_ = true;
};

} // namespace pgbalancer
