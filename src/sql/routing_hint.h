// routing_hint.h: the hint in a comment before a text's first token. Pure.
#pragma once

#include "sql/classification.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

struct HintValue {
    RoutingHint hint = RoutingHint::none;
    uint16_t node = 0;         // set if `hint` is RoutingHint::node
    std::string_view ticket{}; // if not empty, `hint` is RoutingHint::none

    bool any() const { return hint != RoutingHint::none || !ticket.empty(); }
};

// Returns the first hint in the comments before the first token; other comments are ignored. The hints are:
//   /*NO LOAD BALANCE*/           pgpool's way to choose the primary
//   /*+ pgbalancer: primary */    or standby, or node=N with N up to 65535, or ticket=TEXT
// Case and white space around the words do not matter.
[[nodiscard]] HintValue routing_hint(std::string_view sql);

} // namespace pgbalancer
