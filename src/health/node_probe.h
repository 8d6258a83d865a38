// node_probe.h: asks one server over libpq whether it is in recovery, and which history its data have, without
// blocking.
//
// Keeps its connection from one probe to the next, and watches it in between: a server that goes away is noticed when
// its connections close. A kept connection that turns out dead says nothing about the server, so the same probe goes
// on with a new one. Health process only; one per node.
#pragma once

#include "common/event_loop.h"
#include "server/node_connection.h"
#include "shm/layout.h"

#include <chrono>
#include <optional>
#include <string>

namespace pgbalancer {

struct NodeProbeResult {
    ProbeOutcome outcome = ProbeOutcome::none;
    bool in_recovery = false; // with `answered`
    int server_version = 0;   // PQserverVersion(); 0 = not known
    std::string address;      // with `answered`: see NodeObservation
    // With `answered`, if the user may know: see NodeObservation.
    uint64_t system_identifier = 0;
    uint32_t timeline = 0;
    int receiver_pid = 0;               // a standby's WAL receiver; 0 = none
    std::optional<bool> streaming = {}; // what that one does, if the user may know
    std::string error;                  // with every other outcome
    bool new_connection = false;        // the one that it was asked over, or that failed
    bool login_unanswered = false;      // with `failed`: a new connection came to nothing, and nobody said why
    bool admits_nobody = false;         // with `alive`: the login failed for a reason that holds for every user
    bool is_full = false;               // with `alive`: too many connections
};

class NodeProbe final : private NodeConnection::Owner {
  public:
    class Owner {
      public:
        // Ends a probe. A new one may be started from within.
        virtual void on_probe_result(const NodeProbeResult &result) = 0;
        // Between probes: the kept connection was closed.
        virtual void on_probe_connection_lost() = 0;

      protected:
        ~Owner() = default;
    };

    NodeProbe(EventLoop &loop, Owner &owner)
        : loop_(loop), owner_(owner), connection_(loop, "pgbalancer health", *this) {}

    bool running() const { return running_; }
    // Has a connection that was made by an earlier probe.
    bool keeps_connection() const { return connection_.stage() != NodeConnection::Stage::closed; }
    // Not while running. The result is delivered through the loop, never from within.
    void start(const NodeTarget &target, std::chrono::milliseconds timeout);

  private:
    void connect();
    void ask();
    void on_first_turn();
    void on_timeout();
    void on_connection_open() override;
    void on_connection_answer(const PGresult &answer) override;
    void on_connection_failed(const NodeConnection::Failure &failure) override;
    // The connection is of no use: another one if it was a kept one, else that is the result.
    void give_up_connection(const NodeProbeResult &result);
    void finish(NodeProbeResult result);

    EventLoop &loop_;
    Owner &owner_;
    NodeTarget target_;
    bool running_ = false;
    bool kept_ = false;  // the connection was made by an earlier probe
    bool plain_ = false; // the user may not know more than the role
    NodeConnection connection_;
    TimerEvent timeout_;
    TimerEvent first_turn_;
};

} // namespace pgbalancer
