// waiter.h: Waiter is a Session as the pools see it: a session that waits for a server connection or has one.
//
// As in lessee.h, the functions that call into the session are defined next to Session.
#pragma once

#include "child/server/lessee.h"
#include "child/state/sequence_sources.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string_view>

namespace pgbalancer {

class Pool;
class Worker;

class Waiter : public Lessee {
  public:
    // Returns the session with this index, or null if it no longer exists.
    static Waiter *at(Worker &worker, uint32_t index);

    Pool *pool() const { return pool_; }
    int64_t activity_ms() const { return activity_ms_; }
    int64_t waiting_since_ms() const { return waiting_since_ms_; }
    bool waiting() const;
    // The index of the node on which the session needs a connection; -1 stands for the primary until one is known.
    int wanted_node() const;
    size_t buffered_bytes() const;

    // -- Events of a waiting session.
    void on_lease(ServerConnection &server);
    // The session decides again what it waits for, such as after a change of nodes. It keeps its waiting time.
    void look_again();
    // Ends the wait: the session's statement, or its login, fails with `error`.
    void give_up_waiting(const ClientError &error);
    // The hold has ended, so a session that has a server connection may continue.
    void on_released();
    // No server connection can be opened. `report_body` is an ErrorResponse body from the server or from pgbalancer.
    void on_lease_failed(std::string_view report_body);

    // -- Sequences.
    // Whether some server connection may still hold sequence values of this session.
    bool owns_sequences() const { return owns_sequences_; }
    // Whether the waiting statement asks for currval() or lastval(), or a later statement is likely to.
    bool asks_numbers() const;
    // What the session knows about its sequence values; null if it is not known to have used a sequence.
    const DrawnNumbers *drawn() const { return drawn_.get(); }
    bool needs_numbers() const;
    // Gives the session the values that were read from a server connection and then discarded there.
    void take_numbers(SequenceNumbers numbers);
    void forget_numbers() { drawn_.reset(); }
    // Called when the session's values on a server connection are lost before they could be read.
    void lose_numbers();
    bool keeps_only_sequences(bool urgent) const;
    void part_from_sequences();

  protected:
    Waiter(uint32_t index, uint64_t identity, const ParameterSetRef &no_settings, int64_t now_ms)
        : Lessee(index, identity, no_settings), activity_ms_(now_ms) {}
    ~Waiter() = default;

    Pool *pool_ = nullptr;
    std::unique_ptr<DrawnNumbers> drawn_; // null if no use of a sequence is known
    int64_t activity_ms_;
    int64_t waiting_since_ms_ = 0;
    bool owns_sequences_ = false;
};

} // namespace pgbalancer
