// catalog_facts.h: the effects and tables of a statement that only its database's catalog reveals.
//
// A statement's text does not show whether its functions, triggers or views change the session, or which tables they
// use. One catalog query gives a CatalogSnapshot of that, and CatalogFacts looks up the names of a Classification in
// it. Matching is cautious: a name without a schema matches that name in any schema, except in tables_in_path(). An
// unlisted function or operator counts as harmful; an unlisted relation or type counts as harmless.
//
// DDL after the snapshot marks the names that it changes (ddl_change.h). A statement that can reach a redefined name
// is *unknown*, as every statement is without a snapshot: all that is not certainly builtin in it counts as harmful.
//
// All names with non-ASCII characters count as one name, because their bytes depend on the client's encoding.
//
// The facts miss DDL that bypasses pgbalancer until the next snapshot. They also miss functions that are declared
// stable but act like volatile ones, and per-session values of procedural languages other than PL/pgSQL.
//
// One object per database and worker, single-threaded, no I/O.
#pragma once

#include "shm/catalog_layout.h"
#include "sql/classification.h"
#include "sql/sequence_calls.h"

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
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
        if (unknown_) {
            return false;
        }
        // One key stands for the tables of one name in several schemas.
        for (TableKey &known : keys_) {
            if (in_any_schema(known) == in_any_schema(key)) {
                return known != key && std::exchange(known, in_any_schema(key)) != in_any_schema(key);
            }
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
    bool depends_on_path = false; // CatalogFacts::tables_in_path() may find fewer tables
    int64_t defined_us = 0; // when DDL last changed an object that the statement can reach; a standby needs that DDL
};

// The schemas in which a session looks for a relation. `schemas` is empty if they are not known.
struct SearchPath {
    std::span<const std::string> schemas;
    std::string_view user; // the schema that $user stands for; empty if that is not known
};

// The effects and tables of one use: calling a function or operator, casting to a type, reading or writing a relation.
struct CatalogUse {
    uint32_t effects = 0; // Effect bits
    uint32_t cause = 0;   // index in CatalogSnapshot::causes: what causes kOpaque or kPinSession, else kRunsCode
    TableSet read;
    TableSet changed;
    bool may_show_setting = false; // may read a custom setting
    bool is_shared = false;        // stands for the objects of one name in several schemas
};

// How the texts of some functions use sequences. The search for sequences (child/state/sequences.h) starts from this.
struct SequenceUse {
    std::vector<std::string> filled;  // sequences, and relations whose defaults may be evaluated
    std::vector<std::string> touched; // other relations that may lead to a sequence
    bool unnamed = false;             // a function may use a sequence that these names do not lead to
    SequenceReads asked = SequenceReads::nothing;
};

// The effects and tables behind each name in one database's catalog. CatalogGraph computes them, and CatalogFacts looks
// up a statement's names here.
struct CatalogSnapshot {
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
    // A trigger or a cascading foreign key counts only for the writes that fire it. So a relation that has one gets
    // four more entries in `uses`, in the order of kRowWrites. Maps the relation's index for writing to the first one.
    std::unordered_map<uint32_t, uint32_t> row_writes;
    // Maps a relation's index for writing to the columns that a cascading foreign key refers to.
    std::unordered_map<uint32_t, std::vector<uint32_t>> key_columns;
    // Calls `visit` with each index in `uses` that applies to the statement's write. If columns `may_be_renamed` by DDL
    // after the snapshot, every UPDATE counts as an update of the key.
    void for_each_row_write(const Classification &what, uint32_t writing, bool may_be_renamed,
                            const std::function<void(uint32_t)> &visit) const;
    // Functions that can be called like columns (row.name), keyed by attribute_hash().
    std::unordered_map<uint32_t, uint32_t> attributes;

    // What DDL for a name concerns: the objects of that name, the functions whose text has it, and all their users.
    struct NamedUse {
        TableKey name;    // one of keys_for_use()
        uint32_t use;     // index in `uses`
        uint32_t writing; // 1 if the use is writing a relation
    };
    std::vector<NamedUse> named_uses; // sorted by name
    struct Link {
        uint32_t used;
        uint32_t user;
    };
    std::vector<Link> links; // sorted by `used`

    // The same only among the uses that may move a sequence, sorted by `user`; and the functions among these.
    std::vector<Link> sequence_links;
    std::unordered_map<uint32_t, SequenceUse> sequence_uses;

