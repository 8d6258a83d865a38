#include "child/state/statement_text.h"

#include "child/protocol/wire.h"
#include "common/text.h"
#include "sql/classifier.h"

#include <algorithm>
#include <array>
#include <cctype>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

bool is_sql_space(char c) { return c == ' ' || c == '\t' || c == '\n' || c == '\r' || c == '\f' || c == '\v'; }

// The length of the comment with which the text begins; 0 if there is none.
size_t comment_length(std::string_view text) {
    if (text.starts_with("--")) {
        return std::min(text.find_first_of("\r\n"), text.size());
    }
    size_t length = 0;
    for (int depth = 0; length < text.size() && (depth > 0 || (length == 0 && text.starts_with("/*")));) {
        const std::string_view two = text.substr(length, 2);
        const int step = two == "/*" ? 1 : two == "*/" ? -1 : 0;
        depth += step;
        length += step == 0 ? 1 : 2;
    }
    return length;
}

// The words of a text, in lower case and without comments. Literals are not recognized.
std::vector<std::string> words_of(std::string_view text) {
    std::vector<std::string> words;
    size_t i = 0;
    while (i < text.size()) {
        if (const size_t comment = comment_length(text.substr(i)); comment > 0) {
            i += comment;
        } else if (std::isalpha(static_cast<unsigned char>(text[i])) != 0) {
            std::string word;
            while (i < text.size() && std::isalpha(static_cast<unsigned char>(text[i])) != 0) {
                word.push_back(lower(text[i++]));
            }
            words.push_back(std::move(word));
        } else {
            i++;
        }
    }
    return words;
}

// Calls `found(argument)` for each set_config( in the text, with the text after the parenthesis.
template <class Found> void each_set_config(std::string_view text, Found found) {
    static constexpr std::string_view kName = "set_config";
    constexpr size_t kBefore = kName.find('_'); // the only character that has no case, so it can be searched quickly
    for (size_t i = text.find('_', kBefore); i != std::string_view::npos; i = text.find('_', i + 1)) {
        if (!equals_ignoring_case(text.substr(i - kBefore, kName.size()), kName)) {
            continue;
        }
        size_t at = i - kBefore + kName.size();
        while (at < text.size() && (is_sql_space(text[at]) || text[at] == '"' || comment_length(text.substr(at)) > 0)) {
            at += std::max<size_t>(comment_length(text.substr(at)), 1);
        }
        if (at < text.size() && text[at] == '(') {
            found(text.substr(at + 1));
        }
    }
}

// Reads the identifier at `at` in lower case, and moves `at` past it. Returns an empty string if there is none.
std::string identifier(std::string_view text, size_t &at) {
    std::string name;
    if (at < text.size() && text[at] == '"') {
        for (at++; at < text.size() && text[at] != '"'; at++) {
            name.push_back(lower(text[at])); // names of settings are compared without case
        }
        at += at < text.size() ? 1 : 0;
        return name;
    }
    while (at < text.size() && (std::isalnum(static_cast<unsigned char>(text[at])) != 0 || text[at] == '_' ||
                                text[at] == '$' || (text[at] & 0x80) != 0)) {
        name.push_back(lower(text[at++]));
    }
    return name;
}

void skip_space_and_comments(std::string_view text, size_t &at) {
    while (at < text.size() && (is_sql_space(text[at]) || comment_length(text.substr(at)) > 0)) {
        at += std::max<size_t>(comment_length(text.substr(at)), 1);
    }
}

// Calls `found(name)` for each `SET [SESSION] a.b` in a text of several statements. Finding too much does no harm.
template <class Found> void each_set(std::string_view text, Found found) {
    if (text.find('.') == std::string_view::npos) {
        return;
    }
    size_t at = 0;
    while (at < text.size()) {
        const std::string word = identifier(text, at);
        if (word != "set") {
            at += word.empty() ? 1 : 0;
            continue;
        }
        // What looks like a comment may be inside a literal, so the search goes on at `at`.
        constexpr size_t kLongest = 1024;
        const std::string_view rest = text.substr(at, kLongest);
        size_t end = 0;
        const auto next_name = [&] {
            skip_space_and_comments(rest, end);
            std::string part = identifier(rest, end);
            skip_space_and_comments(rest, end);
            return part;
        };
        std::string name = next_name();
        name = name == "session" && !rest.substr(end).starts_with('.') ? next_name() : name;
        while (!name.empty() && rest.substr(end).starts_with('.')) {
            end++;
            name += "." + next_name();
        }
        if (name.find('.') != std::string::npos) {
            found(std::move(name));
        }
    }
}

