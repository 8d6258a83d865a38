// unannounced.h: Unannounced lists server connections whose replies are held until the other pgbalancers know that this
// one is writing (announcement.h). One per worker; nothing blocks.
#pragma once

#include "common/event_loop.h"

#include <vector>

namespace pgbalancer {

class Pools;
class ServerConnection;

class Unannounced {
  public:
    // `bell` is a descriptor that becomes readable when the announcement is in force, or -1 if there is none.
    Unannounced(Pools &pools, int bell) : pools_(pools), bell_(bell) {}
    void start();

    // Calls server.go_on() once the announcement is in force. Holding a connection twice is harmless.
    void hold(const ServerConnection &server);
    void go_on();

  private:
    void on_bell(short what);

    Pools &pools_;
    const int bell_;
    IoEvent event_;
    std::vector<int> held_; // slots of server connections
};

} // namespace pgbalancer
