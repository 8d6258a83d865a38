#include "common/text.h"

#include "common/passwords.h"

#include <algorithm>
#include <array>
#include <ctime>
#include <regex.h>

namespace pgbalancer {

namespace {

bool is_control(char c) { return static_cast<unsigned char>(c) < 0x20 || c == 0x7f; }

bool is_terminal_control(std::string_view character) {
    const auto is_within = [character](std::string_view first, std::string_view last) {
        return character >= first && character <= last;
    };
    return is_control(character[0]) || is_within("\xc2\x80", "\xc2\x9f") ||
           is_within("\xe2\x80\xaa", "\xe2\x80\xae") || // U+202A .. U+202E, which change the writing direction
           is_within("\xe2\x81\xa6", "\xe2\x81\xa9");   // U+2066 .. U+2069, likewise
}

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

bool is_utc(std::string_view zone) {
    return equals_ignoring_case(zone, "Z") || equals_ignoring_case(zone, "UTC") || equals_ignoring_case(zone, "GMT");
}

// Recognises a UTC offset: a sign and two or four digits, perhaps with a colon.
bool is_offset(std::string_view text) {
    return text.find_first_of("+-") == 0 && ((text.size() == 3 && has_shape(text.substr(1), "00")) ||
                                             (text.size() == 5 && has_shape(text.substr(1), "0000")) ||
                                             (text.size() == 6 && has_shape(text.substr(1), "00:00")));
}

std::optional<std::string> compile_into(regex_t &regex, const std::string &expression, int flags) {
    const int error = regcomp(&regex, expression.c_str(), flags);
    if (error == 0) {
        return std::nullopt;
    }
    char text[128];
    regerror(error, &regex, text, sizeof text);
    return text;
}

} // namespace

// ---- Words and characters ----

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

bool equals_ignoring_case(std::string_view a, std::string_view b) {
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
        const bool plain = !blank && utf8_character_size(character) != 0 && !is_terminal_control(character);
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

std::string shortened(std::string_view text, size_t max_bytes) {
    constexpr std::string_view kMore = "...";
    constexpr size_t kLongestWord = 40; // a longer word is cut, because otherwise nothing might remain
    if (text.size() <= max_bytes || max_bytes < kMore.size()) {
        return std::string(text.substr(0, max_bytes));
    }
    size_t end = max_bytes - kMore.size();
    const size_t space = text.rfind(' ', end);
    if (space != std::string_view::npos && end - space <= kLongestWord) {
        end = space;
    }
    while (end > 0 && (static_cast<unsigned char>(text[end]) & 0xc0) == 0x80) { // do not cut inside a UTF-8 character
        end--;
    }
    return std::string(text.substr(0, end)).append(kMore);
}

// ---- Typed or pasted text ----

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
    constexpr std::array<uint32_t, 4> kFirstByteMarks{0x00, 0xc0, 0xe0, 0xf0}; // by the number of bytes
    const size_t size = code < 0x80 ? 1 : code < 0x800 ? 2 : code < 0x10000 ? 3 : 4;
    std::array<char, 4> bytes{};
    for (size_t at = size - 1; at > 0; at--, code >>= 6) {
        bytes[at] = static_cast<char>(0x80 | (code & 0x3f));
    }
    bytes[0] = static_cast<char>(kFirstByteMarks[size - 1] | code);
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
    if (!lines.contains('\r') || lines.contains('\n')) {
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

bool has_foreign_quotes(std::string_view text) {
    return text.size() >= 2 && text.front() == text.back() && (text.front() == '"' || text.front() == '`');
}

bool begins_with_typographic_quote(std::string_view text) {
    return (!text.empty() && kWindowsQuotes.contains(text[0])) ||
           std::ranges::any_of(kQuotes, [text](std::string_view quote) { return text.starts_with(quote); });
}

// ---- Points in time (RFC 3339, ISO 8601) ----

std::string explain(TimestampError fault, std::string_view text) {
    return fmt::format("\"{}\" {}", printable(text),
                       fault == TimestampError::no_zone
                           ? "has no time zone: end it with Z or an offset such as +01:00"
                           : "is not a valid time; write it like 2026-12-24T03:00:00+01:00");
}

Result<int64_t, TimestampError> parse_timestamp(std::string_view text) {
    constexpr std::string_view kBasic = "00000000T0000";
    constexpr std::string_view kExtended = "0000-00-00T00:00";
    const bool is_basic = has_shape(text, kBasic);
    if (!is_basic && !has_shape(text, kExtended)) {
        return TimestampError::unreadable;
    }
    const size_t minutes = is_basic ? kBasic.size() : kExtended.size();
    std::string_view rest = text.substr(minutes);
    std::string digits(text.substr(0, minutes));
    const std::string_view shape = is_basic ? "00" : ":00"; // the layout of the seconds
    const bool has_seconds = has_shape(rest, shape);
    digits += has_seconds ? rest.substr(0, shape.size()) : ":00";
    std::erase_if(digits, [](char c) { return !is_digit(c); });
    rest.remove_prefix(has_seconds ? shape.size() : 0);
    if (has_seconds && has_shape(rest, ".0")) {
        rest.remove_prefix(std::min(rest.find_first_not_of("0123456789", 1), rest.size()));
    }
    if (rest.empty()) {
        return TimestampError::no_zone;
    }
    rest.remove_prefix(rest.starts_with(' ') ? 1 : 0);
    if (!is_utc(rest) && !is_offset(rest)) {
        return TimestampError::unreadable;
    }
    tm parts{};
    const char *end = strptime((digits += is_utc(rest) ? "Z" : rest).c_str(), "%Y%m%d%H%M%S%z", &parts);
    if (end == nullptr || *end != '\0') {
        return TimestampError::unreadable;
    }
    const long offset = parts.tm_gmtoff;
    const int day = parts.tm_mday;
    const time_t seconds = timegm(&parts);
    if (parts.tm_mday != day) { // a day that does not exist, such as February 30
        return TimestampError::unreadable;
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

// ---- Regular expressions ----

struct Pattern::Compiled {
    regex_t regex;
};

void Pattern::Free::operator()(Compiled *compiled) const {
    regfree(&compiled->regex);
    delete compiled;
}

Result<Pattern> Pattern::compile(const std::string &expression, Case how) {
    const int flags = REG_EXTENDED | REG_NOSUB | (how == Case::ignored ? REG_ICASE : 0);
    // Compile the expression alone first, so that an unbalanced parenthesis cannot pair with those added below.
    regex_t alone;
    if (const auto error = compile_into(alone, expression, flags)) {
        return Error{*error};
    }
    regfree(&alone);
    auto compiled = std::make_unique<Compiled>();
    if (const auto error = compile_into(compiled->regex, "^(" + expression + ")$", flags)) {
        return Error{*error};
    }
    return Pattern(std::unique_ptr<Compiled, Free>(compiled.release()));
}

bool Pattern::matches(std::string_view text) const {
    regmatch_t range{.rm_so = 0, .rm_eo = static_cast<regoff_t>(text.size())};
    const char *const start = text.data() == nullptr ? "" : text.data();
    return regexec(&compiled_->regex, start, 1, &range, REG_STARTEND) == 0;
}

PatternList::PatternList(const std::vector<std::string> &expressions, Pattern::Case how) {
    for (const std::string &expression : expressions) {
        if (auto pattern = Pattern::compile(expression, how)) {
            patterns_.push_back(std::move(*pattern));
        }
    }
}

bool PatternList::matches(std::string_view text) const {
    return std::ranges::any_of(patterns_, [text](const Pattern &pattern) { return pattern.matches(text); });
}

} // namespace pgbalancer
