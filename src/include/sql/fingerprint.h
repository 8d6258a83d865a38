// fingerprint.h: a hash of a statement's text that ignores literal values, spacing and comments.
//
// One pass without allocation splits the text into tokens, by the lexical rules of PostgreSQL 15 (scan.l). The tokens
// are hashed to 128 bits with a secret key. Only the kind of a string, number or parameter counts, and lists of them
// are shortened (token_folder.h). Unquoted identifiers are case-folded. Comments are ignored, except for a routing hint
// before the first token. Two texts with the same fingerprint have the same Classification.
//
// Clients choose the texts, so they must not be able to make two texts collide; TokenHash explains why they cannot.
// Pure; usable in any process.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct Fingerprint {
    uint64_t high = 0;
    uint64_t low = 0;
    bool operator==(const Fingerprint &) const = default;
};

// The session's settings that affect how a text is split into tokens.
struct LexRules {
    // If false, a backslash also starts an escape in an ordinary '…' string.
    bool standard_conforming_strings = true;
    // False for client encodings whose multibyte characters contain ASCII bytes (see encoding_embeds_ascii()).
    bool ascii_safe_encoding = true;
    bool operator==(const LexRules &) const = default;
};

// Returns true for the client encodings in which a byte below 0x80 can be part of a multibyte character: BIG5, GBK,
// GB18030, JOHAB, SJIS, SHIFT_JIS_2004, UHC. Also returns true for an unknown name. As in PostgreSQL, case and
// punctuation in the name do not matter.
[[nodiscard]] bool encoding_embeds_ascii(std::string_view client_encoding);

// One process's secret hash key, taken from the kernel's CSPRNG. Fingerprints of different keys are unrelated.
class FingerprintKey {
  public:
    FingerprintKey();                                               // random
    explicit FingerprintKey(const std::array<uint64_t, 2> &secret); // fixed, for tests

  private:
    friend class TokenHash;
    std::array<std::array<uint64_t, 4>, 2> powers_; // r, r², r³, r⁴ of the two secrets
};

// Returns nullopt if the text is lexically doubtful: it has unterminated or malformed tokens, NUL bytes, characters
// that start no token, or tokens that PostgreSQL versions read differently. Such a text gets kind `unknown`, unparsed.
[[nodiscard]] std::optional<Fingerprint> fingerprint(std::string_view sql, const FingerprintKey &key, LexRules rules);

// The token stream that a fingerprint stands for, as a text for the parser.
//
// Each literal is replaced by a fixed constant of its kind, and repetitions are folded (token_folder.h). So the parse
// tree, and with it the Classification, depends only on the fingerprint's tokens. The resulting text is also short and
// free of backslash escapes, and its nesting is measured before any code recurses over it.
struct CanonicalText {
    // Empty if `too_long` is set, which means that more than kMaxTokens tokens remain after folding.
    std::string text;
    bool too_long = false;
    // An upper bound for the stack that the parse tree's depth needs, in units of about two kilobytes. An operator
    // counts one, a level of parentheses four. Lists (of values, of AND and OR, of statements) do not nest or count.
    size_t nesting = 0;
    std::vector<std::string> omitted_columns; // the name after each one's last dot
};

// ORMs name every column, and parsing these would take most of the time. So a text that begins with SELECT can omit the
// plain columns, such as `t.x AS y,`, that follow its first one.
enum class PlainColumns : uint8_t { keep, omit };

// Bounds the time for parsing one text, during which the process does nothing else.
constexpr size_t kMaxTokens = 8000;

// Returns nullopt if the text is lexically doubtful, exactly when fingerprint() does.
[[nodiscard]] std::optional<CanonicalText> canonical_text(std::string_view sql, LexRules rules,
                                                          PlainColumns columns = PlainColumns::keep);

} // namespace pgbalancer
