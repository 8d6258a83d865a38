#include "sql/statement_text.h"

#include "common/text.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

using namespace token_scanner_detail;

HintValue parse_comment(std::string_view inside) {
    TokenReader tokens(from_first_letter(inside));
    HintValue value;
    const bool is_ours = tokens.take("+", "pgbalancer", ":");
    if (is_ours ? tokens.take("primary") : tokens.take("no load balance")) {
        value.hint = RoutingHint::primary;
    } else if (!is_ours) {
        return {};
    } else if (tokens.take("standby")) {
        value.hint = RoutingHint::standby;
    } else if (tokens.take("ticket", "=")) {
        return {.ticket = from_first_letter(tokens.rest().substr(0, tokens.rest().find_last_not_of(" \t\r\n\f") + 1))};
    } else if (const auto node = parse_number<uint16_t>(tokens.take("node", "=") ? tokens.next().text : "")) {
        value = {.hint = RoutingHint::node, .node = ShortNodeNumber{*node}};
    }
    return from_first_letter(tokens.rest()).empty() ? value : HintValue();
}

} // namespace

HintValue routing_hint(std::string_view sql) {
    const char *p = sql.data();
    const char *const end = p + sql.size();
    while (p < end) {
        if (class_of(*p) == kSpace) {
            ++p;
        } else if (end - p >= 2 && p[0] == '-' && p[1] == '-') {
            p = skip_line(p + 2, end);
        } else if (end - p >= 2 && p[0] == '/' && p[1] == '*') {
            const char *const inside = p + 2;
            p = skip_block_comment(inside, end);
            if (p == nullptr) {
                return {};
            }
            const HintValue value = parse_comment({inside, static_cast<size_t>(p - 2 - inside)});
            if (value.any()) {
                return value;
            }
        } else {
            return {};
        }
    }
    return {};
}

namespace {

// A sink for scan_tokens() that finds the highest parameter number.
struct HighestParameter : IgnoreTokens {
    uint32_t number = 0;

    void parameter(const char *digits, const char *end) {
        number = std::max(number, number_or_zero<uint32_t>({digits, end}));
    }
};

} // namespace

uint32_t parameter_count(std::string_view sql, LexRules rules) {
    HighestParameter highest;
    return scan_tokens(sql, rules, highest) ? highest.number : 0;
}

namespace {

// A sink for scan_tokens() that splits the text after every semicolon.
struct StatementSplitter : IgnoreTokens {
    std::string_view left;
    std::vector<std::string_view> statements;

    void operation(const char *text, size_t) {
        if (*text == ';') {
            const auto size = static_cast<size_t>(text + 1 - left.data());
            statements.push_back(left.substr(0, size));
            left.remove_prefix(size);
        }
    }
};

} // namespace

std::vector<std::string_view> split_statements(std::string_view sql, LexRules rules) {
    StatementSplitter splitter{{}, sql, {}};
    if (!scan_tokens(sql, rules, splitter)) {
        return {};
    }
    splitter.statements.push_back(splitter.left);
    return std::move(splitter.statements);
}

size_t end_of_statements(std::string_view sql, size_t count, LexRules rules) {
    size_t end = 0;
    for (const std::string_view statement : split_statements(sql, rules)) {
        if (is_empty_statement(statement)) {
            continue; // it gets no reply
        }
        if (count-- == 0) {
            return end;
        }
        end = static_cast<size_t>(statement.end() - sql.begin());
    }
    return 0;
}

std::string statement_rest(std::string_view sql, size_t answered, LexRules rules, bool utf8) {
    const std::string_view before = sql.substr(0, end_of_statements(sql, answered, rules));
    if (before.empty()) {
        return {};
    }
    size_t characters = before.size();
    for (const char c : before) {
        characters -= static_cast<size_t>(utf8 && (static_cast<unsigned char>(c) & 0xc0) == 0x80);
    }
    return std::string(characters, ' ').append(sql.substr(before.size()));
}

