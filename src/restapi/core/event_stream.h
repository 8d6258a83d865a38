// event_stream.h: streams events to the clients of GET events (server-sent events, HTML standard, section 9.2).
//
// Polls the history in shared memory several times per second while any client listens. Runs in the REST API process.
#pragma once

#include "common/event_loop.h"
#include "restapi/core/api_call.h"
#include "restapi/http/http_server.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <vector>

namespace pgbalancer {

class EventStream {
  public:
    class Owner {
      public:
        // Whether the caller is still authorized. Checked repeatedly, because tokens expire and keys are revoked.
        virtual bool may_go_on(ApiCall &call) = 0;

      protected:
        ~Owner() = default;
    };

    // All arguments must outlive the EventStream.
    EventStream(EventLoop &loop, const SharedState &shared, HttpServer &server, Owner &owner)
        : loop_(loop), shared_(shared), server_(server), owner_(owner) {}

    // Subscribes a client to the events after `last_seen`, just before the response head is sent. Returns false if
    // there are too many listeners.
    [[nodiscard]] bool add(const ApiCall &call, uint64_t last_seen);

  private:
    struct Listener {
        ApiCall call;
        uint64_t last_seen;
    };

    void look();
    bool tell(Listener &listener, bool beat);

    EventLoop &loop_;
    const SharedState &shared_;
    HttpServer &server_;
    Owner &owner_;
    std::vector<Listener> listeners_;
    TimerEvent timer_;
    int looks_ = 0;
};

} // namespace pgbalancer
