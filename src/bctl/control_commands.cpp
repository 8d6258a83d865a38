#include "bctl/commands.h"

namespace pgbalancer::bctl {

namespace {

ExitCode control(Session &session, const char *what, const Json &body = {}) {
    return session.show_outcome(session.api().change("POST", std::string("control/") + what, body));
}

} // namespace

ExitCode pause(Session &session, const CommandLine &) { return control(session, "pause"); }
ExitCode resume(Session &session, const CommandLine &) { return control(session, "resume"); }
ExitCode reload(Session &session, const CommandLine &) { return control(session, "reload"); }
ExitCode reopen_logs(Session &session, const CommandLine &) { return control(session, "logrotate"); }

ExitCode maintenance(Session &session, const CommandLine &line) {
    if (line.arguments.empty()) {
        constexpr Field fields[] = {{"Maintenance", "enabled", Kind::yes_no}, {"Since", "since"}};
        return session.show_record(session.api().get("control/maintenance"), fields);
    }
    const std::string &wanted = line.arguments[0];
    if (wanted != "on" && wanted != "off") {
        return session.fail(
            {.code = ExitCode::usage, .message = "maintenance must be on or off, not \"" + wanted + "\""});
    }
    const Json body = Json::object({{"enabled", wanted == "on"}});
    return control(session, "maintenance", body);
}

ExitCode stop(Session &session, const CommandLine &line) {
    if (line.mode != "smart" && line.mode != "fast" && line.mode != "immediate") {
        return session.fail({.code = ExitCode::usage, .message = "--mode must be smart, fast or immediate"});
    }
    const Json body = Json::object({{"mode", line.mode}});
    return control(session, "stop", body);
}

} // namespace pgbalancer::bctl
