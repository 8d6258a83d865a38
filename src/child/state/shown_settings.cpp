#include "child/state/shown_settings.h"

#include <algorithm>
#include <array>
#include <optional>

namespace pgbalancer {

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
