#include "config/man_page.h"

#include "common/words.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Appends a character, escaped for roff.
void append_character(std::string &out, char c) {
    switch (c) {
    case '\\': out += "\\e"; break;
    case '-': out += "\\-"; break;
    case '\'': out += "\\(aq"; break;
    case '`': out += "\\(ga"; break;
    case '^': out += "\\(ha"; break;
    case '~': out += "\\(ti"; break;
    default: out += c;
    }
}

std::string literal(std::string_view text) {
    std::string out = text.starts_with('.') ? "\\&" : "";
    for (const char c : text) {
        append_character(out, c);
    }
    return out;
}

// Takes the text up to the closing mark; the opening mark is already consumed. Returns an empty text if there is none.
std::string_view marked(std::string_view &text, char mark) {
    const size_t end = text.find(mark);
    const std::string_view inside = end == std::string_view::npos ? std::string_view() : text.substr(0, end);
    text.remove_prefix(inside.empty() ? 0 : end + 1);
    return inside;
}

// Converts `code` and *emphasis* to fonts, and replaces a link with its text.
std::string running_text(std::string_view text) {
    std::string out = text.starts_with('.') ? "\\&" : "";
    while (!text.empty()) {
        const char c = text.front();
        text.remove_prefix(1);
        if (c == '`' || c == '*') {
            if (const std::string_view inside = marked(text, c); !inside.empty()) {
                out += (c == '`' ? "\\fB" : "\\fI") + literal(inside) + "\\fP";
                continue;
            }
        }
        if (c == ']' && text.starts_with('(')) {
            text.remove_prefix(std::min(text.find(')'), text.size() - 1) + 1);
            continue;
        }
        if (c != '[') {
            append_character(out, c);
        }
    }
    return out;
}

class ManPage {
  public:
    void add(std::string_view line) {
        if (line.starts_with("```")) {
            in_code_ = !in_code_;
            text_ += in_code_ ? ".PP\n.nf\n" : ".fi\n";
        } else if (in_code_) {
            text_ += literal(line) + "\n";
        } else if (line.starts_with("### ")) {
            in_item_ = true;
            text_ += ".TP\n" + running_text(line.substr(4)) + "\n";
            after_heading_ = true;
        } else if (line.starts_with("## ")) {
            in_item_ = false;
            text_ += ".SH " + literal(line.substr(3)) + "\n";
            after_heading_ = true;
        } else if (line.starts_with("|")) {
            add_row(line);
        } else if (line.empty()) {
            after_blank_ = true;
        } else {
            add_paragraph_line(line);
        }
    }

    std::string take() { return std::move(text_); }

  private:
    // The row above the line of dashes is a heading, which a list does not need.
    void add_row(std::string_view line) {
        if (line.starts_with("|-")) {
            in_table_ = true;
        } else if (in_table_) {
            line.remove_prefix(1);
            const size_t border = line.find(" | ");
            text_ += ".TP\n" + running_text(trimmed(line.substr(0, border))) + "\n" +
                     running_text(trimmed(line.substr(border + 3, line.rfind('|') - border - 3))) + "\n";
        }
    }

    void add_paragraph_line(std::string_view line) {
        if (line.starts_with("- ")) {
            text_ += ".IP \\(bu 2\n";
            line.remove_prefix(2);
        } else if (after_blank_ && !after_heading_) {
            text_ += in_item_ ? ".IP\n" : ".PP\n";
        }
        in_table_ = after_blank_ = after_heading_ = false;
        text_ += running_text(line) + "\n";
    }

    std::string text_;
    bool in_code_ = false;
    bool in_table_ = false;
    bool in_item_ = false; // below a heading of the third level
    bool after_blank_ = false;
    bool after_heading_ = false;
};

} // namespace

std::string man_page_text(std::string_view markdown) {
    ManPage page;
    bool begun = false;
    while (!markdown.empty()) {
        const std::string_view line = take_until(markdown, '\n');
        begun = begun || (!line.empty() && line.front() != '#' && line.front() != '*');
        if (begun) {
            page.add(line);
        }
    }
    return page.take();
}

} // namespace pgbalancer
