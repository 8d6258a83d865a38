// setting.h: the raw settings that the conf and YAML readers produce, before any parameter is looked up.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// How the value was written. YAML sequences and mappings are converted to the syntax of list_text.h. `unreadable` means
// that the reader has reported an error, and only the name is known.
enum class ValueShape : uint8_t { single, list, named_words, unreadable };

// One `name = value` as written; neither the name nor the value is validated yet.
struct Setting {
    std::string name;
    std::string value;
    int line; // from 1
    ValueShape shape = ValueShape::single;
    // The value with its backslashes not treated as escapes, for regular expressions. Set for quoted values of the
    // `key = value` syntax and for environment variables, but not for YAML.
    std::optional<std::string> verbatim = std::nullopt;
    bool bare = false;          // without quotes
    bool meets_comment = false; // unquoted, and directly followed by a #
};

struct Settings {
    std::vector<Setting> list;
    bool complete = true; // false if reading stopped at an error, so settings may be missing
};

// Larger files are refused, which bounds the readers' time and memory.
inline constexpr size_t kMaxConfigBytes = 256 * 1024;

} // namespace pgbalancer
