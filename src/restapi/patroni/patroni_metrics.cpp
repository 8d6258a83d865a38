// GET metrics of the Patroni face. It uses Patroni's metric names, so that existing dashboards and alerts keep working.
#include "restapi/patroni/patroni_handlers.h"

#include "restapi/core/api.h"
#include "restapi/http/metrics_text.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/status_json.h"

#include <algorithm>

namespace pgbalancer {

namespace {

double seconds_of(int64_t us) { return static_cast<double>(us) / 1e6; }

// 3.0.3 → 30003
int padded_version(std::string_view version) {
    int padded = 0;
    int part = 0;
    for (const char c : version) {
        if (c == '.') {
            padded = padded * 100 + part;
            part = 0;
        } else {
            part = part * 10 + (c - '0');
        }
    }
    return padded * 100 + part;
}

} // namespace

Reply get_patroni_metrics(Api &api, ApiCall &call) {
    using enum MetricType;
    const SharedState &shared = api.shared();
    const ClusterMember member = read_member(api, call.node);
    const bool running = member.is_running();
    const bool standby = member.is_standby();
    const std::string_view replication = replication_state_of(member);
    const std::string &scope = api.config().rest_api_patroni_scope;
    MetricsText text(MetricsFormat::prometheus, "patroni_");
    const auto add = [&](std::string_view name, MetricType type, std::string_view help, auto value) {
        text.family(name, type, help);
        text.sample({{"scope", scope}, {"name", member.name}}, static_cast<double>(value));
    };
    const uint64_t lsn = running ? member.position.lsn : 0;
    const double leads = member.leads ? 1 : 0;
    add("version", gauge, "Patroni version that this API is compatible with, without periods.",
        padded_version(kPatroniVersion));
    add("postgres_running", gauge, "1 if the server runs, else 0.", running);
    add("postmaster_start_time", gauge, "When the PostgreSQL server was started, in seconds since the epoch.",
        seconds_of(member.details.postmaster_start_us));
    add("master", gauge, "1 if this node accepts writes, else 0.", leads);
    add("primary", gauge, "1 if this node accepts writes, else 0.", leads);
    add("xlog_location", bare_counter, "Position in the write-ahead log; 0 if this is not the primary.",
        standby || !running ? 0 : member.position.flushed_lsn);
    add("standby_leader", gauge, "1 if this node leads a standby cluster, else 0.", 0);
    add("replica", gauge, "1 if this node is a standby, else 0.", standby);
    add("sync_standby", gauge, "1 if this node is a synchronous standby, else 0.",
        standby && member.sync == SyncRole::sync);
    add("quorum_standby", gauge, "1 if this node is one of a quorum of synchronous standbys, else 0.",
        standby && member.sync == SyncRole::quorum);
    add("xlog_received_location", bare_counter,
        "WAL position that the standby has received; 0 if this is not a standby.",
        standby ? std::max(member.position.received_lsn, lsn) : 0);
    add("xlog_replayed_location", bare_counter,
        "WAL position that the standby has replayed; 0 if this is not a standby.", standby ? lsn : 0);
    add("xlog_replayed_timestamp", gauge,
        "Commit time of the last transaction that the standby replayed; 0 if not known.",
        standby ? seconds_of(member.details.replayed_commit_us) : 0);
    add("xlog_paused", gauge, "1 if replay is paused, else 0.", member.details.replay_paused);
    add("postgres_streaming", gauge, "1 if the server streams WAL from another server, else 0.",
        replication == "streaming");
    add("postgres_in_archive_recovery", gauge, "1 if the standby gets its WAL from an archive, else 0.",
        replication == "in archive recovery");
    add("postgres_server_version", gauge, "The server's version, as 150002 for 15.2.", member.seen.server_version);
    add("cluster_unlocked", gauge, "1 if no node accepts writes, else 0.", shared.primary_node() < 0);
    add("failsafe_mode_is_active", gauge, "Always 0: pgbalancer has no failsafe mode.", 0);
    add("postgres_timeline", bare_counter, "The server's timeline, 0 if not known.", member.seen.timeline);
    add("dcs_last_seen", gauge, "When the server was last checked, in seconds since the epoch.",
        member.seen.last_check_us / 1000000);
    add("pending_restart", gauge, "1 if the server needs a restart, else 0.", member.details.pending_restart);
    add("is_paused", gauge, "1 if there is no automatic failover, else 0.", shared.in_maintenance());
    return HttpResponse{.content_type = "text/plain; version=0.0.4; charset=utf-8", .body = text.finish()};
}

} // namespace pgbalancer
