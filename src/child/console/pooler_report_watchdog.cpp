// pooler_report_watchdog.cpp: SHOW POOL_WATCHDOG, which lists the watchdog's members as this pgbalancer sees them.
#include "child/base/worker_state.h"
#include "child/console/asker.h"
#include "child/console/pooler_report.h"
#include "common/timestamp.h"
#include "shm/watchdog_report.h"

namespace pgbalancer {

namespace {

constexpr std::string_view kWatchdogColumns[] = {"node_id", "hostname",       "port",    "status",
                                                 "is_self", "has_virtual_ip", "votes",   "witness",
                                                 "version", "reason",         "cut_off", "refuses_writes_since"};

std::string yes_no(bool yes) { return yes ? "true" : "false"; }

// `reason` says why there is no leader, and is equal in all rows. The last two columns are set for this member only.
PoolerRows watchdog_rows(const Asker &asker, std::string_view) {
    Worker &worker = asker.worker;
    const WatchdogReport report = read_watchdog(worker.shared(), worker.config().use_watchdog);
    const std::optional<std::string> since =
        report.refuses_writes_since_us == 0 ? std::nullopt : std::optional(utc_time(report.refuses_writes_since_us));
    PoolerRows rows;
    for (const PeerReport &peer : report.peers) {
        const bool self = peer.number == report.self;
        rows.push_back({std::to_string(peer.number), std::string(peer.view.hostname.view()),
                        std::to_string(peer.view.pgbalancer_port), std::string(peer.status), yes_no(self),
                        yes_no(peer.view.address), yes_no(peer.view.voter), yes_no(peer.view.witness),
                        std::string(peer.view.version.view()), report.reason, yes_no(self && report.cut_off()),
                        self ? since : std::nullopt});
    }
    if (rows.empty()) { // no members are known, so show only this pgbalancer
        rows.push_back({std::nullopt, std::nullopt, std::to_string(worker.config().port),
                        std::string(report.state_name), "true", "false", "false", "false", std::nullopt, report.reason,
                        yes_no(report.cut_off()), since});
    }
    return rows;
}

} // namespace

constinit const PoolerReport kWatchdogReport{.columns = kWatchdogColumns, .rows = watchdog_rows};

} // namespace pgbalancer
