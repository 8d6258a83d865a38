#include "failover/operations/parameter_restart.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

PendingValues::PendingValues(RunningOperation &op, int node) : op_(op), node_(node) {
    if (op.config.server_parameters.empty()) {
        return;
    }
    const ParameterServers servers(op);
    if (const ParameterServer *server = servers.find(node); server != nullptr && server->is_usable()) {
        for (const auto &[name, value] : server_parameters(op.config)) {
            if (const ParameterOnServer setting = server->setting(name); setting.waits_for_restart()) {
                former_[name] = setting.is_from_entry ? ServerValue(setting.value) : std::nullopt;
            }
        }
    }
}

// The parameters for TLS need no restart, but a start fails without their files.
bool PendingValues::may_cause(std::string_view error) const {
    const auto mentions = [error](std::string_view word) { return error.contains(word); };
    return !empty() && (!mentions("pg_hba.conf") || former_.contains("hba_file")) && !mentions("ssl_") &&
           !mentions("certificate") && !mentions("private key");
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
    std::vector<std::string> restarted; // these already run with a value that is taken back
    for (const ParameterServer &server : servers.all()) {
        const auto has_former = [&](const auto &former) {
            const auto &[name, value] = former;
            return is_same_entry(name, server.decide(name, value).entry, server.setting(name).entry);
        };
        if (!server.is_usable() || !std::ranges::all_of(former_, has_former)) {
            left.push_back(fmt::format("node {}", op_.backend(server.node).id));
        } else if (std::ranges::any_of(
                       former_, [&](const auto &one) { return server.setting(one.first).waits_for_restart(); })) {
            restarted.push_back(fmt::format("node {}", op_.backend(server.node).id));
        }
    }
    const ParameterServer *own = servers.find(node_);
    const bool is_down = own != nullptr && !own->absence.empty();
    return fmt::format("; the change of {} was taken back on every server{}{}{}{}{}", names,
                       left.empty() ? "" : " except ", fmt::join(left, ", "),
                       is_down ? fmt::format("; there, append {} to postgresql.auto.conf", kFormerValuesFile) : "",
                       restarted.empty() ? "" : "; another restart is needed for ", fmt::join(restarted, ", "));
}

} // namespace pgbalancer
