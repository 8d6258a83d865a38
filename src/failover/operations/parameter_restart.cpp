#include "failover/operations/parameter_restart.h"

#include "common/log.h"
#include "config/config_reader.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

// pgbalancer-server knows this name, and the comment on a line.
constexpr std::string_view kFormerValuesFile = "pgbalancer.former";
constexpr std::string_view kWasNotSet = " # was not set";

} // namespace

PendingValues::PendingValues(RunningOperation &op, int node) : op_(op), node_(node) {
    if (op.config.server_parameters.empty()) {
        return;
    }
    const ParameterServers servers(op);
    const ParameterServer *server = servers.find(node);
    for (const auto &[name, value] : server_parameters(op.config)) {
        const ParameterOnServer setting =
            server != nullptr && server->is_usable() ? server->setting(name) : ParameterOnServer();
        if (setting.waits_for_restart()) {
            former_[name] = setting.is_from_entry ? ServerValue(setting.value) : std::nullopt;
            lines_ += fmt::format("{}{} = {}{}", lines_.empty() ? "" : "\n", name, conf_quoted(setting.value),
                                  setting.is_from_entry ? "" : kWasNotSet);
        }
    }
}

void PendingValues::leave_former_values() {
    if (empty()) {
        return;
    }
    // With these options, COPY neither quotes nor escapes a line.
    const auto directory = op_.query_row(node_, "SELECT current_setting('data_directory')");
    const Status written =
        !directory
            ? directory.error()
            : op_.execute(node_, fmt::format("COPY (SELECT regexp_split_to_table({}, chr(10))) TO {} (FORMAT "
                                             "csv, DELIMITER E'\\x01', QUOTE E'\\x02')",
                                             sql_literal(lines_),
                                             sql_literal(fmt::format("{}/{}", directory->front(), kFormerValuesFile))));
    if (!written) {
        log_at(LogLevel::warning, "could not save the parameters' former values: {}", written.error().message);
    }
}

std::string PendingValues::take_back() {
    ServerParameters stored = server_parameters(op_.config);
    std::string names;
    for (const auto &[name, value] : former_) {
        stored[name] = value;
        names += (names.empty() ? "" : ", ") + name;
    }
    const AnswerBody said =
        store_server_parameters(op_, stored, fmt::format("PostgreSQL's parameters ({} taken back)", names));
    if (said.code != AnswerCode::done) {
        return fmt::format("; the change of {} could not be taken back, and may keep any server from starting: {}",
                           names, said.message);
    }
    ParameterServers servers(op_);
    servers.apply(stored);
    std::vector<std::string> left;
    for (const ParameterServer &server : servers.all()) {
        const auto has_former = [&](const auto &former) {
            const auto &[name, value] = former;
            return is_same_entry(name, server.decide(name, value).entry, server.setting(name).entry);
        };
        if (!server.is_usable() || !std::ranges::all_of(former_, has_former)) {
            left.push_back(fmt::format("node {}", op_.backend(server.node).id));
        }
    }
    const ParameterServer *own = servers.find(node_);
    const bool is_down = own != nullptr && !own->absence.empty();
    return fmt::format("; the change of {} was taken back on every server{}{}{}", names, left.empty() ? "" : " except ",
                       fmt::join(left, ", "),
                       is_down ? fmt::format("; there, append {} to postgresql.auto.conf", kFormerValuesFile) : "");
}

} // namespace pgbalancer
