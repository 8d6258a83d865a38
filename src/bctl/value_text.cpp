#include "bctl/value_text.h"

#include "bctl/printable.h"

#include <cmath>
#include <cstdio>

namespace pgbalancer::bctl {

namespace {

std::string formatted(const char *format, int digits, double value) {
    char text[64];
    snprintf(text, sizeof(text), format, digits, value);
    return text;
}

// Formats an integer in full, and a real with up to 15 significant digits. Only a very large or very small real gets an
// exponent.
std::string number_text(const Json &value) {
    if (const auto integer = value.integer()) {
        return std::to_string(*integer);
    }
    return formatted("%.*g", 15, *value.number());
}

std::string for_person(const Json &value, Kind kind) {
    const double number = *value.number();
    switch (kind) {
    case Kind::bytes: return bytes_text(number);
    case Kind::seconds: return seconds_text(number);
    case Kind::milliseconds: return formatted("%.*f ms", number < 10 ? 2 : 0, number);
    case Kind::percent: return formatted("%.*f %%", 1, number);
    default: return value.integer() ? number_text(value) : formatted("%.*f", number < 10 ? 2 : 1, number);
    }
}

} // namespace

std::string bytes_text(double bytes) {
    constexpr const char *units[] = {"B", "kB", "MB", "GB", "TB", "PB"};
    size_t unit = 0;
    while (std::fabs(bytes) >= 1024 && unit + 1 < std::size(units)) {
        bytes /= 1024;
        unit++;
    }
    return formatted("%.*f ", unit > 0 && bytes < 10 ? 1 : 0, bytes) + units[unit];
}

std::string seconds_text(double seconds) {
    if (!(seconds >= 60 && seconds < 1e15)) { // this form of the test also catches NaN
        return formatted("%.*f s", seconds < 10 && seconds != std::floor(seconds) ? 1 : 0, seconds);
    }
    constexpr struct {
        const char *name;
        int64_t seconds;
    } units[] = {{"d", 86400}, {"h", 3600}, {"min", 60}, {"s", 1}};
    auto rest = static_cast<int64_t>(seconds);
    size_t unit = 0;
    while (rest < units[unit].seconds) {
        unit++;
    }
    std::string text = std::to_string(rest / units[unit].seconds) + " " + units[unit].name;
    rest %= units[unit].seconds;
    if (unit + 1 < std::size(units) && rest >= units[unit + 1].seconds) {
        text += " " + std::to_string(rest / units[unit + 1].seconds) + " " + units[unit + 1].name;
    }
    return text;
}

std::optional<std::string> value_text(const Json &value, Kind kind, Reader reader) {
    const bool has_nothing = kind == Kind::any && reader == Reader::person && value.is_array() && value.size() == 0;
    if (value.is_null() || value.string() == "" || has_nothing) {
        return "-";
    }
    if (kind == Kind::any) {
        return printable(value.string() ? std::string(*value.string()) : value.dump(JsonStyle::spaced));
    }
    if (kind == Kind::text || kind == Kind::state) {
        const auto text = value.string();
        return text ? std::optional(printable(*text)) : std::nullopt;
    }
    if (kind == Kind::yes_no) {
        const auto boolean = value.boolean();
        const bool person = reader == Reader::person;
        return boolean ? std::optional<std::string>(*boolean ? (person ? "yes" : "true") : (person ? "no" : "false"))
                       : std::nullopt;
    }
    if (!value.number()) {
        return std::nullopt;
    }
    return reader == Reader::person ? for_person(value, kind) : number_text(value);
}

} // namespace pgbalancer::bctl
