#include "common/words.h"

#include <algorithm>
#include <charconv>

namespace pgbalancer {

namespace {

bool is_control(char c) { return static_cast<unsigned char>(c) < 0x20 || c == 0x7f; }

bool is_command(std::string_view character) {
    return is_control(character[0]) ||
           (character[0] == '\xc2' && static_cast<unsigned char>(character[1]) < 0xa0); // U+0080 .. U+009F
}

} // namespace

size_t utf8_character_size(std::string_view text) {
    const auto first = static_cast<unsigned char>(text[0]);
    const size_t size = first < 0x80   ? 1
                        : first < 0xc2 ? 0
                        : first < 0xe0 ? 2
                        : first < 0xf0 ? 3
                        : first < 0xf5 ? 4
                                       : 0;
    const bool whole = size <= text.size() && std::ranges::all_of(text.substr(1, size > 0 ? size - 1 : 0), [](char c) {
                           return (static_cast<unsigned char>(c) & 0xc0) == 0x80;
                       });
    return whole ? size : 0;
}

bool is_space(char c) { return c == ' ' || c == '\t' || c == '\r' || c == '\f' || c == '\v'; }

std::string lower_case(std::string_view text) {
    std::string result(text);
    std::ranges::transform(result, result.begin(), lower);
    return result;
}

std::string_view take_until(std::string_view &text, char end) {
    const std::string_view part = text.substr(0, text.find(end));
    text.remove_prefix(std::min(part.size() + 1, text.size()));
    return part;
}

char lower(char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c; }

std::string_view trimmed(std::string_view text) {
    while (!text.empty() && is_space(text.front())) {
        text.remove_prefix(1);
    }
    while (!text.empty() && is_space(text.back())) {
        text.remove_suffix(1);
    }
    return text;
}

bool same_word(std::string_view a, std::string_view b) {
    return std::ranges::equal(a, b, [](char x, char y) { return lower(x) == lower(y); });
}

std::string printable(std::string_view text) {
    constexpr size_t kLongest = 80;
    std::string shown{text.substr(0, kLongest)};
    std::ranges::replace_if(shown, is_control, '?');
    if (text.size() > kLongest) {
        shown += "...";
    }
    return shown;
}

size_t copy_visible(std::string_view text, std::span<char> room) {
    size_t used = 0;
    while (!text.empty()) {
        const size_t size = std::max<size_t>(utf8_character_size(text), 1);
        const std::string_view character = text.substr(0, size);
        text.remove_prefix(size);
        const bool blank = character == "\n" || character == "\r" || character == "\t";
        const bool plain = !blank && utf8_character_size(character) != 0 && !is_command(character);
        const size_t width = plain ? size : blank ? 1 : 4 * size;
        if (width > room.size() - used) {
            break;
        }
        for (const char c : character) {
            const auto byte = static_cast<unsigned char>(c);
            if (plain || blank) {
                room[used++] = plain ? c : ' ';
            } else {
                for (const char shown : {'\\', 'x', "0123456789abcdef"[byte >> 4], "0123456789abcdef"[byte & 15]}) {
                    room[used++] = shown;
                }
            }
        }
    }
    return used;
}

std::string visible(std::string_view text) {
    std::string shown(4 * text.size(), '\0');
    shown.resize(copy_visible(text, shown));
    return shown;
}

std::string decimal_text(double value) {
    char buffer[400]; // the smallest double takes 327
    const auto [end, error] = std::to_chars(buffer, buffer + sizeof buffer, value, std::chars_format::fixed);
    return error == std::errc{} ? std::string(buffer, end) : std::string();
}

bool has_control_character(std::string_view text) { return std::ranges::any_of(text, is_control); }

std::string shortened(std::string_view text, size_t most) {
    constexpr std::string_view kMore = "...";
    constexpr size_t kLongestWord = 40; // a longer word is cut, because otherwise nothing might remain
    if (text.size() <= most || most < kMore.size()) {
        return std::string(text.substr(0, most));
    }
    size_t end = most - kMore.size();
    const size_t space = text.rfind(' ', end);
    if (space != std::string_view::npos && end - space <= kLongestWord) {
        end = space;
    }
    while (end > 0 && (static_cast<unsigned char>(text[end]) & 0xc0) == 0x80) { // do not cut inside a UTF-8 character
        end--;
    }
    return std::string(text.substr(0, end)).append(kMore);
}

} // namespace pgbalancer
