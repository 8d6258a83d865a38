// The rules of quoting are those of POSIX, "Shell Command Language", sections 2.2, 2.3, 2.6 and 2.7.4.
#include "common/shell_command.h"

#include "common/text.h"

#include <algorithm>
#include <deque>

namespace pgbalancer {

namespace {

// Marks the position of a placeholder. No command contains this byte.
constexpr char kValueMark = '\0';
// Replaces a quoted here-document delimiter, because the shell expands nothing in a document with a quoted delimiter.
constexpr std::string_view kDocumentEnd = "PGBALANCER_END_OF_TEXT";

bool is_among(char c, std::string_view characters) { return characters.contains(c); }
bool ends_shell_word(char c) { return is_among(c, " \t\n;&|()<>"); }

std::string with_backslashes(std::string_view text, std::string_view special) {
    std::string escaped;
    for (const char c : text) {
        escaped += is_among(c, special) ? std::string{'\\', c} : std::string{c};
    }
    return escaped;
}

// Copies shell text, follows its quoting, and writes a reference for each mark.
class ReferenceWriter {
  public:
    // `marks` holds the placeholder for each mark, in order. The writer removes them as it uses them.
    ReferenceWriter(std::string_view text, std::deque<const Placeholder *> &marks) : rest_(text), marks_(marks) {}

    std::string as_commands() {
        commands(false);
        return std::move(out_);
    }

  private:
    struct HereDocument {
        std::string delimiter;
        bool quoted = false;
        bool strips_tabs = false;
    };

    char next() {
        const char c = rest_.front();
        rest_.remove_prefix(1);
        return c;
    }
    bool at(char c) const { return rest_.starts_with(c); }
    bool copy(std::string_view text) {
        if (!rest_.starts_with(text)) {
            return false;
        }
        out_ += text;
        rest_.remove_prefix(text.size());
        return true;
    }
    bool at_word(std::string_view word) const {
        return rest_.starts_with(word) && (out_.empty() || ends_shell_word(out_.back())) &&
               (rest_.size() == word.size() || ends_shell_word(rest_[word.size()]));
    }

    const Placeholder &take_mark() {
        const Placeholder *placeholder = marks_.front();
        marks_.pop_front();
        next();
        return *placeholder;
    }
    // This form gives the value as one word both inside and outside double quotes.
    static std::string reference_to(const Placeholder &placeholder) {
        return "${" + placeholder.variable + "+\"$" + placeholder.variable + "\"}";
    }

    // Copies commands up to the end of the text or, with `substituted`, to the end of the current $(...).
    void commands(bool substituted) {
        int parentheses = 0;
        int cases = 0; // open case statements, whose patterns end with an unmatched parenthesis
        while (!rest_.empty()) {
            const bool begins_word = out_.empty() || ends_shell_word(out_.back());
            cases += at_word("case") && rest_.contains("esac") ? 1 : 0;
            cases -= at_word("esac") && cases > 0 ? 1 : 0;
            starts_shell_ = starts_shell_ || at_word("ssh") || at_word("-c");
            if (at('#') && begins_word) {
                skip_comment();
            } else if (copy("<<")) {
                begin_document();
            } else if (copy("\n")) {
                copy_documents();
            } else if (copy("(")) {
                parentheses++;
            } else if (copy(")")) {
                if (parentheses == 0 && cases == 0 && substituted) {
                    return;
                }
                parentheses = std::max(parentheses - 1, 0);
            } else {
                piece_of_word(false);
            }
        }
    }

    void skip_comment() {
        while (!rest_.empty() && !at('\n')) {
            if (at(kValueMark)) {
                take_mark();
            } else {
                next();
            }
        }
    }

    // `quoted`: within double quotes, where a single quote is an ordinary character.
    void piece_of_word(bool quoted) {
        if (!quoted && copy("'")) {
            single_quotes();
        } else if (copy("\"")) {
            while (!rest_.empty() && !copy("\"")) {
                expansion_or_character(true);
            }
        } else {
            expansion_or_character(quoted);
        }
    }

    void single_quotes() {
        while (!rest_.empty() && !copy("'")) {
            if (!at(kValueMark)) {
                out_ += next();
                continue;
            }
            const Placeholder &placeholder = take_mark();
            out_ += needs_empty_argument(placeholder) ? "\"\"" : "'" + reference_to(placeholder) + "'";
        }
    }

    // In ssh HOST 'script %D %H' an empty value must remain an argument for the second shell, as in pgpool-II.
    bool needs_empty_argument(const Placeholder &placeholder) const {
        return starts_shell_ && placeholder.value.empty() && out_.ends_with(' ') &&
               (rest_.empty() || at('\'') || ends_shell_word(rest_.front()));
    }

    void expansion_or_character(bool quoted) {
        const bool before_mark = rest_.size() > 1 && rest_[1] == kValueMark;
        if (at(kValueMark)) {
            out_ += reference_to(take_mark());
        } else if (before_mark && at('\\')) { // a backslash must not escape the reference; in quotes it is literal
            next();
            out_ += quoted ? "\\\\" : "";
        } else if (before_mark && at('$')) {
            out_ += {'\\', next()};
        } else if (copy("\\")) {
            out_ += rest_.empty() ? std::string() : std::string{next()};
        } else if (copy("$((")) {
            arithmetic();
        } else if (copy("$(")) {
            commands(true);
        } else if (copy("${")) {
            parameter(quoted);
        } else if (copy("`")) {
            backquotes(quoted);
        } else if (!copy("$$")) {
            out_ += next();
        }
    }

