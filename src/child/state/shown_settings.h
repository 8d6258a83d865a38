// shown_settings.h: whether every node gives the same answer to who asks for a setting, by SHOW or current_setting().
//
// The same everywhere is what follows the session, the catalog or the program, and what the session has set itself:
// each server connection is in line with it. All else comes from a node's own postgresql.conf, or says what the node
// is. Pure.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/classification.h"

#include <string_view>

namespace pgbalancer {

// `what` shows settings and nothing else that is a node's own. Which ones current_setting() is asked for is looked for
// in `text`: of what is no plain literal there, nothing is known. Null: the session's settings are not known.
[[nodiscard]] bool shows_the_same_everywhere(const Classification &what, std::string_view text,
                                             const ParameterSet *settings);

// Whether the statement is a SHOW that gives the same answer inside and outside a transaction block.
[[nodiscard]] bool shows_no_transaction_state(const Classification &what);

} // namespace pgbalancer
