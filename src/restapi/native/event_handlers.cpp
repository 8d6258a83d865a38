// GET events.
#include "restapi/native/handlers.h"

#include "common/number_text.h"
#include "restapi/core/api.h"
#include "restapi/http/responses.h"

#include <algorithm>

namespace pgbalancer {

// Streams the events after the one that the Last-Event-ID header names, or else the events from now on.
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
    // Send the current ID without an event, so a client that is disconnected before the first event can resume.
    last_seen = std::min(last_seen, api.shared().last_event());
    return HttpResponse{.content_type = "text/event-stream",
                        .body = "retry: 1000\nid: " + std::to_string(last_seen) + "\n\n",
                        .stream = true};
}

} // namespace pgbalancer
