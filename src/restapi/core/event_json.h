// event_json.h: events and operations as JSON, in the form that all responses use.
#pragma once

#include "common/json.h"
#include "shm/shared_state.h"

namespace pgbalancer {

Json event_json(const SharedState &shared, const Event &event);
Json operation_json(const SharedState &shared, const Operation &operation);

} // namespace pgbalancer
