// login_trial.h: tests whether a server accepts new connections, by logging in and disconnecting.
//
// The health check's persistent connection keeps working when the postmaster hangs or cannot fork. Health process only;
// one per node.
#pragma once

#include "common/event_loop.h"
#include "pgclient/node_connection.h"

#include <chrono>
#include <string>

namespace pgbalancer {

class LoginTrial final : private NodeConnection::Owner {
  public:
    class Owner {
      public:
        // `refusal` says why the server refuses every connection, or is empty. `is_full` means too many connections.
        virtual void on_login_tried(const std::string &refusal, bool is_full) = 0;

      protected:
        ~Owner() = default;
    };

    LoginTrial(EventLoop &loop, Owner &owner)
        : loop_(loop), owner_(owner), connection_(loop, "pgbalancer health", *this) {}

    bool running() const { return running_; }
    // Starts the test; no other test may be running. May call on_login_tried() before it returns.
    void start(const NodeTarget &target, std::chrono::milliseconds timeout);
    // Cancels the test without calling on_login_tried().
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
