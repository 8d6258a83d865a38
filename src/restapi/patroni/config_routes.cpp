// config_routes.cpp: Patroni's GET, PATCH and PUT /config.
//
// A change has five steps: pgbalancer's parameters, maintenance mode, PostgreSQL's parameters, the role of the site,
// and storing the document. A step that fails ends the request, so a refused change is never stored. But earlier
// releases accepted any value for PostgreSQL's parameters and for standby_cluster. Such a value that cannot be applied
// is therefore only a warning, in the log and in the response's headers.
#include "common/log.h"
#include "ipc/control_channel.h"
#include "restapi/core/api_server.h"
#include "restapi/core/parameter_requests.h"
#include "restapi/http/http_message.h"
#include "restapi/patroni/dynamic_config.h"
#include "restapi/patroni/patroni_api.h"
#include "restapi/patroni/server_keys.h"

#include <fmt/format.h>

namespace pgbalancer {

namespace {

Json document_in_force(const ApiServer &api, const Json &document) {
    return with_values_in_force(document, api.config(), api.shared().in_maintenance());
}

struct Change {
    Json request; // a patch of the document, or a replacement
    bool is_patch;
    Viewer viewer;        // decides which values the response masks
    Json document = {};   // as requested
    Json parameters = {}; // PostgreSQL's parameters to set or reset
    std::vector<std::string> warnings = {};
};

// Returns the document before the change. A replacement also works if the stored document is damaged.
Result<Json> document_before(const ApiServer &api, const Change &change) {
    const auto stored = load_dynamic_config(api.config());
    return stored || !change.is_patch ? document_in_force(api, stored ? *stored : Json::object()) : stored;
}

Json document_after(const Json &before, const Change &change) {
    return without_masks(patched(change.is_patch ? before : Json::object(), change.request), before);
}

// Rereads the file, which another request may have changed.
HttpResponse store_document(const ApiServer &api, const Change &change) {
    for (const std::string &warning : change.warnings) {
        log_at(LogLevel::warning, "Patroni's /config: {}", warning);
    }
    const auto before = document_before(api, change);
    const Json document = before ? document_after(*before, change) : Json();
    const Status saved = before ? save_dynamic_config(api.config(), document) : Status(before.error());
    if (!saved) {
        log_at(LogLevel::error, "{}", saved.error().message);
        return text_response(503, saved.error().message);
    }
    return with_warnings(json_response(with_masks(document_in_force(api, document), change.viewer)), change.warnings);
}

HttpResponse store_without_site(const ApiServer &api, Change change, std::string_view why) {
    change.warnings.push_back(fmt::format("standby_cluster was not applied: {}", why));
    return store_document(api, change);
}

// Responds when the operation has ended. `text` is a sealed memfd, or -1.
Reply run_site_operation(ApiServer &api, ApiCall &call, const Change &change, RequestKind kind, int text) {
    const auto finish = [&api, change, kind](bool has_succeeded, std::string_view message) {
        if (has_succeeded) {
            return store_document(api, change);
        }
        return kind == RequestKind::take_over ? text_response(503, message) : store_without_site(api, change, message);
    };
    const auto on_end = [finish](const Operation &ended) {
        return finish(ended.state == OperationState::succeeded, ended.message.view());
    };
    const auto on_answer = [&api, finish, on_end](ApiCall &waiting, const AnswerBody &answer) -> Reply {
        return answer.code == AnswerCode::begun
                   ? api.requests().wait_for_operation(waiting, answer.operation, kOperationTimeout, on_end)
                   : finish(is_success(answer), message_of(answer));
    };
    return api.requests().send_unchecked(call, request_for(kind), on_answer, text);
}

// A tool that regularly replaces the whole document must not promote a server, so only a patch takes over.
Reply change_site_role(ApiServer &api, ApiCall &call, const Change &change) {
    const Json named = change.request.member("standby_cluster");
    if (names_followed_site(change.document, api.config()) || (change.is_patch && named.is_missing())) {
        return store_document(api, change);
    }
    const auto servers = site_servers_in(change.document);
    if (!servers) {
        return store_without_site(api, change, servers.error().message);
    }
    if (servers->empty()) {
        return change.is_patch && named.is_null()
                   ? run_site_operation(api, call, change, RequestKind::take_over, -1)
                   : store_without_site(api, change, "to take over, send PATCH with null for standby_cluster");
    }
    if (call.caller.name.empty()) {
        return store_without_site(api, change, "only a logged-in administrator (rest_api_auth = on) can change it");
    }
    const auto sealed = seal_text(*servers);
    return sealed ? run_site_operation(api, call, change, RequestKind::follow_site, sealed->get())
                  : text_response(503, sealed.error().message);
}

Reply change_postgresql(ApiServer &api, ApiCall &call, const Change &change) {
    if (change.parameters.names().empty()) {
        return change_site_role(api, call, change);
    }
    const auto on_outcome = [&api, change](ApiCall &waiting, const ParameterOutcome &outcome) {
        Change next = change;
        for (const auto &[name, why] : outcome.refused) {
            next.warnings.push_back(fmt::format("{}.{} was not applied: {}", kParametersKey, name, why));
        }
        if (outcome.refused.empty() && outcome.status != 200) {
            next.warnings.push_back(fmt::format("{}: {}", kParametersKey, outcome.message));
        }
        return change_site_role(api, waiting, next);
    };
    return change_server_parameters(api, call, change.parameters, OnRefusal::change_the_rest, on_outcome);
}

Reply set_maintenance(ApiServer &api, ApiCall &call, const Change &change, std::optional<bool> on) {
    if (!on) {
        return change_postgresql(api, call, change);
    }
    return api.requests().send(call, request_for(*on ? RequestKind::begin_maintenance : RequestKind::end_maintenance),
                               [&api, change](ApiCall &waiting, const AnswerBody &answer) -> Reply {
                                   return answer.not_stored ? text_response(503, message_of(answer))
                                                            : change_postgresql(api, waiting, change);
                               });
}

Reply apply_change(ApiServer &api, ApiCall &call, bool is_patch) {
    const auto body = read_object(call.request, BodyNeed::required);
    if (!body) {
        return body.error();
    }
    Change change{.request = *body, .is_patch = is_patch, .viewer = api.viewer_of(call)};
    const auto before = document_before(api, change);
    if (!before) {
        return text_response(503, before.error().message);
    }
    change.document = document_after(*before, change);
    change.parameters = parameter_changes(change.document, change.request, api.config());
    change.warnings = warnings_about_change(*before, change.document);
    const auto needed = changes_for(change.document, api.config(), api.shared().in_maintenance());
    if (!needed) {
        return text_response(400, needed.error().message);
    }
    if (needed->lines.empty()) {
        return set_maintenance(api, call, change, needed->maintenance);
    }
    const auto sealed = seal_text(needed->lines);
    if (!sealed) {
        return text_response(503, sealed.error().message);
    }
    return api.requests().send(
        call, request_for(RequestKind::configure),
        [&api, change, maintenance = needed->maintenance](ApiCall &waiting, const AnswerBody &) -> Reply {
            return set_maintenance(api, waiting, change, maintenance);
        },
        sealed->get());
}

Reply get_patroni_config(ApiServer &api, ApiCall &call) {
    const auto stored = load_dynamic_config(api.config());
    if (!stored) {
        return text_response(502, stored.error().message);
    }
    const Json document = document_in_force(api, *stored);
    return with_warnings(json_response(with_masks(document, api.viewer_of(call))),
                         warnings_about_document(document, api.config()));
}

Reply patch_patroni_config(ApiServer &api, ApiCall &call) { return apply_change(api, call, true); }

Reply put_patroni_config(ApiServer &api, ApiCall &call) { return apply_change(api, call, false); }

} // namespace

RouteTable patroni_config_routes() {
    using enum HttpMethod;
    return {
        {get, "/config", Access::viewer, get_patroni_config},
        {patch, "/config", Access::admin, patch_patroni_config},
        {put, "/config", Access::admin, put_patroni_config},
    };
}

} // namespace pgbalancer