    std::unordered_map<TableKey, std::string> table_names; // ASCII names only
    std::vector<std::string> reset_settings;               // lower case
    std::vector<std::string> causes = {""};                // names of functions
    std::vector<std::string> custom_settings; // the names with a dot that functions and stored expressions set
    int64_t read_us = 0;                      // when the catalog query was sent (monotonic)
    std::string digest;                       // the answer to catalog_digest_query() at that time
    size_t rows = 0;                          // number of rows that the catalog query returned
    bool reads_sequence_values = false;
    bool caches_sequence_values = false;  // some sequence has a CACHE above 1
    bool reaches_other_databases = false; // by a foreign table or dblink
    bool rules = false;                   // some relation has a rule other than the rule that defines a view
    bool deferrable_triggers = false;     // so a COMMIT may run a user's function
    bool restricts_set_config = false;    // PUBLIC may not call set_config()
    uint32_t defaults = 0; // index in `uses` for all defaults and checks together; a temporary table may use any
    std::optional<uint32_t> event_triggers; // index in `uses` for all event triggers; nullopt if there are none
    bool login_trigger = false;
    uint32_t login_triggers = 0; // index in `uses` for all login triggers
    // Index in `uses` for the user-defined casts, operator classes and operators with a builtin's name, on builtin
    // types.
    uint32_t unnamed = 0;

    // For advice. The uses that need the primary only because of volatile functions whose texts just read, each with
    // the indexes in `causes` of these functions' signatures.
    std::unordered_map<uint32_t, std::vector<uint64_t>> stable_candidates;
    std::vector<std::string> unreadable_functions; // sorted; see FunctionEffects::is_unreadable
    std::string unrepeatable_code;                 // a reason from unrepeatable_code_query(); empty if there is none

    // A new member must be added to for_each_member() in catalog_snapshot.cpp.
    std::string to_bytes() const;
    static CatalogSnapshot from_bytes(std::string_view bytes);
};

// `database_hash` is attribute_hash() of the database's name. `table` is a name without schema.
TableKey table_key(uint32_t database_hash, std::string_view table);
// The keys of the definition marks that concern an object, or a statement's use of a name. DDL for s.t concerns the
// uses of s.t and of t, and DDL for t concerns t in every schema.
std::array<TableKey, 2> keys_for_use(uint32_t database_hash, std::string_view name);
// The `database_hash` for table marks. It ignores the server in "database@server", because a plain server may be the
// primary under another name.
uint32_t marked_database_hash(std::string_view database);

// Any user may run these two queries, on PostgreSQL 13 to 19, with any search_path, also on a standby. Each is one
// simple Query outside a transaction, and fails with error 55P03 if a catalog is locked.

// A cheap query for one row ('functions', digest, 'login' if the database has a login trigger). The digest changes with
// the objects that a snapshot describes.
std::string_view catalog_digest_query();
// The same as two statements of one batch, which can be prepared. They need the right to call set_config().
std::array<std::string_view, 2> catalog_digest_batch();
// The part of a digest that covers functions, triggers, views, rules, policies, partitions and cascading foreign keys.
inline std::string_view code_in_digest(std::string_view digest) { return digest.substr(0, digest.find(';')); }
// The query that reads a whole snapshot. It returns the digest's row, and then one CatalogRow for each fact.
std::string_view catalog_query();
// A SELECT for the stored code that the schema changes in `ddl` may run, and that forbids an attempt
// (child/schema_change/schema_change.h). Each row has a `reason`. Needs jit = off, and pg_catalog first in search_path.
std::string unrepeatable_code_query(std::string_view ddl, bool has_several_statements);
// An SQL condition that is false only if that query finds nothing. It is much cheaper, and needs no settings.
std::string has_stored_code_condition(bool has_several_statements);
// One row of the catalog query; see catalog_queries.cpp. Columns that a row lacks are empty.
struct CatalogRow {
    std::string_view kind = {}, object = {}, detail = {}, schema = {}, name = {}, text = {};
};

// Selects functions by name. The filter is called with the bare name and with "schema.name".
using FunctionFilter = std::function<bool(std::string_view name)>;

class CatalogGraph;

// Makes a snapshot from the rows of one catalog query.
class CatalogReader {
  public:
    // `is_stateless` selects the functions that the administrator declares free of session state.
    explicit CatalogReader(std::string_view database, FunctionFilter is_stateless = {});
    ~CatalogReader();

    void add_row(const CatalogRow &row);
    // Call this once, after the last row. The caller sets `read_us`.
    CatalogSnapshot finish();

  private:
    std::unique_ptr<CatalogGraph> graph_;
};

// The volatile functions that keep a read on the primary.
struct VolatileCalls {
    std::string names; // empty if they are not known
    std::string cure;  // SQL that declares them STABLE; empty if that would be wrong, or not enough
};

