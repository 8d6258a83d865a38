// token_folder.h: shortens lists of constants, so that token streams that differ only in list length become equal.
//
// TokenFolder sits between scan_tokens() and an Output (the hash or the canonical text). INSERT … VALUES with any
// number of rows, or an IN list of any length, becomes one cache entry and a small text for the parser:
//   - of `constant , constant , constant …` the first two stay (NULLIF and OVERLAPS need two);
//   - of `( … ) , ( … )` with the same tokens inside, the first group stays; all constants count as equal. Outside
//     parentheses, a group is also compared with the first kMaxRows different groups of its list;
//   - after a comma or an opening parenthesis, a number loses its sign and becomes an integer. There NULL, TRUE and
//     FALSE become constants if a comma or closing parenthesis follows, except in a call of set_config: its
//     arguments show whether the setting is local to the transaction, and whether it is reset.
// Dropping these tokens is safe. A constant is a whole operand, so what follows it applies equally to the constant
// before it. And a Classification is a union over the tree, so repetition adds nothing.
//
// An Output has word(), quoted_word(), literal() and operation() like a sink of scan_tokens(), and also:
//   size_t position() const;                  where the next token goes
//   bool can_rewind(size_t position) const;   whether the tokens from `position` on can still be compared and removed
//   void truncate(size_t position);           removes the tokens from `position` on
//   bool same(TokenRange, TokenRange) const;  whether both hold the same tokens; all constants count as equal
#pragma once

#include "sql/text/token_reader.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

// A range of positions in an Output: one parenthesised group.
struct TokenRange {
    size_t begin;
    size_t end;
};

