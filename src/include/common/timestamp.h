// timestamp.h: points in time as people and programs write and read them (RFC 3339, ISO 8601). Pure.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

enum class TimestampFault : uint8_t { unreadable, no_zone };
std::string explain(TimestampFault fault, std::string_view text); // an error message for the user

// Returns microseconds since the Unix epoch, but never 0, which means "no time" in many places. Accepts
// "2026-12-24T03:00:00+01:00" and "20261224T030000+01:00". A blank may replace the T. Seconds are optional, and their
// fractions are ignored. The zone may also be Z, UTC, GMT, +01 or +0100, optionally after a blank.
Result<int64_t, TimestampFault> parse_timestamp(std::string_view text);

// Formats a time as "2026-12-24T02:00:00Z", with `digits` digits (at most 6) for the fraction of a second.
std::string utc_time(int64_t wall_us, unsigned digits = 0);

} // namespace pgbalancer
