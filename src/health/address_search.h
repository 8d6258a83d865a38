// address_search.h: finds an address at which a server answers, if its host name has several.
//
// libpq tries the next address only after a connection was refused. At an address that is silent it waits. So all
// addresses are tried at the same time here, while the health check is still waiting. Health process only.
#pragma once

#include "common/event_loop.h"
#include "pgclient/node_connection.h"

#include <chrono>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class AddressSearch {
  public:
    class Owner {
      public:
        // Called when found() has an address. The callback must not start or stop the search.
        virtual void on_address_found() = 0;

      protected:
        ~Owner() = default;
    };

    AddressSearch(EventLoop &loop, Owner &owner) : loop_(loop), owner_(owner) {}

    // Begins after `delay`, and replaces any earlier search. Does nothing for a target with a single address.
    void start(const NodeTarget &target, std::chrono::milliseconds delay);
    void stop();
    // The first address at which a server has answered since start(); empty = none.
    const std::string &found() const { return found_; }

  private:
    class Attempt final : private NodeConnection::Owner {
      public:
        Attempt(AddressSearch &search, NodeTarget target);

      private:
        void on_connection_open() override;
        void on_connection_answer(const PGresult &) override {} // nothing is asked
        void on_connection_failed(const NodeConnection::Failure &failure) override;

        AddressSearch &search_;
        NodeTarget target_;
        NodeConnection connection_;
    };
    void begin();
    void take(const std::string &address);

    EventLoop &loop_;
    Owner &owner_;
    NodeTarget target_;
    std::string found_;
    std::vector<std::unique_ptr<Attempt>> attempts_;
    TimerEvent delay_;
};

} // namespace pgbalancer
