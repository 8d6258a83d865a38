#include "child/server/shown_connection.h"

#include "child/base/worker_state.h"
#include "child/server/account.h"
#include "child/server/lessee.h"
#include "child/server/server_connection.h"
#include "common/clock.h"

namespace pgbalancer {

ShownConnection::ShownConnection(Worker &worker, int slot)
    : worker_(worker), unseen_(slot == ServerConnection::kNoSlot ? std::make_unique<ConnectionSlotShm>() : nullptr),
      slot_(unseen_ != nullptr ? *unseen_ : worker.shared().connection(worker.index(), slot)),
      created_us_(wall_now_us()) {}

void ShownConnection::show(const ServerConnection &server, std::string_view pinned_reason) {
    const Lessee *lessee = server.lessee();
    ConnectionInfo info;
    info.node = server.node();
    info.server_pid = static_cast<int32_t>(server.server_pid());
    info.create_time_us = created_us_;
    info.database.set(server.account().database());
    info.user.set(server.account().user());
    info.pinned_reason.set(pinned_reason);
    lessee_ = lessee != nullptr ? lessee->identity() : 0;
    if (lessee != nullptr) {
        info.client_address.set(lessee->client_address());
        info.client_encryption.set(lessee->encryption());
        const std::string *user = lessee->client_user();
        info.client_user.set(user != nullptr ? *user : server.account().user());
        if (const std::string *name = lessee->application_name()) {
            info.application_name.set(*name);
        }
    }
    slot_.publish(info);
}

void ShownConnection::show_lease(const ServerConnection &server) {
    using State = ServerConnection::State;
    const Lessee *lessee = server.lessee();
    ConnectionLease lease;
    switch (server.state()) {
    case State::resolving:
    case State::connecting:
    case State::encrypting:
    case State::authenticating: lease.state = ConnectionState::connecting; break;
    case State::idle: lease.state = ConnectionState::idle; break;
    case State::internal: lease.state = ConnectionState::active; break;
    case State::leased:
        lease.state = lessee != nullptr && lessee->pins() != 0 ? ConnectionState::pinned : ConnectionState::active;
        break;
    case State::closed: lease.state = ConnectionState::closing; break;
    }
    lease.session = lessee != nullptr ? lessee->index() : 0;
    lease.lease_time_us = worker_.now_us();
    lease.uses = leases_;
    slot_.publish(lease);
}

} // namespace pgbalancer
