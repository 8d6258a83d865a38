#include "pgclient/server_version.h"

#include <array>
#include <charconv>

namespace pgbalancer {

namespace {

constexpr int32_t kFirstOfTwoParts = 10; // before PostgreSQL 10, a major version had two numbers
constexpr int32_t kMostMajor = 999;

} // namespace

std::optional<int32_t> version_number(std::string_view text) {
    std::array<int32_t, 3> parts{};
    size_t count = 0;
    for (const char *at = text.data(), *end = at + text.size();; at++) {
        const auto [next, error] = std::from_chars(at, end, parts[count]);
        if (error != std::errc{} || parts[count] < 0 || parts[count] > (count == 0 ? kMostMajor : 99)) {
            return std::nullopt;
        }
        count++;
        at = next;
        if (at == end) {
            break;
        }
        if (*at != '.' || count == parts.size()) {
            return std::nullopt;
        }
    }
    const bool old = parts[0] < kFirstOfTwoParts;
    if (parts[0] == 0 || (!old && count > 2)) {
        return std::nullopt;
    }
    return parts[0] * 10000 + (old ? parts[1] * 100 + parts[2] : parts[1]);
}

std::string version_name(int32_t number) {
    const int32_t major = number / 10000;
    return std::to_string(major) + "." +
           (major < kFirstOfTwoParts ? std::to_string(number / 100 % 100) + "." + std::to_string(number % 100)
                                     : std::to_string(number % 10000));
}

} // namespace pgbalancer
