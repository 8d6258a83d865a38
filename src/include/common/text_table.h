// text_table.h: lays out the tables that `pgbalancer ctl` and `bctl` print, and makes untrusted text safe for them.
// Pure, except terminal_width(). The width of a character depends on the locale (LC_CTYPE).
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

using TableRow = std::vector<std::string>;

constexpr size_t kAnyWidth = SIZE_MAX;

// Returns the width of the terminal at standard output, or kAnyWidth if there is none, or its width is not known.
size_t terminal_width();

// Returns one line for each row. Pads each column to its widest cell, with two spaces between columns and none at the
// end of a line. Column i is aligned to the right if `right_aligned[i]` exists and is true. A cell may contain colour
// sequences, which have no width, but no other control characters.
std::string text_table(const std::vector<TableRow> &rows, const std::vector<bool> &right_aligned = {});

// Like text_table(), but returns the text of each row apart, and no line is wider than `width`. The first row is the
// heading. Long cells continue on further lines. If a column still has no room, each of its values other than "-"
// stands below its row, after the column's heading.
std::vector<std::string> fitted_rows(const std::vector<TableRow> &rows, const std::vector<bool> &right_aligned,
                                     size_t width);

// Breaks the lines of `text` that are wider than `width`, at a blank if possible. Indents the new lines by `indent`.
std::string folded(std::string_view text, size_t width, size_t indent);

// Escapes control characters and invalid UTF-8 (\n, \t, \x1b), and doubles backslashes. The result cannot move the
// cursor, change colours or begin a new tab-separated field.
std::string terminal_safe(std::string_view text);

std::string bytes_text(double bytes);
std::string seconds_text(double seconds); // uses the two largest units: "3 d 4 h"

} // namespace pgbalancer