std::string_view without_space(std::string_view text) {
    return text.substr(std::min(text.find_first_not_of(" \t\r\n\f\v"), text.size()));
}

// Returns parameter `number` of a Bind, or nullopt if it is NULL or has not arrived.
std::optional<std::string_view> bound_value(std::string_view bound, size_t number) {
    FieldReader fields(bound);
    (void)fields.bytes(size_t{2} * fields.u16()); // a text is the same in both formats
    const size_t count = fields.u16();
    std::optional<std::string_view> value;
    for (size_t i = 0; i < std::min(number, count) && fields.ok(); i++) {
        const uint32_t length = fields.u32();
        value = length == UINT32_MAX ? std::nullopt : std::optional(fields.bytes(length));
    }
    return number <= count && fields.ok() ? value : std::nullopt;
}

// Takes a literal without escapes, or a parameter, from the start of the text. Returns its value.
std::optional<std::string_view> take_constant(std::string_view &text, std::string_view bound) {
    text = without_space(text);
    const bool is_literal = text.starts_with('\'');
    const size_t end = is_literal ? text.find_first_of("'\\", 1) : text.find_first_not_of("0123456789", 1);
    if (end == std::string_view::npos || (is_literal ? text[end] != '\'' : text[0] != '$')) {
        return std::nullopt;
    }
    const std::string_view inside = text.substr(1, end - 1);
    text.remove_prefix(is_literal ? end + 1 : end);
    return is_literal ? inside : bound_value(bound, number_or_zero<size_t>(inside));
}

// Takes these words from the start of the text, with the spaces around them.
bool take_words(std::string_view &text, std::initializer_list<std::string_view> words) {
    std::string_view rest = without_space(text);
    for (const std::string_view word : words) {
        if (!equals_ignoring_case(rest.substr(0, word.size()), word)) {
            return false;
        }
        rest = without_space(rest.substr(word.size()));
    }
    text = rest;
    return true;
}

// Whether a parameter with these bytes has this value as text, whichever string type and encoding it has.
bool is_plain_value(std::string_view value) {
    constexpr size_t kLongest = 63; // the type "name" cuts a longer one
    return !value.empty() && value.size() <= kLongest &&
           std::ranges::all_of(value, [](char c) { return c > ' ' && c <= '~' && c != '\\'; });
}

// `arguments` is the text after the parenthesis. `is_first` is true if only SELECT stands before the call.
SetConfigCall read_set_config(std::string_view arguments, std::string_view bound = {}, bool is_first = false) {
    const std::optional<std::string_view> name = take_constant(arguments, bound);
    (void)(take_words(arguments, {"::text"}) || take_words(arguments, {"::varchar"}));
    constexpr size_t kLongest = 256;
    if (!name || name->size() > kLongest || name->find('\0') != std::string_view::npos || !is_utf8(*name) ||
        !take_words(arguments, {","})) {
        return {};
    }
    const std::optional<std::string_view> value = take_constant(arguments, bound);
    SetConfigCall call{.name = lower_case(*name), .has_value = value.has_value()};
    if (is_first && value && is_plain_value(*value) && is_plain_value(*name) &&
        name->find('.') != std::string_view::npos && take_words(arguments, {",", "false", ")"}) &&
        arguments.find_first_not_of("; \t\r\n") == std::string_view::npos) {
        call.statement = setting_statement(call.name, *value);
    }
    return call;
}

} // namespace

bool is_transaction_command(StatementKind kind) {
    return kind == StatementKind::begin || kind == StatementKind::commit || kind == StatementKind::rollback;
}

bool starts_transaction(std::string_view text) {
    const auto words = words_of(text);
    return !words.empty() && words[0] == "start";
}

bool has_options(std::string_view text) {
    const auto words = words_of(text);
    const bool noise = words.size() > 1 && (words[1] == "transaction" || words[1] == "work");
    return words.size() > (noise ? 2U : 1U);
}

std::vector<std::string> custom_settings_in(const Classification &what, std::string_view text) {
    std::vector<std::string> names;
    if (what.name.find('.') != std::string::npos) {
        names.push_back(what.name);
    } else if (what.kind == StatementKind::multiple || what.kind == StatementKind::do_block ||
               what.kind == StatementKind::unknown) {
        each_set(text, [&names](std::string name) { names.push_back(std::move(name)); });
    }
    for (const SettingChange &change : what.setting_changes) {
        if (change.name.find('.') != std::string::npos && std::ranges::find(names, change.name) == names.end()) {
            names.push_back(change.name);
        }
    }
    return names;
}

