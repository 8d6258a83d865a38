// fencing.h: the steps of a failover that keep the lost primary from accepting or confirming writes. The primary may
// be alive although pgbalancer cannot reach it. These steps wait until its member has stopped it, stop it with
// demote_command, or disconnect the standbys from it. Everything here runs in an operation's process, and may block.
#pragma once

#include "failover/operations/running_operation.h"
#include "failover/successor.h"

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// For guard_primary; see guard_policy.h. Waits until no guarded server but the `successor` accepts writes. Call it
// after the promise is agreed. With a `successor` of -1, it is called before the promise, and waits only for the
// members that are silent.
Status await_fences(RunningOperation &op, int successor);

// A standby that is still connected to the lost primary.
struct Receiver {
    int node;
    int64_t quiet_us; // since the last message
    bool has_heard;   // the primary has sent a message since it stopped answering pgbalancer
    // The sender's address, if it is no node's and the primary's node has never answered. The primary's address is then
    // probably wrong or missing in the configuration.
    std::string stranger;
};

// Returns a standby which shows that the lost primary is alive. An idle primary sends nothing for half a minute, and a
// dead machine closes no connection. So if the primary must be stopped, the connected standbys ask for a keepalive.
std::optional<Receiver> find_receiving_standby(RunningOperation &op, const Succession &succession);

// Disconnection keeps standbys from receiving WAL while this object lives, or until they get a new primary. It loads a
// primary_conninfo that leads nowhere, and then restores postgresql.auto.conf without a reload. So any reload ends the
// disconnection. If this process dies, RejoinWatch finds the standbys by the condition "disconnected".
class Disconnection {
  public:
    explicit Disconnection(RunningOperation &op) : op_(op) {}
    Disconnection(const Disconnection &) = delete;
    Disconnection &operator=(const Disconnection &) = delete;
    ~Disconnection();

    // A standby that cannot be disconnected causes a warning.
    void disconnect(const std::vector<Receiver> &receivers);

  private:
    RunningOperation &op_;
    std::vector<int> nodes_;
};

// Stops the lost primary if it still sends WAL to the standby `receiving`, and then chooses the successor again.
// `may_return` means that the primary has not refused pgbalancer's connection, so a standby may reach it at any moment.
Succession fence(RunningOperation &op, Succession succession, const std::optional<Receiver> &receiving, bool may_return,
                 Disconnection &disconnection);

} // namespace pgbalancer
