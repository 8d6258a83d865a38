// address_search.h: finds an address at which a server answers, if its host name has several.
//
// libpq tries the next address only after a connection was refused. At an address that is silent it waits. So all
// addresses are tried at the same time here, while the health check is still waiting. Health process only.
#pragma once

#include "common/event_loop.h"
#include "pgclient/node_connection.h"

#include <chrono>
#include <functional>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class AddressSearch {
  public:
    // `on_found` is called when found() has an address. The callback must not start or stop the search.
    AddressSearch(EventLoop &loop, std::function<void()> on_found) : loop_(loop), on_found_(std::move(on_found)) {}

    // Begins after `delay`, and replaces any earlier search. Does nothing for a target with a single address.
    void start(const NodeTarget &target, std::chrono::milliseconds delay);
    void stop();
    // The first address at which a server has answered since start(); empty = none.
    const std::string &found() const { return found_; }

  private:
    void begin();
    void take(const std::string &address);

    EventLoop &loop_;
    std::function<void()> on_found_;
    NodeTarget target_;
    std::string found_;
    std::vector<std::unique_ptr<NodeConnection>> attempts_;
    TimerEvent delay_;
};

} // namespace pgbalancer