std::vector<std::string> custom_settings_in_arguments(std::string_view text, std::string_view bound) {
    std::vector<std::string> names;
    // Arguments are mostly data, and the number of names is limited. So a value must begin like a complete SET.
    const auto read = [&names](std::string_view value) {
        if (!take_words(value, {"set "})) {
            return;
        }
        (void)take_words(value, {"session "});
        size_t end = 0;
        std::string name = identifier(value, end);
        while (value.substr(end).starts_with('.')) {
            name += "." + identifier(value, ++end);
        }
        value.remove_prefix(end);
        if (name.find('.') != std::string::npos && (take_words(value, {"="}) || take_words(value, {"to "}))) {
            names.push_back(std::move(name));
        }
    };
    for (size_t at = text.find_first_of("'$"); at != std::string_view::npos; at = text.find_first_of("'$", at + 1)) {
        read(text.substr(at + 1));
    }
    constexpr size_t kMaxParameters = 16;
    for (size_t number = 1; number <= kMaxParameters; number++) {
        read(bound_value(bound, number).value_or(""));
    }
    return names;
}

std::vector<SetConfigCall> set_config_calls(std::string_view text, std::string_view bound) {
    std::vector<SetConfigCall> calls;
    each_set_config(text, [&](std::string_view arguments) {
        std::string_view before = text.substr(0, text.size() - arguments.size());
        const bool is_first = (take_words(before, {"select", "set_config", "("}) ||
                               take_words(before, {"select", "pg_catalog.set_config", "("})) &&
                              before.empty();
        calls.push_back(read_set_config(arguments, bound, is_first));
    });
    return calls;
}

bool may_define_function(std::string_view text) {
    static constexpr std::string_view kWords[] = {"function", "procedure", "routine", "extension", "set_config"};
    std::string lowered = lower_case(text);
    // Triggers, GRANT and COMMENT only name a function.
    for (const std::string_view use :
         {"execute function", "execute procedure", " on function", " on procedure", " on all functions"}) {
        for (size_t at = lowered.find(use); at != std::string::npos; at = lowered.find(use, at)) {
            lowered.replace(at, use.size(), use.size(), ' ');
        }
    }
    return std::ranges::any_of(kWords, [&](std::string_view word) { return lowered.find(word) != std::string::npos; });
}

void StreamedSettings::follow(std::string_view rest) {
    const char c = rest[0];
    if (place_ == Place::start && !is_sql_space(c)) {
        size_t at = 0;
        const std::string word = identifier(rest, at);
        place_ = word == "insert" || word == "update" || word == "select" || word == "with" ? Place::statement
                                                                                            : Place::anywhere;
    } else if (place_ == Place::literal && c == '\'') {
        place_ = last_ == '\\' ? Place::anywhere : Place::statement;
    } else if (place_ == Place::statement && c == '\'') {
        place_ = Place::literal;
    } else if (place_ == Place::statement) {
        const bool may_quote = c == '$' && (rest.size() < 2 || rest[1] < '0' || rest[1] > '9');
        const bool is_plain = c != ';' && !may_quote && !rest.starts_with("--") && !rest.starts_with("/*");
        place_ = c == '"' ? Place::name : is_plain ? Place::statement : Place::anywhere;
    } else if (place_ == Place::name && c == '"') {
        place_ = Place::statement;
    }
}

std::vector<std::string> StreamedSettings::take(std::string_view part, bool is_last) {
    constexpr size_t kLongestSet = 256; // the bytes that are examined for one SET or set_config
    unread_.append(part);
    const size_t end = unread_.size() - std::min(unread_.size(), is_last ? 0 : kLongestSet);
    std::vector<std::string> names;
    for (size_t i = 0; i < end; last_ = unread_[i++]) {
        const std::string_view here = std::string_view(unread_).substr(i, kLongestSet);
        follow(here);
        if ((here[0] | 0x20) != 's' || place_ == Place::literal || here.size() < 4 || (here[1] | 0x20) != 'e' ||
            (here[2] | 0x20) != 't' || std::isalnum(static_cast<unsigned char>(last_)) != 0 || last_ == '_') {
            continue;
        }
        bool first = true; // keep only the first match, because the loop reaches later ones itself
        const auto keep = [&](std::string name) {
            if (std::exchange(first, false) && (name.empty() || name.find('.') != std::string::npos)) {
                names.push_back(std::move(name));
            }
        };
        if (here[3] == '_') {
            each_set_config(here, [&keep](std::string_view arguments) { keep(read_set_config(arguments).name); });
        } else if (place_ == Place::anywhere && (is_sql_space(here[3]) || here[3] == '/' || here[3] == '-')) {
            each_set(here, keep);
        }
    }
    unread_.erase(0, end);
    return names;
}

