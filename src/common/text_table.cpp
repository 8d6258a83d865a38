#include "common/text_table.h"

#include "common/text.h"

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <cwchar>
#include <fmt/core.h>
#include <sys/ioctl.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

struct TerminalCharacter {
    std::string_view bytes;
    int32_t code; // -1 for a byte that does not begin valid UTF-8 (RFC 3629)
};

// Removes and returns the first character of `text`, which must not be empty.
TerminalCharacter take_terminal_character(std::string_view &text) {
    constexpr int32_t kLeastCode[] = {0, 0, 0x80, 0x800, 0x10000}; // by size; a smaller code is an overlong form
    const size_t size = utf8_character_size(text);
    int32_t code = static_cast<uint8_t>(text[0]) & (size == 1 ? 0x7f : 0x7f >> size);
    for (size_t i = 1; i < size; i++) {
        code = code << 6 | (static_cast<uint8_t>(text[i]) & 0x3f);
    }
    const bool is_surrogate = code >= 0xd800 && code < 0xe000;
    const bool valid = size != 0 && code >= kLeastCode[size] && code <= 0x10ffff && !is_surrogate;
    const std::string_view bytes = text.substr(0, valid ? size : 1);
    text.remove_prefix(bytes.size());
    return {bytes, valid ? code : -1};
}

// Whether the character is invalid, a C0 or C1 control, a line separator, or a mark that changes the writing direction.
bool is_unsafe_on_terminal(int32_t code) {
    return code < 0x20 || (code >= 0x7f && code < 0xa0) || (code >= 0x200e && code <= 0x200f) ||
           (code >= 0x2028 && code <= 0x202e) || (code >= 0x2066 && code <= 0x2069);
}

constexpr size_t kColumnGap = 2;
constexpr size_t kBelowIndent = 4;
constexpr size_t kShortestWrappedCell = 30; // a narrower column of sentences is hard to read
constexpr size_t kNarrowestTerminal = 20;

// Removes the first character or colour sequence of `text`, and returns its width.
size_t take_width(std::string_view &text) {
    if (text.starts_with('\x1b')) { // a colour sequence, such as ESC [32m
        take_until(text, 'm');
        return 0;
    }
    // In the C locale wcwidth() knows ASCII only; one column is the best guess for the rest.
    const int own = wcwidth(static_cast<wchar_t>(take_terminal_character(text).code));
    return own < 0 ? 1 : static_cast<size_t>(own);
}

size_t width_on_terminal(std::string_view text) {
    size_t width = 0;
    while (!text.empty()) {
        width += take_width(text);
    }
    return width;
}

// Removes and returns the words at the start of `text` that fit into `width`, or else a part of the first word.
std::string_view take_fitting(std::string_view &text, size_t width) {
    size_t size = 0;
    std::string_view rest = text;
    for (size_t used = 0; !rest.empty(); size = text.size() - rest.size()) {
        used += take_width(rest);
        if (used > width && size > 0) {
            break;
        }
    }
    if (const size_t blank = text.rfind(' ', size);
        size < text.size() && blank != std::string_view::npos && blank > text.find_first_not_of(' ')) {
        size = text.find_last_not_of(' ', blank) + 1;
    }
    const std::string_view line = text.substr(0, size);
    text.remove_prefix(std::min(text.find_first_not_of(' ', size), text.size()));
    return line;
}

std::vector<size_t> widest_cells(const std::vector<TableRow> &rows) {
    std::vector<size_t> widths;
    for (const TableRow &row : rows) {
        widths.resize(std::max(widths.size(), row.size()));
        for (size_t i = 0; i < row.size(); i++) {
            widths[i] = std::max(widths[i], width_on_terminal(row[i]));
        }
    }
    return widths;
}

// Returns the width of each column, or 0 if the column has no room. The columns on the left are served first.
std::vector<size_t> fitted_widths(const std::vector<TableRow> &rows, size_t width) {
    std::vector<size_t> wanted = widest_cells(rows);
    if (width == kAnyWidth) {
        return wanted;
    }
    std::vector<size_t> widths(wanted.size());
    size_t room = width + kColumnGap;
    for (size_t i = 0; i < wanted.size(); i++) {
        // A column of names is broken only if it would fill most of the terminal.
        const bool has_sentences =
            std::any_of(rows.begin() + 1, rows.end(), [i](const TableRow &row) { return row[i].contains(' '); });
        const size_t least = std::min(wanted[i], has_sentences ? kShortestWrappedCell : width * 2 / 3);
        if (least + kColumnGap <= room) {
            widths[i] = least;
            room -= least + kColumnGap;
        }
    }
    for (size_t i = 0; i < wanted.size(); i++) {
        const size_t more = widths[i] == 0 ? 0 : std::min(wanted[i] - widths[i], room);
        widths[i] += more;
        room -= more;
    }
    return widths;
}