template <class Output> class TokenFolder {
  public:
    // `text_end` is the end of the text scanned.
    TokenFolder(Output &out, const char *text_end) : out_(out), text_end_(text_end) {}

    void word(const char *text, size_t size) {
        if (at_operand() && (size == 4 || size == 5) && is_constant(text, size)) {
            literal(LiteralKind::string);
            return;
        }
        last_ = Last::other;
        last_word_ = {text, size};
        out_.word(text, size);
    }
    void quoted_word(const char *text, size_t size) {
        last_ = Last::other;
        out_.quoted_word(text, size);
    }
    // Passes a U&"…" name on as written, with its UESCAPE clause, for the parser to decode. Code that reads tokens
    // cannot decode it, so this applies only after AS, where the name is no function, table or setting.
    [[gnu::cold]] const char *unicode_word(const char *start, const char *behind) {
        if (!spells(last_word_, "as") || !TokenReader({last_word_.end(), start}).skip_space().empty()) {
            return nullptr;
        }
        if (TokenReader rest({behind, text_end_}); rest.take("uescape")) {
            const std::string_view escape = rest.next().text;
            if (escape.size() != 3 || escape[0] != '\'' || escape[1] == '\\') {
                return nullptr;
            }
            behind = escape.end();
        }
        operation(start, static_cast<size_t>(behind - start));
        return behind;
    }
    void literal(LiteralKind kind) {
        if (kind == LiteralKind::integer || kind == LiteralKind::numeric) {
            if (last_ >= Last::sign_after_parenthesis && out_.can_rewind(sign_)) {
                out_.truncate(sign_);
                last_ = static_cast<Last>(static_cast<uint8_t>(last_) - kSignToOpener);
            }
            if (at_operand()) {
                kind = LiteralKind::integer;
            }
        }
        if (last_ != Last::comma_in_run) {
            constants_ = 1;
            out_.literal(kind);
        } else if (constants_ < 2 || !out_.can_rewind(comma_)) {
            ++constants_;
            out_.literal(kind);
        } else {
            out_.truncate(comma_);
        }
        last_ = Last::constant;
    }
    void operation(const char *text, size_t size) {
        Last next = Last::other;
        if (size == 1) {
            switch (*text) {
            case ',':
                comma_ = out_.position();
                next = last_ == Last::constant ? Last::comma_in_run : Last::comma;
                break;
            case '(':
                open_group();
                next = Last::parenthesis;
                break;
            case ')':
                last_ = Last::other;
                out_.operation(text, size);
                close_group();
                return;
            case '+':
            case '-':
                if (at_operand()) {
                    sign_ = out_.position();
                    next = static_cast<Last>(static_cast<uint8_t>(last_) + kSignToOpener);
                }
                break;
            default: break;
            }
        }
        last_ = next;
        out_.operation(text, size);
    }

  private:
    static constexpr size_t kDeepest = 8; // groups nested more deeply are not compared
    static constexpr size_t kMaxRows = 32;
    static constexpr std::string_view kSetConfig = "set_config";
    // The kind of the last token. A run is a list of constants separated by commas.
    enum class Last : uint8_t {
        other,
        constant,
        parenthesis, // an opening parenthesis
        comma,
        comma_in_run,
        sign_after_parenthesis,
        sign_after_comma,
        sign_after_comma_in_run,
    };
    static constexpr uint8_t kSignToOpener = 3;

    // Whether the next token follows an opening parenthesis or a comma, and so is not an operator's right operand.
    bool at_operand() const { return last_ >= Last::parenthesis && last_ <= Last::comma_in_run; }

    void open_group() {
        if (depth_ < kDeepest) {
            // Positions alone decide whether the previous group is adjacent. A group that was truncated and rewritten
            // does no harm, because the tokens that are now at its position are compared.
            open_[depth_] = out_.position();
            neighbours_[depth_] =
                last_ == Last::comma && (closed_known_ >> depth_ & 1) != 0 && closed_[depth_].end == comma_;
        }
        ++depth_;
        if (spells(last_word_, kSetConfig)) {
            set_config_depth_ = depth_;
        }
        last_word_ = {};
    }
    void close_group() {
        if (depth_ == set_config_depth_) {
            set_config_depth_ = 0;
        }
        if (depth_ == 0 || --depth_ >= kDeepest) {
            return;
        }
        TokenRange &before = closed_[depth_];
        const TokenRange now{open_[depth_], out_.position()};
        const auto is_same = [&](const TokenRange &earlier) {
            return out_.can_rewind(earlier.begin) && out_.same(earlier, now);
        };
        if (neighbours_[depth_] &&
            (is_same(before) || (depth_ == 0 && std::any_of(rows_, rows_ + row_count_, is_same)))) {
            out_.truncate(before.end);
        } else {
            if (depth_ == 0 && !neighbours_[0]) {
                row_count_ = 0;
            } else if (depth_ == 0 && row_count_ < kMaxRows) {
                rows_[row_count_++] = before;
            }
            before = now;
            closed_known_ |= 1U << depth_;
        }
    }
    // Whether the word is a NULL, TRUE or FALSE that can be folded like a constant. `size` must be 4 or 5.
    bool is_constant(const char *text, size_t size) const {
        const std::string_view word(text, size);
        if (set_config_depth_ != 0 ||
            !(size == 5 ? spells(word, "false") : spells(word, "true") || spells(word, "null"))) {
            return false;
        }
        const std::string_view rest = TokenReader({text + size, text_end_}).skip_space();
        return rest.starts_with(',') || rest.starts_with(')');
    }

    Output &out_;
    const char *text_end_;
    Last last_ = Last::other;
    size_t constants_ = 0; // number of constants kept in the current run
    size_t comma_ = 0;     // output position of the last comma
    size_t sign_ = 0;      // output position of the last sign after a comma or opening parenthesis
    size_t depth_ = 0;
    size_t set_config_depth_ = 0; // depth of the open set_config( parenthesis; 0 outside such a call
    std::string_view last_word_;  // the last unquoted word; an opening parenthesis clears it
    // For each depth: open_ is where the open group begins, and neighbours_ whether only a comma separates it from the
    // last closed group. closed_ is that closed group, valid if its bit in closed_known_ is set.
    unsigned closed_known_ = 0;
    size_t open_[kDeepest];
    bool neighbours_[kDeepest];
    TokenRange closed_[kDeepest];
    // The groups before closed_[0] in its list. Rows of VALUES differ where one has a cast, and another NULL.
    size_t row_count_ = 0;
    TokenRange rows_[kMaxRows];
};

} // namespace pgbalancer
