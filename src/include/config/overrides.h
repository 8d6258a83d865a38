// overrides.h: parameters changed at run time. They are stored in a file in work_dir, always as `key = value`, and are
// read after the main file. Pure; the caller reads and writes the file.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

inline std::string overrides_path(const std::string &work_dir) { return work_dir + "/pgbalancer.auto.conf"; }

// Applies `changes` to `present`, the text of the overrides file. A line `name = value` replaces the line with that
// name, and a name alone removes it. The loader validates the result.
std::string merge_overrides(std::string_view present, std::string_view changes);

// Returns the changes that turn `present` into `wanted`, or an empty string if both have the same settings.
std::string changes_between(std::string_view present, std::string_view wanted);

// Returns true if `changes` has a line for this parameter, even if the value stays the same.
bool is_changed(std::string_view changes, std::string_view name);

} // namespace pgbalancer
