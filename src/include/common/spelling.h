// spelling.h: finds the parameter, command or option that a mistyped word stands for. Pure.
#pragma once

#include <cstddef>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// Returns the number of insertions, deletions, replacements and swaps of neighbours that turn `a` into `b`, ignoring
// case (optimal string alignment). Takes |a| x |b| steps, so limit the length of untrusted input.
size_t edit_distance(std::string_view a, std::string_view b);

// Returns the first of the `known` words that is nearest to `typed`, or "" if no typing error explains the difference.
std::string_view nearest_word(std::string_view typed, std::span<const std::string_view> known);

// Returns the end of a message about an unknown word: `, did you mean "MEANT"?`, or "" if `meant` is empty.
std::string did_you_mean(std::string_view meant);

} // namespace pgbalancer
