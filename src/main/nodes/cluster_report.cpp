#include "main/nodes/cluster_report.h"

#include "common/text.h"
#include "common/text_table.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "failover/failover_policy.h"
#include "failover/forecast.h"
#include "failover/operation.h"
#include "pgclient/optional_functions.h"
#include "shm/names.h"
#include "shm/node_report.h"

#include <algorithm>
#include <fmt/core.h>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

// Cells pass through visible(), because some come from servers or commands.
std::string report_table(std::vector<TableRow> rows) {
    for (TableRow &row : rows) {
        std::ranges::transform(row, row.begin(), visible);
    }
    return text_table(rows);
}

std::string time_text(int64_t wall_us) { return wall_us == 0 ? "-" : utc_time(wall_us, 3); }

std::string seconds_cell(int64_t us) { return us == 0 ? "-" : fmt::format("{:.3f}", double(us) / 1e6); }

std::string number_of(const SharedState &shared, int index) {
    const NodeNumber id = id_of_node(shared, index);
    return !names_node(id) ? "-" : to_text(id);
}

// Without a primary, a standby's lag behind the last primary is shown, which helps to choose a successor.
std::string lag_text(const SharedState &shared, const NodeReport &node) {
    if (node.is_in_standby_cluster) {
        return node.site_lag_bytes ? std::to_string(*node.site_lag_bytes) : "-";
    }
    if (node.snapshot.role != NodeRole::standby || node.position.lsn == 0) {
        return "-";
    }
    return node.lag_bytes || shared.primary_node() < 0 ? std::to_string(node.position.lag_bytes) : "-";
}

// Returns a node's remark: why the node is not used, or a warning about a node that is in use.
std::string remark_of(const SharedState &shared, const NodeReport &report) {
    const NodeSnapshot &node = report.snapshot;
    std::string text(!node.is_used() || node.refuses_logins ? node.last_error.view()
                     : report.is_primary                    ? warning_of(commit_holders(shared).doubt)
                                                            : "");
    for (const std::string &remark :
         {login_remark(report.logins), shared.settings_remark(report.index), refusal_remark(report.refused_functions()),
          report.servers_remark(), shared.lag_remark(report.index), report.site_lag_remark(),
          report.is_standby_leader() ? site_link_problem(shared) : ""}) {
        text += (text.empty() || remark.empty() ? "" : "; ") + remark;
    }
    return text;
}

} // namespace

std::string maintenance_text(const SharedState &shared) {
    return shared.in_maintenance() ? fmt::format("maintenance: on since {}: {}",
                                                 utc_time(shared.maintenance_since_us()), kMaintenanceMeaning)
                                   : "maintenance: off";
}

std::string weight_text(double weight) { return fmt::format("{:g}", weight); }

std::string report_nodes(const SharedState &shared) {
    std::vector<TableRow> rows{{"node", "address", "status", "role", "weight", "timeline", "lag", "since", "remark"}};
    for (const NodeReport &report : read_node_reports(shared)) {
        const NodeSnapshot &node = report.snapshot;
        rows.push_back({to_text(node.id), fmt::format("{}:{}", node.hostname.view(), node.port),
                        std::string(name_of(node.status)),
                        std::string(role_name(node)) + (report.is_primary ? " *" : ""), weight_text(node.weight),
                        report.seen.timeline != 0 ? std::to_string(report.seen.timeline) : "-",
                        lag_text(shared, report), time_text(node.last_status_change_us), remark_of(shared, report)});
    }
    return report_table(std::move(rows)) + (shared.in_maintenance() ? maintenance_text(shared) + "\n" : std::string());
}

std::string report_history(const SharedState &shared) {
    std::vector<TableRow> rows{{"number", "time", "event", "node", "epoch", "seconds", "text"}};
    shared.for_each_event([&](const Event &event) {
        rows.push_back({std::to_string(event.number), time_text(event.time_us), std::string(name_of(event.type)),
                        number_of(shared, event.node), std::to_string(event.epoch), seconds_cell(event.duration_us),
                        std::string(event.text.view())});
    });
    return report_table(std::move(rows));
}

std::string report_schedules(const SharedState &shared) {
    std::vector<TableRow> rows{{"number", "operation", "node", "time", "successor", "only if"}};
    for (const Schedule &schedule : shared.schedules()) {
        const bool any = schedule.kind == OperationKind::switchover && schedule.candidate < 0;
        rows.push_back({std::to_string(schedule.id), std::string(name_of(schedule.kind)),
                        number_of(shared, schedule.node), utc_time(schedule.at_us),
                        any ? "any" : number_of(shared, schedule.candidate), conditions_text(schedule.conditions)});
    }
    return report_table(std::move(rows));
}

std::string report_operations(const SharedState &shared) {
    std::vector<TableRow> rows{
        {"number", "operation", "state", "node", "began", "seconds", "held", "percent", "phase", "outcome"}};
    shared.for_each_operation([&](const Operation &operation) {
        const int64_t duration = operation.ended_us == 0 ? 0 : operation.ended_us - operation.started_us;
        rows.push_back({std::to_string(operation.id), std::string(name_of(operation.kind)),
                        std::string(name_of(operation.state)), number_of(shared, operation.node),
                        time_text(operation.started_us), seconds_cell(duration), seconds_cell(operation.waited_us()),
                        std::to_string(operation.percent), std::string(operation.phase.view()),
                        std::string(operation.message.view())});
    });
    return report_table(std::move(rows));
}

std::string report_forecast(const SharedState &shared, const Config &config) {
    const Forecast forecast = forecast_failover(shared, config);
    const std::string primary = forecast.primary < 0 ? "the primary" : "node " + number_of(shared, forecast.primary);
    const bool was_known = is_standby_cluster(config)
                               ? forecast.primary >= 0
                               : has_known_primary(shared.accepted_history(), shared.former_primary());
    const std::string lost =
        !forecast.lost ? fmt::format("if {} were lost now: ", primary)
        : was_known    ? fmt::format("{} is lost: ", primary)
                       : fmt::format("there is no {}: ", is_standby_cluster(config) ? "standby leader" : "primary");
    std::string text;
    if (forecast.ready() && is_standby_cluster(config)) {
        text = fmt::format("{}node {} would become the standby leader\n", lost,
                           number_of(shared, forecast.succession.successor));
    } else if (forecast.ready()) {
        const Assessment &successor = *forecast.succession.find(forecast.succession.successor);
        text = fmt::format(
            "{}node {} would be promoted and would lack {} bytes of WAL; sessions would wait for about {} s\n", lost,
            number_of(shared, successor.node), successor.lost_bytes,
            seconds_cell(std::chrono::microseconds(forecast.wait.total()).count()));
    } else {
        text = fmt::format("{}{}{}\n", lost, forecast.succession.successor < 0 ? "no standby would be promoted; " : "",
                           visible(forecast.obstacle));
    }
    std::vector<TableRow> rows{{"node", "lacks", "to replay", "why, or why not"}};
    for (const Assessment &node : forecast.succession.nodes) {
        rows.push_back({number_of(shared, node.node) + (node.node == forecast.succession.successor ? " *" : ""),
                        node.eligible ? std::to_string(node.lost_bytes) : "-",
                        node.eligible ? std::to_string(node.replay_bytes) : "-", node.reason});
    }
    text += report_table(std::move(rows));
    for (const std::string &remark : forecast.remarks) {
        text += visible(remark) + "\n";
    }
    return text;
}

} // namespace pgbalancer
