// server_upgrade.cpp: the state that a server connection takes to the next program in an upgrade.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"

namespace pgbalancer {

// The connection is not lent again, unless carry() finds that it is irreplaceable.
void ServerConnection::adopt(UniqueFd socket) {
    fd_ = std::move(socket);
    state_ = State::idle;
    is_inherited_ = true;
    idle_since_ms_ = logged_in_ms_ = worker_.turn_ms();
    settings_.log_in(worker_.no_settings());
    inspection_.login_probed = true;
    inspection_.connect_query_due = false;
    set_unnamed({.exists = true, .statement = {}});
    mark_stale("server connection is from before the upgrade");
    gather(worker_.batched_sends());
    bump(worker_.node_counters(node_).openings);
    if (NodeSnapshot node; node_ != kPlainNode && worker_.shared().read_node(node_, node)) {
        node_moves_ = node.moves;
    }
}

void ServerConnection::carry(StateArchive &archive, const SequenceUser &session) {
    archive.record(1, [&] { carry_socket(archive, nullptr); });
    archive.field(2, node_host_);
    archive.field(3, node_port_);
    const std::string address(archive.text(4, {reinterpret_cast<const char *>(&address_.storage), address_.size}));
    address_.size =
        static_cast<socklen_t>(address.copy(reinterpret_cast<char *>(&address_.storage), sizeof address_.storage));
    archive.field(5, expected_server_);
    archive.field(6, reached_server_);
    archive.field(7, server_pid_);
    archive.field(8, cancel_key_.pid);
    archive.field(9, cancel_key_.secret);
    if (const std::string_view unread = archive.text(10, in_.view()); archive.is_restoring()) {
        in_.append(unread);
    }
    archive.record(11, [&] { settings_.carry(archive); });
    archive.record(12, [&] { sequence_state_.carry(archive, session); });
    archive.list(13, inspection_.connect_state, [&archive](FoundState &found) {
        uint16_t reason = found.reason;
        archive.flags(1, reason, kCarriedPins);
        found.reason = static_cast<PinReason>(reason);
        archive.field(2, found.digest);
    });
    archive.field(14, mapped_user_);
    archive.record(15, !archive.is_restoring() && pools_.is_irreplaceable(*this), [&] { carry_reuse(archive); });
}

// The next program treats the connection as one with old default settings, which it lends only while logins are
// refused.
void ServerConnection::carry_reuse(StateArchive &archive) {
    archive.field(1, inspection_.discard_due);
    archive.field(2, inspection_.reset_due);
    archive.field(3, inspection_.has_shared_settings);
    archive.field(4, inspection_.login_probed);
    archive.field(5, inspection_.login_left_state);
    archive.field(6, inspection_.connect_query_due);
    archive.field(7, inspection_.connect_query_ran);
    archive.field(8, leases_);
    if (archive.is_restoring()) {
        reuse_ = Reuse::yes;
        inspection_.outdated_ms = inspection_.replace_ms = worker_.now_ms();
        pool_.note_leftover_settings(settings_.custom());
        publish_info({});
        publish_lease();
    }
}

} // namespace pgbalancer
