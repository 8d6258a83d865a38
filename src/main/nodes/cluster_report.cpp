#include "main/nodes/cluster_report.h"

#include "common/text.h"
#include "common/text_table.h"
#include "failover/forecast.h"
#include "failover/operation.h"
#include "shm/names.h"
#include "shm/shared_state.h"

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

std::string seconds_text(int64_t us) { return us == 0 ? "-" : fmt::format("{:.3f}", double(us) / 1e6); }

std::string number_of(const SharedState &shared, int index) {
    NodeSnapshot node;
    return index >= 0 && index < shared.node_count() && shared.read_node(index, node) ? std::to_string(node.id) : "-";
}

// Returns a node's remark: why the node is not used, or a warning about a node that is in use.
std::string remark_of(const SharedState &shared, int index, const NodeSnapshot &node) {
    std::string text(!node.is_used() || node.refuses_logins ? node.last_error.view()
                     : index == shared.primary_node()       ? warning_of(shared.synchronous_warning())
                                                            : "");
    NodeLogins logins;
    for (const std::string &remark :
         {shared.read_logins(index, logins) ? login_remark(logins) : "", shared.settings_remark(index)}) {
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
    for (int i = 0; i < shared.node_count(); i++) {
        NodeSnapshot node;
        NodeObservation seen;
        NodePosition position;
        if (!shared.read_node(i, node) || node.status == NodeStatus::removed) {
            continue;
        }
        const bool observed = shared.read_observation(i, seen);
        const bool lag_known = node.role == NodeRole::standby && shared.read_position(i, position) && position.lsn != 0;
        rows.push_back({std::to_string(node.id), fmt::format("{}:{}", node.hostname.view(), node.port),
                        std::string(name_of(node.status)),
                        std::string(name_of(node.role)) + (i == shared.primary_node() ? " *" : ""),
                        weight_text(node.weight), observed && seen.timeline != 0 ? std::to_string(seen.timeline) : "-",
                        lag_known ? std::to_string(position.lag_bytes) : "-", time_text(node.last_status_change_us),
                        remark_of(shared, i, node)});
    }
    return report_table(std::move(rows)) + (shared.in_maintenance() ? maintenance_text(shared) + "\n" : std::string());
}

std::string report_history(const SharedState &shared) {
    std::vector<TableRow> rows{{"number", "time", "event", "node", "epoch", "seconds", "text"}};
    shared.for_each_event([&](const Event &event) {
        rows.push_back({std::to_string(event.number), time_text(event.time_us), std::string(name_of(event.type)),
                        number_of(shared, event.node), std::to_string(event.epoch), seconds_text(event.duration_us),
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
                        time_text(operation.started_us), seconds_text(duration), seconds_text(operation.hold_us),
                        std::to_string(operation.percent), std::string(operation.phase.view()),
                        std::string(operation.message.view())});
    });
    return report_table(std::move(rows));
}

std::string report_forecast(const SharedState &shared, const Config &config) {
    const Forecast forecast = forecast_failover(shared, config);
    const std::string primary = forecast.primary < 0 ? "the primary" : "node " + number_of(shared, forecast.primary);
    const std::string lost =
        forecast.lost ? fmt::format("{} is lost: ", primary) : fmt::format("if {} were lost now: ", primary);
    std::string text;
    if (forecast.ready()) {
        const Assessment &successor = *forecast.succession.find(forecast.succession.successor);
        text = fmt::format(
            "{}node {} would be promoted and would lack {} bytes of WAL; sessions would wait for about {} s\n", lost,
            number_of(shared, successor.node), successor.lost_bytes,
            seconds_text(std::chrono::microseconds(forecast.wait.total()).count()));
    } else {
        text = fmt::format("{}{}{}\n", lost, forecast.succession.successor < 0 ? "no standby would be promoted: " : "",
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
