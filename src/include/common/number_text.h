// number_text.h: parses texts that consist of exactly one number. Pure.
#pragma once

#include <charconv>
#include <optional>
#include <string_view>
#include <type_traits>

namespace pgbalancer {

// Like std::from_chars, accepts no blanks or plus sign. Returns nullopt if the text is no number, or out of range.
template <class Number> std::optional<Number> parse_number(std::string_view text, int base = 10) {
    Number value{};
    const char *end = text.data() + text.size();
    std::from_chars_result read{};
    if constexpr (std::is_floating_point_v<Number>) {
        read = std::from_chars(text.data(), end, value);
    } else {
        read = std::from_chars(text.data(), end, value, base);
    }
    return read.ec == std::errc{} && read.ptr == end ? std::optional(value) : std::nullopt;
}

// Parses a value from a server's result. Returns 0 for an invalid text, and for NULL, which arrives as an empty text.
template <class Number> Number number_or_zero(std::string_view text, int base = 10) {
    return parse_number<Number>(text, base).value_or(0);
}

} // namespace pgbalancer
