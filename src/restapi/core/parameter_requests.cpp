#include "restapi/core/parameter_requests.h"

#include "common/passwords.h"
#include "common/text.h"
#include "config/server_parameters.h"
#include "restapi/core/api_server.h"

#include <algorithm>
#include <fmt/format.h>
#include <set>
#include <utility>

namespace pgbalancer {

namespace {

int status_for_parameters(AnswerCode code) {
    switch (code) {
    case AnswerCode::done: return 200;
    case AnswerCode::invalid: return 400;
    case AnswerCode::unknown: return 404;
    case AnswerCode::conflict: return 409;
    default: return 503;
    }
}

// A command may hold a password, so only an administrator sees its text. Nobody sees a password.
void mask_parameter(Json &row, Viewer viewer) {
    const std::string name(row.member("name").string().value_or(""));
    const bool is_secret = is_secret_name(name) || (viewer != Viewer::administrator && name.ends_with("command"));
    for (const char *field : {"stored", "value", "detail"}) {
        const std::string text(row.member(field).string().value_or(""));
        const bool has_value = std::string_view(field) != "detail" || row.member("state").string() == "pending_restart";
        if (!text.empty() && has_value && (is_secret || contains_password(text))) {
            row.set(field, kMask);
        }
    }
}

// `outcome` has what is known before the request.
Reply send_parameter_request(ApiServer &api, ApiCall &call, const RequestBody &request, const Json &text,
                             ParameterOutcome outcome, OnParameterOutcome handler) {
    const auto sealed = seal_text(text.dump());
    if (!sealed) {
        return call.error(503, "unavailable", sealed.error().message);
    }
    const auto on_answer = [&api, before = std::move(outcome), handler = std::move(handler),
                            viewer = api.viewer_of(call)](ApiCall &waiting, const AnswerBody &answer) {
        ParameterOutcome now = before;
        now.message = valid_utf8(message_of(answer));
        now.status = answer.code == AnswerCode::done ? now.status : status_for_parameters(answer.code);
        const auto parsed = Json::parse(api.requests().answer_text());
        const Json told = parsed ? *parsed : Json::object();
        const Json refused = told.member("refused");
        for (const char *name : refused.names()) {
            now.refused[name] = refused.member(name).string().value_or("");
            now.status = now.status == 200 ? 400 : now.status;
        }
        for (Json &row : told.member("parameters").elements()) {
            mask_parameter(row, viewer);
            now.parameters.add(row);
        }
        return handler(waiting, now);
    };
    return api.requests().send_unchecked(call, request, on_answer, sealed->get());
}

// Adds to `accepted` the values that may go to the servers, as text. The outcome has the others.
ParameterOutcome screen_parameters(const ApiCall &call, const Json &values, Json &accepted) {
    ParameterOutcome outcome;
    for (const char *key : values.names()) {
        const std::string name = lower_case(key);
        const Json given = values.member(key);
        const ServerValue value = given.string()    ? ServerValue(given.string())
                                  : given.boolean() ? ServerValue(given.boolean() == true ? "on" : "off")
                                  : given.number()  ? ServerValue(given.dump())
                                                    : std::nullopt;
        int status = 400;
        std::string why = why_not_settable(name, value);
        if (why.empty() && !value && !given.is_null()) {
            why = fmt::format("{} must be a string, a number, true, false or null", name);
        } else if (why.empty() && value == kMask) {
            why = fmt::format("the value of {} is only the mask that hides a value", name);
        } else if (why.empty() && call.caller.name.empty() && is_guarded_server_parameter(name)) {
            status = 403;
            why = fmt::format("{} names a program, a library or a file, so only a logged-in administrator can change "
                              "it (rest_api_auth = on)",
                              name);
        }
        if (why.empty()) {
            accepted.set(name.c_str(), value);
        } else {
            outcome.refused[name] = why;
            outcome.status = outcome.status == 200 ? status : outcome.status;
        }
    }
    return outcome;
}

// Says what is left to do on the servers, or that nothing is.
std::string change_summary(const Json &rows) {
    std::map<std::string_view, std::set<std::string>> names; // by state
    std::set<int64_t> lacking;
    for (const Json &row : rows.elements()) {
        const std::string_view state = row.member("state").string().value_or("");
        names[state].emplace(row.member("name").string().value_or(""));
        if (row.member("detail").string() == kValueNotChecked) {
            names[kValueNotChecked].emplace(row.member("name").string().value_or(""));
        }
        if (state == "unknown" || (state == "differs" && !row.member("detail").is_null())) {
            lacking.insert(row.member("node_id").integer().value_or(-1));
        }
    }
    std::string text = lacking.empty() ? "every server has the change"
                                       : fmt::format("the change is stored, but has not reached node {} yet; see "
                                                     "\"bctl parameters\"",
                                                     fmt::join(lacking, ", node "));
    if (names.contains(kValueNotChecked)) {
        text += fmt::format("; PostgreSQL cannot check {} without a library that has it",
                            fmt::join(names[kValueNotChecked], ", "));
    }
    if (names.contains("pending_restart")) {
        text += fmt::format("; \"bctl nodes restart --all --if-pending\" puts {} into effect",
                            fmt::join(names["pending_restart"], ", "));
    }
    if (names.contains("held")) {
        text += fmt::format("; the standbys keep their {} until the primary runs with less",
                            fmt::join(names["held"], ", "));
    }
    return text;
}

void complete_change_message(ParameterOutcome &outcome) {
    std::string text = outcome.parameters.size() == 0 ? "nothing was changed" : change_summary(outcome.parameters);
    std::set<std::string_view> reasons;
    for (const auto &[name, why] : outcome.refused) {
        reasons.insert(why);
    }
    if (!outcome.message.empty()) {
        reasons.insert(outcome.message);
    }
    outcome.message = reasons.empty() ? text : fmt::format("{}; {}", fmt::join(reasons, "; "), text);
}

} // namespace

Reply change_server_parameters(ApiServer &api, ApiCall &call, const Json &values, OnRefusal on_refusal,
                               OnParameterOutcome handler) {
    Json accepted = Json::object();
    ParameterOutcome screened = screen_parameters(call, values, accepted);
    const bool all_or_nothing = on_refusal == OnRefusal::change_nothing;
    if (accepted.names().empty() || (all_or_nothing && !screened.refused.empty())) {
        complete_change_message(screened);
        return handler(call, screened);
    }
    const auto on_outcome = [accepted, handler = std::move(handler)](ApiCall &waiting, ParameterOutcome outcome) {
        const bool has_failed = outcome.parameters.size() == 0 && !outcome.message.empty();
        for (const char *name : has_failed ? accepted.names() : std::vector<const char *>()) {
            outcome.refused.emplace(name, outcome.message);
        }
        if (!has_failed || outcome.status != 503) { // after a lost leader, the change may have been stored
            complete_change_message(outcome);
        }
        return handler(waiting, outcome);
    };
    return send_parameter_request(api, call, request_for(RequestKind::change_parameters),
                                  Json::object({{"values", accepted}, {"all_or_nothing", all_or_nothing}}),
                                  std::move(screened), on_outcome);
}

Reply list_server_parameters(ApiServer &api, ApiCall &call, const std::string &name, OnParameterOutcome handler) {
    return send_parameter_request(api, call, request_for(RequestKind::ask_servers), Json::object({{"name", name}}), {},
                                  std::move(handler));
}

Reply reload_postgresql(ApiServer &api, ApiCall &call, int node, OnParameterOutcome handler) {
    return send_parameter_request(api, call, request_for(RequestKind::ask_servers, node), Json::object(), {},
                                  std::move(handler));
}

} // namespace pgbalancer
