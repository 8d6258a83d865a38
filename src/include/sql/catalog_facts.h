// catalog_facts.h: what only one database's catalog can say about a statement.
//
// A statement's text does not show that a function it calls, a trigger it fires or a view it reads changes
// the session, nor which tables lie behind them. The facts are names collected with one query on a server connection,
// and answer per Classification. Names are matched the cautious way: a name without schema in the statement matches
// that name in any schema, whatever the search_path says. Functions and operators must be known to be harmless;
// relations and types must be known to be harmful. Before they are loaded everything that is not certainly builtin
// counts as harmful.
//
// Names that are not all ASCII are one name to them: their bytes depend on the client's encoding.
//
// What they cannot know: what others change in the catalog after the load (read them again now and then, and after a
// kDdl of one's own), functions that are declared stable and do what volatile ones may, and values that procedural
// languages other than PL/pgSQL keep per session.
//
// One object per database, owned by a worker, single-threaded, no I/O: the worker runs the query and feeds the rows.
#pragma once

#include "sql/catalog_names.h"
#include "sql/classification.h"

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

namespace pgbalancer {

class CatalogGraph;

// The text of one simple Query outside a transaction: some SET LOCAL and the SELECTs whose rows are CatalogRows. Runs
// as any user under any search_path, on a standby too.
std::string_view catalog_facts_query();
// See catalog_facts_query.cpp. Columns that a row lacks are empty.
struct CatalogRow {
    std::string_view kind = {}, object = {}, detail = {}, schema = {}, name = {}, text = {};
};
// For whom that takes too long: what stands between FROM and a further AND in a query for the functions (pg_proc p)
// that keep state which no probe finds.
std::string_view state_keeping_functions();

// Chooses functions by name. It is asked with and without the schema.
using FunctionFilter = std::function<bool(std::string_view name)>;

class CatalogFacts {
  public:
    // `number` distinguishes the CatalogFacts objects of one worker; it goes into the stamp.
    explicit CatalogFacts(uint32_t number, std::string_view database = {});
    ~CatalogFacts();

    // A load: begin, a row at a time, finish. What was known stays in force until finish(). A failed load is
    // ended by abandon(). `is_stateless`: the administrator says that the function leaves nothing in a session.
    void begin(FunctionFilter is_stateless = {});
    void add_row(const CatalogRow &row);
    void finish();
    void abandon();
    // Back to answering as before the first load: DDL went through, and the facts have not been read again yet.
    void forget();

    bool loaded() const { return loaded_; }
    size_t rows() const { return names_.rows; } // of the last load
    bool ever_loaded() const { return generation_ != 0; }
    // Different after every change of what effects_of() may answer, and between databases.
    uint64_t stamp() const { return uint64_t{number_} << 32 | generation_ << 1 | (loaded_ ? 1 : 0); }

    // Effect bits to add to those of the Classification: kOpaque, kRunsCode, kSerialInsert, kPinSession, kNodeBound,
    // kVolatile, kNow, kResetsInside, kDdl. Of kResetsInside, kPinSession and kDdl, what was known before forget()
    // holds on: no probe finds what they leave, and a function that was changed usually goes on doing it.
    [[nodiscard]] uint32_t effects_of(const Classification &what) const;
    // The function that makes the statement opaque, called directly or not. Empty: there is none.
    std::string_view opaque_function(const Classification &what) const;
    // A volatile or opaque function that nearly all statements may reach: a cast, an operator class or an operator with
    // a builtin's name calls it for builtin types. Empty: there is none.
    std::string_view function_of_all() const { return names_.causes[names_.unnamed.cause]; }
    // Whether an operator, a cast or a domain in the statement may draw from a sequence.
    bool hides_draws(const Classification &what) const {
        return loaded_ && (unnamed_effects(what) & (kOpaque | kMovesSequences)) != 0;
    }
    // Whether effects_of() can say what a function of that name does.
    bool knows_function(std::string_view name) const;
    // Whether a default, a view or a function asks for currval() or lastval(). kSerialInsert stands for those, too.
    bool asks_sequences() const { return names_.asks_sequences; }
    // What function_digest_query() answered when the facts were read.
    const std::string &function_digest() const { return names_.function_digest; }
    // The settings that functions reset; "all" among them: any.
    const std::vector<std::string> &reset_settings() const { return names_.reset_settings; }
    // Whether a text that was not parsed, such as a block's, names a function that resets settings.
    bool names_resetting_function(std::string_view text) const;

    // -- Tables. These answer by the last load, also after forget(): the caller must check loaded().
    // Replaces the contents of `tables`.
    void tables_of(const Classification &what, StatementTables &tables) const;
    // Whether a permanent relation has that name.
    bool has_relation(std::string_view name) const { return names_.has_relation(name); }
    // Empty if the key is no table's, or the name is not in ASCII.
    std::string_view table_name(TableKey key) const;
    // The marks of the whole database. The first is raised by changes of unknown tables, and every read checks it. The
    // second is raised by every change, and reads of unknown tables check it.
    TableKey unknown_change_key() const { return unknown_change_key_; }
    TableKey any_change_key() const { return any_change_key_; }

  private:
    const CatalogUse *find(const CatalogNames::Index &index, std::string_view name, uint32_t offset = 0) const;
    uint32_t listed_effects(const CatalogNames::Index &index, const std::vector<std::string> &names,
                            uint32_t if_unlisted) const;
    uint32_t known_effects(const Classification &what) const;
    uint32_t unnamed_effects(const Classification &what) const;
    void add_tables_of_calls(const Classification &what, StatementTables &tables) const;

    uint32_t number_;
    uint32_t database_hash_;
    TableKey unknown_change_key_;
    TableKey any_change_key_;
    uint32_t generation_ = 0; // of 31 bits
    bool loaded_ = false;
    CatalogNames names_;
    std::unique_ptr<CatalogGraph> loading_;
};

} // namespace pgbalancer
