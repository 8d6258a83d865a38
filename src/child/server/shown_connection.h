// shown_connection.h: what operators are shown of one server connection, in shared memory: SHOW POOL_PROCESSES, the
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

    // What it is, and whose. Written rarely: it takes long.
    void show(const ServerConnection &server, std::string_view pinned_reason);
    // As it was shown last; 0: nobody's.
    uint64_t lessee() const { return lessee_; }
    // What it does, each time that changes.
    void show_lease(const ServerConnection &server);
    void clear() { slot_.clear(); }

    // How often it was lent before.
    uint64_t count_lease() { return leases_++; }
    bool was_leased() const { return leases_ > 0; }

  private:
    Worker &worker_;
    std::unique_ptr<ConnectionSlotShm> unseen_; // written instead by a connection that has no slot
    ConnectionSlotShm &slot_;
    const int64_t created_us_;
    uint64_t lessee_ = 0;
    uint64_t leases_ = 0;
};

} // namespace pgbalancer
