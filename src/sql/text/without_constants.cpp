// without_constants.cpp: the text of a statement as it may be shown in a list or in the log.
#include "common/passwords.h"
#include "common/text.h"
#include "sql/outline.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <array>

namespace pgbalancer {

namespace {

// A sink for scan_tokens() that copies everything but constants and comments.
class ConstantRemover {
  public:
    static constexpr bool kSkipsJunkAfterNumbers = true;

    ConstantRemover(std::string_view sql, bool shortens_lists) : sql_(sql), shortens_lists_(shortens_lists) {}

    bool is_full() const { return is_full_; }

    void word(const char *text, size_t size) {
        const std::string_view word(text, size);
        const auto is = [word](std::string_view key) { return spells(word, key); };
        // As in 'O'Brien'. Two such mistakes pass the scanner, because the number of quotes is even.
        const auto at = static_cast<size_t>(text - sql_.data());
        if (sql_.substr(0, at).ends_with('\'') || sql_.substr(at + size).starts_with('\'')) {
            has_stray_quote_ = true;
            end_safe_part();
        }
        const bool is_value = ((is("true") || is("false")) && !follows("is") && !follows("not")) ||
                              (is("null") && (follows("(") || follows(",") || follows("=")));
        if (is_value || in_value_) {
            literal(LiteralKind::string);
            return;
        }
        takes_values_ = takes_values_ || (is("set") && (out_.empty() || follows(";"))) ||
                        ((follows("alter") || follows("create")) &&
                         (is("role") || is("user") || is("group") || is("database") || is("system"))) ||
                        (follows("alter") && (is("function") || is("procedure") || is("routine")));
        in_value_ = takes_values_ && (is("to") || is("password") || is("by"));
        copy(word);
    }
    void quoted_word(const char *text, size_t size) {
        end_safe_part();
        if (in_value_) {
            literal(LiteralKind::string);
        } else {
            copy({text - 1, size + 2});
        }
    }
    void operation(const char *text, size_t size) {
        const std::string_view operation(text, size);
        takes_values_ = takes_values_ && operation != ";";
        in_value_ = takes_values_ && (in_value_ || operation == "=");
        copy(operation);
    }
    void parameter(const char *digits, const char *end) { copy({digits - 1, end}); }
    void literal(LiteralKind kind) {
        if (kind == LiteralKind::parameter) {
            return;
        }
        end_safe_part();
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

    // After a missing or surplus quote, the contents of strings look like names. So a doubtful text is cut before its
    // first constant or quoted name.
    std::string take(bool is_doubtful) {
        is_doubtful = is_doubtful || has_stray_quote_;
        if (is_doubtful) {
            out_.resize(std::min(out_.size(), safe_size_));
        }
        return is_doubtful || is_full_ ? out_ + (out_.empty() ? "..." : " ...") : out_;
    }

  private:
    void end_safe_part() { safe_size_ = std::min(safe_size_, out_.size()); }
    bool follows(std::string_view token) const { return spells(last_, token); }
    bool ends_in_word() const { return TokenReader::is_name_part(last_.back()); }
    void copy(std::string_view token) {
        const bool has_gap = !out_.empty() && (last_.empty() ? is_space(*(token.data() - 1))
                                                             : token.data() != last_.data() + last_.size());
        if (shortens_lists_ && !is_full_) {
            follow_list(token);
        }
        append(has_gap, token);
        last_ = token;
    }
    // Hides the columns after the first few of a SELECT or an UPDATE.
    void follow_list(std::string_view token) {
        constexpr size_t kShownListBytes = 60;
        const auto is = [&](const auto &...keys) { return (spells(token, keys) || ...) && !follows("."); };
        if (list_start_ == std::string::npos) {
            list_start_ = is("select", "set") ? out_.size() : list_start_;
        } else if (token == "(" || token == "[") {
            list_depth_++;
        } else if (list_depth_ > 0) {
            list_depth_ -= token == ")" || token == "]" ? 1 : 0;
        } else if (is("from", "where", "into", "union", "intersect", "except", "returning", ";", ")") &&
                   !follows("distinct")) {
            list_start_ = std::string::npos;
            hides_list_ = false;
        } else if (token == "," && out_.size() >= list_start_ + kShownListBytes) {
            append(false, ", [...]");
            hides_list_ = true;
        }
    }
    void append(bool has_gap, std::string_view token) {
        if (hides_list_) {
            return;
        }
        is_full_ = is_full_ || out_.size() + token.size() > kMaxShownStatementBytes - sizeof " ...";
        if (!is_full_) {
            out_.append(has_gap && !out_.empty() ? " " : "").append(token);
        }
    }

    std::string_view sql_;
    bool shortens_lists_;
    size_t list_start_ = std::string::npos; // in `out_`, while a column list is open
    size_t list_depth_ = 0;                 // open brackets within that list
    bool hides_list_ = false;
    std::string out_;
    std::string_view last_;                // the last token in `sql_`; empty after a constant
    size_t safe_size_ = std::string::npos; // how much of `out_` stays if the text is doubtful
    bool has_stray_quote_ = false;
    bool is_full_ = false;
    bool takes_values_ = false; // the statement can set a parameter or a password, whose value may be written as a name
    bool in_value_ = false;     // its =, TO or PASSWORD has passed
};

// Returns the position of the first quote or dollar quote. A parameter such as $1 is not a quote.
size_t first_quote(std::string_view sql) {
    size_t at = sql.find_first_of("'$");
    while (at < sql.size() - 1 && sql[at] == '$' && sql[at + 1] >= '0' && sql[at + 1] <= '9') {
        at = sql.find_first_of("'$", at + 1);
    }
    return at;
}

} // namespace

std::string without_constants(std::string_view sql, LexRules rules) {
    // In some encodings, a byte of a multibyte character can look like a quote.
    const auto is_high = [](char c) { return static_cast<unsigned char>(c) >= 0x80; };
    const std::string_view readable(sql.begin(),
                                    rules.ascii_safe_encoding ? sql.end() : std::ranges::find_if(sql, is_high));
    ConstantRemover remover(readable, false);
    const bool is_doubtful = !scan_tokens(readable, rules, remover) || readable.size() < sql.size();
    if (remover.is_full()) {
        remover = ConstantRemover(readable, true);
        (void)scan_tokens(readable, rules, remover);
    }
    return remover.take(is_doubtful);
}

std::string masked_statement(std::string_view sql, size_t max_bytes) {
    constexpr std::array<std::string_view, 4> kWords{"passw", "passphrase", "secret", "crypt"};
    const std::string_view shown = sql.substr(0, max_bytes);
    const size_t quote = first_quote(shown);
    if (quote == std::string_view::npos) {
        return std::string(shown);
    }
    const bool is_long = sql.size() > kLongestRead; // not searched
    const std::string lower = is_long ? std::string() : lower_case(sql);
    const bool sensitive = is_long || has_url_with_password(sql) ||
                           std::ranges::any_of(kWords, [&lower](auto word) { return lower.contains(word); });
    return sensitive ? std::string(shown.substr(0, quote)).append(kMask) : std::string(shown);
}

} // namespace pgbalancer
