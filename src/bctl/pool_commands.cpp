#include "bctl/commands.h"

namespace pgbalancer::bctl {

ExitCode list_processes(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"PID", "pool_pid", Kind::number},
        {"START", "start_time"},
        {"CLIENTS", "clients", Kind::number},
        {"DATABASE", "database"},
        {"USER", "username"},
        {"NODE", "backend_id", Kind::number},
        {"LENT", "pool_counter", Kind::number},
        {"OPENED", "create_time"},
        {"CONNECTED", "connected", Kind::yes_no},
    };
    return session.show_rows(session.api().get("pool/processes"), "processes", fields);
}

ExitCode show_pool_stats(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"Mode", "mode"},
        {"Workers", "num_init_children", Kind::number},
        {"Connections per worker", "max_pool", Kind::number},
        {"Connections in total", "total_capacity", Kind::number},
        {"In use", "active_connections", Kind::number},
        {"Open", "open_connections", Kind::number},
        {"Utilization", "utilization_percent", Kind::percent},
        {"Connections reused", "cache_hits", Kind::number},
        {"Connections opened", "cache_misses", Kind::number},
        {"Hit rate", "cache_hit_rate", Kind::percent},
        {"Clients", "clients", Kind::number},
        {"Waiting clients", "waiting_clients", Kind::number},
        {"Longest wait", "max_wait_ms", Kind::milliseconds},
    };
    return session.show_record(session.api().get("pool/stats"), fields);
}

ExitCode reconnect(Session &session, const CommandLine &line) {
    const Json body = line.node ? Json::object({{"node_id", *line.node}}) : Json::object();
    return session.show_outcome(session.api().change("POST", "pool/reconnect", body));
}

} // namespace pgbalancer::bctl
