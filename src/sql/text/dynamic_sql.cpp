#include "sql/text/dynamic_sql.h"

#include "common/text.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <initializer_list>
#include <span>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kNone = std::string_view::npos;

// While a statement is put together, a name stands between these two bytes. kAnyText marks its computed part.
constexpr char kNameBegins = '\x01';
constexpr char kNameEnds = '\x02';
constexpr char kAnyText = '*';
// Placeholders are quoted identifiers that begin with this character.
constexpr char kPlaceholder = '?';
constexpr std::string_view kValue = " \"?value\" ";

bool is_plain(char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_'; }

using SourceTokens = std::span<const SqlToken>;

bool is_placeholder(const SqlToken &token) {
    return token.kind == SqlToken::Kind::quoted_word && token.text[1] == kPlaceholder;
}

// Returns the value of a string literal. A backslash may be an escape, so a literal with one has no known value.
std::optional<std::string> string_value(SourceTokens tokens) {
    const bool is_string = tokens.size() == 1 && tokens[0].kind == SqlToken::Kind::string;
    return is_string && tokens[0].text.find_first_of("\\\x01\x02") == kNone ? tokens[0].value() : std::nullopt;
}

// Returns the position of the first of these tokens outside parentheses, or the number of tokens.
size_t find_outside(SourceTokens tokens, std::initializer_list<std::string_view> choices) {
    size_t i = 0;
    for (int depth = 0; i < tokens.size() && (depth > 0 || !tokens[i].is_any(choices)); i++) {
        depth += tokens[i].is_any({"(", "[", "case"}) ? 1 : tokens[i].is_any({")", "]", "end"}) ? -1 : 0;
    }
    return i;
}

std::vector<SourceTokens> split_at(SourceTokens tokens, std::string_view separator) {
    std::vector<SourceTokens> parts;
    for (size_t end = find_outside(tokens, {separator}); end < tokens.size(); end = find_outside(tokens, {separator})) {
        parts.push_back(tokens.first(end));
        tokens = tokens.subspan(end + 1);
    }
    parts.push_back(tokens);
    return parts;
}

// Returns the arguments if the tokens are one call of a builtin function with one of these names.
std::vector<SourceTokens> arguments_of(SourceTokens call, std::initializer_list<std::string_view> functions) {
    call = call.size() > 2 && call[0].is("pg_catalog") && call[1].is(".") ? call.subspan(2) : call;
    if (call.size() < 4 || !call[0].is_any(functions) || !call[1].is("(") ||
        find_outside(call.subspan(2), {")"}) != call.size() - 3) {
        return {};
    }
    return split_at(call.subspan(2, call.size() - 3), ",");
}

// Whether an operator outside parentheses may apply to the result of ||, as in 'a' || b IS NULL or 'a' || b ->> 0.
// Arithmetic binds more tightly than ||, and so does ->> before the first ||.
bool may_apply_to_concatenation(SourceTokens expression) {
    const size_t first_bars = find_outside(expression, {"||"});
    for (size_t i = 0; i < expression.size(); i++) {
        const SqlToken &token = expression[i];
        const bool is_operator =
            token.kind == SqlToken::Kind::symbol && !token.is("||") && token.text.find_first_of("<>=~!@#&|?`") != kNone;
        if (token.is_any({"(", "[", "case"})) {
            i += 1 + find_outside(expression.subspan(i + 1), {")", "]", "end"});
        } else if (is_operator ? i > first_bars || !token.is_any({"->", "->>", "#>", "#>>"})
                               : token.is_any({"is", "isnull", "notnull", "not", "and", "or", "in", "between", "like",
                                               "ilike", "similar", "operator"})) {
            return true;
        }
    }
    return false;
}

// Returns the marked name that quoting this expression gives.
std::string quoted_name(SourceTokens expression) {
    if (may_apply_to_concatenation(expression)) {
        return {kNameBegins, kAnyText, kNameEnds};
    }
    const auto constant = [](SourceTokens part) {
        const std::optional<std::string> value = string_value(part);
        return value && std::ranges::all_of(*value, is_plain) ? *value : std::string();
    };
    const std::vector<SourceTokens> parts = split_at(expression, "||");
    const std::string first = constant(parts.front());
    const bool is_constant = parts.size() == 1 && !first.empty();
    return kNameBegins + (is_constant ? first : first + kAnyText + constant(parts.back())) + kNameEnds;
}

// Returns what quoting this expression as a value gives. A constant stays readable, because it may name a setting.
std::string quoted_value(SourceTokens expression) {
    const std::optional<std::string> value = string_value(expression);
    const auto is_name_part = [](char c) { return is_plain(c) || c == '.'; };
    return value && std::ranges::all_of(*value, is_name_part) ? "'" + *value + "'" : std::string(kValue);
}

std::optional<std::string> text_of_expression(SourceTokens expression);

// Reads "%I" or "%2$L" after its percent sign. Returns the type, and sets `argument` to the argument's position.
char take_conversion(std::string_view &format, size_t &argument) {
    const size_t digits = std::min(format.find_first_not_of("0123456789"), format.size());
    argument++;
    if (digits > 0 && format.substr(digits).starts_with('$')) {
        argument = number_or_zero<size_t>(format.substr(0, digits));
        format.remove_prefix(digits + 1);
    }
    const char type = format.empty() ? '\0' : format[0];
    format.remove_prefix(format.empty() ? 0 : 1);
    return type;
}

std::optional<std::string> text_of_format(const std::vector<SourceTokens> &arguments) {
    const std::optional<std::string> pattern = text_of_expression(arguments[0]);
    // A quoted name in the format itself could have a percent sign.
    if (!pattern || pattern->find(kNameBegins) != kNone || pattern->find(kValue) != kNone ||
        (arguments.size() > 1 && !arguments.back().empty() && arguments.back()[0].is("variadic"))) {
        return std::nullopt;
    }
    std::string text;
    std::string_view format = *pattern;
    for (size_t argument = 0, at = format.find('%'); at != kNone; at = format.find('%')) {
        text += format.substr(0, at);
        format.remove_prefix(at + 1);
        if (format.starts_with('%')) {
            text += '%';
            format.remove_prefix(1);
            continue;
        }
        const char type = take_conversion(format, argument);
        if (argument == 0 || argument >= arguments.size()) {
            return std::nullopt;
        }
        const std::optional<std::string> inserted = type == 'I'   ? quoted_name(arguments[argument])
                                                    : type == 'L' ? quoted_value(arguments[argument])
                                                    : type == 's' ? text_of_expression(arguments[argument])
                                                                  : std::nullopt;
        if (!inserted) {
            return std::nullopt;
        }
        text += *inserted;
    }
    return text.append(format);
}

std::optional<std::string> text_of_term(SourceTokens term) {
    if (const auto arguments = arguments_of(term, {"format"}); !arguments.empty()) {
        return text_of_format(arguments);
    }
    if (const auto arguments = arguments_of(term, {"quote_ident"}); !arguments.empty()) {
        return quoted_name(arguments[0]);
    }
    if (!arguments_of(term, {"quote_literal", "quote_nullable"}).empty()) {
        return std::string(kValue);
    }
    if (term.size() == 3 && term[1].is("::") && term[2].is("regclass")) {
        return std::string{kNameBegins, kAnyText, kNameEnds};
    }
    return string_value(term);
}

std::optional<std::string> text_of_expression(SourceTokens expression) {
    constexpr size_t kMaxTokens = 2000; // bounds the depth of the recursion
    std::string text;
    for (const SourceTokens term : split_at(expression, "||")) {
        const std::optional<std::string> part = term.size() <= kMaxTokens ? text_of_term(term) : std::nullopt;
        if (!part) {
            return std::nullopt;
        }
        text += *part;
    }
    return text;
}

class BodyRewriter {
  public:
    BodyRewriter(std::string_view body, SourceTokens tokens) : body_(body), tokens_(tokens) { result_.text = body; }

    std::optional<StaticBody> rewrite() {
        for (size_t i = 0; i < tokens_.size(); i++) {
            if (!tokens_[i].is("execute")) {
                continue;
            }
            const SourceTokens expression = expression_at(i + 1);
            const bool is_variable = expression.size() == 1 && expression[0].kind == SqlToken::Kind::word;
            if (!(is_variable ? add_values_of(expression[0].text) : add_statement(expression))) {
                return std::nullopt;
            }
            constexpr std::string_view kPerform = "perform"; // as long as the word that it replaces
            result_.text.replace(static_cast<size_t>(tokens_[i].text.data() - body_.data()), kPerform.size(), kPerform);
        }
        return result_.text.size() > body_.size() ? std::optional(std::move(result_)) : std::nullopt;
    }

  private:
    SourceTokens expression_at(size_t i) const {
        const SourceTokens rest = tokens_.subspan(std::min(i, tokens_.size()));
        return rest.first(find_outside(rest, {";", "into", "using", "loop"}));
    }
    bool is_at(size_t i, std::initializer_list<std::string_view> choices) const {
        return i < tokens_.size() && tokens_[i].is_any(choices);
    }

    // Adds each statement that is assigned to the variable. Fails if the body may set it in any other way.
    bool add_values_of(std::string_view variable) {
        if (std::ranges::contains(variables_, variable)) {
            return true;
        }
        variables_.push_back(variable);
        size_t scope_end = 0;
        for (size_t i = 0; i < tokens_.size(); i++) {
            // Outside the block that declares it, the name means a parameter.
            if (!equals_ignoring_case(tokens_[i].unquoted(), variable) ||
                (is_at(i - 1, {"execute"}) && i < scope_end)) {
                continue;
            }
            const size_t type = is_at(i + 1, {"constant"}) ? i + 2 : i + 1;
            const bool declares = is_at(i - 1, {"declare", ";"}) && is_at(type, {"text", "varchar"});
            const size_t assignment = declares ? type + 1 : i + 1;
            const bool assigns = is_at(assignment, {":=", "=", "default"}) &&
                                 is_at(i - 1, {"declare", ";", "begin", "then", "else", "loop"});
            if (assigns ? !add_statement(expression_at(assignment + 1)) : !(declares && is_at(type + 1, {";"}))) {
                return false;
            }
            scope_end = declares && i >= scope_end ? end_of_block(i) : scope_end;
        }
        return true;
    }

    // Returns the position of the END of the block whose declarations include token `i`.
    size_t end_of_block(size_t i) const {
        while (i < tokens_.size() && !is_at(i, {"begin"})) {
            i++;
        }
        for (int depth = 1; depth > 0 && ++i < tokens_.size();) {
            depth += is_at(i, {"begin", "case"}) && !is_at(i - 1, {"end", "."}) ? 1 : 0;
            depth -= is_at(i, {"end"}) && !is_at(i + 1, {"if", "loop"}) ? 1 : 0;
        }
        return i;
    }

    bool add_statement(SourceTokens expression) {
        const std::optional<std::string> marked = text_of_expression(expression);
        if (!marked || has_unplain_affix(*marked)) {
            return false;
        }
        const size_t first_name = result_.names.size();
        const std::string sql = with_placeholders(*marked);
        const auto tokens = all_tokens(sql);
        if (!tokens || !is_readable(*tokens) || may_update_settings(*tokens)) {
            return false;
        }
        hide_set_config(expression);
        // Inside a literal or a comment, a quoted text could end that literal or comment.
        size_t inserted = result_.names.size() - first_name;
        for (size_t at = sql.find(kValue); at != kNone; at = sql.find(kValue, at + 1)) {
            inserted++;
        }
        result_.text.append("\n;").append(sql).append("\n;");
        if (static_cast<size_t>(std::ranges::count_if(*tokens, is_placeholder)) != inserted) {
            return false;
        }
        for (size_t i = 1; i < tokens->size(); i++) { // the name before a dot is a schema or an alias
            if ((*tokens)[i].is(".")) {
                std::erase_if(result_.names,
                              [&](const auto &name) { return name.placeholder == (*tokens)[i - 1].unquoted(); });
            }
        }
        return true;
    }

    // Whether the tokens are one query or write, and name each function that they call.
    static bool is_readable(SourceTokens tokens) {
        const bool sets_locally = tokens.size() > 2 && tokens[0].is("set") && tokens[1].is("local");
        if (tokens.empty() || !(sets_locally || tokens[0].is_any({"select", "insert", "update", "delete", "merge",
                                                                  "with", "values", "truncate", "lock", "notify"}))) {
            return false;
        }
        for (size_t i = 1; i + 1 < tokens.size(); i++) {
            const size_t before = i >= 3 && tokens[i - 1].is(".") ? i - 3 : i - 1;
            const bool is_call = tokens[i + 1].is("(") && !tokens[before].is("into");
            if (tokens[i].is_any({";", "execute"}) || (is_placeholder(tokens[i]) && is_call)) {
                return false;
            }
        }
        return true;
    }

    // Whether a marked name is part of a word with characters that with_placeholders() does not join to it.
    static bool has_unplain_affix(std::string_view marked) {
        bool has_name = false;
        bool has_unplain = false;
        return std::ranges::any_of(marked, [&](char c) {
            const bool is_unplain = c == '$' || (c & 0x80) != 0;
            const bool in_word = is_plain(c) || is_unplain || c == kNameBegins || c == kNameEnds || c == kAnyText;
            has_name = in_word && (has_name || c == kNameBegins);
            has_unplain = in_word && (has_unplain || is_unplain);
            return has_name && has_unplain;
        });
    }

    bool may_mean(const SqlToken &token, std::string_view name) const {
        const auto computed = std::ranges::find(result_.names, token.unquoted(), &ComputedName::placeholder);
        return computed != result_.names.end() ? computed->pattern.matches("pg_catalog", name)
                                               : equals_ignoring_case(token.unquoted(), name);
    }

    // Updating the column "setting" of pg_settings is a SET.
    bool may_update_settings(SourceTokens tokens) const {
        bool may_be_target = false;
        for (size_t i = 1; i < tokens.size(); i++) {
            may_be_target |= tokens[i].is("set") && may_be_settings_before(tokens.first(i));
            if (may_be_target && tokens[i - 1].is_any({"set", ",", "("}) && may_mean(tokens[i], "setting")) {
                return true;
            }
        }
        return false;
    }

    // Whether one of the names since the last UPDATE may be pg_settings.
    bool may_be_settings_before(SourceTokens tokens) const {
        for (size_t i = tokens.size(); i-- > 0 && !tokens[i].is("update");) {
            if (may_mean(tokens[i], "pg_settings")) {
                return true;
            }
        }
        return false;
    }

    // setting_calls_in() also reads literals. It must judge a call in the finished statement, not in its format.
    void hide_set_config(SourceTokens expression) {
        for (const SqlToken &token : expression) {
            for (TokenReader inside(token.text); token.kind == SqlToken::Kind::string && inside.seek("set_config");) {
                result_.text[static_cast<size_t>(inside.rest().data() - body_.data()) - 1] = '_';
            }
        }
    }

    // Replaces each marked name, with the letters next to it, by a quoted identifier.
    std::string with_placeholders(std::string_view marked) {
        std::string sql;
        for (size_t at = marked.find(kNameBegins); at != kNone; at = marked.find(kNameBegins)) {
            sql += marked.substr(0, at);
            marked.remove_prefix(at);
            std::string name = take_last_word(sql);
            for (bool inside = false; !marked.empty() && (inside || marked[0] == kNameBegins || is_plain(marked[0]));) {
                const char c = marked[0];
                inside = c == kNameBegins || (inside && c != kNameEnds);
                name += c == kNameBegins || c == kNameEnds ? "" : std::string(1, inside ? c : lower(c));
                marked.remove_prefix(1);
            }
            if (name.find(kAnyText) != kNone) {
                std::string before = sql.ends_with('.') ? sql.substr(0, sql.size() - 1) : std::string();
                std::string schema = take_last_word(before);
                const bool is_whole = before.empty() || before.back() == ' ' || before.back() == '\n';
                result_.names.push_back({.placeholder = kPlaceholder + std::to_string(placeholders_++),
                                         .pattern = {.schema = is_whole ? std::move(schema) : std::string(),
                                                     .prefix = name.substr(0, name.find(kAnyText)),
                                                     .suffix = name.substr(name.rfind(kAnyText) + 1)}});
                name = result_.names.back().placeholder;
            }
            sql.append("\"").append(name).append("\"");
        }
        return sql.append(marked);
    }

    static std::string take_last_word(std::string &text) {
        const auto length = static_cast<size_t>(std::find_if_not(text.rbegin(), text.rend(), is_plain) - text.rbegin());
        std::string word = lower_case(std::string_view(text).substr(text.size() - length));
        text.resize(text.size() - length);
        return word;
    }

    std::string_view body_;
    SourceTokens tokens_;
    std::vector<std::string_view> variables_; // whose values have been added
    size_t placeholders_ = 0;
    StaticBody result_;
};

} // namespace

bool NamePattern::matches(std::string_view its_schema, std::string_view name) const {
    const bool may_be_truncated = name.size() >= kLongestSqlName;
    return (schema.empty() || schema == its_schema) &&
           (may_be_truncated || (name.starts_with(prefix) && name.ends_with(suffix)));
}

std::optional<StaticBody> with_static_sql(std::string_view body) {
    const auto tokens = all_tokens(body);
    return tokens ? BodyRewriter(body, *tokens).rewrite() : std::nullopt;
}

} // namespace pgbalancer
