#include "bctl/commands.h"

#include "bctl/printable.h"

#include <cstdio>

namespace pgbalancer::bctl {

namespace {

// Finds a parameter by name in the response to GET config. Returns null if there is none.
Json find_parameter(const Json &answer, const std::string &name) {
    const Json parameters = answer.member("parameters");
    for (size_t i = 0; i < parameters.size(); i++) {
        if (parameters.element(i).member("name").string() == name) {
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
    const Json parameter = find_parameter(*answer, line.arguments[0]);
    if (parameter.is_null()) {
        return session.fail(
            {.code = ExitCode::not_found, .message = "there is no parameter \"" + line.arguments[0] + "\""});
    }
    if (session.prints_json()) {
        return session.print(parameter.dump(JsonStyle::indented) + "\n");
    }
    // Print only the value, even if it is empty, so that scripts can use it.
    const Json value = parameter.member("value");
    return session.print((value.string() ? printable(*value.string()) : value.dump(JsonStyle::spaced)) + "\n");
}

ExitCode set_parameter(Session &session, const CommandLine &line) {
    if (line.reset == (line.arguments.size() == 2)) {
        return session.fail({.code = ExitCode::usage, .message = "config set needs either a value or --reset"});
    }
    if (!is_valid_utf8(line.arguments[0]) || !is_valid_utf8(line.arguments.back())) {
        return session.fail({.code = ExitCode::usage, .message = "name and value must be UTF-8"});
    }
    const Json body = Json::object({{line.arguments[0].c_str(), line.reset ? Json() : Json(line.arguments[1])}});
    const auto answer = session.api().change("PATCH", "config", body);
    if (answer && answer->member("pending_restart").size() > 0) {
        fprintf(stderr, "bctl: %s takes effect after a restart of pgbalancer\n", printable(line.arguments[0]).c_str());
    }
    return session.show_outcome(answer);
}

} // namespace pgbalancer::bctl
