#include "child/console/connection_record.h"

#include "child/session/serving_worker.h"
#include "common/descriptors.h"

#include <bit>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// Fills in what a client and a server connection have in common.
ListedConnection record_of_socket(const Endpoint &endpoint, const Session *session) {
    ListedConnection record;
    sockaddr_storage local{};
    socklen_t size = sizeof local;
    if (getsockname(endpoint.descriptor(), reinterpret_cast<sockaddr *>(&local), &size) == 0) {
        record.local = PeerSocket::from_sockaddr(reinterpret_cast<sockaddr *>(&local), size).value_or(PeerSocket());
    }
    record.encryption.set(endpoint.encryption());
    if (session != nullptr && session->is_replication()) {
        using enum ConnectionRecord::Replication;
        record.replication = session->login.is_physical_replication() ? physical : logical;
    }
    return record;
}

void set_application_name(ConnectionRecord &record, const ParameterSetRef &reported) {
    if (const std::string *name = reported ? reported->find("application_name") : nullptr) {
        record.application_name.set(*name);
    }
}

int64_t wall_time_of(const Worker &worker, int64_t monotonic_ms) {
    return worker.now_us() - (worker.now_ms() - monotonic_ms) * 1000;
}

// Nearly every transaction of a standby session waits a moment. The session counts as active during that time.
bool awaits_standby(const Session &session) {
    constexpr int64_t kUsualStandbyWaitMs = 250;
    const int64_t began_ms = standby_wait_began_ms(session);
    return began_ms != 0 && session.worker.now_ms() - began_ms >= kUsualStandbyWaitMs;
}

bool is_shown_waiting(const Session &session) { return session.is_kept_waiting() || awaits_standby(session); }

int64_t wait_began_ms(const Session &session) {
    return awaits_standby(session) ? standby_wait_began_ms(session) : session.waiting_since_ms();
}

std::string_view awaited_by(const Session &session) {
    if (awaits_standby(session)) {
        return "standby";
    }
    const Pools &pools = session.worker.pools();
    const int node = session.server() != nullptr ? session.server()->node() : session.wanted_node();
    const bool is_paused = session.pool()->is_paused() || pools.is_held(kPlainNode); // only a pause holds such servers
    return is_paused ? "end of the pause" : pools.unavailable_since_ms(node) != 0 ? "primary" : "server connection";
}

ConnectionRecord::Activity activity_of(const Session &session) {
    using enum ConnectionRecord::Activity;
    const ServerConnection *server = session.server();
    if (is_shown_waiting(session)) {
        return waiting;
    }
    if (session.buffer.is_waiting_for(Wait::schema_change) || standby_wait_began_ms(session) != 0) {
        return active;
    }
    if (server == nullptr) {
        return session.transaction.none() ? idle : idle_in_transaction;
    }
    if (!server->expected().empty() || session.buffer.forwards() || session.is_replication()) {
        return active;
    }
    return server->busy() ? idle_in_transaction : session.pins() != kNotPinned ? pinned : active;
}

void set_activity(ConnectionRecord &record, const Session &session) {
    using enum ConnectionRecord::Activity;
    const ServerConnection *server = session.server();
    record.activity = activity_of(session);
    const int64_t began_ms = record.activity == waiting                       ? wait_began_ms(session)
                             : record.activity == active && server != nullptr ? server->batch_began_ms()
                                                                              : 0;
    const int64_t since_ms = began_ms != 0 ? began_ms : session.activity_ms();
    record.activity_ms = std::max<int64_t>(session.worker.now_ms() - since_ms, 0);
    if (server != nullptr) {
        record.detail.set(pin_reason_text(session.pins()));
        record.node_id = server->node() < 0 ? kNoNodeNumber : session.worker.topology()[server->node()].id;
        record.server_pid = server->server_pid();
    }
    if (record.activity == waiting) {
        record.detail.set(awaited_by(session));
    } else if (session.buffer.is_waiting_for(Wait::schema_change)) {
        record.detail.set("table lock");
    }
}

} // namespace

bool login_awaits_node(const Session &session) {
    if (!session.buffer.is_waiting_for(Wait::lookup) || session.worker.topology().has_primary() ||
        session.worker.topology().any_standby()) {
        return false;
    }
    const auto plan = plan_auth_query(session.worker.config(), std::string(session.database_name()));
    return plan && plan->server.hostnames.empty();
}

