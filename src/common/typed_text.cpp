#include "common/typed_text.h"

#include "common/words.h"

#include <algorithm>
#include <array>
#include <cstdint>

namespace pgbalancer {

namespace {

constexpr uint32_t kNoCharacter = 0xfffd;

// Unicode characters, in UTF-8, that look like a space or are invisible.
constexpr std::string_view kBlanks[] = {
    "\xc2\xa0",     "\xe1\x9a\x80", "\xe2\x80\x80", "\xe2\x80\x81", "\xe2\x80\x82", "\xe2\x80\x83", "\xe2\x80\x84",
    "\xe2\x80\x85", "\xe2\x80\x86", "\xe2\x80\x87", "\xe2\x80\x88", "\xe2\x80\x89", "\xe2\x80\x8a", "\xe2\x80\x8b",
    "\xe2\x80\xaf", "\xe2\x81\x9f", "\xe2\x81\xa0", "\xe3\x80\x80", "\xef\xbb\xbf",
};

// Typographic single and double quotes, guillemets, primes, and accents that are used as quotes.
constexpr std::string_view kQuotes[] = {
    "\xe2\x80\x98", "\xe2\x80\x99", "\xe2\x80\x9a", "\xe2\x80\x9b", "\xe2\x80\x9c", "\xe2\x80\x9d", "\xe2\x80\x9e",
    "\xe2\x80\x9f", "\xe2\x80\xb9", "\xe2\x80\xba", "\xe2\x80\xb2", "\xc2\xab",     "\xc2\xbb",     "\xc2\xb4",
};

// The same characters in Windows-1252. No UTF-8 character begins with one of these bytes.
constexpr char kWindowsBlank = '\xa0';
constexpr std::string_view kWindowsQuotes = "\x91\x92\x82\x93\x94\x84\x8b\x9b\xab\xbb\xb4";

size_t blank_size(std::string_view text) {
    const auto *found =
        std::ranges::find_if(kBlanks, [text](std::string_view blank) { return text.starts_with(blank); });
    return found != std::end(kBlanks) ? found->size() : text.starts_with(kWindowsBlank) ? 1 : 0;
}

std::string_view take_bytes(std::string_view &text, size_t size) {
    const std::string_view taken = text.substr(0, size);
    text.remove_prefix(taken.size());
    return taken;
}

void append_utf8(SecretText &text, uint32_t code) {
    std::array<char, 4> bytes{};
    const auto tail = [&bytes](size_t at, uint32_t bits) { bytes[at] = static_cast<char>(0x80 | (bits & 0x3f)); };
    size_t size = 1;
    if (code < 0x80) {
        bytes[0] = static_cast<char>(code);
    } else if (code < 0x800) {
        size = 2;
        bytes[0] = static_cast<char>(0xc0 | (code >> 6));
        tail(1, code);
    } else if (code < 0x10000) {
        size = 3;
        bytes[0] = static_cast<char>(0xe0 | (code >> 12));
        tail(1, code >> 6);
        tail(2, code);
    } else {
        size = 4;
        bytes[0] = static_cast<char>(0xf0 | (code >> 18));
        tail(1, code >> 12);
        tail(2, code >> 6);
        tail(3, code);
    }
    text.append({bytes.data(), size});
}

SecretText from_utf16(std::string_view text, bool big_endian) {
    const auto unit = [&](size_t at) {
        const auto first = static_cast<unsigned char>(text[at]);
        const auto second = static_cast<unsigned char>(text[at + 1]);
        return static_cast<uint32_t>(big_endian ? first << 8 | second : second << 8 | first);
    };
    SecretText result;
    for (size_t at = 0; at + 1 < text.size(); at += 2) {
        uint32_t code = unit(at);
        const bool is_first_half = code >= 0xd800 && code < 0xdc00 && at + 3 < text.size();
        const uint32_t next = is_first_half ? unit(at + 2) : 0;
        if (next >= 0xdc00 && next < 0xe000) {
            code = 0x10000 + ((code - 0xd800) << 10) + (next - 0xdc00);
            at += 2;
        }
        append_utf8(result, code >= 0xd800 && code < 0xe000 ? kNoCharacter : code);
    }
    return result;
}

// Detects ASCII text in UTF-16, where every other byte is zero.
bool has_zeros(std::string_view text, size_t first) {
    constexpr size_t kEnough = 8;
    if (text.size() < kEnough) {
        return false;
    }
    for (size_t at = 0; at < kEnough; at++) {
        if ((text[at] == '\0') != (at % 2 == first)) {
            return false;
        }
    }
    return true;
}

std::optional<SecretText> decoded(std::string_view text) {
    constexpr std::string_view kLittle = "\xff\xfe";
    constexpr std::string_view kBig = "\xfe\xff";
    if (text.starts_with(kLittle) || text.starts_with(kBig)) {
        return from_utf16(text.substr(2), text.starts_with(kBig));
    }
    if (has_zeros(text, 0) || has_zeros(text, 1)) {
        return from_utf16(text, has_zeros(text, 0));
    }
    return std::nullopt;
}

} // namespace

std::optional<SecretText> as_utf8_lines(std::string_view text) {
    std::optional<SecretText> result = decoded(text);
    const std::string_view lines = result ? result->view() : text;
    if (lines.find('\r') == std::string_view::npos || lines.find('\n') != std::string_view::npos) {
        return result;
    }
    SecretText ended;
    for (std::string_view rest = lines; !rest.empty();) {
        ended.append(take_until(rest, '\r'));
        ended.append("\n");
    }
    return ended;
}

bool is_utf8(std::string_view text) {
    while (!text.empty()) {
        const size_t size = utf8_character_size(text);
        if (size == 0) {
            return false;
        }
        text.remove_prefix(size);
    }
    return true;
}

std::string with_plain_spaces(std::string_view text, char quote) {
    std::string result;
    bool quoted = false;
    while (!text.empty()) {
        if (quoted && text[0] == '\\' && text.size() > 1) { // an escaped character does not end the quotes
            result += take_bytes(text, 2);
            continue;
        }
        const size_t blank = quoted ? 0 : blank_size(text);
        if (blank > 0) {
            result += ' ';
            text.remove_prefix(blank);
            continue;
        }
        quoted ^= text[0] == quote;
        result += take_bytes(text, std::max<size_t>(utf8_character_size(text), 1));
    }
    return result;
}

std::string_view without_outer_blanks(std::string_view text) {
    for (size_t size = text.size() + 1; text.size() < size;) {
        size = text.size();
        text = trimmed(text);
        text.remove_prefix(blank_size(text));
        const auto *last =
            std::ranges::find_if(kBlanks, [text](std::string_view blank) { return text.ends_with(blank); });
        text.remove_suffix(last == std::end(kBlanks) ? 0 : last->size());
    }
    return text;
}

bool is_enclosed_otherwise(std::string_view text) {
    return text.size() >= 2 && text.front() == text.back() && (text.front() == '"' || text.front() == '`');
}

bool begins_with_typographic_quote(std::string_view text) {
    return (!text.empty() && kWindowsQuotes.find(text[0]) != std::string_view::npos) ||
           std::ranges::any_of(kQuotes, [text](std::string_view quote) { return text.starts_with(quote); });
}

} // namespace pgbalancer
