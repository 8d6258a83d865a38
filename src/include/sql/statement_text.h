// statement_text.h: reads from a text's tokens, without parsing: its routing hint, its first words, its literals, and
// where its statements end. Pure.
//
// Splitting is meant for texts that the classifier has parsed, so they are not lexically doubtful (fingerprint.h).
#pragma once

#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct HintValue {
    RoutingHint hint = RoutingHint::none;
    ShortNodeNumber node{0};   // set if `hint` is RoutingHint::node
    std::string_view ticket{}; // if not empty, `hint` is RoutingHint::none

    bool any() const { return hint != RoutingHint::none || !ticket.empty(); }
};

// Returns the first hint in the comments before the first token; other comments are ignored. The hints are:
//   /*NO LOAD BALANCE*/           pgpool's way to choose the primary
//   /*+ pgbalancer: primary */    or standby, or node=N with N up to 65535, or ticket=TEXT
// Case and white space around the words do not matter.
[[nodiscard]] HintValue routing_hint(std::string_view sql);

// Returns the highest N of any $N in the text, or 0 if there is none or the text is lexically doubtful. Pure.
[[nodiscard]] uint32_t parameter_count(std::string_view sql, LexRules rules);

// Returns the position after the first `count` statements and their semicolon, or 0 if no statement follows there.
[[nodiscard]] size_t end_of_statements(std::string_view sql, size_t count, LexRules rules);
// Returns `sql` with its first `answered` statements replaced by spaces, so that error positions stay the same.
// Positions count UTF-8 characters if `utf8` is set, else bytes. Returns "" if no statement is left.
[[nodiscard]] std::string statement_rest(std::string_view sql, size_t answered, LexRules rules, bool utf8);

inline constexpr size_t kMaxShownStatementBytes = 1024;

// Returns the text for a list or the log: on one line, without comments, and with ? for each constant. A list of
// constants becomes "?, ...". Takes any text; the result ends in "..." if the rest is too long or lexically doubtful.
// A text that is too long first loses the ends of its long column lists, which become "[...]".
// Names stay as they are, so the result may have control characters and invalid UTF-8.
[[nodiscard]] std::string without_constants(std::string_view sql, LexRules rules);

// Splits the whole text after each semicolon. Returns an empty vector if the text is lexically doubtful.
std::vector<std::string_view> split_statements(std::string_view sql, LexRules rules);

// Whether the text has only semicolons, white space and comments.
bool is_empty_statement(std::string_view sql);
// Strips surrounding white space and final semicolons.
std::string_view trimmed_statement(std::string_view sql);
// Replaces comments by spaces, because applications put arbitrary characters in comments, such as a user's name.
std::string without_comments(std::string_view sql);

// -- The beginning of a text.

// The may_be_*() checks run for every statement, so they are cheap, and may be true for other statements. False means
// that the text does not begin with the command. BEGIN includes START TRANSACTION.
// may_be_deallocate() and may_be_pooler_command() also return false if a comment precedes the command.
inline std::string_view from_first_letter(std::string_view text) {
    while (!text.empty() && static_cast<unsigned char>(text[0]) <= ' ') {
        text.remove_prefix(1);
    }
    return text;
}
inline bool may_be_begin(std::string_view text) {
    text = from_first_letter(text);
    const char first = text.empty() ? '\0' : static_cast<char>(text[0] | 0x20);
    return first == 'b' || first == '-' || first == '/' || first == ';' ||
           (first == 's' && text.size() > 1 && (text[1] | 0x20) == 't');
}
inline bool may_be_deallocate(std::string_view text) {
    text = from_first_letter(text);
    return text.size() > 3 && (text[0] | 0x20) == 'd' && (text[1] | 0x20) == 'e' && (text[2] | 0x20) == 'a';
}
inline bool may_be_setting_command(std::string_view text) { // SET, SHOW, RESET
    text = from_first_letter(text);
    const char first = text.size() > 2 ? static_cast<char>(text[0] | 0x20) : '\0';
    return first == '/' || first == '-' || (first == 's' && (text[2] | 0x20) != 'l') || first == 'r';
}
inline bool may_be_pooler_command(std::string_view text) { // SHOW, EXPLAIN
    text = from_first_letter(text);
    return text.size() > 1 && (((text[0] | 0x20) == 's' && (text[1] | 0x20) == 'h') ||
                               ((text[0] | 0x20) == 'e' && (text[1] | 0x20) == 'x'));
}
// For a text classified as `begin`: whether its command tag is START TRANSACTION, and whether it has any option (such
// as NOT DEFERRABLE, which the Classification does not show).
bool starts_transaction(std::string_view text);
bool has_options(std::string_view text);

// Removes these key words, given in lower case with spaces between them, if the text begins with them.
bool take_words(std::string_view &sql, std::string_view words);
// Removes the text up to the end of its first string constant. Returns the constant's value, or "" if there is none.
std::string take_string_constant(std::string_view &sql);

struct ConsoleToken {
    char kind; // 'w' for a word, even in double quotes; else its first character: ' = or ;
    std::string text;
};
// Splits a command of the admin console. Its words may contain punctuation. Returns nullopt if a quote has no end.
std::optional<std::vector<ConsoleToken>> console_tokens(std::string_view text);

// -- Searches that include literals and comments, because EXECUTE and other languages keep their SQL in literals.

std::vector<std::string_view> every_word(std::string_view text);
// Whether `part`, given in lower case, occurs in any case.
bool mentions(std::string_view text, std::string_view part);
// Whether the text has the literal 'now'. The classification cannot tell, because it is shared by all literals.
bool has_now_literal(std::string_view text);
// Returns true if settings may change the text's meaning: it has a quote, a dollar quote or a non-ASCII character.
bool may_have_literals(std::string_view text);
// Whether a DDL statement may create or replace a function or a trigger. May also return true for other statements.
bool may_define_function(std::string_view text);

// The first `max_bytes` bytes of an SQL text, for the log. A text that is long (outline.h), or mentions a password, a
// secret or encryption, is masked from its first string constant on. It is not parsed: a password may be in a DO block,
// or in a text with a mistake.
std::string masked_statement(std::string_view sql, size_t max_bytes);

} // namespace pgbalancer
