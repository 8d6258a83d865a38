#include "sql/catalog_facts.h"

#include "sql/catalog_graph.h"
#include "sql/classifier.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr uint32_t kUnknownCode = kOpaque | kVolatile;
constexpr uint32_t kForWriting = 1; // offset from a relation's read entry to its write entry

bool has_system_schema(std::string_view name) {
    return name.starts_with("pg_catalog.") || name.starts_with("information_schema.");
}

// MurmurHash3's finalizer. The key's low bits select a table mark, so they must depend on all bits of the hash.
TableKey mixed_key(uint32_t hash) {
    hash = (hash ^ hash >> 16) * 0x85ebca6bU;
    hash = (hash ^ hash >> 13) * 0xc2b2ae35U;
    return std::max(hash ^ hash >> 16, kAllDatabases + 1);
}

void add_use(const CatalogUse *use, StatementTables &tables) {
    if (use != nullptr) {
        tables.read.add(use->read);
        tables.changed.add(use->changed);
    }
}

} // namespace

TableKey table_key(uint32_t database_hash, std::string_view table) {
    return mixed_key(mixed_key(database_hash) + attribute_hash(table));
}

// The two database-wide keys use names that no table can have: the empty name and a zero byte.
CatalogFacts::CatalogFacts(uint32_t number, std::string_view database)
    : number_(number), database_hash_(attribute_hash(database)), unknown_change_key_(table_key(database_hash_, "")),
      any_change_key_(table_key(database_hash_, std::string(1, '\0'))) {}

CatalogFacts::~CatalogFacts() = default;

void CatalogFacts::begin(FunctionFilter is_stateless) {
    loading_ = std::make_unique<CatalogGraph>(database_hash_, std::move(is_stateless));
}

void CatalogFacts::add_row(const CatalogRow &row) {
    if (loading_) {
        loading_->add_row(row);
    }
}

void CatalogFacts::finish() {
    if (!loading_) {
        return;
    }
    names_ = loading_->finish();
    loading_.reset();
    loaded_ = true;
    generation_ = generation_ % 0x7fffffff + 1;
}

void CatalogFacts::abandon() { loading_.reset(); }

void CatalogFacts::forget() { loaded_ = false; }

const CatalogUse *CatalogFacts::find(const CatalogNames::Index &index, std::string_view name, uint32_t offset) const {
    const auto known = index.find(CatalogNames::key_of(name));
    return known == index.end() ? nullptr : &names_.uses[known->second + offset];
}

const CatalogUse *CatalogFacts::find_attribute(uint32_t hash) const {
    const auto known = names_.attributes.find(hash);
    return known == names_.attributes.end() ? nullptr : &names_.uses[known->second];
}

// Calls visit(use, if_unlisted) for each function that the statement calls, and for reading each of its relations.
// `use` is null if the catalog does not list the name; `if_unlisted` then gives the effects to assume.
template <class Visit> void CatalogFacts::for_each_call(const Classification &what, Visit visit) const {
    for (const std::string &name : what.functions) {
        visit(find(names_.functions, name), kUnknownCode);
    }
    for (const std::string &name : what.builtins) {
        visit(find(names_.functions, name), kNoEffect);
    }
    for (const std::string &name : what.relations) {
        visit(find(names_.relations, name), kNoEffect);
    }
}

// Like for_each_call(), for the operators, casts and row.name forms in the statement.
template <class Visit> void CatalogFacts::for_each_implicit_call(const Classification &what, Visit visit) const {
    for (const std::string &name : what.operators) {
        visit(find(names_.operators, name), kUnknownCode);
    }
    for (const std::string &name : what.types) {
        visit(find(names_.types, name), kNoEffect);
    }
    if (!names_.attributes.empty()) { // saves a lookup for each column reference
        for (const uint32_t hash : what.attributes) {
            visit(find_attribute(hash), kNoEffect);
        }
    }
}

uint32_t CatalogFacts::effects_of(const Classification &what) const {
    if (!loaded_) {
        const bool user_relation = !std::ranges::all_of(what.relations, has_system_schema);
        // A builtin's name counts too, because it may resolve to a user's overload.
        const bool unknown = user_relation || what.computes || !what.functions.empty() || !what.builtins.empty() ||
                             (what.effects & kDdl) != 0;
        return (unknown ? kUnknownCode : uint32_t{kNoEffect}) |
               (user_relation && what.writes_relations ? kSerialInsert : kNoEffect) |
               (known_effects(what) & (kResetsInside | kPinSession | kDdl));
    }
    // A statement has kPinSequence only if its own text moves the sequence, so indirect moves become kSerialInsert.
    const uint32_t effects = known_effects(what);
    return (effects & kPinSequence) != 0 ? (effects & ~kPinSequence) | kSerialInsert | kRunsCode : effects;
}

std::string_view CatalogFacts::opaque_function(const Classification &what) const {
    uint32_t cause = 0;
    const auto consider = [&cause](const CatalogUse *use, uint32_t /*if_unlisted*/ = kNoEffect) {
        cause = cause == 0 && use != nullptr && (use->effects & kOpaque) != 0 ? use->cause : cause;
    };
    for_each_call(what, consider);
    for (const std::string &name : what.relations) {
        consider(what.writes_relations ? find(names_.relations, name, kForWriting) : nullptr);
    }
    for_each_implicit_call(what, consider);
    for (const std::string &name : what.functions) {
        if (cause == 0 && !knows_function(name)) {
            return name;
        }
    }
    consider(&names_.unnamed);
    return names_.causes[cause];
}

