// values.h: numbers and node tags as JSON values. Pure.
#pragma once

#include "common/json.h"
#include "config/config.h"

namespace pgbalancer {

// Returns a JSON integer for a whole number whose magnitude is below 2^53, otherwise a JSON real.
Json number_json(double value);

// Returns backend_tagsN of the node at that index. The object is empty if a reload has just added the node and this
// process's configuration does not have it yet.
Json tags_json(const Config &config, int node);

} // namespace pgbalancer
