// tls_turns.h: a queue for TLS work that runs outside of socket events.
//
// - Handshake steps. One step can take as long as a hundred queries, and many clients may need one at once. So only one
//   step runs per turn of the event loop, and all other sockets are served in between.
// - Reading data that OpenSSL has already taken from the socket.
// Each worker has one TlsTurns. A session may close while it is queued.
#pragma once

#include "common/event_loop.h"

#include <cstdint>
#include <deque>
#include <vector>

namespace pgbalancer {

class ServingWorker;
class Session;

class TlsTurns {
  public:
    explicit TlsTurns(ServingWorker &worker) : worker_(worker) {}

    void queue_handshake(const Session &session);
    void queue_reading(const Session &session);

  private:
    struct Place {
        uint32_t index;
        uint64_t identity;
    };
    Session *find(const Place &place);
    void wake();
    void on_turn();

    ServingWorker &worker_;
    std::deque<Place> handshakes_;
    std::vector<Place> readers_;
    TimerEvent turn_; // a zero timeout, so it fires after the next poll of the sockets
};

} // namespace pgbalancer
