#include "bctl/commands.h"

#include "bctl/printable.h"

#include <cstdio>

namespace pgbalancer::bctl {

namespace {

// Finds a parameter by name in the response to GET config. Returns an absent view if there is none.
JsonView find_parameter(JsonView answer, const std::string &name) {
    const JsonView parameters = answer.member("parameters");
    for (size_t i = 0; i < parameters.size(); i++) {
        if (parameters.element(i).member("name").text() == name) {
            return parameters.element(i);
        }
    }
    return {};
}

} // namespace

ExitCode list_parameters(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"NAME", "name"},
        {"VALUE", "value", Kind::any},
        {"DEFAULT", "default", Kind::any},
        {"SOURCE", "source"},
        {"RELOADABLE", "reloadable", Kind::yes_no},
        {"WAITS FOR RESTART", "pending_restart", Kind::yes_no},
    };
    return session.show_rows(session.api().get("config"), "parameters", fields);
}

ExitCode get_parameter(Session &session, const CommandLine &line) {
    const auto answer = session.api().get("config");
    if (!answer) {
        return session.fail(answer.error());
    }
    const JsonView parameter = find_parameter(answer->root(), line.arguments[0]);
    if (parameter.is_absent()) {
        return session.fail(
            {.code = ExitCode::not_found, .message = "there is no parameter \"" + line.arguments[0] + "\""});
    }
    if (session.prints_json()) {
        return session.print(parameter.dump(2) + "\n");
    }
    // Print only the value, even if it is empty, so that scripts can use it.
    const JsonView value = parameter.member("value");
    return session.print((value.text() ? printable(*value.text()) : value.dump(0)) + "\n");
}

ExitCode set_parameter(Session &session, const CommandLine &line) {
    if (line.reset == (line.arguments.size() == 2)) {
        return session.fail({.code = ExitCode::usage, .message = "config set needs either a value or --reset"});
    }
    const JsonDocument body(line.reset ? json_pack("{s:n}", line.arguments[0].c_str())
                                       : json_pack("{s:s}", line.arguments[0].c_str(), line.arguments[1].c_str()));
    if (!body.root().is_object()) {
        return session.fail({.code = ExitCode::usage, .message = "name and value must be UTF-8"});
    }
    const auto answer = session.api().change("PATCH", "config", body.root());
    if (answer && answer->root().member("pending_restart").size() > 0) {
        fprintf(stderr, "bctl: %s takes effect after a restart of pgbalancer\n", printable(line.arguments[0]).c_str());
    }
    return session.show_outcome(answer);
}

} // namespace pgbalancer::bctl