class CatalogFacts {
  public:
    // `number` distinguishes the CatalogFacts objects of one worker; it becomes part of stamp().
    explicit CatalogFacts(uint32_t number, std::string_view database = {});

    // Replaces the snapshot. Call follow_ddl() afterwards, because DDL may have ended since it was read.
    void take(CatalogSnapshot snapshot);
    // Takes note of the DDL since the snapshot. `marks` must outlive this object. `unbounded_us` is the time of the
    // last DDL that may have redefined anything. Looks at all names in the catalog only after take() or much DDL.
    void follow_ddl(const DefinitionMarksShm &marks, int64_t unbounded_us);

    bool loaded() const { return !snapshot_.uses.empty(); }
    const CatalogSnapshot &snapshot() const { return snapshot_; }
    // The stamp changes whenever an answer about a statement may change, and differs between databases.
    uint64_t stamp() const { return uint64_t{number_} << 32 | generation_; }

    // Whether the snapshot shows all that the statement can reach.
    bool knows(const Classification &what) const { return loaded() && !unbounded_ && !is_redefined(what); }
    // Whether no DDL since the snapshot may have made or redefined an object of this name.
    bool knows(std::string_view name) const { return loaded() && !unbounded_ && !is_redefined(name); }
    // The same for all that calling a function, or reading and writing a relation, of this name can reach.
    bool knows_all_behind(std::string_view name) const { return knows(any_use_of(name)); }
    // Whether the statement can run only code that the snapshot shows. Dynamic SQL may also call a new function.
    bool knows_code_of(const Classification &what) const;
    // Returns when DDL last changed what writing this relation or calling this function does.
    int64_t touched_us(std::string_view name) const;

    // Returns the effect bits to add to the Classification's: kOpaque, kRunsCode, kSerialInsert, kPinSession,
    // kNodeBound, kVolatile, kNow, kLocks, kResetsInside, kDdl. An unknown statement keeps its kResetsInside,
    // kPinSession and kDdl, because no probe detects them and a changed function usually keeps these effects.
    [[nodiscard]] uint32_t effects_of(const Classification &what) const;
    // Returns what the snapshot says of calling a function or using a relation of this name, whatever DDL has followed.
    // kPinLoad among the effects means that a library with settings may be loaded.
    uint32_t effects_of_name(std::string_view name, bool written) const;
    // Whether the code of a DdlChange may leave state in the session: kOpaque if a probe follows it, and also any of
    // kPinSession, kPinLoad and kResetsInside.
    uint32_t state_effects_of(const Classification &code) const;
    // Returns the function, called directly or indirectly, that makes the statement opaque. Empty if there is none.
    std::string_view opaque_function(const Classification &what) const;
    VolatileCalls volatile_calls(const Classification &what) const;
    // Returns a volatile or opaque function that nearly every statement may reach, or "" if there is none. A cast, an
    // operator class or an operator with a builtin's name calls such a function for builtin types.
    std::string_view implicit_function() const;
    // Whether a function, view, policy or default of the statement may read a custom setting.
    bool may_show_setting(const Classification &what) const;
    // Whether an operator, a cast or a domain in the statement may advance a sequence.
    bool may_advance_sequence_implicitly(const Classification &what) const {
        return loaded() && (unnamed_effects(what) & (kOpaque | kMovesSequences)) != 0;
    }
    // Returns how the functions behind these names use sequences: called functions, triggers, and all that they call.
    SequenceUse sequence_use_behind(const std::vector<std::string> &relations,
                                    const std::vector<std::string> &functions) const;
    // Whether any default, view or function calls currval() or lastval(). kSerialInsert also covers those calls.
    bool reads_sequence_values() const { return snapshot_.reads_sequence_values; }
    // The settings that the database's functions reset. The entry "all" means that any setting may be reset.
    const std::vector<std::string> &reset_settings() const { return snapshot_.reset_settings; }
    // Whether the statement runs DDL that its own text does not show, in a function or an event trigger.
    bool runs_hidden_ddl(const Classification &what) const;
    // Whether the statement may run a function that changes a role. Such a statement may change any table.
    bool may_change_roles(const Classification &what) const;
    // Whether an unparsed text, such as a DO block, names a function that resets settings.
    bool names_resetting_function(std::string_view text) const;
    // Whether something in `newer` can leave session state that the same name cannot leave in this snapshot.
    bool has_less_state_than(const CatalogSnapshot &newer) const;
    // Whether a name that is known here reads or changes further tables in `newer`.
    bool has_fewer_tables_than(const CatalogSnapshot &newer) const;

