// client_lookups.h: logins that wait for information which a pool_hba rule needs: the client's host name, or the
// members of roles.
//
// One per worker. The health process reads the role members from the primary, usually before clients connect.
#pragma once

#include "common/event_loop.h"
#include "common/host_names.h"

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

class Worker;

class ClientLookups final : HostNames::Asker {
  public:
    explicit ClientLookups(Worker &worker);

    // Returns the name, valid until the next call, or null. After null, a later callback calls Worker::on_looked_up().
    const std::string *host_name(const PeerAddress &address, uint32_t session, uint64_t identity);
    // Calls Worker::on_looked_up() later, when the role members are known or the wait has timed out.
    void await_members(uint32_t session, uint64_t identity);

  private:
    struct WaitingLogin {
        uint32_t session;
        uint64_t identity;
        std::optional<PeerAddress> address; // the address being looked up; empty if the login waits for role members
        int64_t since_ms;
    };

    void on_host_name(const PeerAddress &address, const std::string &name) override;
    void on_period();
    template <class Meant> void tell(Meant meant, const std::string *host_name);

    Worker &worker_;
    std::vector<WaitingLogin> waiting_;
    HostNames names_;
    TimerEvent period_;
};

} // namespace pgbalancer
