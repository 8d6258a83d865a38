// Handlers for control/*: reload, log rotation, pause, maintenance mode and shutdown.
#include "restapi/native/handlers.h"

#include "restapi/core/api.h"
#include "restapi/core/body_fields.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"
#include "restapi/native/done_reply.h"

namespace pgbalancer {

namespace {

constexpr int kLongestPauseWait = 3600;

Reply ask(Api &api, ApiCall &call, const RequestBody &request) {
    const auto patience = api.config().rest_api_timeout + std::chrono::seconds(request.seconds);
    return api.requests().ask(call, request, patience, done_reply);
}

Reply ask_plainly(Api &api, ApiCall &call, RequestKind kind) {
    BodyFields body(call.request);
    if (auto problem = body.problem()) {
        return problem;
    }
    return ask(api, call, request_for(kind));
}

} // namespace

Reply post_reload(Api &api, ApiCall &call) { return ask_plainly(api, call, RequestKind::reload); }

Reply post_logrotate(Api &api, ApiCall &call) { return ask_plainly(api, call, RequestKind::reopen_logs); }

Reply post_resume(Api &api, ApiCall &call) { return ask_plainly(api, call, RequestKind::resume); }

// Responds when no transaction is running any more, or after wait_seconds.
Reply post_pause(Api &api, ApiCall &call) {
    constexpr int kWait = 5;
    BodyFields body(call.request);
    const int seconds = body.integer("wait_seconds", 0, kLongestPauseWait).value_or(kWait);
    if (auto problem = body.problem()) {
        return problem;
    }
    return ask(api, call, request_for(RequestKind::pause, -1, false, static_cast<uint32_t>(seconds)));
}

Reply get_maintenance(Api &api, ApiCall &) {
    return json_response(Json::object(
        {{"enabled", api.shared().in_maintenance()}, {"since", utc_text(api.shared().maintenance_since_us())}}));
}

Reply post_maintenance(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    const bool enabled = body.required_flag("enabled");
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = enabled ? "on" : "off";
    return ask(api, call, request_for(enabled ? RequestKind::begin_maintenance : RequestKind::end_maintenance));
}

Reply post_stop(Api &api, ApiCall &call) {
    static constexpr std::pair<std::string_view, ShutDownMode> kModes[] = {
        {"smart", ShutDownMode::smart}, {"fast", ShutDownMode::fast}, {"immediate", ShutDownMode::immediate}};
    BodyFields body(call.request);
    const std::string name = body.text("mode").value_or("smart");
    if (auto problem = body.problem()) {
        return problem;
    }
    for (const auto &[word, mode] : kModes) {
        if (name == word) {
            call.detail = name;
            RequestBody request = request_for(RequestKind::stop);
            request.mode = mode;
            return ask(api, call, request);
        }
    }
    return error_response(400, "invalid_value", "mode must be smart, fast or immediate");
}

} // namespace pgbalancer