bool is_empty_statement(std::string_view sql) {
    TokenReader tokens(sql);
    while (tokens.take(";")) {
    }
    return tokens.skip_space().empty();
}

std::string_view trimmed_statement(std::string_view sql) {
    return from_first_letter(sql.substr(0, sql.find_last_not_of(" \t\r\n\f\v;") + 1));
}

std::string without_comments(std::string_view sql) {
    std::string bare;
    TokenReader tokens(sql);
    for (bool more = sql.find("--") != sql.npos || sql.find("/*") != sql.npos; more;) {
        const char *const last_end = tokens.rest().data();
        const SqlToken token = tokens.next();
        bare.append(token.text.data() == last_end ? "" : " ").append(token.text);
        more = static_cast<bool>(token);
    }
    bare.append(tokens.rest());
    return bare;
}

bool starts_transaction(std::string_view text) {
    TokenReader tokens(text);
    while (tokens.take(";")) {
    }
    return tokens.take("start");
}

bool has_options(std::string_view text) {
    TokenReader tokens(text);
    while (tokens.take("begin") || tokens.take(";") || tokens.take("start") || tokens.take("transaction") ||
           tokens.take("work")) {
    }
    return static_cast<bool>(tokens.next());
}

bool take_words(std::string_view &sql, std::string_view words) {
    TokenReader tokens(sql);
    while (!words.empty()) {
        if (!tokens.next().is(take_until(words, ' '))) {
            return false;
        }
    }
    sql = tokens.rest();
    return true;
}

std::string take_string_constant(std::string_view &sql) {
    TokenReader tokens(sql);
    SqlToken token = tokens.next();
    while (token && token.kind != SqlToken::Kind::string) {
        token = tokens.next();
    }
    sql = tokens.rest();
    return token.value().value_or("");
}

std::optional<std::vector<ConsoleToken>> console_tokens(std::string_view text) {
    std::vector<ConsoleToken> found;
    for (TokenReader tokens(text); !(text = tokens.skip_space()).empty();) {
        if (text[0] == '\'' || text[0] == '"') {
            const std::optional<std::string> value = tokens.next().value();
            if (!value && !tokens.take("\"\"")) { // unlike SQL, the console has empty names
                return std::nullopt;
            }
            found.push_back({text[0] == '"' ? 'w' : text[0], value.value_or("")});
        } else {
            const bool is_sign = text[0] == '=' || text[0] == ';';
            const std::string_view word = text.substr(0, is_sign ? 1 : text.find_first_of(" \t\r\n=;'\"", 1));
            found.push_back({is_sign ? text[0] : 'w', std::string(word)});
            tokens = TokenReader(text.substr(word.size()));
        }
    }
    return found;
}

std::vector<std::string_view> every_word(std::string_view text) {
    std::vector<std::string_view> words;
    for (TokenReader tokens(text); const SqlToken token = tokens.next_tolerant();) {
        if (token.kind == SqlToken::Kind::word) {
            words.push_back(token.text);
        }
    }
    return words;
}

bool mentions(std::string_view text, std::string_view part) { return TokenReader(text).seek(part); }

bool has_now_literal(std::string_view text) { return TokenReader(text).seek("'now'"); }

bool may_have_literals(std::string_view text) {
    const auto is_dollar_quote = [](char first, char second) { return first == '$' && !is_digit(second); };
    return text.contains('\'') || !has_safe_bytes(text, {.ascii_safe_encoding = false}) ||
           std::ranges::adjacent_find(text, is_dollar_quote) != text.end();
}

bool may_define_function(std::string_view text) {
    SqlToken before;
    TokenReader tokens(text);
    for (SqlToken token; (token = tokens.next_tolerant()); before = token) {
        const auto has = [&token](std::string_view part) { return mentions(token.text, part); };
        // Triggers, GRANT and COMMENT only name a function.
        if (((has("function") || has("procedure")) && !before.is_any({"execute", "on", "all"})) || has("routine") ||
            has("extension") || has("set_config")) {
            return true;
        }
    }
    return false;
}

} // namespace pgbalancer
