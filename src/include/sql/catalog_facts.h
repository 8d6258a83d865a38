// catalog_facts.h: the effects and tables of a statement that only its database's catalog reveals.
//
// A statement's text does not show whether its functions, triggers or views change the session, or which tables they
// use. CatalogFacts loads this with one query on a server connection, and looks up the names of a Classification.
// Matching is cautious: a name without a schema matches that name in any schema, regardless of search_path. An unlisted
// function or operator counts as harmful; an unlisted relation or type counts as harmless. Before the facts are loaded,
// everything that is not certainly builtin counts as harmful.
//
// All names with non-ASCII characters count as one name, because their bytes depend on the client's encoding.
//
// The facts miss catalog changes made after the load, so the owner must reload them periodically and after a statement
// with kDdl. They also miss functions that are declared stable but act like volatile ones, and per-session values of
// procedural languages other than PL/pgSQL.
//
// One object per database, owned by a worker, single-threaded, no I/O: the worker runs the query and feeds the rows.
#pragma once

#include "shm/catalog_layout.h"
#include "sql/classification.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

// Either a list of table keys or "unknown", which stands for every table of the database. The functions that add return
// whether the set has grown. clear() keeps the memory, so a set that is reused does not allocate.
class TableSet {
  public:
    static constexpr size_t kMaxTables = 64; // a larger set becomes unknown

    bool unknown() const { return unknown_; }
    const std::vector<TableKey> &keys() const { return keys_; }
    bool empty() const { return !unknown_ && keys_.empty(); }

    bool add_unknown() {
        const bool grows = !unknown_;
        unknown_ = true;
        keys_.clear();
        return grows;
    }
    bool add(TableKey key) {
        if (unknown_ || std::ranges::find(keys_, key) != keys_.end()) {
            return false;
        }
        if (keys_.size() == kMaxTables) {
            return add_unknown();
        }
        keys_.push_back(key);
        return true;
    }
    bool add(const TableSet &other) {
        bool grows = other.unknown_ && add_unknown();
        for (const TableKey key : other.keys_) {
            grows = add(key) || grows;
        }
        return grows;
    }
    void clear() {
        unknown_ = false;
        keys_.clear();
    }

  private:
    std::vector<TableKey> keys_;
    bool unknown_ = false;
};

// The tables of one statement, including those behind views, functions, triggers and foreign keys.
struct StatementTables {
    TableSet read;
    TableSet changed;
    // The statement writes a relation that the catalog facts do not list. `changed` omits that relation, because only
    // the session knows whether it is a temporary table.
    bool writes_unlisted = false;
};

// The effects and tables of one use: calling a function or operator, casting to a type, reading or writing a relation.
struct CatalogUse {
    uint32_t effects = 0; // Effect bits
    uint32_t cause = 0;   // index in CatalogNames::causes: what causes kOpaque or kPinSession, else kRunsCode
    TableSet read;
    TableSet changed;
};

// The effects and tables behind each name in one database's catalog. CatalogGraph computes them, and CatalogFacts looks
// up a statement's names here.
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
    bool reads_sequence_values = false;
    bool rules = false;    // some relation has a rule other than the rule that defines a view
    uint32_t defaults = 0; // index in `uses` for all defaults and checks together; a temporary table may use any
    std::optional<uint32_t> event_triggers; // index in `uses` for all event triggers; nullopt if there are none
};

// `database_hash` is attribute_hash() of the database's name. `table` is a name without schema.
TableKey table_key(uint32_t database_hash, std::string_view table);

// The next two queries belong to the function check (child/state/database.h). Any user may run them, on
// PostgreSQL 13 to 18, as the last statements of a simple Query outside a transaction.

// A cheap query for a digest that changes when a function, trigger, view, rule or policy of the database changes.
std::string_view function_digest_query();
// Reads the text of every function. It must follow function_digest_query() in the same Query.
std::string_view function_details_query();

class CatalogGraph;

// Returns the catalog query: some SET LOCAL, then SELECTs whose rows fit CatalogRow. Send it as one simple Query
// outside a transaction. It works for any user and search_path, also on a standby.
std::string_view catalog_facts_query();
// One row of the catalog query; see catalog_queries.cpp. Columns that a row lacks are empty.
struct CatalogRow {
    std::string_view kind = {}, object = {}, detail = {}, schema = {}, name = {}, text = {};
};
// Returns an SQL fragment that selects the functions (pg_proc p) which keep session state that no probe finds. It goes
// after FROM, and the caller may append AND conditions. Probes use it for calls that the facts do not cover yet.
std::string_view state_keeping_functions();

