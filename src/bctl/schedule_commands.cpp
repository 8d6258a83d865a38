#include "bctl/commands.h"
#include "bctl/operation.h"

namespace pgbalancer::bctl {

ExitCode switch_over(Session &session, const CommandLine &line) {
    Json body = Json::object({{"force", line.force}});
    if (line.at) {
        body.set("at", *line.at);
    }
    const std::string path =
        line.arguments.empty() ? "failover/promote" : "nodes/" + path_segment(line.arguments[0]) + "/promote";
    return follow_operation(session, line, session.api().change("POST", path, body));
}

ExitCode list_schedules(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"NUMBER", "schedule_id", Kind::number},
        {"WHAT", "type"},
        {"AT", "at"},
        {"ID", "node_id", Kind::number},
        {"SUCCESSOR", "candidate", Kind::number},
        {"IF PENDING", "if_pending", Kind::yes_no},
        {"IF ROLE", "if_role"},
        {"IF OLDER THAN", "if_older_than"},
    };
    return session.show_rows(session.api().get("schedules"), "schedules", fields);
}

ExitCode delete_schedule(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "schedules/" + path_segment(line.arguments[0])));
}

} // namespace pgbalancer::bctl
