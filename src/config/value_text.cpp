#include "config/value_text.h"

#include "common/text.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <cstdint>

namespace pgbalancer {

namespace {

struct Unit {
    std::string_view name;
    int64_t milliseconds;
};

constexpr Unit kUnits[] = {{"d", 86'400'000}, {"h", 3'600'000}, {"min", 60'000}, {"s", 1000}, {"ms", 1}};
constexpr std::string_view kSizeUnits[] = {"B", "kB", "MB", "GB", "TB"};

std::optional<int64_t> unit_milliseconds(std::string_view name, DurationUnit bare_unit) {
    if (name.empty()) {
        return bare_unit == DurationUnit::seconds ? 1000 : 1;
    }
    for (const Unit &unit : kUnits) {
        if (unit.name == name) { // as in PostgreSQL, units are lower case
            return unit.milliseconds;
        }
    }
    return std::nullopt;
}

} // namespace

std::string without_unicode_spaces(std::string_view text, char quote) {
    for (const char c : text) {
        if (static_cast<unsigned char>(c) >= 0x80) {
            return with_plain_spaces(text, quote);
        }
    }
    return std::string(text);
}

std::optional<std::chrono::milliseconds> parse_duration(std::string_view text, DurationUnit bare_unit) {
    constexpr double kCenturyMs = 100.0 * 366 * 86'400'000;
    double number = 0;
    const char *end_of_text = text.data() + text.size();
    const auto [end, error] = std::from_chars(text.data(), end_of_text, number, std::chars_format::fixed);
    if (error != std::errc{}) {
        return std::nullopt;
    }
    const auto unit = unit_milliseconds(trimmed({end, end_of_text}), bare_unit);
    if (!unit) {
        return std::nullopt;
    }
    const double milliseconds = std::round(number * static_cast<double>(*unit));
    if (!(std::abs(milliseconds) <= kCenturyMs)) { // also false for "nan" and "inf", which from_chars reads
        return std::nullopt;
    }
    return std::chrono::milliseconds(static_cast<int64_t>(milliseconds));
}

std::string duration_text(std::chrono::milliseconds duration) {
    if (duration.count() == 0) {
        return "0";
    }
    for (const Unit &unit : kUnits) {
        if (duration.count() % unit.milliseconds == 0) {
            return fmt::format("{}{}", duration.count() / unit.milliseconds, unit.name);
        }
    }
    return {}; // not reached: every count is a multiple of 1 ms
}

std::optional<uint64_t> parse_bytes(std::string_view text) {
    uint64_t value = 0;
    const char *end_of_text = text.data() + text.size();
    const auto [end, error] = std::from_chars(text.data(), end_of_text, value);
    const char *end_of_number = end;
    double part = 0; // the fraction; parsed separately so that the integer part stays exact
    if (error != std::errc::invalid_argument && text.substr(static_cast<size_t>(end - text.data())).starts_with('.')) {
        end_of_number = std::from_chars(end, end_of_text, part, std::chars_format::fixed).ptr;
    }
    const std::string_view unit = trimmed({end_of_number, static_cast<size_t>(end_of_text - end_of_number)});
    const auto *const found = std::ranges::find_if(kSizeUnits, [&](auto u) { return equals_ignoring_case(u, unit); });
    if (error == std::errc::invalid_argument || (found == std::end(kSizeUnits) && !unit.empty())) {
        return std::nullopt;
    }
    const auto shift = unit.empty() ? 0 : 10 * (found - std::begin(kSizeUnits));
    if (error == std::errc::result_out_of_range || value > UINT64_MAX >> shift) {
        return UINT64_MAX;
    }
    const uint64_t unit_bytes = uint64_t{1} << shift;
    return (value << shift) + std::min(static_cast<uint64_t>(part * static_cast<double>(unit_bytes)), unit_bytes - 1);
}

std::string size_with_unit(uint64_t bytes) {
    size_t unit = 0;
    for (; bytes != 0 && bytes % 1024 == 0 && unit + 1 < std::size(kSizeUnits); unit++) {
        bytes /= 1024;
    }
    return fmt::format("{}{}", bytes, unit == 0 ? "" : kSizeUnits[unit]);
}

std::vector<std::string_view> split_unquoted(std::string_view text, char separator) {
    std::vector<std::string_view> items;
    bool quoted = false;
    size_t start = 0;
    for (size_t i = 0; i < text.size(); i++) {
        if (text[i] == '"') {
            quoted = !quoted;
        } else if (text[i] == separator && !quoted) {
            items.push_back(trimmed(text.substr(start, i - start)));
            start = i + 1;
        }
    }
    items.push_back(trimmed(text.substr(start)));
    return items;
}

std::optional<std::string> unquoted(std::string_view item) {
    if (!item.starts_with('"')) {
        if (item.empty() || item.contains('"')) {
            return std::nullopt;
        }
        return std::string(item);
    }
    if (item.size() < 2 || !item.ends_with('"')) {
        return std::nullopt;
    }
    const std::string_view inner = item.substr(1, item.size() - 2);
    std::string text;
    for (size_t i = 0; i < inner.size(); i++) {
        if (inner[i] == '"' && (++i == inner.size() || inner[i] != '"')) {
            return std::nullopt;
        }
        text += inner[i];
    }
    return text;
}

std::string quoted_if_needed(std::string_view item, std::string_view separators) {
    if (!item.empty() && trimmed(item) == item && !item.contains('"') &&
        item.find_first_of(separators) == std::string_view::npos) {
        return std::string(item);
    }
    std::string text = "\"";
    for (const char c : item) {
        text += c;
        if (c == '"') {
            text += c;
        }
    }
    return text += '"';
}

std::optional<std::vector<std::string>> parse_list(std::string_view text) {
    std::vector<std::string> items;
    if (trimmed(text).empty()) {
        return items;
    }
    for (const std::string_view piece : split_unquoted(text, ',')) {
        std::optional<std::string> item = unquoted(piece);
        if (!item) {
            return std::nullopt;
        }
        items.push_back(std::move(*item));
    }
    return items;
}

std::string list_text(const std::vector<std::string> &items) {
    std::string text;
    for (const std::string &item : items) {
        text += text.empty() ? "" : ", ";
        text += quoted_if_needed(item);
    }
    return text;
}

std::optional<NamedWords> parse_named_words(std::string_view text) {
    NamedWords pairs;
    if (trimmed(text).empty()) {
        return pairs;
    }
    for (const std::string_view piece : split_unquoted(text, ',')) {
        const size_t colon = piece.rfind(':');
        if (colon == std::string_view::npos) {
            return std::nullopt;
        }
        std::optional<std::string> name = unquoted(trimmed(piece.substr(0, colon)));
        const std::string_view word = trimmed(piece.substr(colon + 1));
        if (!name || word.empty() || word.contains('"')) {
            return std::nullopt;
        }
        pairs.emplace_back(std::move(*name), word);
    }
    return pairs;
}

std::string named_words_text(const NamedWords &pairs) {
    std::string text;
    for (const auto &[name, word] : pairs) {
        text += text.empty() ? "" : ", ";
        text += quoted_if_needed(name) + ":" + word;
    }
    return text;
}

} // namespace pgbalancer
