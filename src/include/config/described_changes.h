// described_changes.h: changes to the overrides (config_loader.h) that a command has derived from their present text.
//
// Two comment lines precede such changes. One has a digest of that text, so that the changes are refused if another
// request came first. The other describes them for the event. A release that does not know the lines skips them. Pure.
#pragma once

#include "common/result.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// The error of check_overrides_unchanged(). A caller that gets it reads the overrides again, and repeats its request.
inline constexpr std::string_view kOverridesHaveChanged = "another request has changed the parameters in the meantime";

// `overrides` is the text from which `changes` were derived. `description` is one line.
std::string described_changes(std::string_view changes, std::string_view overrides, std::string_view description);
// Likewise for changes that do not depend on the present text.
std::string described_changes(std::string_view changes, std::string_view description);

// Fails if `changes` were derived from other settings than those in `overrides`. Plain changes always pass.
Status check_overrides_unchanged(std::string_view changes, std::string_view overrides);

// Returns an empty string for plain changes.
std::string_view description_of_changes(std::string_view changes);

} // namespace pgbalancer
