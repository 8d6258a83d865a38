#include "child/state/statement_text.h"

#include "common/text.h"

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
    for (size_t i = 0; i + kName.size() <= text.size(); i++) {
        const bool here = std::equal(kName.begin(), kName.end(), text.begin() + static_cast<std::ptrdiff_t>(i),
                                     [](char a, char b) { return a == lower(b); });
        if (!here) {
            continue;
        }
        size_t at = i + kName.size();
        while (at < text.size() && (is_sql_space(text[at]) || text[at] == '"')) {
            at++;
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

// Calls `found(name)` for each `SET [SESSION] a.b` in a text of several statements. Finding too much does no harm.
template <class Found> void each_set(std::string_view text, Found found) {
    size_t at = 0;
    while (at < text.size()) {
        const std::string word = identifier(text, at);
        if (word != "set") {
            at += word.empty() ? 1 : 0;
            continue;
        }
        std::string name;
        do {
            while (at < text.size() && is_sql_space(text[at])) {
                at++;
            }
            name = identifier(text, at);
        } while (name == "session");
        while (!name.empty() && at < text.size() && text[at] == '.') {
            at++;
            name += "." + identifier(text, at);
        }
        if (name.find('.') != std::string::npos) {
            found(std::move(name));
        }
    }
}

// Returns the first argument in lower case if it is a plain literal followed by a comma. Otherwise returns "".
std::string plain_literal(std::string_view argument) {
    size_t at = 0;
    while (at < argument.size() && is_sql_space(argument[at])) {
        at++;
    }
    if (at == argument.size() || argument[at] != '\'') {
        return {};
    }
    const size_t end = argument.find('\'', at + 1);
    if (end == std::string_view::npos) {
        return {};
    }
    std::string name;
    for (const char c : argument.substr(at + 1, end - at - 1)) {
        if (c == '\\') {
            return {};
        }
        name.push_back(lower(c));
    }
    for (at = end + 1; at < argument.size() && is_sql_space(argument[at]); at++) {
    }
    return at < argument.size() && argument[at] == ',' ? name : std::string();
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
    each_set_config(text, [&names](std::string_view argument) {
        std::string name = plain_literal(argument);
        if (name.find('.') != std::string::npos) {
            names.push_back(std::move(name));
        }
    });
    return names;
}

bool may_define_function(std::string_view text) {
    static constexpr std::string_view kWords[] = {"function", "procedure", "routine", "extension", "set_config"};
    const std::string lowered = lower_case(text);
    return std::ranges::any_of(kWords, [&](std::string_view word) { return lowered.find(word) != std::string::npos; });
}

std::vector<std::string> custom_settings_before(size_t end, std::string_view text) {
    std::vector<std::string> names;
    for (size_t i = 0; i < end && i + 3 < text.size(); i++) {
        const bool inside = i > 0 && (std::isalnum(static_cast<unsigned char>(text[i - 1])) != 0 || text[i - 1] == '_');
        if ((text[i] | 0x20) != 's' || (text[i + 1] | 0x20) != 'e' || (text[i + 2] | 0x20) != 't' || inside) {
            continue;
        }
        const std::string_view here = text.substr(i, kLongestSet);
        bool first = true; // keep only the first match, because the loop reaches later ones itself
        const auto keep = [&](std::string name) {
            if (std::exchange(first, false) && (name.empty() || name.find('.') != std::string::npos)) {
                names.push_back(std::move(name));
            }
        };
        if (here[3] == '_') {
            each_set_config(here, [&keep](std::string_view argument) { keep(plain_literal(argument)); });
        } else if (is_sql_space(here[3]) || here[3] == '/' || here[3] == '-') {
            each_set(here, keep);
        }
    }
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
        others |= plain_literal(argument).find('.') == std::string::npos;
    });
    return others;
}

bool sets_unknown_custom_setting(std::string_view text) {
    bool unknown = false;
    each_set_config(text,
                    [&unknown](std::string_view argument) { unknown = unknown || plain_literal(argument).empty(); });
    return unknown;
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

// Settings that are the same on all nodes, sorted. For others, each node's postgresql.conf may have a different value.
constexpr std::string_view kSameEverywhere[] = {
    "application_name",
    "block_size",
    "bytea_output",
    "client_encoding",
    "datestyle",
    "extra_float_digits",
    "integer_datetimes",
    "intervalstyle",
    "is_superuser",
    "lc_collate",
    "lc_ctype",
    "max_function_args",
    "max_identifier_length",
    "max_index_keys",
    "role",
    "search_path",
    "segment_size",
    "server_encoding",
    "server_version",
    "server_version_num",
    "session_authorization",
    "standard_conforming_strings",
    "timezone",
    "wal_block_size",
};
static_assert(std::ranges::is_sorted(kSameEverywhere));

// Settings with this prefix describe the transaction, which on a standby is read-only and at most repeatable read.
constexpr std::string_view kOfTransaction = "transaction_";

constexpr size_t kLongestName = 127; // the longest name of a setting: two identifiers and a dot

bool is_same(std::string_view name, const ParameterSet *settings) {
    return std::ranges::binary_search(kSameEverywhere, name) ||
           (settings != nullptr && !name.starts_with(kOfTransaction) && settings->find(name) != nullptr);
}

constexpr char lower_of(char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c; }

std::string_view without_space(std::string_view text) {
    return text.substr(std::min(text.find_first_not_of(" \t\r\n\f\v"), text.size()));
}

// `text` follows the word current_setting. Returns true for `('name')` or `('name', …` if is_same() holds for the name.
bool asks_for_same(std::string_view text, const ParameterSet *settings) {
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
    return (rest.starts_with(')') || rest.starts_with(',')) && is_same({name.data(), end - 1}, settings);
}

} // namespace

bool shows_the_same_everywhere(const Classification &what, std::string_view text, const ParameterSet *settings) {
    constexpr std::string_view kFunction = "current_setting";
    if (what.kind == StatementKind::show) {
        return is_same(what.name, settings);
    }
    bool found = false;
    for (;;) {
        const auto *const at = std::search(text.begin(), text.end(), kFunction.begin(), kFunction.end(),
                                           [](char c, char wanted) { return lower_of(c) == wanted; });
        if (at == text.end()) {
            return found;
        }
        text = {at + kFunction.size(), text.end()};
        if (!asks_for_same(text, settings)) {
            return false;
        }
        found = true;
    }
}

bool shows_no_transaction_state(const Classification &what) {
    return what.kind == StatementKind::show && what.name != "all" && !what.name.starts_with(kOfTransaction);
}

} // namespace pgbalancer
