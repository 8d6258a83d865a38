// token_scanner.h: PostgreSQL's lexical rules (scan.l of PostgreSQL 15, and the numbers of 16) as one pass over a text.
//
// scan_tokens() splits a text into tokens and passes each to an inlined sink, such as TokenFolder. It never allocates
// and never reads outside the text. It stops at the first doubtful token, and the caller must then discard what the
// sink has received. Usable in any process.
//
// A sink has these members (the text pointers point into the scanned text):
//   void word(const char *text, size_t size);        unquoted identifier or key word, not case-folded
//   void quoted_word(const char *text, size_t size); what is between the double quotes, doubled quotes kept
//   void literal(LiteralKind kind);                  only the kind is passed, not the value
//   void operation(const char *text, size_t size);   operators, and the punctuation , ( ) [ ] . ; : :: := .. =>
// A U&"…" name is doubtful, unless the sink also has this member, which returns the position to go on from, or null:
//   const char *unicode_word(const char *start, const char *behind);
#pragma once

#include "sql/fingerprint.h"

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

#ifdef __SSE2__
#include <emmintrin.h>
#endif

namespace pgbalancer {

enum class LiteralKind : uint8_t {
    integer = 1, // fits 32 bits; the grammar treats larger numbers differently
    numeric,
    string,          // '…', E'…', U&'…', $$…$$
    national_string, // N'…': the grammar adds a type
    bit_string,      // B'…', X'…'
    parameter,       // $1
};

// A sink that ignores every token. A sink derives from it, and hides the members for the tokens that it needs.
struct IgnoreTokens {
    void word(const char *, size_t) {}
    void quoted_word(const char *, size_t) {}
    void literal(LiteralKind) {}
    void operation(const char *, size_t) {}
    const char *unicode_word(const char *, const char *behind) { return behind; }
};

namespace token_scanner_detail {

enum Class : uint8_t {
    kInvalid,
    kSpace,
    kWordStart,
    kDigit,
    kOperator,
    kSelf,
    kQuote,
    kDoubleQuote,
    kDollar,
    kDot,
    kColon
};
constexpr uint8_t kClassMask = 0x0f;
constexpr uint8_t kWordPart = 0x10; // may continue an identifier
// An operator may end in + or - only if it contains one of these (scan.l, rule {operator}).
constexpr uint8_t kLetsSignEnd = 0x20;
constexpr ptrdiff_t kLongestOperator = 63; // NAMEDATALEN - 1

constexpr std::array<uint8_t, 256> make_classes() {
    std::array<uint8_t, 256> table{};
    for (const char c : std::string_view(" \t\n\r\f")) {
        table[static_cast<unsigned char>(c)] = kSpace;
    }
    for (int c = 0; c < 256; ++c) {
        if ((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' || c >= 0x80) {
            table[static_cast<size_t>(c)] = kWordStart | kWordPart;
        } else if (c >= '0' && c <= '9') {
            table[static_cast<size_t>(c)] = kDigit | kWordPart;
        }
    }
    for (const char c : std::string_view("+-*/<>=")) {
        table[static_cast<unsigned char>(c)] = kOperator;
    }
    for (const char c : std::string_view("~!@#^&|`?%")) {
        table[static_cast<unsigned char>(c)] = kOperator | kLetsSignEnd;
    }
    for (const char c : std::string_view(",()[];")) {
        table[static_cast<unsigned char>(c)] = kSelf;
    }
    table['\''] = kQuote;
    table['"'] = kDoubleQuote;
    table['$'] = kDollar | kWordPart;
    table['.'] = kDot;
    table[':'] = kColon;
    return table;
}
inline constexpr std::array<uint8_t, 256> kClasses = make_classes();

inline uint8_t flags_of(char c) { return kClasses[static_cast<unsigned char>(c)]; }
inline uint8_t class_of(char c) { return flags_of(c) & kClassMask; }
inline bool is_newline(char c) { return c == '\n' || c == '\r'; }
inline bool is_digit(char c) { return c >= '0' && c <= '9'; }

// `p` is inside an identifier. Returns the position after the identifier.
[[gnu::always_inline]] inline const char *skip_word(const char *p, const char *end) {
#ifdef __SSE2__
    // Test sixteen characters at once, because a loop over bytes mispredicts a branch at the end of every word.
    while (end - p >= 16) {
        const __m128i text = _mm_loadu_si128(reinterpret_cast<const __m128i *>(p));
        const auto in_range = [](__m128i value, char first, int count) { // unsigned test by a signed comparison
            const __m128i shifted = _mm_sub_epi8(value, _mm_set1_epi8(static_cast<char>(first + 128)));
            return _mm_cmplt_epi8(shifted, _mm_set1_epi8(static_cast<char>(count - 128)));
        };
        const __m128i letter = in_range(_mm_or_si128(text, _mm_set1_epi8(0x20)), 'a', 26);
        const __m128i digit = in_range(text, '0', 10);
        const __m128i mark =
            _mm_or_si128(_mm_cmpeq_epi8(text, _mm_set1_epi8('_')), _mm_cmpeq_epi8(text, _mm_set1_epi8('$')));
        // `text` itself is included for its sign bits, which mark the bytes of multibyte characters.
        const __m128i part = _mm_or_si128(_mm_or_si128(letter, digit), _mm_or_si128(mark, text));
        const auto others = ~static_cast<unsigned>(_mm_movemask_epi8(part)) & 0xffffU;
        if (others != 0) {
            return p + __builtin_ctz(others);
        }
        p += 16;
    }
#endif
    while (p < end && (flags_of(*p) & kWordPart) != 0) {
        ++p;
    }
    return p;
}

inline const char *skip_line(const char *p, const char *end) {
    while (p < end && !is_newline(*p)) {
        ++p;
    }
    return p;
}

// `p` is after the opening /*. Returns the position after the comment, or null if it is unterminated. Comments nest.
inline const char *skip_block_comment(const char *p, const char *end) {
    size_t depth = 1;
    while (end - p >= 2) {
        if (p[0] == '*' && p[1] == '/') {
            p += 2;
            if (--depth == 0) {
                return p;
            }
        } else if (p[0] == '/' && p[1] == '*') {
            p += 2;
            ++depth;
        } else {
            ++p;
        }
    }
    return nullptr;
}

// `p` is after a string's closing quote. If white space with a newline and another quote follow, the string continues
// (scan.l, {quotecontinue}). Returns the start of that part's content, or null if there is none.
inline const char *string_continuation(const char *p, const char *end) {
    bool newline = false;
    while (p < end) {
        if (is_newline(*p)) {
            newline = true;
            ++p;
        } else if (class_of(*p) == kSpace) {
            ++p;
        } else if (end - p >= 2 && p[0] == '-' && p[1] == '-') {
            p = skip_line(p + 2, end);
        } else {
            return newline && *p == '\'' ? p + 1 : nullptr;
        }
    }
    return nullptr;
}

// `p` is after the opening quote. Returns the position after the last closing quote, or null if the string is
// unterminated. A doubled quote stands for one quote, except in bit strings (`doubling` is false).
inline const char *scan_string(const char *p, const char *end, bool doubling = true) {
    for (;;) {
        p = static_cast<const char *>(memchr(p, '\'', static_cast<size_t>(end - p)));
        if (p == nullptr) {
            return nullptr;
        }
        ++p;
        if (doubling && p < end && *p == '\'') {
            ++p;
        } else if (const char *more = string_continuation(p, end); more != nullptr) {
            p = more;
        } else {
            return p;
        }
    }
}

// Like scan_string(), with backslash escapes. The escapes are not validated, because the server refuses a bad one.
inline const char *scan_escape_string(const char *p, const char *end) {
    while (p < end) {
        if (*p == '\\') {
            if (end - p < 2) {
                return nullptr;
            }
            p += 2;
        } else if (*p != '\'') {
            ++p;
        } else if (++p < end && *p == '\'') {
            ++p;
        } else if (const char *more = string_continuation(p, end); more != nullptr) {
            p = more;
        } else {
            return p;
        }
    }
    return nullptr;
}

// `p` is at the first dollar of $tag$ (no digit follows). Returns the position after the closing tag, or null.
inline const char *scan_dollar_string(const char *p, const char *end) {
    const char *q = p + 1;
    while (q < end && *q != '$' && (flags_of(*q) & kWordPart) != 0) {
        ++q;
    }
    if (q == end || *q != '$') {
        return nullptr;
    }
    const std::string_view tag(p, static_cast<size_t>(q + 1 - p));
    const std::string_view rest(q + 1, static_cast<size_t>(end - q - 1));
    const size_t close = rest.find(tag);
    return close == std::string_view::npos ? nullptr : rest.data() + close + tag.size();
}

// `p` is at a digit, or at a dot before a digit. Returns the position after the number, or null if a letter or an
// underscore follows. PostgreSQL versions disagree about that: some report trailing junk where others read two tokens.
inline const char *scan_number(const char *p, const char *end, LiteralKind &kind) {
    const char *start = p;
    while (p < end && is_digit(*p)) {
        ++p;
    }
    bool integer = p > start;
    if (p < end && *p == '.' && !(integer && end - p >= 2 && p[1] == '.')) { // 1..10 is 1, "..", 10
        integer = false;
        ++p;
        while (p < end && is_digit(*p)) {
            ++p;
        }
    }
    if (p < end && (*p == 'e' || *p == 'E')) {
        integer = false;
        ++p;
        if (p < end && (*p == '+' || *p == '-')) {
            ++p;
        }
        if (p == end || !is_digit(*p)) {
            return nullptr;
        }
        while (p < end && is_digit(*p)) {
            ++p;
        }
    }
    if (p < end && (flags_of(*p) & kWordPart) != 0) {
        return nullptr;
    }
    kind = LiteralKind::numeric;
    if (integer) {
        uint64_t value = 0;
        for (const char *q = start; q < p && value <= INT32_MAX; ++q) {
            value = value * 10 + static_cast<uint64_t>(*q - '0');
        }
        kind = value <= INT32_MAX ? LiteralKind::integer : LiteralKind::numeric;
    }
    return p;
}

// Reads digits with single underscores between them. `value` stops growing above INT32_MAX.
inline const char *scan_grouped_digits(const char *p, const char *end, unsigned base, uint64_t &value) {
    const auto digit_at = [end](const char *q) -> unsigned {
        const int letter = q < end ? *q | 0x20 : 0;
        return q < end && is_digit(*q) ? *q - '0' : letter >= 'a' && letter <= 'f' ? letter - 'a' + 10 : 16;
    };
    while (digit_at(p) < base) {
        value = value > INT32_MAX ? value : value * base + digit_at(p);
        ++p;
        p += p < end && *p == '_' && digit_at(p + 1) < base ? 1 : 0;
    }
    return p;
}

// Like scan_number(), for the forms of PostgreSQL 16: 0x1F, 0o17, 0b11 and 1_000.5. PostgreSQL 15 refuses them. Older
// versions read a number and a name, which can only be a column's label and so has no effect.
[[gnu::cold]] inline const char *scan_newer_number(const char *p, const char *end, LiteralKind &kind) {
    const int letter = end - p > 2 && *p == '0' ? p[1] | 0x20 : 0;
    const unsigned base = letter == 'x' ? 16 : letter == 'o' ? 8 : letter == 'b' ? 2 : 10;
    const char *digits = base == 10 ? p : p + (p[2] == '_' ? 3 : 2);
    uint64_t value = 0;
    p = scan_grouped_digits(digits, end, base, value);
    kind = value <= INT32_MAX ? LiteralKind::integer : LiteralKind::numeric;
    if (base == 10 && p < end && *p == '.' && (end - p < 2 || p[1] != '.')) {
        kind = LiteralKind::numeric;
        p = scan_grouped_digits(p + 1, end, base, value);
    }
    if (base == 10 && p < end && (*p == 'e' || *p == 'E')) {
        kind = LiteralKind::numeric;
        digits = p + (end - p >= 2 && (p[1] == '+' || p[1] == '-') ? 2 : 1);
        p = scan_grouped_digits(digits, end, base, value);
    }
    return p == digits || (p < end && (flags_of(*p) & kWordPart) != 0) ? nullptr : p;
}

// `p` is at an operator character that starts no comment. Returns the position after the operator. An operator ends
// where a comment begins, and excludes trailing + and - unless it has a kLetsSignEnd character.
inline const char *scan_operator(const char *p, const char *end) {
    const char *q = p;
    uint8_t seen = 0;
    while (q < end && class_of(*q) == kOperator) {
        if (end - q >= 2 && ((q[0] == '/' && q[1] == '*') || (q[0] == '-' && q[1] == '-'))) {
            break;
        }
        seen |= flags_of(*q);
        ++q;
    }
    // A long run of signs stays whole, and is refused. Otherwise it would be scanned again for each sign.
    if ((seen & kLetsSignEnd) == 0 && q - p <= kLongestOperator) {
        while (q - p > 1 && (q[-1] == '+' || q[-1] == '-')) {
            --q;
        }
    }
    return q;
}

// Each take function passes one token to the sink. It returns the position after the token, or null if it is doubtful.

template <class Sink> const char *take(Sink &sink, LiteralKind kind, const char *behind) {
    if (behind != nullptr) {
        sink.literal(kind);
    }
    return behind;
}

template <class Sink> const char *take_number(Sink &sink, const char *p, const char *end) {
    LiteralKind kind{};
    const char *behind = scan_number(p, end, kind);
    if constexpr (requires { sink.integer(p, behind); }) {
        if (behind != nullptr && kind == LiteralKind::integer) {
            sink.integer(p, behind);
        }
    }
    if (behind == nullptr) {
        behind = scan_newer_number(p, end, kind);
    }
    if constexpr (requires { Sink::kSkipsJunkAfterNumbers; }) {
        behind = behind != nullptr ? behind : skip_word(p + 1, end);
    }
    return take(sink, kind, behind);
}

template <class Sink> const char *take_quoted_word(Sink &sink, const char *p, const char *end);

// Reads a string with a prefix: E'…', B'…', X'…', N'…', U&'…'. `p` is after the prefix's letter, at a quote or an
// ampersand. If the token is no such string, returns null and sets `prefixed` to false.
template <class Sink>
const char *take_prefixed(Sink &sink, char letter, const char *p, const char *end, LexRules rules, bool &prefixed) {
    prefixed = true;
    if (*p == '\'') {
        switch (letter) {
        case 'e': return take(sink, LiteralKind::string, scan_escape_string(p + 1, end));
        case 'b':
        case 'x': return take(sink, LiteralKind::bit_string, scan_string(p + 1, end, false));
        case 'n':
            return take(sink, LiteralKind::national_string,
                        rules.standard_conforming_strings ? scan_string(p + 1, end) : scan_escape_string(p + 1, end));
        default: break;
        }
    } else if (letter == 'u' && end - p >= 2) {
        if (p[1] == '\'' && rules.standard_conforming_strings) { // PostgreSQL refuses U&'…' otherwise
            return take(sink, LiteralKind::string, scan_string(p + 2, end));
        }
        if constexpr (requires { sink.unicode_word(p, end); }) {
            IgnoreTokens ignored;
            if (const char *behind = p[1] == '"' ? take_quoted_word(ignored, p + 1, end) : nullptr) {
                return sink.unicode_word(p - 1, behind);
            }
        }
        if (p[1] == '\'' || p[1] == '"') {
            return nullptr; // doubtful: a U&"…" name would have to be decoded
        }
    }
    prefixed = false;
    return nullptr;
}

template <class Sink> const char *take_word(Sink &sink, const char *p, const char *end, LexRules rules) {
    const char *const start = p;
    p = skip_word(p, end);
    if (p - start == 1 && p < end && (*p == '\'' || *p == '&')) {
        bool prefixed = false;
        const char *const behind = take_prefixed(sink, static_cast<char>(*start | 0x20), p, end, rules, prefixed);
        if (prefixed) {
            return behind;
        }
    }
    sink.word(start, static_cast<size_t>(p - start));
    return p;
}

template <class Sink> const char *take_quoted_word(Sink &sink, const char *p, const char *end) {
    const char *const text = ++p;
    for (;;) {
        p = static_cast<const char *>(memchr(p, '"', static_cast<size_t>(end - p)));
        if (p == nullptr || (p == text && (end - p < 2 || p[1] != '"'))) {
            return nullptr; // unterminated, or empty, which PostgreSQL refuses
        }
        if (end - p < 2 || p[1] != '"') {
            sink.quoted_word(text, static_cast<size_t>(p - text));
            return p + 1;
        }
        p += 2;
    }
}

// Reads a parameter or a dollar-quoted string.
template <class Sink> const char *take_dollar(Sink &sink, const char *p, const char *end) {
    if (end - p < 2 || !is_digit(p[1])) {
        return take(sink, LiteralKind::string, scan_dollar_string(p, end));
    }
    const char *const digits = p + 1;
    do {
        ++p;
    } while (p < end && is_digit(*p));
    if constexpr (requires { sink.parameter(digits, p); }) {
        sink.parameter(digits, p);
    }
    return take(sink, LiteralKind::parameter, p < end && class_of(*p) == kWordStart ? nullptr : p);
}

template <class Sink> const char *take_punctuation(Sink &sink, const char *p, size_t size) {
    sink.operation(p, size);
    return p + size;
}

// Reads an operator, or skips a comment.
template <class Sink> const char *take_operator(Sink &sink, const char *p, const char *end) {
    if (end - p >= 2) {
        if (p[0] == '-' && p[1] == '-') {
            return skip_line(p + 2, end);
        }
        if (p[0] == '/' && p[1] == '*') {
            return skip_block_comment(p + 2, end);
        }
    }
    const char *const behind = scan_operator(p, end);
    return behind - p > kLongestOperator ? nullptr : take_punctuation(sink, p, static_cast<size_t>(behind - p));
}

// Reads one token, or skips one comment or one character of white space.
template <class Sink>
[[gnu::always_inline]] inline const char *take_token(Sink &sink, const char *p, const char *end, LexRules rules) {
    const char next = end - p >= 2 ? p[1] : '\0';
    switch (class_of(*p)) {
    case kSpace: return p + 1;
    case kWordStart: return take_word(sink, p, end, rules);
    case kDigit: return take_number(sink, p, end);
    case kOperator: return take_operator(sink, p, end);
    case kSelf: return take_punctuation(sink, p, 1);
    case kQuote:
        return take(sink, LiteralKind::string,
                    rules.standard_conforming_strings ? scan_string(p + 1, end) : scan_escape_string(p + 1, end));
    case kDoubleQuote: return take_quoted_word(sink, p, end);
    case kDollar: return take_dollar(sink, p, end);
    case kDot: return is_digit(next) ? take_number(sink, p, end) : take_punctuation(sink, p, next == '.' ? 2 : 1);
    case kColon: return take_punctuation(sink, p, next == ':' || next == '=' ? 2 : 1);
    default: return nullptr;
    }
}

} // namespace token_scanner_detail

// In some encodings, a byte of a multibyte character can look like a quote.
inline bool has_safe_bytes(std::string_view sql, LexRules rules) {
    return rules.ascii_safe_encoding || std::ranges::none_of(sql, [](char c) { return (c & 0x80) != 0; });
}

// Returns false if the text is lexically doubtful; see fingerprint().
template <class Sink> bool scan_tokens(std::string_view sql, LexRules rules, Sink &sink) {
    using namespace token_scanner_detail;
    const char *p = sql.data();
    const char *const end = p + sql.size();
    if (!has_safe_bytes(sql, rules)) {
        return false;
    }
    while (p != nullptr && p < end) {
        if (*p == ' ' && ++p == end) { // fast path: most tokens follow one space
            break;
        }
        p = take_token(sink, p, end, rules);
    }
    return p != nullptr;
}

} // namespace pgbalancer
