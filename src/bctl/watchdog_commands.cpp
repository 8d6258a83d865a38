#include "bctl/commands.h"
#include "common/number_text.h"

namespace pgbalancer::bctl {

namespace {

constexpr Field kPeers[] = {
    {"ID", "node_id", Kind::number},
    {"HOST", "hostname"},
    {"PORT", "port", Kind::number},
    {"STATUS", "status", Kind::state},
    {"HAS ADDRESS", "has_virtual_ip", Kind::yes_no},
    {"SILENT FOR", "silent_seconds", Kind::seconds},
    {"VOTES", "votes", Kind::yes_no},
    {"WITNESS", "witness", Kind::yes_no},
    {"PRIORITY", "priority", Kind::number},
    {"VERSION", "version"},
    {"SERVERS LOST", "lost_nodes", Kind::any},
    {"CLOCK AHEAD", "clock_ahead_seconds", Kind::seconds},
    {"NOT IN FORCE", "gap"},
    {"CUT OFF", "cut_off", Kind::yes_no},
};

} // namespace

ExitCode show_watchdog(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"Enabled", "enabled", Kind::yes_no},
        {"State", "state", Kind::state},
        {"Quorum", "quorum", Kind::yes_no},
        {"Term", "term", Kind::number},
        {"Leader", "leader"},
        {"Virtual address", "virtual_ip"},
        {"Virtual address is here", "vip_active", Kind::yes_no},
        {"Why there is no leader", "reason"},
        {"Refused peer", "kept_out"},
        {"Since", "since"},
        {"Leader's number", "leader_id", Kind::number},
        {"Own number", "node_id", Kind::number},
        {"Accepts writes", "writes", Kind::yes_no},
        {"Agreed revision", "revision", Kind::number},
        {"Cut off from the others", "cut_off", Kind::yes_no},
        {"Refuses writes since", "refuses_writes_since"},
    };
    const auto answer = session.api().get("watchdog");
    const ExitCode shown = session.show_record(answer, fields);
    if (shown != ExitCode::done || session.look().reader == Reader::program || answer->member("nodes").size() == 0) {
        return shown;
    }
    session.print("\n");
    return session.show_rows(answer, "nodes", kPeers);
}

ExitCode list_peers(Session &session, const CommandLine &) {
    return session.show_rows(session.api().get("watchdog"), "nodes", kPeers);
}

ExitCode transfer_lead(Session &session, const CommandLine &line) {
    Json body = Json::object();
    if (!line.arguments.empty()) {
        const auto peer = parse_number<uint32_t>(line.arguments[0]);
        if (!peer) {
            return session.fail(
                {.code = ExitCode::usage, .message = "invalid pgbalancer number: \"" + line.arguments[0] + "\""});
        }
        body.set("node_id", *peer);
    }
    return session.show_outcome(session.api().change("POST", "watchdog/transfer", body));
}

ExitCode remove_peer(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"force", line.force}});
    const std::string path = "watchdog/nodes/" + path_segment(line.arguments[0]) + "/remove";
    return session.show_outcome(session.api().change("POST", path, body));
}

} // namespace pgbalancer::bctl
