// duration_text.h: durations as people write them. Pure.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// The unit of a bare number; a number with a unit of its own is accepted everywhere.
enum class DurationUnit : uint8_t { milliseconds, seconds };

// Parses a number, with an optional fraction, and a unit (ms, s, min, h or d; the default is `bare_unit`). Rounds to
// milliseconds. Returns nullopt if the text has another form or exceeds a century.
std::optional<std::chrono::milliseconds> parse_duration(std::string_view text, DurationUnit bare_unit);

// The shortest form in whole units: "0", "200ms", "90s", "2min".
std::string duration_text(std::chrono::milliseconds duration);

} // namespace pgbalancer
