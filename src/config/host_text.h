// host_text.h: checks the syntax of host names and addresses. Pure.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Returns what is wrong with `host`, phrased to follow it in a sentence, or nullopt if it is valid.
std::optional<std::string> host_complaint(std::string_view host);

} // namespace pgbalancer
