// catalog_names.h: what using each name in one database's catalog does. CatalogGraph computes it, and CatalogFacts
// looks a statement's names up in it. Plain data.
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

// Of calling a function or operator, casting to a type, reading a relation or writing it.
struct CatalogUse {
    uint32_t effects = 0; // Effect bits
    uint32_t cause = 0;   // of kOpaque or kPinSession, else of kRunsCode: a place in CatalogNames::causes
    TableSet read;
    TableSet changed;
};

struct CatalogNames {
    struct NameHash {
        using is_transparent = void;
        size_t operator()(std::string_view name) const { return std::hash<std::string_view>{}(name); }
    };
    // From key_of() a name, with and without its schema, to its place in `uses`.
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
    Index relations; // the place of reading it; writing it has the next one. Without temporary relations
    // Functions that can be written like columns, by attribute_hash().
    std::unordered_map<uint32_t, uint32_t> attributes;
    // What the users' casts, operator classes and operators with a builtin's name do for builtin types.
    CatalogUse unnamed;

    std::unordered_map<TableKey, std::string> table_names; // those in ASCII
    std::vector<std::string> reset_settings;               // lower case
    std::vector<std::string> causes = {""};                // names of functions
    std::string function_digest;
    size_t rows = 0; // of the catalog query
    bool asks_sequences = false;
    bool rules = false;    // some relation has one that is not a view's own
    uint32_t defaults = 0; // the place of all defaults and checks: a temporary table may use any of them
    std::optional<uint32_t> event_triggers; // the place of all of them, if there is one
};

// `database_hash`: attribute_hash() of its name. `table`: without schema.
TableKey table_key(uint32_t database_hash, std::string_view table);

} // namespace pgbalancer
