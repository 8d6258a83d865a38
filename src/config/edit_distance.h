// edit_distance.h: counts the typing errors between two names. Pure.
#pragma once

#include <cstddef>
#include <string_view>

namespace pgbalancer {

// Returns the number of insertions, deletions, replacements and swaps of neighbours that turn `a` into `b`, ignoring
// case (optimal string alignment). Takes |a| x |b| steps, so limit the length of untrusted input.
size_t edit_distance(std::string_view a, std::string_view b);

} // namespace pgbalancer
