// token_reader.h: a cursor that reads a text's tokens one at a time, by the rules of token_scanner.h.
//
// next() reads as PostgreSQL does. next_tolerant() and seek() also read inside literals and comments. They are for
// texts with unknown quoting: dynamic SQL, other languages, and a part of a streamed text. To look ahead, copy
// the reader. Tokens point into the text. Pure.
#pragma once

#include "sql/text/token_scanner.h"

#include <algorithm>
#include <initializer_list>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

inline constexpr size_t kLongestSqlName = 63; // PostgreSQL truncates longer identifiers

// Whether the text, in any case, is `lowered`.
[[gnu::always_inline]] inline bool spells(std::string_view text, std::string_view lowered) {
    bool same = text.size() == lowered.size();
#pragma GCC unroll 16 // a constant word then needs no loop
    for (size_t i = 0; i < lowered.size(); i++) {
        same = same && (lowered[i] >= 'a' && lowered[i] <= 'z' ? text[i] | 0x20 : text[i]) == lowered[i];
    }
    return same;
}

struct SqlToken {
    enum class Kind : uint8_t { end, word, symbol, quoted_word, string, other_literal, quote };
    Kind kind = Kind::end;
    std::string_view text; // as written, with its quotes

    explicit operator bool() const { return kind != Kind::end; }
    bool is_name() const { return kind == Kind::word || kind == Kind::quoted_word; }
    // Whether the token is this key word or symbol, which is given in lower case.
    [[gnu::always_inline]] bool is(std::string_view choice) const { return spells(text, choice); }
    bool is_any(std::initializer_list<std::string_view> choices) const {
        return std::ranges::any_of(choices, [this](std::string_view choice) { return is(choice); });
    }
    std::string_view unquoted() const { return kind == Kind::quoted_word ? text.substr(1, text.size() - 2) : text; }
    // Returns what stands between the quotes of a name or string. Returns nullopt for other tokens, for a string that
    // continues on another line, and for escapes other than \\ and \xNN.
    std::optional<std::string> value() const;
    // For is_name(): the name as the catalog has it.
    std::string name() const;
};

class TokenReader {
  public:
    explicit TokenReader(std::string_view text, LexRules rules = {}) : rest_(text), rules_(rules) {}

    std::string_view rest() const { return rest_; }
    // Skips white space and comments, and returns the rest. Stops before an unterminated comment.
    [[gnu::always_inline]] std::string_view skip_space() {
        while (!rest_.empty() && is_blank(rest_[0])) {
            rest_.remove_prefix(1);
        }
        return rest_.starts_with('-') || rest_.starts_with('/') ? skip_comments() : rest_;
    }

    // Returns Kind::end at the end of the text, and before a doubtful token; rest() is then not empty.
    SqlToken next();
    // Returns a word (letters, digits and underscores), a quote (a dollar quote, or any number of single quotes), or a
    // symbol (one character, or a mark of a comment).
    SqlToken next_tolerant();

    // Takes these key words or punctuation marks, given in lower case, if all of them come next.
    template <class... Words> [[gnu::always_inline]] bool take(const Words &...words) {
        TokenReader ahead = *this;
        const bool found = (ahead.take_one(words) && ...);
        rest_ = found ? ahead.rest_ : rest_;
        return found;
    }

    // Moves past the next occurrence of `part`, given in lower case. This is much faster than reading each token.
    [[gnu::always_inline]] bool seek(std::string_view part) {
        const size_t mark = std::min(part.find('_'), part.find('\'')); // has no case, so memchr() finds it
        for (size_t at = 0; at + part.size() <= rest_.size(); at++) {
            const auto may_begin = [first = part[0]](char c) { return (c | 0x20) == (first | 0x20); };
            at = mark < part.size()
                     ? std::min(rest_.find(part[mark], at + mark) - mark, rest_.size())
                     : static_cast<size_t>(std::find_if(rest_.begin() + at, rest_.end(), may_begin) - rest_.begin());
            if (spells(rest_.substr(at, part.size()), part)) {
                rest_.remove_prefix(at + part.size());
                return true;
            }
        }
        return false;
    }

    static bool is_blank(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }
    static bool is_name_part(char c) {
        return (token_scanner_detail::flags_of(c) & token_scanner_detail::kWordPart) != 0;
    }
    // A dollar sign may begin the quote that ends a body, as in END$$.
    static bool is_word_part(char c) { return is_name_part(c) && c != '$'; }

  private:
    std::string_view skip_comments();
    SqlToken cut(SqlToken::Kind kind, size_t size) {
        rest_.remove_prefix(size);
        return {kind, {rest_.data() - size, size}};
    }
    [[gnu::always_inline]] bool take_one(std::string_view word) {
        return spells(skip_space().substr(0, word.size()), word) && cut(SqlToken::Kind::word, word.size()) &&
               (!is_word_part(word.back()) || rest_.empty() || !is_word_part(rest_[0]));
    }

    std::string_view rest_;
    LexRules rules_;
};

// Returns nullopt if the text is lexically doubtful.
std::optional<std::vector<SqlToken>> all_tokens(std::string_view text, LexRules rules = {});

} // namespace pgbalancer
