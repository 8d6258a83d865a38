// shown_settings.h: whether all nodes give the same answer to a SHOW or current_setting().
//
// A setting is the same on all nodes if it depends only on the session, the catalog or the server's build. So is one
// that the session has set, because each server connection gets the session's settings. Every other setting comes from
// the node's own postgresql.conf, or describes the node. Pure.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/classification.h"

#include <string_view>

namespace pgbalancer {

// For a statement whose only node-specific part is that it shows settings. Returns false if a current_setting() in
// `text` has a name that is not a plain literal. `settings` is null if the session's settings are not known.
[[nodiscard]] bool shows_the_same_everywhere(const Classification &what, std::string_view text,
                                             const ParameterSet *settings);

// Whether the statement is a SHOW that gives the same answer inside and outside a transaction block.
[[nodiscard]] bool shows_no_transaction_state(const Classification &what);

} // namespace pgbalancer
