#include "failover/decisions/parameter_policy.h"

#include "common/text.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>

namespace pgbalancer {

namespace {

// The parameters that PostgreSQL marks GUC_LIST_QUOTE.
constexpr std::string_view kListsOfNames[] = {"search_path", "temp_tablespaces"};
constexpr std::string_view kListsOfPaths[] = {"shared_preload_libraries", "session_preload_libraries",
                                              "local_preload_libraries", "oauth_validator_libraries",
                                              "unix_socket_directories"};

// Reads an integer as PostgreSQL does, which also accepts octal, hexadecimal and decimal fractions.
int64_t limit_in(const std::string &text) {
    char *end = nullptr;
    const int64_t whole = strtoll(text.c_str(), &end, 0);
    return *end == '.' || *end == 'e' || *end == 'E' ? std::llround(strtod(text.c_str(), nullptr)) : whole;
}

// Removes an item in double quotes from the beginning of `rest`. Returns nullopt if the closing quote is missing.
std::optional<std::string> take_quoted_item(std::string_view &rest) {
    std::string item;
    while (rest.starts_with('"')) {
        const size_t end = rest.find('"', 1);
        if (end == std::string_view::npos) {
            return std::nullopt;
        }
        item += rest.substr(1, end - 1);
        rest.remove_prefix(end + 1);
        item += rest.starts_with('"') ? "\"" : "";
    }
    return item;
}

} // namespace

EntryDecision decide_entry(const ServerValue &stored, const ParameterOnServer &setting, bool was_just_reloaded) {
    if (setting.is_from_command_line()) {
        return {stored};
    }
    if (setting.needed > 0 && limit_in(stored.value_or(setting.without_entry())) < setting.needed) {
        return {limit_in(setting.in_files()) >= setting.needed ? setting.entry : std::to_string(setting.needed),
                EntryDecision::Reason::held};
    }
    const bool removes_only_line = !stored && setting.entry && !setting.other_entry;
    if (removes_only_line && setting.needs_restart && !setting.is_from_files() &&
        (setting.pending || was_just_reloaded)) {
        return {setting.value, EntryDecision::Reason::clearing};
    }
    return {stored};
}

// Follows SplitIdentifierString() and SplitDirectoriesString() in PostgreSQL's varlena.c.
Result<std::vector<std::string>> value_items(std::string_view name, std::string_view value) {
    const bool has_names = std::ranges::count(kListsOfNames, name) > 0;
    if (!has_names && std::ranges::count(kListsOfPaths, name) == 0) {
        return std::vector{std::string(value)};
    }
    std::vector<std::string> items;
    for (std::string_view rest = trimmed(value); !rest.empty();) {
        std::optional<std::string> item;
        if (rest.starts_with('"')) {
            item = take_quoted_item(rest);
        } else {
            const std::string_view word = trimmed(rest.substr(0, rest.find(',')));
            rest.remove_prefix(word.size());
            if (!word.empty() && !(has_names && std::ranges::any_of(word, is_space))) {
                item = has_names ? lower_case(word) : std::string(word);
            }
        }
        rest = trimmed(rest);
        if (!item || rest == "," || !(rest.empty() || rest.starts_with(','))) {
            return make_error("invalid value for parameter \"{}\": list syntax is invalid", name);
        }
        items.push_back(std::move(*item));
        rest = trimmed(rest.substr(rest.empty() ? 0 : 1));
    }
    return items;
}

bool is_same_entry(std::string_view name, const ServerValue &a, const ServerValue &b) {
    if (!a || !b || a == b) {
        return a == b;
    }
    const auto first = value_items(name, *a);
    const auto second = value_items(name, *b);
    return first && second && *first == *second;
}

Result<std::string> entry_statement(const std::string &name, const ServerValue &entry) {
    if (!entry) {
        return "ALTER SYSTEM RESET " + sql_identifier(name);
    }
    const auto items = value_items(name, *entry);
    if (!items) {
        return items.error();
    }
    // ALTER SYSTEM would write an empty list as one empty item, and no server starts with a library of that name.
    if (items->empty()) {
        return "COPY (SELECT WHERE false) TO PROGRAM " +
               sql_literal(fmt::format("printf '\\n%s\\n' \"{} = ''\" >>postgresql.auto.conf", name));
    }
    std::string literals;
    for (const std::string &item : *items) {
        literals += (literals.empty() ? "" : ", ") + sql_literal(item);
    }
    return fmt::format("ALTER SYSTEM SET {} = {}", sql_identifier(name), literals);
}

} // namespace pgbalancer