    // -- Tables.
    // Replaces the contents of `tables` with the tables that the statement reads and changes.
    void tables_of(const Classification &what, StatementTables &tables) const;
    // The same as the snapshot has it, whatever DDL has followed.
    void tables_in_snapshot(const Classification &what, StatementTables &tables, SearchPath path = {}) const;
    // Returns `tables`, the result of tables_of(), without the tables that the statement's own names cannot mean under
    // `path`. The names in a function's text still match in any schema. The result is valid until the next call.
    const StatementTables &tables_in_path(const Classification &what, const StatementTables &tables,
                                          SearchPath path) const;
    // Whether the snapshot has a permanent relation of that name, or DDL that names it may have made one.
    bool has_relation(std::string_view name) const { return snapshot_.has_relation(name) || is_redefined(name); }
    // Whether several schemas have a relation of the same name.
    bool has_shared_names() const {
        return std::ranges::any_of(snapshot_.relations,
                                   [this](const auto &entry) { return snapshot_.uses[entry.second].is_shared; });
    }
    // Returns "" if no table has this key, or if the table's name is not ASCII.
    std::string_view table_name(TableKey key) const;
    // Returns a table from which a trigger, rule or foreign key leads to `changed`, or "". It considers the tables that
    // `was_written` selects, and takes the one that changes the most tables. Looks at every relation.
    std::string_view origin_of_change(TableKey changed, const std::function<bool(TableKey)> &was_written) const;
    // The key of a name's definition mark. A schema in the name is ignored.
    TableKey key_of(std::string_view name) const;
    // The keys of the marks that DDL for this name raises; see keys_for_use().
    std::vector<TableKey> keys_for_ddl(std::string_view name) const;
    // Keys of the two marks for the whole database (shm/table_marks.h). A change of unknown tables raises the first,
    // and every read checks it. Every change raises the second, and reads of unknown tables check it.
    TableKey unknown_change_key() const { return unknown_change_key_; }
    TableKey any_change_key() const { return any_change_key_; }

  private:
    // When DDL last changed something that one use can reach.
    struct UseTimes {
        int64_t touched_us = 0;
        int64_t redefined_us = 0;
    };
    void raise_times(uint32_t use, UseTimes times);
    UseTimes times_of(const Classification &what) const;
    UseTimes times_of(TableKey name, bool writing) const;
    UseTimes times_of(std::string_view name, bool writing) const;
    bool is_newer(int64_t time_us) const { return time_us != 0 && time_us >= snapshot_.read_us; }
    bool is_redefined(const Classification &what) const { return is_newer(times_of(what).redefined_us); }
    // A new plain table has only the mark for writes.
    bool is_redefined(std::string_view name) const {
        return is_newer(times_of(name, !snapshot_.has_relation(name)).redefined_us);
    }
    static Classification any_use_of(std::string_view name);
    bool only_reads_listed_relations(const Classification &what) const;

    const CatalogUse *find(const CatalogSnapshot::Index &index, std::string_view name, uint32_t offset = 0) const;
    const CatalogUse *find_attribute(uint32_t hash) const;
    template <class Visit> void for_each_call(const Classification &what, Visit visit) const;
    template <class Visit> void for_each_implicit_call(const Classification &what, Visit visit) const;
    template <class Visit> bool for_each_relation(const std::string &name, SearchPath path, Visit visit) const;
    std::vector<const CatalogUse *> uses_of_query(const Classification &what) const;
    uint32_t known_effects(const Classification &what) const;
    uint32_t unnamed_effects(const Classification &what) const;
    template <class Visit>
    void for_each_write(const Classification &what, const CatalogUse *writing, Visit visit) const;
    template <class Grows> bool has_write_that(const CatalogSnapshot &newer, Grows grows) const;
    void add_tables_of_calls(const Classification &what, StatementTables &tables) const;

    uint32_t number_;
    uint32_t database_hash_;
    TableKey unknown_change_key_;
    TableKey any_change_key_;
    uint32_t generation_ = 0;
    CatalogSnapshot snapshot_;
    const DefinitionMarksShm *marks_ = nullptr;
    std::vector<UseTimes> times_;     // for each of the snapshot's uses
    uint64_t marks_position_ = 0;     // for DefinitionMarksShm::raised_since()
    bool has_times_ = false;          // `times_` has the marks up to that position
    bool unbounded_ = false;          // DDL since the snapshot may have redefined anything
    mutable StatementTables in_path_; // these two keep their memory between calls of tables_in_path()
    mutable std::string qualified_;
};

} // namespace pgbalancer