bool is_replayable_set(const Classification &what, std::string_view text) {
    if (what.name == "datestyle") { // a part of DateStyle that the value leaves out keeps its previous value
        const std::vector<std::string> words = words_of(text);
        const auto has_any = [&words](std::initializer_list<std::string_view> choices) {
            return std::ranges::find_first_of(words, choices) != words.end();
        };
        if (!has_any({"iso", "sql", "postgres", "german"}) || !has_any({"ymd", "dmy", "mdy"})) {
            return false;
        }
    }
    return std::ranges::all_of(text, [](char c) { return c != '\\' && (static_cast<unsigned char>(c) & 0x80) == 0; });
}

std::string without_comments(std::string_view text) {
    std::string bare;
    while (!text.empty() && text[0] != '$') {
        size_t length = comment_length(text);
        if (length > 0) {
            bare.push_back(' ');
        } else {
            const bool quoted = text[0] == '\'' || text[0] == '"';
            length = quoted ? std::min(text.find(text[0], 1), text.size() - 1) + 1 : 1;
            bare.append(text.substr(0, length));
        }
        text.remove_prefix(length);
    }
    return bare.append(text);
}

bool calls_set_config_for_others(std::string_view text) {
    bool others = false;
    each_set_config(text, [&others](std::string_view argument) {
        others |= read_set_config(argument).name.find('.') == std::string::npos;
    });
    return others;
}

bool is_simple_set(const Classification &what, uint32_t effects, std::string_view text, bool has_role) {
    constexpr size_t kLongest = 1024; // a longer statement is not stored
    // A probe is needed to set a role, or to change another setting while a role is set. See probe_query().
    const bool plain = what.kind == StatementKind::set     ? !has_role && (effects & kSetsRole) == 0
                       : what.kind == StatementKind::reset ? !has_role || what.name == "role"
                                                           : false;
    return plain && !what.name.empty() && text.size() <= kLongest && (effects & kPinSetting) == 0 &&
           is_replayable_set(what, text);
}

namespace {

// Settings with this prefix describe the transaction, which on a standby is read-only and at most repeatable read.
constexpr std::string_view kOfTransaction = "transaction_";

constexpr size_t kLongestName = 127; // the longest name of a setting: two identifiers and a dot

bool is_same(std::string_view name, const ParameterSet *settings, bool any_custom) {
    return is_same_on_all_nodes(name) || (any_custom && name.find('.') != std::string_view::npos) ||
           (settings != nullptr && !name.starts_with(kOfTransaction) && settings->find(name) != nullptr);
}

constexpr char lower_of(char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c; }

// `text` follows the word current_setting. Returns true for `('name')` or `('name', …` if is_same() holds for the name.
bool asks_for_same(std::string_view text, const ParameterSet *settings, bool any_custom) {
    text = without_space(text);
    if (!text.starts_with('(')) {
        return false;
    }
    text = without_space(text.substr(1));
    const size_t end = text.starts_with('\'') ? text.find('\'', 1) : std::string_view::npos;
    if (end == std::string_view::npos || end - 1 > kLongestName) {
        return false;
    }
    std::array<char, kLongestName> name{};
    std::ranges::transform(text.substr(1, end - 1), name.begin(), lower_of);
    const std::string_view rest = without_space(text.substr(end + 1));
    return (rest.starts_with(')') || rest.starts_with(',')) && is_same({name.data(), end - 1}, settings, any_custom);
}

} // namespace

bool shows_the_same_everywhere(const Classification &what, std::string_view text, const ParameterSet *settings,
                               bool any_custom) {
    constexpr std::string_view kFunction = "current_setting";
    if (what.kind == StatementKind::show) {
        return is_same(what.name, settings, any_custom);
    }
    bool found = false;
    for (;;) {
        const auto *const at = std::search(text.begin(), text.end(), kFunction.begin(), kFunction.end(),
                                           [](char c, char wanted) { return lower_of(c) == wanted; });
        if (at == text.end()) {
            return found;
        }
        text = {at + kFunction.size(), text.end()};
        if (!asks_for_same(text, settings, any_custom)) {
            return false;
        }
        found = true;
    }
}

bool shows_no_transaction_state(const Classification &what) {
    return what.kind == StatementKind::show && what.name != "all" && !what.name.starts_with(kOfTransaction);
}

} // namespace pgbalancer