    // Copies $((...)). Quotes are not allowed there, and the shell does not split words.
    void arithmetic() {
        for (int open = 2; open > 0 && !rest_.empty();) {
            open += at('(') ? 1 : at(')') ? -1 : 0;
            if (at(kValueMark)) {
                out_ += "${" + take_mark().variable + "}";
            } else {
                expansion_or_character(true);
            }
        }
    }

    // Copies ${...}. The shell expands no variable inside the name, so a placeholder there cannot become a reference.
    // If its value has only digits, the value itself is inserted, which is safe. So ${HOST_%d} works.
    void parameter(bool quoted) {
        const auto is_digit = [](char c) { return c >= '0' && c <= '9'; };
        while (!rest_.empty()) {
            const char c = lower(rest_.front());
            if (c == kValueMark && std::ranges::all_of(marks_.front()->value, is_digit)) {
                out_ += take_mark().value;
            } else if (is_digit(c) || c == '_' || (c >= 'a' && c <= 'z')) {
                out_ += next();
            } else {
                break;
            }
        }
        while (!rest_.empty() && !copy("}")) {
            piece_of_word(quoted);
        }
    }

    // The shell removes one level of backslashes, and reads the result as commands.
    void backquotes(bool quoted) {
        const std::string_view special = quoted ? "\\`$\"" : "\\`$";
        std::string inner;
        while (!rest_.empty() && !at('`')) {
            if (at('\\') && rest_.size() > 1 && is_among(rest_[1], special)) {
                next();
            }
            inner += next();
        }
        out_ += with_backslashes(ReferenceWriter(inner, marks_).as_commands(), special);
        copy("`");
    }

    // Reads the delimiter after <<. The here-document itself begins on the next line.
    void begin_document() {
        HereDocument document{.delimiter = {}, .quoted = false, .strips_tabs = copy("-")};
        while (copy(" ") || copy("\t")) {
        }
        char quote = ' '; // the open quote character, or a space for none
        while (!rest_.empty() && !at(kValueMark) && (quote != ' ' || !ends_shell_word(rest_.front()))) {
            const char c = next();
            if (quote == ' ' ? is_among(c, "'\"\\") : c == quote) {
                document.quoted = true;
                quote = quote == ' ' && c != '\\' ? c : ' ';
            } else {
                document.delimiter += c;
            }
        }
        out_ += document.quoted ? kDocumentEnd : document.delimiter;
        if (document.quoted || !document.delimiter.empty()) { // <<< is no here-document
            documents_.push_back(std::move(document));
        }
    }

    void copy_documents() {
        for (const HereDocument &document : std::exchange(documents_, {})) {
            std::string body;
            while (!rest_.empty()) {
                const std::string_view line = take_until(rest_, '\n');
                const size_t tabs = document.strips_tabs ? std::min(line.find_first_not_of('\t'), line.size()) : 0;
                if (line.substr(tabs) == document.delimiter) {
                    break;
                }
                body.append(line).push_back('\n');
            }
            const std::string text = document.quoted ? with_backslashes(body, "\\`$") : body;
            const std::string_view after = std::exchange(rest_, text);
            copy_document_text();
            rest_ = after;
            out_.append(document.quoted ? kDocumentEnd : document.delimiter).push_back('\n');
        }
    }

    void copy_document_text() {
        while (!rest_.empty()) {
            if (at(kValueMark)) {
                const Placeholder &placeholder = take_mark();
                out_ += needs_empty_argument(placeholder) ? "\"\"" : "${" + placeholder.variable + "}";
            } else {
                expansion_or_character(true);
            }
        }
    }

    std::string_view rest_;
    std::deque<const Placeholder *> &marks_;
    std::string out_;
    std::vector<HereDocument> documents_; // announced on the current line
    bool starts_shell_ = false;           // the word ssh or -c has occurred
};

} // namespace

ShellCommand expand_placeholders(std::string_view command, std::span<const Placeholder> placeholders) {
    const bool uses_percent = !placeholders.empty() && placeholders.front().text.starts_with('%');
    ShellCommand result;
    std::deque<const Placeholder *> marks;
    command = command.substr(0, command.find(kValueMark));
    while (!command.empty()) {
        const auto found = std::ranges::find_if(
            placeholders, [&](const Placeholder &placeholder) { return command.starts_with(placeholder.text); });
        if (found == placeholders.end()) {
            result.text += command.front();
            command.remove_prefix(uses_percent && command.starts_with("%%") ? 2 : 1);
            continue;
        }
        if (!std::ranges::contains(marks, &*found)) {
            result.environment.emplace_back(found->variable, found->value);
        }
        marks.push_back(&*found);
        result.text += kValueMark;
        command.remove_prefix(found->text.size());
    }
    if (!marks.empty()) {
        result.text = ReferenceWriter(result.text, marks).as_commands();
    }
    return result;
}

} // namespace pgbalancer
