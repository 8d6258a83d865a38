// operations.h: the interface through which requests and schedules start a failover, switchover, recovery or restart.
#pragma once

#include "ipc/control_channel.h"
#include "shm/layout.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

class Operations {
  public:
    // The result of a start: the operation's number, to follow it in shared memory, or why it was refused.
    struct StartResult {
        AnswerCode code = AnswerCode::begun;
        uint64_t id = 0;
        std::string message; // shown to the operator
    };

    // What an operator accepts; see RequestBody.
    struct Consent {
        bool force = false;
        bool terminate = false;
        bool asks_first = false;
    };

    // Makes a standby the primary: a switchover, or a failover where there is no primary. `node` is an index in the
    // node table, -1 = the most advanced standby. `force`: writes may be lost, and a running recovery is
    // canceled. The result is `incomplete` until that recovery has ended; call again then.
    virtual StartResult promote(int node, Consent consent) = 0;
    // A switchover from the primary `node`, whose machine is shutting down; see OperationContext::hands_over. It is
    // refused in maintenance mode, and fails if it would lose data. It cancels a running recovery.
    virtual StartResult hand_over(int node) = 0;
    // Makes a node a standby of the current primary again. `force` allows a node that is in use and receives WAL. An
    // automatic recovery that has not begun to copy is canceled, as in promote().
    virtual StartResult recover(int node, Consent consent) = 0;
    // Restarts a server if the conditions hold. The server must accept connections again within `timeout` (0 =
    // startup_grace). `force` restarts it even if its transactions do not end.
    struct Restart {
        int node;
        bool force;
        RestartConditions conditions;
        std::chrono::seconds timeout;
        bool terminate = false; // see OperationContext
    };
    virtual StartResult restart(const Restart &asked) = 0;
    // Gives a standby cluster a primary. `force` allows that while the other site's primary answers.
    virtual StartResult take_over_site(Consent consent) = 0;
    // Makes this site a standby cluster. `servers` is the new value of standby_cluster.
    virtual StartResult follow_site(std::string_view servers, Consent consent) = 0;
    // Cancels the operation with this number (0 = the running one), or gives up the promotion that it has left
    // unfinished; see decide_cancel(). If the result is `begun`, poll cancel_outcome() with its `id`.
    virtual StartResult cancel(uint64_t id, bool force) = 0;
    // Says how the canceled operation has ended, and in which state the cluster is. `incomplete` until that is known.
    virtual StartResult cancel_outcome(uint64_t id) const = 0;
    // Returns true while a failover or switchover is running, so the primary is about to change.
    virtual bool moves_primary() const = 0;

    // Returns true while any operation is running. No other can start then.
    virtual bool running() const = 0;
    virtual bool runs_recovery() const = 0;
    // Returns a message naming the settings that are missing for this kind of operation, or "" if none are.
    virtual std::string missing_settings(OperationKind kind, bool force) const = 0;

    // Returns a report of what would happen if the primary were lost now.
    virtual std::string forecast() const = 0;

  protected:
    ~Operations() = default;
};

inline Operations::StartResult refused_start(std::string why) {
    return {.code = AnswerCode::conflict, .message = std::move(why)};
}

} // namespace pgbalancer
