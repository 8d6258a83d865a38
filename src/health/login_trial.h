// login_trial.h: whether a server takes new connections: logs in over one, and ends it.
//
// The connection that checks are made over goes on working when the postmaster hangs or cannot fork. Health process
// only; one per node.
#pragma once

#include "common/event_loop.h"
#include "server/node_connection.h"

#include <chrono>
#include <string>

namespace pgbalancer {

class LoginTrial final : private NodeConnection::Owner {
  public:
    class Owner {
      public:
        // `refusal`: why the server refuses every connection, or empty. `is_full`: it has too many connections.
        virtual void on_login_tried(const std::string &refusal, bool is_full) = 0;

      protected:
        ~Owner() = default;
    };

    LoginTrial(EventLoop &loop, Owner &owner)
        : loop_(loop), owner_(owner), connection_(loop, "pgbalancer health", *this) {}

    bool running() const { return running_; }
    // Not while running. The result may come from within.
    void start(const NodeTarget &target, std::chrono::milliseconds timeout);
    // Without a result.
    void stop();

  private:
    void on_timeout();
    void on_connection_open() override;
    void on_connection_answer(const PGresult &) override {} // nothing is asked
    void on_connection_failed(const NodeConnection::Failure &failure) override;
    void finish(const std::string &refusal, bool is_full = false);

    EventLoop &loop_;
    Owner &owner_;
    bool running_ = false;
    NodeConnection connection_;
    TimerEvent timeout_;
};

} // namespace pgbalancer