// Selects functions by name. The filter is called with the bare name and with "schema.name".
using FunctionFilter = std::function<bool(std::string_view name)>;

class CatalogFacts {
  public:
    // `number` distinguishes the CatalogFacts objects of one worker; it becomes part of stamp().
    explicit CatalogFacts(uint32_t number, std::string_view database = {});
    ~CatalogFacts();

    // To load the facts, call begin(), add_row() for each row, then finish(), or abandon() on failure. The old facts
    // apply until finish(). `is_stateless` selects functions that the administrator declares free of session state.
    void begin(FunctionFilter is_stateless = {});
    void add_row(const CatalogRow &row);
    void finish();
    void abandon();
    // Makes the facts answer as before the first load. Call it after DDL, when the facts have not been reloaded yet.
    void forget();

    bool loaded() const { return loaded_; }
    size_t rows() const { return names_.rows; } // number of rows in the last load
    bool ever_loaded() const { return generation_ != 0; }
    // The stamp changes whenever the answers of effects_of() may change, and differs between databases.
    uint64_t stamp() const { return uint64_t{number_} << 32 | generation_ << 1 | (loaded_ ? 1 : 0); }

    // Returns the effect bits to add to the Classification's: kOpaque, kRunsCode, kSerialInsert, kPinSession,
    // kNodeBound, kVolatile, kNow, kResetsInside, kDdl. kResetsInside, kPinSession and kDdl are still returned after
    // forget(), because no probe detects them and a changed function usually keeps these effects.
    [[nodiscard]] uint32_t effects_of(const Classification &what) const;
    // Returns the function, called directly or indirectly, that makes the statement opaque. Empty if there is none.
    std::string_view opaque_function(const Classification &what) const;
    // Returns a volatile or opaque function that nearly every statement may reach, or "" if there is none. A cast, an
    // operator class or an operator with a builtin's name calls such a function for builtin types.
    std::string_view implicit_function() const { return names_.causes[names_.unnamed.cause]; }
    // Whether an operator, a cast or a domain in the statement may advance a sequence.
    bool may_advance_sequence_implicitly(const Classification &what) const {
        return loaded_ && (unnamed_effects(what) & (kOpaque | kMovesSequences)) != 0;
    }
    // Whether the facts are loaded and list a function of that name.
    bool knows_function(std::string_view name) const;
    // Whether any default, view or function calls currval() or lastval(). kSerialInsert also covers those calls.
    bool reads_sequence_values() const { return names_.reads_sequence_values; }
    // The result of function_digest_query() at the time when the facts were loaded.
    const std::string &function_digest() const { return names_.function_digest; }
    // The settings that the database's functions reset. The entry "all" means that any setting may be reset.
    const std::vector<std::string> &reset_settings() const { return names_.reset_settings; }
    // Whether an unparsed text, such as a DO block, names a function that resets settings.
    bool names_resetting_function(std::string_view text) const;

    // -- Tables. These functions use the last load even after forget(), so the caller must check loaded().
    // Replaces the contents of `tables` with the tables that the statement reads and changes.
    void tables_of(const Classification &what, StatementTables &tables) const;
    // Whether a permanent relation has that name.
    bool has_relation(std::string_view name) const { return names_.has_relation(name); }
    // Returns "" if no table has this key, or if the table's name is not ASCII.
    std::string_view table_name(TableKey key) const;
    // Keys of the two marks for the whole database (shm/catalog_layout.h). A change of unknown tables raises the first,
    // and every read checks it. Every change raises the second, and reads of unknown tables check it.
    TableKey unknown_change_key() const { return unknown_change_key_; }
    TableKey any_change_key() const { return any_change_key_; }

  private:
    const CatalogUse *find(const CatalogNames::Index &index, std::string_view name, uint32_t offset = 0) const;
    const CatalogUse *find_attribute(uint32_t hash) const;
    template <class Visit> void for_each_call(const Classification &what, Visit visit) const;
    template <class Visit> void for_each_implicit_call(const Classification &what, Visit visit) const;
    uint32_t known_effects(const Classification &what) const;
    uint32_t unnamed_effects(const Classification &what) const;
    void add_tables_of_calls(const Classification &what, StatementTables &tables) const;

    uint32_t number_;
    uint32_t database_hash_;
    TableKey unknown_change_key_;
    TableKey any_change_key_;
    uint32_t generation_ = 0; // counts the loads; uses 31 bits
    bool loaded_ = false;
    CatalogNames names_;
    std::unique_ptr<CatalogGraph> loading_;
};

} // namespace pgbalancer
