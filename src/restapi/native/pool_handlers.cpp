// Handlers for pool/*, which list and replace server connections.
#include "restapi/native/handlers.h"

#include "restapi/core/api.h"
#include "restapi/core/body_fields.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"
#include "restapi/native/done_reply.h"
#include "restapi/native/node_json.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

struct Connection {
    ConnectionInfo info;
    ConnectionLease lease;
};

Json connection_json(const SharedState &shared, const Connection &connection) {
    const ConnectionInfo &info = connection.info;
    const bool lent = is_lent(connection.lease.state);
    return Json::object(
        {{"backend_id", id_of_node(shared, info.node)},
         {"server_pid", info.server_pid},
         {"database", info.database.view()},
         {"username", info.user.view()},
         {"state", name_of(connection.lease.state)},
         {"pinned_reason", info.pinned_reason.view().empty() ? Json() : Json(info.pinned_reason.view())},
         {"create_time", utc_text(info.create_time_us)},
         {"lease_time", utc_text(connection.lease.lease_time_us)},
         {"pool_counter", connection.lease.uses},
         {"client_address", lent ? Json(info.client_address.view()) : Json()},
         {"application_name", lent ? Json(info.application_name.view()) : Json()},
         {"client_encryption",
          lent && !info.client_encryption.view().empty() ? Json(info.client_encryption.view()) : Json()},
         {"client_user", lent ? Json(info.client_user.view()) : Json()}});
}

// Describes one worker. "database" to "backend_id" show its most recently used server connection, or are null.
Json process_json(const SharedState &shared, int index, bool &active) {
    const WorkerShm &worker = shared.worker(index);
    Json pools = Json::array();
    std::optional<Connection> last;
    for (uint32_t slot = 0; slot < shared.sizes().max_pool; slot++) {
        Connection connection;
        if (!shared.connection(index, static_cast<int>(slot)).read(connection.info, connection.lease)) {
            continue;
        }
        pools.add(connection_json(shared, connection));
        active |= is_lent(connection.lease.state);
        if (!last || connection.lease.lease_time_us > last->lease.lease_time_us) {
            last = connection;
        }
    }
    const auto of_last = [&](auto read) { return last ? Json(read(*last)) : Json(); };
    return Json::object({{"pool_pid", worker.pid.load(std::memory_order_relaxed)},
                         {"start_time", utc_text(worker.start_time_us.load(std::memory_order_relaxed))},
                         {"database", of_last([](const Connection &c) { return c.info.database.view(); })},
                         {"username", of_last([](const Connection &c) { return c.info.user.view(); })},
                         {"create_time", of_last([](const Connection &c) { return utc_text(c.info.create_time_us); })},
                         {"pool_counter", of_last([](const Connection &c) { return c.lease.uses; })},
                         {"backend_id", of_last([&](const Connection &c) { return id_of_node(shared, c.info.node); })},
                         {"connected", last && is_lent(last->lease.state)},
                         {"clients", worker.counters.clients.load(std::memory_order_relaxed)},
                         {"pools", std::move(pools)}});
}

} // namespace

Reply get_pool_processes(Api &api, ApiCall &) {
    const SharedState &shared = api.shared();
    Json processes = Json::array();
    int total = 0;
    int active = 0;
    for (int i = 0; i < shared.worker_count(); i++) {
        if (shared.worker(i).pid.load(std::memory_order_relaxed) == 0) {
            continue; // the worker has exited and has not been replaced yet
        }
        bool is_active = false;
        processes.add(process_json(shared, i, is_active));
        total++;
        active += is_active ? 1 : 0;
    }
    return json_response(Json::object(
        {{"processes", std::move(processes)}, {"total", total}, {"active", active}, {"idle", total - active}}));
}

Reply get_pool_stats(Api &api, ApiCall &) {
    const PoolView pool = read_pool(api.shared());
    return json_response(
        Json::object({{"total_capacity", pool.capacity},
                      {"active_connections", pool.active},
                      {"idle_connections", pool.unused()},
                      {"open_connections", pool.open},
                      {"utilization_percent", pool.utilization_percent()},
                      {"cache_hits", pool.hits},
                      {"cache_misses", pool.misses},
                      {"cache_hit_rate", pool.hit_rate()},
                      {"mode", api.config().pool_mode == PoolMode::session ? "session" : "transaction"},
                      {"num_init_children", api.shared().worker_count()},
                      {"max_pool", api.shared().sizes().max_pool},
                      {"waiting_clients", pool.waiting},
                      {"max_wait_ms", rounded(static_cast<double>(pool.longest_wait_us) / 1000, 3)},
                      {"clients", pool.clients}}));
}

Reply post_pool_reconnect(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    const auto id = body.integer("node_id", 0, INT32_MAX);
    if (auto problem = body.problem()) {
        return problem;
    }
    const int index = id ? index_of_node(api.shared(), *id) : -1;
    if (id && index < 0) {
        return unknown_node(std::to_string(*id));
    }
    call.detail = id ? "node " + std::to_string(*id) : std::string("all nodes");
    return api.requests().ask(call, request_for(RequestKind::reconnect, index), api.config().rest_api_timeout,
                              done_reply);
}

} // namespace pgbalancer
