// parameter_commands.cpp: bctl parameters, which lists, sets and resets PostgreSQL's parameters on all servers.
#include "bctl/session.h"

#include <algorithm>

namespace pgbalancer::bctl {

namespace {

constexpr Field kServerParameterFields[] = {{"NAME", "name"},   {"STORED", "stored"}, {"NODE", "node_id", Kind::number},
                                            {"VALUE", "value"}, {"STATE", "state"},   {"DETAIL", "detail"}};

} // namespace

ExitCode show_server_parameters(Session &session, const CommandLine &line) {
    const std::string path =
        line.arguments.empty() ? "parameters" : "parameters?name=" + path_segment(line.arguments[0]);
    return session.show_rows(session.api().get(path), "parameters", kServerParameterFields);
}

ExitCode set_server_parameters(Session &session, const CommandLine &line) {
    const auto values = parse_named_values(line);
    if (!values || !std::ranges::all_of(line.arguments, is_valid_utf8)) {
        return session.fail(values ? usage_failure("name and value must be UTF-8") : values.error());
    }
    Json body = Json::object();
    for (const auto &[name, value] : *values) {
        body.set(name.c_str(), value);
    }
    return session.show_outcome(session.api().change("PATCH", "parameters", body));
}

} // namespace pgbalancer::bctl
