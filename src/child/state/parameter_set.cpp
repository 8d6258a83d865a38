#include "child/state/parameter_set.h"

#include "child/protocol/wire.h"
#include "common/text.h"
#include "sql/setting_calls.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <functional>
#include <strings.h>

namespace pgbalancer {

namespace {

// The settings that affect the parser, the input functions of literals, and the functions that the planner runs
// (PostgreSQL manual: Client Connection Defaults, Version and Platform Compatibility). Sorted.
constexpr std::string_view kParseSettings[] = {
    "array_nulls",
    "backslash_quote",
    "bytea_output",
    "client_encoding",
    "datestyle",
    "default_text_search_config",
    "extra_float_digits",
    "intervalstyle",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "quote_all_identifiers",
    "role", // "$user" in search_path
    "search_path",
    "session_authorization", // as for the role
    "standard_conforming_strings",
    "timezone",
    "timezone_abbreviations",
    "transform_null_equals",
    "xmlbinary",
    "xmloption",
};

// A set's hash is the sum of these, so with() can compute it from the one entry that changes.
uint64_t hash_of_entry(std::string_view name, std::string_view value) {
    uint64_t hash = 0x9e3779b97f4a7c15;
    for (const std::string_view part : {name, value}) {
        hash = (hash ^ std::hash<std::string_view>{}(part)) * 0xff51afd7ed558ccd;
        hash ^= hash >> 32;
    }
    return hash;
}

bool entry_by_name(const ParameterSet::SharedEntry &a, std::string_view name) { return a.name < name; }

bool equal(const std::vector<ParameterSet::SharedEntry> &kept, const ParameterSet::Entries &given) {
    return std::equal(kept.begin(), kept.end(), given.begin(), given.end(),
                      [](const auto &a, const auto &b) { return a.name == b.name && a.value == b.value; });
}

std::string literal_settings_in(const ParameterSet &reported) {
    std::string values;
    for (const std::string_view name : kLiteralSettings) {
        const std::string *value = reported.find(name);
        if (value == nullptr) {
            return {};
        }
        values.append(*value).push_back('\0');
    }
    return values;
}

constexpr std::string_view kSetConfig = "SELECT pg_catalog.set_config(";
constexpr size_t kLongestIdentifier = 63; // PostgreSQL cuts a longer one

} // namespace

std::vector<std::string> schemas_set_by(std::string_view statement) {
    return statement.starts_with(kSetConfig) ? schemas_in_path(setting_in_statement(statement).value)
                                             : schemas_in_set(statement);
}

ParameterSet::Entries ParameterSet::copy() const {
    Entries out;
    out.reserve(entries_.size() + 1);
    for (const SharedEntry &entry : entries_) {
        out.push_back({entry.name, entry.value});
    }
    return out;
}

const std::string *ParameterSet::find(std::string_view name) const {
    const auto at = std::lower_bound(entries_.begin(), entries_.end(), name, entry_by_name);
    return at != entries_.end() && at->name == name ? &at->value : nullptr;
}

void ParameterSetRef::forget() { set_->table_->forget(set_); }

ParameterSetTable::~ParameterSetTable() {
    if (!sets_.empty()) {
        abort(); // a reference outlived the worker's table
    }
}

void ParameterSetTable::forget(ParameterSet *set) {
    const auto range = sets_.equal_range(set->hash_);
    for (auto at = range.first; at != range.second; ++at) {
        if (at->second == set) {
            sets_.erase(at);
            break;
        }
    }
    for (const ParameterSet::SharedEntry &entry : set->entries_) {
        release(entry.name);
        release(entry.value);
    }
    delete set;
}

const std::string &ParameterSetTable::keep(std::string &&text) {
    auto &[kept, references] = *texts_.try_emplace(std::move(text), 0).first;
    references++;
    return kept;
}

void ParameterSetTable::release(const std::string &text) {
    const auto at = texts_.find(text);
    if (--at->second == 0) {
        texts_.erase(at);
    }
}

TransactionIsolation isolation_named(std::string_view text) {
    if (mentions(text, "repeatable")) {
        return TransactionIsolation::repeatable_read;
    }
    return mentions(text, "committed") && !mentions(text, "serial") ? TransactionIsolation::read_committed
                                                                    : TransactionIsolation::serializable;
}

ParameterSetRef ParameterSetTable::intern(ParameterSet::Entries entries) {
    std::stable_sort(entries.begin(), entries.end(), [](const auto &a, const auto &b) { return a.name < b.name; });
    ParameterSet::Entries unique;
    unique.reserve(entries.size());
    for (auto &entry : entries) {
        if (!unique.empty() && unique.back().name == entry.name) {
            unique.back() = std::move(entry);
        } else {
            unique.push_back(std::move(entry));
        }
    }
    uint64_t hash = 0;
    for (const ParameterSet::Entry &entry : unique) {
        hash += hash_of_entry(entry.name, entry.value);
    }
    const auto range = sets_.equal_range(hash);
    for (auto at = range.first; at != range.second; ++at) {
        if (equal(at->second->entries_, unique)) {
            return ParameterSetRef(at->second);
        }
    }
    auto *set = new ParameterSet;
    set->entries_.reserve(unique.size());
    for (ParameterSet::Entry &entry : unique) {
        const std::string &name = keep(std::move(entry.name));
        set->entries_.push_back({name, keep(std::move(entry.value))});
        if (affects_parsing(name)) {
            set->parse_context_.append(name).append(1, '\0').append(set->entries_.back().value).append(1, '\0');
        }
        if (name == "application_name") {
            set->application_key_ = std::hash<std::string_view>{}(without_host(set->entries_.back().value));
        }
        if (name == "search_path") {
            set->schemas_ = schemas_set_by(set->entries_.back().value);
        }
        if (name == "default_transaction_isolation") {
            set->default_isolation_ = isolation_named(set->entries_.back().value);
        }
    }
    set->literal_settings_ = literal_settings_in(*set);
    set->hash_ = hash;
    set->table_ = this;
    sets_.emplace(hash, set);
    return ParameterSetRef(set);
}

std::string_view without_host(std::string_view name) {
    const size_t at = name.rfind(" - ");
    const std::string_view host = at == std::string_view::npos ? "" : name.substr(at + 3);
    const bool is_address =
        host.contains(':') && host.find_first_not_of("0123456789abcdef.:[]") == std::string_view::npos;
    return is_address || host == "[local]" ? name.substr(0, at) : name;
}

ParameterSetRef ParameterSetTable::with(const ParameterSet &set, std::string_view name, std::string_view value) {
    // Each ParameterStatus changes one value, and the resulting set usually exists. Find it without copying.
    if (const std::string *before = set.find(name)) {
        const auto is_wanted = [&](const ParameterSet::SharedEntry &old, const ParameterSet::SharedEntry &entry) {
            return &old.name == &entry.name && (old.name == name ? entry.value == value : &old.value == &entry.value);
        };
        const auto found = sets_.find(set.hash_ - hash_of_entry(name, *before) + hash_of_entry(name, value));
        if (found != sets_.end() && std::ranges::equal(set.entries_, found->second->entries_, is_wanted)) {
            return ParameterSetRef(found->second);
        }
    }
    ParameterSet::Entries entries = set.copy();
    entries.push_back({std::string(name), std::string(value)});
    return intern(std::move(entries));
}

ParameterSetRef ParameterSetTable::without(const ParameterSet &set, std::string_view name) {
    ParameterSet::Entries entries = set.copy();
    std::erase_if(entries, [&](const auto &entry) { return entry.name == name; });
    return intern(std::move(entries));
}

bool affects_parsing(std::string_view name) {
    return std::binary_search(std::begin(kParseSettings), std::end(kParseSettings), name);
}

std::string quote_literal(std::string_view text) {
    // In encodings such as SJIS, a character can end with the byte of a backslash, which must not be doubled.
    const auto may_be_one_character = [](char first, char second) { return !is_ascii(first) && second == '\\'; };
    if (std::ranges::adjacent_find(text, may_be_one_character) != text.end()) {
        const std::string tag = "$q" + std::string(static_cast<size_t>(std::ranges::count(text, 'q')), 'q') + "$";
        return tag + std::string(text) + tag; // the text has too few q's to contain the tag
    }
    // E'' means the same whatever standard_conforming_strings is.
    std::string out = !text.contains('\\') ? "'" : "E'";
    for (const char c : text) {
        if (c == '\'' || c == '\\') {
            out.push_back(c);
        }
        out.push_back(c);
    }
    out.push_back('\'');
    return out;
}

std::string unconverted_literal(std::string_view bytes) {
    constexpr std::string_view kDigits = "0123456789abcdef";
    std::string out = "E'";
    for (const char c : bytes) {
        const auto byte = static_cast<unsigned char>(c);
        out += {'\\', 'x', kDigits[byte >> 4U], kDigits[byte & 0xfU]};
    }
    return out + "'";
}

std::string quote_setting_name(std::string_view name) {
    std::string out = "\"";
    for (const char c : name) {
        if (c == '.') {
            out += "\".\"";
        } else {
            if (c == '"') {
                out.push_back(c);
            }
            out.push_back(c);
        }
    }
    out.push_back('"');
    return out;
}

std::string setting_statement(std::string_view name, std::string_view value) {
    return std::string(kSetConfig) + quote_literal(name) + ", " + quote_literal(value) + ", false)";
}

std::string unconverted_setting_statement(std::string_view name, std::string_view value) {
    return std::string(kSetConfig) + quote_literal(name) + ", " + unconverted_literal(value) + ", false)";
}

std::string reset_statement(std::string_view name) {
    return std::string(kSetConfig) + quote_literal(name) + ", NULL, false)";
}

ParameterSet::Entry setting_in_statement(std::string_view statement) {
    statement.remove_prefix(std::min(kSetConfig.size(), statement.size()));
    return {take_string_constant(statement), take_string_constant(statement)};
}

std::string without_query(std::string_view statement) {
    // These settings are lists of names (GUC_LIST_QUOTE). SET would take the whole quoted value as one name.
    static constexpr const char *kNameLists[] = {"local_preload_libraries", "search_path", "session_preload_libraries",
                                                 "temp_tablespaces"};
    const bool has_value = statement.ends_with("', false)") || statement.ends_with("$, false)");
    if (!statement.starts_with(kSetConfig) || !has_value) {
        return std::string(statement);
    }
    const ParameterSet::Entry entry = setting_in_statement(statement);
    const bool is_spellable = entry.name.size() <= kLongestIdentifier && !entry.name.starts_with('.') &&
                              !entry.name.ends_with('.') && !entry.name.contains("..");
    const bool is_list = std::ranges::any_of(
        kNameLists, [&entry](const char *name) { return strcasecmp(entry.name.c_str(), name) == 0; });
    if (is_list || !is_spellable) {
        return std::string(statement);
    }
    const bool converted = statement == setting_statement(entry.name, entry.value);
    return "SET " + quote_setting_name(entry.name) + " TO " +
           (converted ? quote_literal(entry.value) : unconverted_literal(entry.value));
}

std::string settings_difference(const ParameterSet &from, const ParameterSet &to, SettingsPart part) {
    std::string sql;
    for (const std::string &statement : settings_statements(from, to, part)) {
        sql.append(sql.empty() ? "" : ";\n").append(statement); // the line end also ends a trailing comment
    }
    return sql;
}

std::vector<std::string> settings_statements(const ParameterSet &from, const ParameterSet &to, SettingsPart part) {
    std::vector<std::string> statements;
    const auto add = [&statements](std::string statement) { statements.push_back(std::move(statement)); };
    const auto in_part = [part](std::string_view name) {
        const bool reading = name == "client_encoding" || name == "standard_conforming_strings";
        return name != "role" && name != "session_authorization" && reading == (part == SettingsPart::reading);
    };
    const bool recodes = from.find("client_encoding") != to.find("client_encoding"); // equal texts have one address
    const auto set = [&](const ParameterSet::SharedEntry &entry) {
        const std::string *now = from.find(entry.name);
        if (now == nullptr || *now != entry.value || (recodes && !std::ranges::all_of(entry.value, is_ascii))) {
            add(entry.value);
        }
    };
    // statement_timeout comes first, so that the previous session's timeout cannot cancel these statements.
    // search_path comes first too, because names in other settings are looked up in it. As at login, the login role's
    // privileges must decide what may be set, so the role is reset before all other settings, and set after them.
    const auto is_first = [](std::string_view name) { return name == "statement_timeout" || name == "search_path"; };
    const bool with_role = part == SettingsPart::others && &from != &to;
    constexpr std::string_view kIdentity[] = {"session_authorization", "role"};
    for (const std::string_view name : kIdentity) {
        if (with_role && from.find(name) != nullptr) {
            add("RESET " + std::string(name));
        }
    }
    for (const bool first : {true, false}) {
        for (const auto &entry : from.entries()) {
            if (in_part(entry.name) && is_first(entry.name) == first && to.find(entry.name) == nullptr) {
                add("RESET " + quote_setting_name(entry.name));
            }
        }
        for (const auto &entry : to.entries()) {
            if (in_part(entry.name) && is_first(entry.name) == first) {
                set(entry);
            }
        }
    }
    for (const std::string_view name : kIdentity) {
        if (const std::string *statement = to.find(name); with_role && statement != nullptr) {
            add(*statement);
        }
    }
    return statements;
}

// -- Moving a set to another process.

void carry_parameters(StateArchive &archive, StateArchive::Field number, ParameterSet::Entries &entries) {
    archive.list(number, entries, [&archive](ParameterSet::Entry &entry) {
        archive.field(1, entry.name);
        archive.field(2, entry.value);
    });
}

void carry_parameters(StateArchive &archive, StateArchive::Field number, ParameterSetRef &set) {
    if (archive.is_restoring()) {
        ParameterSet::Entries entries;
        carry_parameters(archive, number, entries);
        set = set->table().intern(std::move(entries));
        return;
    }
    for (const ParameterSet::SharedEntry &entry : set->entries()) {
        archive.record(number, [&] {
            archive.interned(1, entry.name);
            archive.interned(2, entry.value);
        });
    }
}

} // namespace pgbalancer