// Returns the lines of one row, without the columns of width 0.
std::string row_lines(const TableRow &row, const std::vector<size_t> &widths, const std::vector<bool> &right_aligned) {
    std::vector<std::string_view> rests(row.begin(), row.end());
    std::string text;
    for (bool continues = true; continues;) {
        continues = false;
        for (size_t i = 0; i < row.size(); i++) {
            if (widths[i] == 0) {
                continue;
            }
            const std::string cell(take_fitting(rests[i], widths[i]));
            const std::string padding(widths[i] - std::min(widths[i], width_on_terminal(cell)), ' ');
            text += i < right_aligned.size() && right_aligned[i] ? padding + cell : cell + padding;
            text.append(kColumnGap, ' ');
            continues = continues || !rests[i].empty();
        }
        text.erase(text.find_last_not_of(' ') + 1);
        text += '\n';
    }
    return text;
}

// A column that does not fit has the width 0. Returns this row's values of such columns, as lines to print below the
// row. Short values come first, and share a line.
std::string values_below(const TableRow &row, const TableRow &heading, const std::vector<size_t> &widths,
                         size_t width) {
    std::vector<std::string> values;
    for (size_t i = 0; i < row.size(); i++) {
        if (widths[i] == 0 && row[i] != "-" && !row[i].empty()) {
            values.push_back(fmt::format("{}: {}", heading[i], row[i]));
        }
    }
    std::stable_partition(values.begin(), values.end(),
                          [](const std::string &value) { return value.size() < kShortestWrappedCell; });
    std::vector<std::string> lines;
    for (const std::string &value : values) {
        if (lines.empty() || width_on_terminal(lines.back() + value) + kColumnGap > width) {
            lines.push_back(std::string(kBelowIndent, ' ') + value);
        } else {
            lines.back() += std::string(kColumnGap, ' ') + value;
        }
    }
    std::string text;
    for (const std::string &line : lines) {
        text += folded(line + "\n", width, kBelowIndent + kColumnGap);
    }
    return text;
}

} // namespace

size_t terminal_width() {
    winsize size{};
    return ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col >= kNarrowestTerminal ? size.ws_col : kAnyWidth;
}

std::string text_table(const std::vector<TableRow> &rows, const std::vector<bool> &right_aligned) {
    std::string text;
    for (const std::string &row : fitted_rows(rows, right_aligned, kAnyWidth)) {
        text += row;
    }
    return text;
}

std::vector<std::string> fitted_rows(const std::vector<TableRow> &rows, const std::vector<bool> &right_aligned,
                                     size_t width) {
    const std::vector<size_t> widths = fitted_widths(rows, width);
    std::vector<std::string> texts;
    for (const TableRow &row : rows) {
        const std::string below = texts.empty() ? "" : values_below(row, rows.front(), widths, width);
        texts.push_back(row_lines(row, widths, right_aligned) + below);
    }
    return texts;
}

std::string folded(std::string_view text, size_t width, size_t indent) {
    indent = std::min(indent, width / 2);
    std::string result;
    while (!text.empty()) {
        const bool has_end = text.contains('\n');
        std::string_view line = take_until(text, '\n');
        result += take_fitting(line, width);
        while (!line.empty()) {
            result += fmt::format("\n{:{}}{}", "", indent, take_fitting(line, width - indent));
        }
        result += has_end ? "\n" : "";
    }
    return result;
}

std::string terminal_safe(std::string_view text) {
    std::string result;
    while (!text.empty()) {
        const auto [bytes, code] = take_terminal_character(text);
        if (code == '\\' || code == '\n' || code == '\r' || code == '\t') {
            result += code == '\\' ? "\\\\" : code == '\n' ? "\\n" : code == '\r' ? "\\r" : "\\t";
        } else if (is_unsafe_on_terminal(code)) {
            for (const char byte : bytes) {
                result += fmt::format("\\x{:02x}", static_cast<uint8_t>(byte));
            }
        } else {
            result += bytes;
        }
    }
    return result;
}

std::string bytes_text(double bytes) {
    constexpr const char *units[] = {"B", "kB", "MB", "GB", "TB", "PB"};
    size_t unit = 0;
    while (std::fabs(bytes) >= 1024 && unit + 1 < std::size(units)) {
        bytes /= 1024;
        unit++;
    }
    return fmt::format("{:.{}f} {}", bytes, unit > 0 && bytes < 10 ? 1 : 0, units[unit]);
}

std::string seconds_text(double seconds) {
    if (!(seconds >= 60 && seconds < 1e15)) { // this form of the test also catches NaN
        return fmt::format("{:.{}f} s", seconds, seconds < 10 && seconds != std::floor(seconds) ? 1 : 0);
    }
    constexpr struct {
        const char *name;
        int64_t seconds;
    } units[] = {{"d", 86400}, {"h", 3600}, {"min", 60}, {"s", 1}};
    auto rest = static_cast<int64_t>(seconds);
    size_t unit = 0;
    while (rest < units[unit].seconds) {
        unit++;
    }
    std::string text = fmt::format("{} {}", rest / units[unit].seconds, units[unit].name);
    rest %= units[unit].seconds;
    if (unit + 1 < std::size(units) && rest >= units[unit + 1].seconds) {
        text += fmt::format(" {} {}", rest / units[unit + 1].seconds, units[unit + 1].name);
    }
    return text;
}

} // namespace pgbalancer
