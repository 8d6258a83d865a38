// catalog_names.h: the effects and tables behind each name in one database's catalog. CatalogGraph computes them, and
// CatalogFacts looks up a statement's names here. Plain data.
#pragma once

#include "sql/table_set.h"

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

// The effects and tables of one use: calling a function or operator, casting to a type, reading or writing a relation.
struct CatalogUse {
    uint32_t effects = 0; // Effect bits
    uint32_t cause = 0;   // index in CatalogNames::causes: what causes kOpaque or kPinSession, else kRunsCode
    TableSet read;
    TableSet changed;
};

struct CatalogNames {
    struct NameHash {
        using is_transparent = void;
        size_t operator()(std::string_view name) const { return std::hash<std::string_view>{}(name); }
    };
    // Maps key_of(name), both with and without the schema, to an index in `uses`.
    using Index = std::unordered_map<std::string, uint32_t, NameHash, std::equal_to<>>;

    // All names with other than ASCII characters have one key, because their bytes depend on the client's encoding.
    static std::string_view key_of(std::string_view name) {
        const bool ascii = std::ranges::all_of(name, [](char c) { return static_cast<unsigned char>(c) < 0x80; });
        return ascii ? name : "\x80";
    }
    bool has_relation(std::string_view name) const { return relations.contains(key_of(name)); }

    std::vector<CatalogUse> uses;
    Index functions;
    Index operators;
    Index types;
    Index relations; // index for reading; the next index is for writing. Temporary relations are not listed
    // Functions that can be called like columns (row.name), keyed by attribute_hash().
    std::unordered_map<uint32_t, uint32_t> attributes;
    // The effects, on builtin types, of user-defined casts, operator classes and operators with a builtin's name.
    CatalogUse unnamed;

    std::unordered_map<TableKey, std::string> table_names; // ASCII names only
    std::vector<std::string> reset_settings;               // lower case
    std::vector<std::string> causes = {""};                // names of functions
    std::string function_digest;
    size_t rows = 0; // number of rows that the catalog query returned
    bool asks_sequences = false;
    bool rules = false;    // some relation has a rule other than the rule that defines a view
    uint32_t defaults = 0; // index in `uses` for all defaults and checks together; a temporary table may use any
    std::optional<uint32_t> event_triggers; // index in `uses` for all event triggers; nullopt if there are none
};

// `database_hash` is attribute_hash() of the database's name. `table` is a name without schema.
TableKey table_key(uint32_t database_hash, std::string_view table);

} // namespace pgbalancer
