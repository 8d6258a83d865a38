// destination.h: the node for a client's next Query or batch (the "request"), and whether that can still change.
//
// The node is chosen before a server connection is leased. On the primary, later requests stay there until the lease
// ends. A standby gets only reads, one request at a time. If the standby refuses a request or is lost, the primary runs
// the request instead (read_guard.h). Owned by the session. Single-threaded, no I/O.
#pragma once

#include "child/routing/router.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <utility>

namespace pgbalancer {

class Destination {
  public:
    // The session's state that decide_route() uses and note_route() updates.
    RouteSession &memory() { return memory_; }
    const RouteSession &memory() const { return memory_; }
    // The route of the current request, or of the next one.
    const Route &route() const { return route_; }
    // Call before sending any part of the request. Returns true for the first part.
    bool note_sent() { return !std::exchange(sent_, true); }
    bool was_sent() const { return sent_; }

    // -- The choice.
    // Sets a route that needs no look at the request: the same node as before, or the primary.
    void go(const Route &route);
    // Sets the router's choice for a request of `bytes` bytes. A `repeatable` request is rerun if the primary is lost.
    void choose(const Route &route, int primary, size_t bytes, bool repeatable);
    // Makes the primary run the request as a standby would: outside the deferred transaction.
    void choose_as_read(size_t bytes);
    // Drops a choice that has not been acted on, so that the request is routed again.
    void reconsider();

    // -- The state of the request.
    // A standby was chosen, but nothing has been sent to it yet.
    bool is_chosen() const { return state_ == State::chosen; }
    // The request, or a part of it, has been sent to a standby.
    bool is_read() const { return state_ == State::sent || state_ == State::refused; }
    // The whole request has been sent to the standby.
    bool is_under_way() const { return is_read() && left_ == 0; }
    bool is_refused() const { return state_ == State::refused; }
    // The request is being retried, so it must go to the primary.
    bool is_retried() const { return state_ == State::retried; }
    // The bytes of the request that the session has not handled yet.
    uint32_t left() const { return left_; }

    void begin_read() { state_ = State::sent; }
    void handled(size_t bytes) { left_ -= static_cast<uint32_t>(std::min<size_t>(bytes, left_)); }
    void refuse() { state_ = State::refused; } // the standby refused; the request is retried when the lease ends
    // Marks the request for a retry. Returns the number of its unhandled bytes, which the retry replaces too.
    uint32_t retry();
    // Call when the request has been answered or lost.
    void end() {
        left_ = 0;
        state_ = State::none;
    }
    // Returns how many bytes of a read on the primary to keep for a retry. Later calls return 0.
    size_t take_kept() { return std::exchange(kept_, uint16_t{0}); }
    bool has_kept() const { return kept_ != 0; }

  private:
    enum class State : uint8_t { none, chosen, sent, refused, retried };

    RouteSession memory_;
    Route route_;
    uint32_t left_ = 0; // unhandled bytes of a read for a standby
    uint16_t kept_ = 0;
    State state_ = State::none;
    bool sent_ = true;
};

} // namespace pgbalancer
