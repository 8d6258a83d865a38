// without_constants.cpp: the text of a statement as it may be shown in a list or in the log.
#include "common/text.h"
#include "sql/statement_text.h"
#include "sql/token_scanner.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// A sink for scan_tokens() that copies everything but constants and comments.
class ConstantRemover {
  public:
    static constexpr bool kTakesNewerNumbers = true;

    void word(const char *text, size_t size) {
        const std::string_view word(text, size);
        const auto is = [word](std::string_view key) { return equals_ignoring_case(word, key); };
        const bool is_value = ((is("true") || is("false")) && !follows("is") && !follows("not")) ||
                              (is("null") && (follows("(") || follows(",") || follows("=")));
        if (is_value || in_set_value_) {
            literal(LiteralKind::string);
            return;
        }
        in_set_ = in_set_ || (is("set") && (out_.empty() || follows(";")));
        in_set_value_ = in_set_ && is("to");
        copy(word);
    }
    void quoted_word(const char *text, size_t size) {
        if (in_set_value_ || follows("password")) { // a password in the wrong kind of quotes
            literal(LiteralKind::string);
        } else {
            copy({text - 1, size + 2});
        }
    }
    void operation(const char *text, size_t size) {
        const std::string_view operation(text, size);
        in_set_ = in_set_ && operation != ";";
        in_set_value_ = in_set_ && (in_set_value_ || operation == "=");
        copy(operation);
    }
    void parameter(const char *digits, const char *end) { copy({digits - 1, end}); }
    void literal(LiteralKind kind) {
        if (kind == LiteralKind::parameter) {
            return;
        }
        first_constant_ = std::min(first_constant_, out_.size());
        // Lists of any length share a cache entry, so the text does not tell their length.
        if (out_.ends_with("?, ...,")) {
            out_.pop_back();
        } else if (out_.ends_with("?,")) {
            append(true, "...");
        } else {
            append(last_.empty() || follows(",") || is_space(*(last_.data() + last_.size())) || ends_in_word(), "?");
        }
        last_ = {};
    }

    // After a missing or surplus quote, the contents of strings look like words. So only the start of such a text
    // stays.
    std::string take(bool is_doubtful) {
        if (is_doubtful) {
            out_.resize(std::min(out_.size(), first_constant_));
        }
        return is_doubtful || is_full_ ? out_ + (out_.empty() ? "..." : " ...") : out_;
    }

  private:
    bool follows(std::string_view token) const { return equals_ignoring_case(last_, token); }
    bool ends_in_word() const {
        return (token_scanner_detail::flags_of(last_.back()) & token_scanner_detail::kWordPart) != 0;
    }
    void copy(std::string_view token) {
        const bool has_gap = !out_.empty() && (last_.empty() ? is_space(*(token.data() - 1))
                                                             : token.data() != last_.data() + last_.size());
        append(has_gap, token);
        last_ = token;
    }
    void append(bool has_gap, std::string_view token) {
        is_full_ = is_full_ || out_.size() + token.size() > kMaxShownStatementBytes - sizeof " ...";
        if (!is_full_) {
            out_.append(has_gap && !out_.empty() ? " " : "").append(token);
        }
    }

    std::string out_;
    std::string_view last_;                     // the last token in the scanned text; empty after a constant
    size_t first_constant_ = std::string::npos; // its position in `out_`
    bool is_full_ = false;
    bool in_set_ = false;       // the statement is a SET, whose values may be written as names
    bool in_set_value_ = false; // and its = or TO has passed
};

} // namespace

std::string without_constants(std::string_view sql, LexRules rules) {
    // In some encodings, a byte of a multibyte character can look like a quote.
    const auto is_high = [](char c) { return static_cast<unsigned char>(c) >= 0x80; };
    const std::string_view readable(sql.begin(),
                                    rules.ascii_safe_encoding ? sql.end() : std::ranges::find_if(sql, is_high));
    ConstantRemover remover;
    return remover.take(!scan_tokens(readable, rules, remover) || readable.size() < sql.size());
}

} // namespace pgbalancer
