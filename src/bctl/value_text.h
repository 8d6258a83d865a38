// value_text.h: formats one value of a response as text, for people or for programs. Pure.
#pragma once

#include "common/json.h"

#include <cstdint>
#include <optional>
#include <string>

namespace pgbalancer::bctl {

enum class Kind : uint8_t {
    text,
    state, // a status word, coloured on a terminal to show good or bad
    number,
    bytes,
    seconds,
    milliseconds,
    percent,
    yes_no,
    any, // any type: a string is printed as it is, everything else as JSON
};

// The audience of the output. People get units ("16 kB"); programs get the value as received (16384).
enum class Reader : uint8_t { person, program };

// Returns "-" for an absent, null or empty value, and nullopt if the value's type does not match `kind`.
std::optional<std::string> value_text(const Json &value, Kind kind, Reader reader);

std::string bytes_text(double bytes);
std::string seconds_text(double seconds); // uses the two largest units: "3 d 4 h"

} // namespace pgbalancer::bctl
