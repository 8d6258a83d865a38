#include "restapi/core/event_json.h"

#include "common/clock.h"
#include "restapi/core/cluster_view.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

// Returns the number (N of backend_*N) of the node at that index, or JSON null if there is none.
Json node_id(const SharedState &shared, int index) {
    const int id = id_of_node(shared, index);
    return id < 0 ? Json() : Json(id);
}

double seconds(int64_t us) { return rounded(static_cast<double>(us) / 1e6, 6); }

bool is_operation(EventType type) {
    return type == EventType::failover || type == EventType::switchover || type == EventType::recovery ||
           type == EventType::restart;
}

} // namespace

Json event_json(const SharedState &shared, const Event &event) {
    const bool about_primary = event.type == EventType::failover || event.type == EventType::switchover ||
                               event.type == EventType::primary_changed;
    return Json::object({{"id", event.number},
                         {"timestamp", utc_text(event.time_us)},
                         {"type", name_of(event.type)},
                         {"node_id", node_id(shared, event.node)},
                         {"old_primary", about_primary ? node_id(shared, event.old_primary) : Json()},
                         {"new_primary", about_primary ? node_id(shared, event.node) : Json()},
                         {"reason", event.text.view()},
                         {"duration_seconds", is_operation(event.type) ? Json(seconds(event.duration_us)) : Json()},
                         {"epoch", event.epoch},
                         {"pgbalancer_id", event.peer < 0 ? Json() : Json(event.peer)}});
}

Json operation_json(const SharedState &shared, const Operation &operation) {
    const int64_t end = operation.ended_us != 0 ? operation.ended_us : wall_now_us();
    return Json::object({{"operation_id", operation.id},
                         {"type", name_of(operation.kind)},
                         {"status", name_of(operation.state)},
                         {"percent", operation.percent},
                         {"phase", operation.phase.view()},
                         {"message", operation.message.view()},
                         {"node_id", node_id(shared, operation.node)},
                         {"old_primary", node_id(shared, operation.old_primary)},
                         {"start_time", utc_text(operation.started_us)},
                         {"end_time", utc_text(operation.ended_us)},
                         {"duration_seconds", seconds(end - operation.started_us)},
                         {"held_seconds", seconds(operation.hold_us)}});
}

} // namespace pgbalancer
