#include "bctl/printable.h"

#include <cstdint>
#include <cstdio>
#include <cwchar>

namespace pgbalancer::bctl {

namespace {

struct Character {
    uint32_t code = 0;
    size_t length = 0; // in bytes; 0 if the sequence is not valid UTF-8
};

// Decodes the first UTF-8 character of `text`, which must not be empty (RFC 3629).
Character first_character(std::string_view text) {
    const auto byte = [&](size_t i) { return static_cast<uint8_t>(text[i]); };
    const uint8_t lead = byte(0);
    if (lead < 0x80) {
        return {.code = lead, .length = 1};
    }
    const size_t length = lead >= 0xc2 && lead < 0xe0   ? 2
                          : (lead & 0xf0) == 0xe0       ? 3
                          : lead >= 0xf0 && lead < 0xf5 ? 4
                                                        : 0;
    if (length == 0 || text.size() < length) {
        return {};
    }
    uint32_t code = lead & (0x7f >> length);
    for (size_t i = 1; i < length; i++) {
        if ((byte(i) & 0xc0) != 0x80) {
            return {};
        }
        code = code << 6 | (byte(i) & 0x3f);
    }
    constexpr uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    const bool surrogate = code >= 0xd800 && code < 0xe000;
    return code < least[length] || code > 0x10ffff || surrogate ? Character{}
                                                                : Character{.code = code, .length = length};
}

// Whether the character is a C0 or C1 control, a line separator, or a mark that changes the writing direction.
bool is_control(uint32_t code) {
    return code < 0x20 || (code >= 0x7f && code < 0xa0) || (code >= 0x200e && code <= 0x200f) ||
           (code >= 0x2028 && code <= 0x202e) || (code >= 0x2066 && code <= 0x2069);
}

void append_escaped(std::string &into, uint8_t byte) {
    switch (byte) {
    case '\\': into += "\\\\"; return;
    case '\n': into += "\\n"; return;
    case '\r': into += "\\r"; return;
    case '\t': into += "\\t"; return;
    default: break;
    }
    char escaped[5];
    snprintf(escaped, sizeof(escaped), "\\x%02x", byte);
    into += escaped;
}

} // namespace

std::string printable(std::string_view text) {
    std::string result;
    result.reserve(text.size());
    while (!text.empty()) {
        const Character next = first_character(text);
        const size_t length = next.length == 0 ? 1 : next.length;
        if (next.length == 0 || is_control(next.code) || next.code == '\\') {
            for (const char byte : text.substr(0, length)) {
                append_escaped(result, static_cast<uint8_t>(byte));
            }
        } else {
            result += text.substr(0, length);
        }
        text.remove_prefix(length);
    }
    return result;
}

size_t columns(std::string_view text) {
    size_t width = 0;
    while (!text.empty()) {
        const Character next = first_character(text);
        // In the C locale wcwidth() knows ASCII only; one column is the best guess for the rest.
        const int own = next.length == 0 ? 1 : wcwidth(static_cast<wchar_t>(next.code));
        width += own < 0 ? 1 : static_cast<size_t>(own);
        text.remove_prefix(next.length == 0 ? 1 : next.length);
    }
    return width;
}

} // namespace pgbalancer::bctl
