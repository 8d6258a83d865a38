// surroundings.h: Surroundings is all that an operation acts on or waits for: the servers, the operator's commands, and
// the passing of time. The cluster's simulation has its own implementation, and so runs the same steps as the program.
#pragma once

#include "common/result.h"
#include "common/shell_command.h"
#include "failover/operation.h"
#include "pgclient/connection.h"

#include <chrono>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

struct ServerQuery {
    int node; // index in the operation's configuration
    std::string statement;
    std::string database = {}; // if empty, the database of cluster_admin_user's login
    Result<Rows> answer = Error{};

    // Returns the only row of the answer, or null unless there is exactly one with this many columns.
    const std::vector<std::string> *row(size_t columns) const {
        return answer && answer->size() == 1 && answer->front().size() == columns ? &answer->front() : nullptr;
    }
};

// Every call may block.
class Surroundings {
  public:
    virtual ~Surroundings() = default;

    // Runs the statements in parallel as cluster_admin_user, each on another node. All or none of them name a database.
    // After a timeout or a lost connection the answer is an error without a SQLSTATE, and the statement may have run or
    // not.
    virtual void query(std::span<ServerQuery> queries, std::chrono::milliseconds timeout) = 0;
    // Likewise for replication commands, each over a new connection. `node` is an index in other_site(). A server that
    // refuses the login answers with a SQLSTATE.
    virtual void query_other_site(std::span<ServerQuery> queries, const ServerLogin &login,
                                  std::chrono::milliseconds timeout) = 0;
    virtual Status run(CommandSpec command) = 0; // see CommandRunner
    // Waits at least this long, as measured by common/clock.h.
    virtual void pause(std::chrono::nanoseconds time) = 0;
    // Waits until the descriptor is readable. May return earlier.
    virtual void await_input(int fd) = 0;

    // The destructor waits until the thread's function has returned.
    struct Thread {
        virtual ~Thread() = default;
    };
    // At most one such thread may run. It has connections of its own.
    virtual std::unique_ptr<Thread> start_thread(std::function<void()> body) = 0;
};

// Returns the real servers, commands and time. Call it once per process. `context` must outlive the result.
std::unique_ptr<Surroundings> real_surroundings(const OperationContext &context);

// As run_operation() in failover/operation.h, which uses real_surroundings().
int run_operation(OperationContext &context, Surroundings &surroundings);

} // namespace pgbalancer
