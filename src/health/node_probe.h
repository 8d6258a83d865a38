// node_probe.h: asks one server whether it is in recovery, and for its system identifier and timeline. Uses libpq
// without blocking.
//
// The connection is kept and watched between probes, so a server that exits is noticed when its connections close. A
// dead kept connection proves nothing about the server, so the same probe continues with a new connection. Health
// process only; one per node.
#pragma once

#include "common/event_loop.h"
#include "pgclient/node_connection.h"
#include "shm/layout.h"

#include <chrono>
#include <optional>
#include <string>

namespace pgbalancer {

struct NodeProbeResult {
    ProbeOutcome outcome = ProbeOutcome::none;
    bool in_recovery = false; // valid if the outcome is `answered`
    int server_version = 0;   // PQserverVersion(); 0 = not known
    std::string address;      // valid if the outcome is `answered`; see NodeObservation
    // The next two are set if the outcome is `answered` and the user may read them. See NodeObservation.
    uint64_t system_identifier = 0;
    uint32_t timeline = 0;
    int receiver_pid = 0;               // process ID of a standby's WAL receiver; 0 if there is none
    std::optional<bool> streaming = {}; // whether the WAL receiver streams; nullopt if the user may not see that
    std::string error;                  // set for every outcome except `answered`
    bool new_connection = false;        // the probe used, or failed to open, a new connection
    bool login_unanswered = false;      // with `failed`: the login timed out, or was closed without a server's error
    bool admits_nobody = false;         // with `alive`: the login failed for a reason that holds for every user
    bool is_full = false;               // with `alive`: too many connections
};

class NodeProbe {
  public:
    class Owner {
      public:
        // Called when a probe ends. The callback may start a new probe.
        virtual void on_probe_result(const NodeProbeResult &result) = 0;
        // Called when the kept connection is lost between probes.
        virtual void on_probe_connection_lost() = 0;

      protected:
        ~Owner() = default;
    };

    NodeProbe(EventLoop &loop, Owner &owner)
        : loop_(loop), owner_(owner),
          connection_(loop, "pgbalancer health", [this](const auto &failure) { on_failure(failure); }) {}

    bool running() const { return running_; }
    // Returns true if a connection from an earlier probe is still open.
    bool keeps_connection() const { return !connection_.is_closed(); }
    // Starts a probe; no other may be running. The result comes through the event loop, never before start() returns.
    void start(const NodeTarget &target, std::chrono::milliseconds timeout);

  private:
    void connect();
    void ask();
    void on_first_turn();
    void on_result(const PGresult &answer);
    void on_failure(const NodeConnection::Failure &failure);
    // Closes an unusable connection. Reconnects if it was a kept connection; otherwise ends the probe with `result`.
    void give_up_connection(const NodeProbeResult &result);
    void finish(NodeProbeResult result);

    EventLoop &loop_;
    Owner &owner_;
    NodeTarget target_;
    bool running_ = false;
    bool kept_ = false;  // the connection was made by an earlier probe
    bool plain_ = false; // the user lacks the privileges for the full query, so only the role is queried
    NodeConnection connection_;
    NodeConnection::Deadline deadline_{0};
    TimerEvent first_turn_;
};

} // namespace pgbalancer
