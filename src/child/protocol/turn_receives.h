// turn_receives.h: reads all sockets that are readable in one turn of the event loop with one system call.
//
// The input is handed to the endpoints one after another, as if each had read its own socket. Long input is better read
// separately into a larger buffer. So an endpoint that fills its buffer here reads the rest by itself at once, and also
// reads by itself the next time. One per worker, for clients and servers.
#pragma once

#include "child/protocol/socket_ring.h"

#include <array>
#include <cstddef>
#include <memory>
#include <sys/types.h>
#include <utility>

namespace pgbalancer {

class Endpoint;

class TurnReceives {
  public:
    TurnReceives() : room_(new char[kPlaceBytes * kMost + kOpenedBytes]) {}
    TurnReceives(const TurnReceives &) = delete;
    TurnReceives &operator=(const TurnReceives &) = delete;

    void use(std::shared_ptr<SocketRing> ring) { ring_ = std::move(ring); } // with null, each endpoint reads by itself

    bool one_waits() const { return count_ == 1; }
    // Adds the endpoint to the batch. Returns false if the endpoint must read by itself now.
    bool add(Endpoint &from);
    void deliver() {
        if (count_ == 1) {
            receive_one();
        } else if (count_ != 0) {
            receive_all();
        }
    }
    // Removes an endpoint from the batch, because it is closing or is read in another way.
    void forget(Endpoint &endpoint);

    // Buffer size per socket. Not a power of two, or all buffers would compete for the same CPU cache lines.
    static constexpr ssize_t kPlaceBytes = 8192 + 128;

  private:
    static constexpr size_t kMost = SocketRing::kMost;
    static constexpr size_t kOpenedBytes = kPlaceBytes + 16384; // decrypted input: one buffer plus one TLS record
    void receive_one();
    void receive_all();

    std::shared_ptr<SocketRing> ring_;
    std::unique_ptr<char[]> room_; // not initialized, so unused pages take no memory
    size_t count_ = 0;
    bool delivers_ = false;
    std::array<Endpoint *, kMost> readable_{}; // an entry is null after forget() or delivery
    SocketRing::Transfers receives_ = SocketRing::make_transfers();
};

} // namespace pgbalancer
