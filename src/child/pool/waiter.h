// waiter.h: whoever waits for a server connection or has one, as far as the pools know him: Session.
//
// As in lessee.h, what he is asked and told goes up by functions that are defined where Session is.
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
    // Null: there is none any more.
    static Waiter *at(Worker &worker, uint32_t index);

    Pool *pool() const { return pool_; }
    int64_t activity_ms() const { return activity_ms_; }
    int64_t waiting_since_ms() const { return waiting_since_ms_; }
    bool waiting() const;
    // Where it needs a server connection, index; -1: at whichever will be the first primary.
    int wanted_node() const;
    size_t buffered_bytes() const;

    // -- Its place in a queue.
    void on_lease(ServerConnection &server);
    // It waited for a node that is not the one any more: asks again, without losing its time.
    void look_again();
    // It waits no longer: its statement, or its login, fails.
    void give_up_waiting(const ClientError &error);
    // What was held may go on.
    void on_released();
    // No server connection can be had: `report` is the server's or our own ErrorResponse body.
    void on_lease_failed(std::string_view report_body);

    // -- Sequences.
    // Some server connection may answer for it what the last value of a sequence was.
    bool owns_sequences() const { return owns_sequences_; }
    // What it wants a server connection for asks for their numbers, or something soon may.
    bool asks_numbers() const;
    // What it has drawn; null: nothing that is known of.
    const DrawnNumbers *drawn() const { return drawn_.get(); }
    bool needs_numbers() const;
    // What a server connection knew that does not know it any more.
    void take_numbers(SequenceNumbers numbers);
    void forget_numbers() { drawn_.reset(); }
    // Nor does anybody else.
    void lose_numbers();
    bool keeps_only_sequences(bool urgent) const;
    void part_from_sequences();

  protected:
    Waiter(uint32_t index, uint64_t identity, const ParameterSetRef &no_settings, int64_t now_ms)
        : Lessee(index, identity, no_settings), activity_ms_(now_ms) {}
    ~Waiter() = default;

    Pool *pool_ = nullptr;
    std::unique_ptr<DrawnNumbers> drawn_; // null: nothing is known
    int64_t activity_ms_;
    int64_t waiting_since_ms_ = 0;
    bool owns_sequences_ = false;
};

} // namespace pgbalancer
