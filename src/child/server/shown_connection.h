// shown_connection.h: publishes the state of one server connection in shared memory, for SHOW POOL_PROCESSES and the
// REST API.
#pragma once

#include "shm/layout.h"

#include <cstdint>
#include <memory>
#include <string_view>

namespace pgbalancer {

class ServerConnection;
class Worker;

class ShownConnection {
  public:
    ShownConnection(Worker &worker, int slot);

    // Publishes the connection's details and its session. This is slow, so it is called rarely.
    void show(const ServerConnection &server, std::string_view pinned_reason);
    // The identity of the session that show() last published, or 0 if there was none.
    uint64_t session() const { return session_; }
    // Publishes the lease state. Called whenever that state changes.
    void show_lease(const ServerConnection &server);
    void clear() { slot_.clear(); }

    // Counts a new lease, and returns the number of earlier leases.
    uint64_t count_lease() { return leases_++; }
    bool was_leased() const { return leases_ > 0; }

  private:
    Worker &worker_;
    std::unique_ptr<ConnectionSlotShm> unseen_; // private stand-in for a connection that has no slot
    ConnectionSlotShm &slot_;
    const int64_t created_us_;
    uint64_t session_ = 0;
    uint64_t leases_ = 0;
};

} // namespace pgbalancer
