// Handlers of the Patroni face for /config, the dynamic configuration that all members share.
#include "restapi/patroni/patroni_handlers.h"

#include "common/log.h"
#include "ipc/control_channel.h"
#include "restapi/core/api.h"
#include "restapi/http/responses.h"
#include "restapi/patroni/dynamic_config.h"
#include "restapi/patroni/patroni_text.h"

namespace pgbalancer {

namespace {

Json document_in_force(const Api &api, const Json &document) {
    return with_values_in_force(document, api.config(), api.shared().in_maintenance());
}

// A requested change: a patch of the document, or a replacement.
struct Change {
    Json json;
    bool is_patch;
    Viewer viewer; // decides which values the response masks
};

Viewer viewer_of(Api &api, ApiCall &call) {
    return api.is_administrator(call) ? Viewer::administrator : Viewer::anybody;
}

Result<Json> document_with(const Api &api, const Change &change) {
    const auto kept = load_dynamic_config(api.config());
    if (!change.is_patch) {
        return without_masks(patched(Json::object(), change.json), kept ? *kept : Json::object());
    }
    return kept ? without_masks(patched(document_in_force(api, *kept), change.json), *kept) : kept;
}

// Stores the document. Runs last, so a refused change is never stored. Rereads the file, which may have changed.
HttpResponse keep(const Api &api, const Change &change) {
    const auto document = document_with(api, change);
    const Status saved = document ? save_dynamic_config(api.config(), *document) : Status(document.error());
    if (!saved) {
        log_at(LogLevel::error, "{}", saved.error().message);
        return text_response(503, saved.error().message);
    }
    return json_response(with_masks(document_in_force(api, *document), change.viewer));
}

Reply turn_maintenance(Api &api, ApiCall &call, const Change &change, std::optional<bool> on) {
    if (!on) {
        return keep(api, change);
    }
    return api.requests().ask(call, request_for(*on ? RequestKind::begin_maintenance : RequestKind::end_maintenance),
                              api.config().rest_api_timeout,
                              [&api, change](ApiCall &, const AnswerBody &answer) -> Reply {
                                  return answer.not_stored ? text_response(503, text_of(answer)) : keep(api, change);
                              });
}

// Changes the parameters first, because the supervisor may refuse them. It answers when they are in force.
Reply bring_into_force(Api &api, ApiCall &call, bool is_patch) {
    const auto body = read_object(call.request, BodyNeed::required);
    if (!body) {
        return body.error();
    }
    const Change change{.json = *body, .is_patch = is_patch, .viewer = viewer_of(api, call)};
    const auto document = document_with(api, change);
    if (!document) {
        return text_response(503, document.error().message);
    }
    const auto needed = changes_for(*document, api.config(), api.shared().in_maintenance());
    if (!needed) {
        return text_response(400, needed.error().message);
    }
    if (needed->lines.empty()) {
        return turn_maintenance(api, call, change, needed->maintenance);
    }
    const auto sealed = seal_text(needed->lines);
    if (!sealed) {
        return text_response(503, sealed.error().message);
    }
    return api.requests().ask(
        call, request_for(RequestKind::configure), api.config().rest_api_timeout,
        [&api, change, maintenance = needed->maintenance](ApiCall &asked, const AnswerBody &) -> Reply {
            return turn_maintenance(api, asked, change, maintenance);
        },
        sealed->get());
}

} // namespace

Reply get_patroni_config(Api &api, ApiCall &call) {
    const auto document = load_dynamic_config(api.config());
    return document ? json_response(with_masks(document_in_force(api, *document), viewer_of(api, call)))
                    : text_response(502, document.error().message);
}

Reply patch_patroni_config(Api &api, ApiCall &call) { return bring_into_force(api, call, true); }

Reply put_patroni_config(Api &api, ApiCall &call) { return bring_into_force(api, call, false); }

} // namespace pgbalancer
