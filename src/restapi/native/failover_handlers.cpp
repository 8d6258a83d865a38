// GET failover/history and operations/:id.
#include "restapi/native/handlers.h"

#include "common/clock.h"
#include "common/number_text.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/core/event_json.h"
#include "restapi/http/responses.h"

namespace pgbalancer {

// Lists all events that are still kept, oldest first.
Reply get_failover_history(Api &api, ApiCall &) {
    const SharedState &shared = api.shared();
    Json events = Json::array();
    uint64_t total = 0;
    shared.for_each_event([&](const Event &event) {
        events.add(event_json(shared, event));
        total++;
    });
    return json_response(Json::object({{"events", std::move(events)}, {"total", total}}));
}

Reply get_operation(Api &api, ApiCall &call) {
    const auto id = parse_number<uint64_t>(call.arguments[0]);
    Operation operation;
    if (!id || !api.shared().read_operation(*id, operation)) {
        return error_response(404, "unknown_operation", "the operation does not exist, or is too old to be listed");
    }
    return json_response(operation_json(api.shared(), operation));
}

} // namespace pgbalancer