bool CatalogFacts::knows_function(std::string_view name) const {
    return loaded_ && find(names_.functions, name) != nullptr;
}

bool CatalogFacts::names_resetting_function(std::string_view text) const {
    if (names_.reset_settings.empty()) {
        return false;
    }
    std::string word;
    for (size_t i = 0; i <= text.size(); i++) {
        const char c = i < text.size() ? text[i] : '\0';
        if (c >= 'A' && c <= 'Z') {
            word.push_back(static_cast<char>(c | 0x20));
        } else if ((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_' || (c & 0x80) != 0) {
            word.push_back(c);
        } else if (!word.empty()) {
            const CatalogUse *function = find(names_.functions, word);
            if (function != nullptr && (function->effects & kResetsInside) != 0) {
                return true;
            }
            word.clear();
        }
    }
    return false;
}

uint32_t CatalogFacts::known_effects(const Classification &what) const {
    uint32_t effects = unnamed_effects(what);
    for_each_call(what, [&effects](const CatalogUse *use, uint32_t if_unlisted) {
        effects |= use != nullptr ? use->effects : if_unlisted;
    });
    if (!what.writes_relations) {
        return effects;
    }
    // An UPDATE fills in no default, unless a rule rewrites it into another statement.
    const uint32_t written = names_.rules ? ~kNoEffect : ~kSerialInsert;
    for (const std::string &name : what.relations) {
        const CatalogUse *writing = find(names_.relations, name, kForWriting);
        effects |= writing != nullptr ? writing->effects & written : kNoEffect;
    }
    // An unlisted table (temporary, or created directly at the server) may have any default, domain or check.
    const uint32_t of_unlisted = kSerialInsert | (ever_loaded() ? names_.uses[names_.defaults].effects & kOpaque : 0);
    for (const std::string &name : what.filled) {
        const CatalogUse *writing = find(names_.relations, name, kForWriting);
        effects |= writing != nullptr ? writing->effects : has_system_schema(name) ? kNoEffect : of_unlisted;
    }
    return effects;
}

// Returns the effects of code that runs without a function call in the text: operators, casts, event triggers.
uint32_t CatalogFacts::unnamed_effects(const Classification &what) const {
    uint32_t effects = kNoEffect;
    for_each_implicit_call(what, [&effects](const CatalogUse *use, uint32_t if_unlisted) {
        effects |= use != nullptr ? use->effects : if_unlisted;
    });
    const bool may_use_unnamed = what.computes || !what.relations.empty() || !what.functions.empty();
    if (may_use_unnamed && (names_.unnamed.effects & (kOpaque | kRunsCode)) != 0) {
        effects |= names_.unnamed.effects & (kUnknownCode | kRunsCode | kPinSequence);
    }
    if (names_.event_triggers && ((what.effects & kDdl) != 0 || what.has_relation_ddl())) {
        effects |= kUnknownCode;
    }
    return effects;
}

// -- Tables.

void CatalogFacts::add_tables_of_calls(const Classification &what, StatementTables &tables) const {
    const auto add_all = [&](const CatalogNames::Index &index, const std::vector<std::string> &names, bool must_exist) {
        for (const std::string &name : names) {
            const CatalogUse *use = find(index, name);
            add_use(use, tables);
            if (use == nullptr && must_exist) {
                tables.read.add_unknown();
                tables.changed.add_unknown();
            }
        }
    };
    add_all(names_.functions, what.functions, !what.by_words);
    add_all(names_.operators, what.operators, !what.by_words);
    add_all(names_.functions, what.builtins, false);
    add_all(names_.types, what.types, false);
    for (const uint32_t hash : what.attributes) {
        add_use(find_attribute(hash), tables);
    }
    // Nearly every statement may use a cast or an operator. If their unknown tables counted, one extension's stable
    // function would keep all reads on the primary.
    for (const TableKey key : names_.unnamed.read.keys()) {
        tables.read.add(key);
    }
    for (const TableKey key : names_.unnamed.changed.keys()) {
        tables.changed.add(key);
    }
}

void CatalogFacts::tables_of(const Classification &what, StatementTables &tables) const {
    tables.read.clear();
    tables.changed.clear();
    tables.writes_unlisted = false;
    if (names_.event_triggers && what.has_relation_ddl()) { // event triggers also fire for temporary tables
        tables.changed.add(names_.uses[*names_.event_triggers].changed);
    }
    if (what.uses_unnamed_tables) {
        tables.changed.add_unknown();
    }
    if (what.uses_unnamed_tables || what.kind == StatementKind::explain) { // a plan depends on indexes and statistics
        tables.read.add_unknown();
    }
    add_tables_of_calls(what, tables);
    for (const std::string &name : what.relations) {
        const CatalogUse *reading = find(names_.relations, name);
        add_use(reading, tables);
        if (reading == nullptr && !std::ranges::binary_search(what.queries, name)) {
            tables.read.add_unknown(); // a system catalog, or a relation created directly at the server
        }
    }
    for (const std::string &name : what.written) {
        const CatalogUse *writing = find(names_.relations, name, kForWriting);
        add_use(writing, tables);
        tables.writes_unlisted |= writing == nullptr;
    }
    if (tables.writes_unlisted && ever_loaded()) {
        tables.changed.add(names_.uses[names_.defaults].changed);
    }
}

std::string_view CatalogFacts::table_name(TableKey key) const {
    const auto known = names_.table_names.find(key);
    return known != names_.table_names.end() ? std::string_view(known->second) : std::string_view();
}

} // namespace pgbalancer
