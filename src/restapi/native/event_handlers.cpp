// GET events.
#include "restapi/native/handlers.h"

#include "common/number_text.h"
#include "restapi/core/api.h"
#include "restapi/http/responses.h"

#include <algorithm>

namespace pgbalancer {

// From now on, or after the event that the client has seen last.
Reply get_events(Api &api, ApiCall &call) {
    uint64_t last_seen = api.shared().last_event();
    if (const std::string *text = call.request.header("last-event-id")) {
        const auto id = parse_number<uint64_t>(*text);
        if (!id) {
            return error_response(400, "invalid_parameter", "Last-Event-ID is not a valid event ID");
        }
        last_seen = *id;
    }
    if (call.request.method == HttpMethod::get && !api.events().add(call, last_seen)) {
        return error_response(503, "too_many_listeners", "too many clients are listening to events");
    }
    // The id alone is no event, but who loses the connection before the first one knows from where to go on.
    last_seen = std::min(last_seen, api.shared().last_event());
    return HttpResponse{.content_type = "text/event-stream",
                        .body = "retry: 1000\nid: " + std::to_string(last_seen) + "\n\n",
                        .stream = true};
}

} // namespace pgbalancer
