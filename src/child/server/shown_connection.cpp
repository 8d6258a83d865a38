#include "child/server/shown_connection.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"
#include "common/clock.h"

namespace pgbalancer {

ShownConnection::ShownConnection(Worker &worker, int slot)
    : worker_(worker), unseen_(slot == ServerConnection::kNoSlot ? std::make_unique<ConnectionSlotShm>() : nullptr),
      slot_(unseen_ != nullptr ? *unseen_ : worker.shared().connection(worker.index(), slot)),
      created_us_(wall_now_us()) {}

void ShownConnection::show(const ServerConnection &server, std::string_view pinned_reason) {
    const Session *session = server.session();
    ConnectionInfo info;
    info.node = server.node();
    info.server_pid = static_cast<int32_t>(server.server_pid());
    info.create_time_us = created_us_;
    info.database.set(server.pool().database());
    info.user.set(server.pool().user());
    info.pinned_reason.set(pinned_reason);
    session_ = session != nullptr ? session->identity() : 0;
    if (session != nullptr) {
        info.client_address.set(session->client_address());
        info.client_encryption.set(session->encryption());
        const std::string *user = session->login.client_user();
        info.client_user.set(user != nullptr ? *user : server.pool().user());
        if (const std::string *name = session->settings.application_name()) {
            info.application_name.set(*name);
        }
    }
    slot_.publish(info);
}

void ShownConnection::show_lease(const ServerConnection &server) {
    using State = ServerConnection::State;
    const Session *session = server.session();
    ConnectionLease lease;
    switch (server.state()) {
    case State::resolving:
    case State::connecting:
    case State::encrypting:
    case State::authenticating: lease.state = ConnectionState::connecting; break;
    case State::idle: lease.state = ConnectionState::idle; break;
    case State::internal: lease.state = ConnectionState::active; break;
    case State::leased:
        lease.state = session != nullptr && session->pins() != 0 ? ConnectionState::pinned : ConnectionState::active;
        break;
    case State::closed: lease.state = ConnectionState::closing; break;
    }
    lease.session = session != nullptr ? session->index() : 0;
    lease.lease_time_us = worker_.now_us();
    lease.uses = leases_;
    slot_.publish(lease);
}

} // namespace pgbalancer