ListedConnection record_of(const Session &session) {
    using enum ConnectionRecord::State;
    ListedConnection record = record_of_socket(session, &session);
    record.state = session.pool() == nullptr     ? login
                   : is_shown_waiting(session)   ? waiting
                   : session.server() != nullptr ? active
                                                 : idle;
    record.number = session.number();
    record.linked_number = session.server() != nullptr ? session.server()->number() : 0;
    record.prepared_statements = static_cast<uint32_t>(session.statements.named().size());
    record.connected_us = session.connected_us();
    record.request_us = std::max(wall_time_of(session.worker, session.activity_ms()), record.connected_us);
    record.wait_us = record.state == waiting ? (session.worker.now_ms() - wait_began_ms(session)) * 1000 : 0;
    record.remote = session.client_socket().value_or(PeerSocket());
    if (record.remote.address.is_local_socket()) {
        record.remote_pid = static_cast<uint32_t>(peer_credentials(session.descriptor()).value_or(ucred{}).pid);
    }
    record.database.set(session.database_name());
    record.user.set(session.user_name());
    set_application_name(record, session.settings.reported());
    if (session.phase() == Phase::login) { // no server has reported the name yet
        const std::string *statement = session.settings.at_start()->find("application_name");
        record.application_name.set(statement != nullptr ? setting_in_statement(*statement).value : "");
    }
    if (session.pool() != nullptr) {
        set_activity(record, session);
    } else if (login_awaits_node(session)) {
        record.activity = ConnectionRecord::Activity::waiting;
        record.activity_ms = session.worker.now_ms() - session.login.connected_ms();
        record.detail.set("primary");
    }
    if (session.last_statement()) {
        record.statement = session.last_statement()->shown_text();
    }
    return record;
}

ListedConnection record_of(ServerConnection &server) {
    using enum ConnectionRecord::State;
    const Session *session = session_of(server);
    ListedConnection record = record_of_socket(server, session);
    record.is_server = true;
    record.state = server.is_opening() ? login : server.is_idle() ? idle : server.is_internal() ? tested : active;
    record.close_needed = server.close_needed();
    record.number = server.number();
    record.linked_number = session != nullptr ? session->number() : 0;
    record.remote_pid = server.server_pid();
    record.prepared_statements = static_cast<uint32_t>(server.statements().size());
    record.connected_us = server.created_us();
    const int64_t used_ms = session != nullptr ? session->activity_ms() : server.idle_since_ms();
    record.request_us = std::max(wall_time_of(server.worker(), used_ms), record.connected_us);
    record.remote = PeerSocket::of_peer(server.descriptor()).value_or(PeerSocket());
    record.database.set(server.pool().name());
    record.user.set(server.pool().user());
    set_application_name(record, server.reported());
    return record;
}

void SessionGauges::count(const Session &session) {
    using enum ConnectionRecord::Activity;
    if (login_awaits_node(session)) {
        counts_[&session.worker.counters().waiting_logins]++;
    }
    // The pool counts the sessions in its queue, and the idle sessions are the rest.
    const ConnectionRecord::Activity activity = activity_of(session);
    if (activity == idle || session.waiting() || session.pool() == nullptr || !session.is_open()) {
        return;
    }
    PoolMetricsShm &metrics = session.worker.shared().pool_metrics(session.worker.index(), session.pool()->row());
    counts_[activity == waiting  ? &metrics.held
            : activity == active ? &metrics.active
            : activity == pinned ? &metrics.idle_and_pinned
                                 : &metrics.idle_in_transaction]++;
    if (session.server() != nullptr && session.pins() != kNotPinned) {
        counts_[&metrics.pinned[static_cast<size_t>(std::countr_zero(session.pins()))]]++;
    }
}

void SessionGauges::publish() {
    for (auto entry = counts_.begin(); entry != counts_.end();) {
        const uint64_t count = std::exchange(entry->second, 0);
        entry->first->store(count, std::memory_order_relaxed);
        entry = count == 0 ? counts_.erase(entry) : std::next(entry);
    }
}

} // namespace pgbalancer
