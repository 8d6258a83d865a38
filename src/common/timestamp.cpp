#include "common/timestamp.h"

#include "common/words.h"

#include <algorithm>
#include <ctime>

namespace pgbalancer {

namespace {

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Checks the exact layout, because strptime() also accepts fewer digits and blanks between them.
bool has_shape(std::string_view text, std::string_view shape) {
    if (text.size() < shape.size()) {
        return false;
    }
    for (size_t i = 0; i < shape.size(); i++) {
        const bool fits = shape[i] == '0'   ? is_digit(text[i])
                          : shape[i] == 'T' ? text[i] == 'T' || text[i] == ' '
                                            : text[i] == shape[i];
        if (!fits) {
            return false;
        }
    }
    return true;
}

bool is_utc(std::string_view zone) { return same_word(zone, "Z") || same_word(zone, "UTC") || same_word(zone, "GMT"); }

// A sign and two or four digits, perhaps with a colon.
bool is_offset(std::string_view text) {
    return text.find_first_of("+-") == 0 && ((text.size() == 3 && has_shape(text.substr(1), "00")) ||
                                             (text.size() == 5 && has_shape(text.substr(1), "0000")) ||
                                             (text.size() == 6 && has_shape(text.substr(1), "00:00")));
}

} // namespace

std::string explain(TimestampFault fault, std::string_view text) {
    return "\"" + printable(text) + "\" " +
           (fault == TimestampFault::no_zone ? "has no time zone: end it with Z or an offset such as +01:00"
                                             : "is not a valid time; write it like 2026-12-24T03:00:00+01:00");
}

Result<int64_t, TimestampFault> parse_timestamp(std::string_view text) {
    constexpr std::string_view kBasic = "00000000T0000";
    constexpr std::string_view kExtended = "0000-00-00T00:00";
    const bool is_basic = has_shape(text, kBasic);
    if (!is_basic && !has_shape(text, kExtended)) {
        return TimestampFault::unreadable;
    }
    const size_t minutes = is_basic ? kBasic.size() : kExtended.size();
    std::string_view rest = text.substr(minutes);
    std::string digits(text.substr(0, minutes));
    const std::string_view shape = is_basic ? "00" : ":00"; // of seconds
    const bool has_seconds = has_shape(rest, shape);
    digits += has_seconds ? rest.substr(0, shape.size()) : ":00";
    std::erase_if(digits, [](char c) { return !is_digit(c); });
    rest.remove_prefix(has_seconds ? shape.size() : 0);
    if (has_seconds && has_shape(rest, ".0")) {
        rest.remove_prefix(std::min(rest.find_first_not_of("0123456789", 1), rest.size()));
    }
    if (rest.empty()) {
        return TimestampFault::no_zone;
    }
    rest.remove_prefix(rest.starts_with(' ') ? 1 : 0);
    if (!is_utc(rest) && !is_offset(rest)) {
        return TimestampFault::unreadable;
    }
    tm parts{};
    const char *end = strptime((digits += is_utc(rest) ? "Z" : rest).c_str(), "%Y%m%d%H%M%S%z", &parts);
    if (end == nullptr || *end != '\0') {
        return TimestampFault::unreadable;
    }
    const long offset = parts.tm_gmtoff;
    const int day = parts.tm_mday;
    const time_t seconds = timegm(&parts);
    if (parts.tm_mday != day) { // a day that does not exist, such as February 30
        return TimestampFault::unreadable;
    }
    const int64_t time_us = (int64_t{seconds} - offset) * 1000000;
    return time_us == 0 ? 1 : time_us;
}

std::string utc_time(int64_t wall_us, unsigned digits) {
    constexpr int64_t kSecond = 1000000;
    const int64_t fraction = (wall_us % kSecond + kSecond) % kSecond;
    const time_t seconds = (wall_us - fraction) / kSecond;
    tm parts{};
    gmtime_r(&seconds, &parts);
    char text[32];
    const std::string time(text, strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &parts));
    return time + (digits > 0 ? "." + std::to_string(kSecond + fraction).substr(1, digits) : "") + "Z";
}

} // namespace pgbalancer
