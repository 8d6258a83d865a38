// pending_setting.h: a SET or RESET in progress. The session applies it to its settings when it has succeeded. Pure.
#pragma once

#include "sql/classification.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct PendingSetting {
    bool alone;                      // the statement is the whole Query, outside a transaction, so no probe is needed
    std::string name;                // the setting's name, if `alone`
    std::string statement;           // the whole text of the SET, if `alone`
    std::vector<std::string> resets; // the names of the settings that are reset; "all" for every setting
};

// Whether the text of a SET or RESET shows its whole effect on the session, so that no probe is needed. `has_role`
// means that the session has set a role, or started with one.
[[nodiscard]] bool tells_what_it_sets(const Classification &what, uint32_t effects, std::string_view text,
                                      bool has_role);

} // namespace pgbalancer
