// turn_sends.h: collects the output of one turn of the event loop, and sends it to all sockets with one system call.
//
// A batch has only one send per socket, because a second send could overtake the rest of a partial send. Outgoing sends
// long output directly, so little is copied. One per worker, for clients and servers.
#pragma once

#include "child/protocol/socket_ring.h"
#include "shm/layout.h"

#include <array>
#include <cstddef>
#include <memory>
#include <span>
#include <sys/uio.h>
#include <utility>

namespace pgbalancer {

class Endpoint;

class TurnSends {
  public:
    TurnSends() : arena_(new char[kArenaBytes]) {}
    TurnSends(const TurnSends &) = delete;
    TurnSends &operator=(const TurnSends &) = delete;

    void use(std::shared_ptr<SocketRing> ring) { ring_ = std::move(ring); } // with null, each send is a system call

    // If `yes`, output is sent at once instead of being batched, for the rest of the turn.
    void send_at_once(bool yes) { at_once_ = yes; }
    bool sends_at_once() const { return at_once_; }

    static constexpr size_t kMostBytes = 2048; // longer output is not batched
    // Copies the parts into the batch. `written` counts the bytes sent, as in Outgoing.
    void add(Endpoint &to, std::span<const iovec> parts, size_t size, CounterShm *written);
    bool empty() const { return count_ == 0; }
    void deliver() {
        if (count_ != 0) {
            send_all();
        }
    }
    // Moves the endpoint's batched output to its pending bytes.
    void take_back(Endpoint &endpoint);

  private:
    struct Entry {
        Endpoint *to; // null entries are skipped
        CounterShm *written;
    };
    static constexpr size_t kArenaBytes = 65536;
    void send_all();

    std::shared_ptr<SocketRing> ring_;
    std::unique_ptr<char[]> arena_;
    size_t used_ = 0;
    size_t count_ = 0;
    bool at_once_ = false;
    std::unique_ptr<Entry[]> entries_ = std::make_unique_for_overwrite<Entry[]>(SocketRing::kMost);
    SocketRing::Transfers sends_ = SocketRing::make_transfers();
};

} // namespace pgbalancer
