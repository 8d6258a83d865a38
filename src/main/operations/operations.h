// operations.h: the interface through which requests start a failover, switchover, recovery or restart. Supervisor
// only.
#pragma once

#include "ipc/control_message.h"
#include "shm/layout.h"

#include <chrono>
#include <cstdint>
#include <string>

namespace pgbalancer {

class Operations {
  public:
    // The result of a start: the operation's number, to follow it in shared memory, or why it was refused.
    struct Begun {
        AnswerCode code = AnswerCode::begun;
        uint64_t id = 0;
        std::string message; // shown to the operator
    };

    // Makes a standby the primary: a switchover, or a failover where there is no primary. `node` is an index in the
    // node table, -1 = the most advanced standby. `force`: writes may be lost.
    virtual Begun promote(int node, bool force) = 0;
    // Makes a node a standby of the current primary again. `force` allows a node that is in use and receives WAL.
    virtual Begun recover(int node, bool force) = 0;
    // Restarts a server if the conditions hold. The server must accept connections again within `patience` (0 =
    // startup_grace). `force` restarts it even if its transactions do not end.
    struct Restart {
        int node;
        bool force;
        RestartConditions conditions;
        std::chrono::seconds patience;
    };
    virtual Begun restart(const Restart &asked) = 0;
    // Returns true while a failover or switchover is running, so the primary is about to change.
    virtual bool moves_primary() const = 0;

    // Returns true while any operation is running. No other can start then.
    virtual bool running() const = 0;
    // Returns a message naming the settings that are missing for this kind of operation, or "" if none are.
    virtual std::string missing_means(OperationKind kind, bool force) const = 0;

    // Returns a report of what would happen if the primary were lost now.
    virtual std::string forecast() const = 0;

  protected:
    ~Operations() = default;
};

} // namespace pgbalancer
