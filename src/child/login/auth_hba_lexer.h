// auth_hba_lexer.h: splits the text of pool_hba and pool_ident into lines, fields and tokens (PostgreSQL manual, "The
// pg_hba.conf File").
//
// Blanks separate fields, and commas separate the tokens of a field. '#' begins a comment. A backslash at the end of a
// line joins it to the next. Quoted text may contain blanks, commas and '#', and is never a keyword. Inside quotes, a
// doubled quote stands for one quote. Pure; any process.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct HbaToken {
    std::string text;
    bool quoted = false; // the token begins with a quote, so it is never a keyword

    bool is(std::string_view keyword) const { return !quoted && text == keyword; }
};

using HbaField = std::vector<HbaToken>; // at least one token, unless the field names an empty @file

// Removes and returns the next line, joined with its continuation lines. `lines` receives the number of lines removed.
std::string take_hba_line(std::string_view &text, int &lines);

struct HbaFields {
    std::vector<HbaField> fields; // empty for a blank line or a comment
    bool unterminated = false;    // a quote is not closed; as in PostgreSQL, its token is the rest of the line
};
HbaFields split_hba_line(std::string_view line);

} // namespace pgbalancer
