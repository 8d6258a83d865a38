// catalog_graph.h: derives from the catalog query's rows what each function, operator, type and relation does.
//
// Objects are the vertices. An edge says that using one object uses another: a view reads a table, writing a table runs
// a trigger's function, a function's text names a relation. Effects and tables pass along the edges until nothing
// changes. Each vertex changes a bounded number of times, so the work is linear in the size of the catalog.
//
// A CatalogGraph exists for one load of one database's facts. No I/O.
#pragma once

#include "sql/catalog_facts.h"
#include "sql/classification.h"
#include "sql/classifier.h"
#include "sql/text/dynamic_sql.h"

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// Marks a function that may change a role, and all that can run it. No statement gets this effect.
inline constexpr uint32_t kChangesRoles = kSetsRole; // reuses a bit that no catalog object has
// Marks a function with dynamic SQL. When a query calls a non-volatile one, its declaration is trusted, so that the
// query can run on a standby. Volatile code that reaches the function gets kOpaque. Only uses with kOpaque keep the
// bit.
inline constexpr uint32_t kDynamicQuery = kTransactionControl; // likewise

// The effects that pass from an object to the vertex that stands for all objects of its name.
inline constexpr uint32_t kToSharedName = ~uint32_t{0};

// A function's properties, parsed from the space-separated words that the catalog query returns for it.
struct FunctionTraits {
    explicit FunctionTraits(std::string_view words);

    bool is_volatile = false; // a volatile function, or a procedure
    bool stable = false;
    bool compiled = false;  // in C, or internal
    bool sql = false;       // in SQL or PL/pgSQL
    bool system = false;    // belongs to information_schema
    bool library = false;   // in C
    bool support = false;   // takes the type internal, so only the server can call it
    bool attribute = false; // can be called as row.name
    bool trigger = false;
    bool in_extension = false;
    std::string_view extension; // empty also for an extension with an unusual name

    // Whether the function's extension is known to leave no session state and to declare volatility correctly.
    bool has_known_extension() const;
};

// What a user's function does by itself, judged from its declaration and its text (function_traits.cpp). CatalogGraph
// adds what the function does through other objects.
struct FunctionEffects {
    // Includes kReadsSequenceState if the text has currval or lastval, and kPinSequence if it may advance a sequence.
    // kPinLoad means that it may load a library, which adds settings.
    uint32_t effects = kNoEffect;
    bool reads_unknown_tables = false;
    bool changes_unknown_tables = false;
    bool only_reads = false;      // it is declared volatile, but its text shows no reason for that
    bool is_unreadable = false;   // it is opaque only because its code is not known, and shows no session state
    bool creates_objects = false; // its text has CREATE, ALTER or IMPORT for something that the catalog facts describe
    bool is_watermark = false;    // its result changes only with the tables of the view that calls it
    Classification body;          // see classify_body()
    // The relations, types or columns whose names its dynamic SQL computes. `body` does not have them.
    std::vector<NamePattern> computed_reads;
    std::vector<NamePattern> computed_writes;
    SettingCalls settings;
    SequenceUse sequences; // `filled` has only the sequences that the text names, and `touched` is empty
};
[[nodiscard]] FunctionEffects classify_function(const FunctionTraits &traits, std::string_view name,
                                                std::string_view text);

class CatalogGraph {
  public:
    CatalogGraph(std::string_view database, FunctionFilter is_stateless)
        : database_hash_(attribute_hash(database)), marked_hash_(marked_database_hash(database)),
          is_stateless_(std::move(is_stateless)) {}

    void add_row(const CatalogRow &row);
    // Call this once, after the last row.
    CatalogSnapshot finish();

  private:
    using Vertex = uint32_t; // an index into CatalogSnapshot::uses
    struct Edge {
        Vertex user;
        Vertex used;
        uint32_t effects;           // mask of the effects that pass from `used` to `user`
        uint8_t write_kinds = 0;    // if not 0, `user` writes a relation, and only these kinds of write reach `used`
        bool passes_changes = true; // false if other edges pass the changed tables
        bool keeps_kind = false;    // between writing a parent and its child, or a shared name and its relation
    };
    struct Function {
        Vertex vertex;
        std::string schema;
        std::string name;
        std::string traits;
        std::string text;
    };
    struct Relation {
        Vertex vertex;
        std::string schema;
        std::string name;
        bool has_rows; // neither a view nor a sequence
    };

    // Returns the vertex of an object of the catalog query. A relation has two: one for reading, the next for writing.
    Vertex vertex_of(std::string_view object);
    // Returns two vertices like a relation's, which use all that a computed name may mean.
    Vertex vertex_of(const NamePattern &pattern);
    Vertex add_vertices(bool relation);
    void add_use(std::string_view user, std::string_view used, uint8_t write_kinds = 0);
    void add_name(CatalogSnapshot::Index &index, const CatalogRow &row, Vertex vertex);
    void add_key(CatalogSnapshot::Index &index, std::string_view key, Vertex vertex, bool relation);

    void add_relation(const CatalogRow &row);
    void add_function(const CatalogRow &row);
    void add_inheritance(const CatalogRow &row);
    void add_builtin_call(const CatalogRow &row);
    void add_system_relation(const CatalogRow &row);
    void add_stored_set_config(const CatalogRow &row);
    void add_stored_current_setting(const CatalogRow &row);

    void add_effects(Vertex vertex, uint32_t effects, std::string cause);
    void classify_last_function();
    void link_body(Vertex function, const FunctionEffects &verdict);
    void note_name(std::string_view name, Vertex vertex, bool writing = false);
    void note_mentions(Vertex function, const FunctionEffects &verdict);
    void mark_tables();
    // In row_writes.cpp.
    void add_key_column(const CatalogRow &row, std::string_view name);
    void note_written_columns(const Function &function, bool is_trigger, Classification &body);
    void find_hidden_key_changes();
    void add_row_write_vertices();
    void split_row_writes();
    void link_write(Vertex function, const Classification &body, const std::string &relation, uint32_t passing);

    uint32_t effects_along(const Edge &edge) const;
    void propagate();
    void finish_effects();
    // In function_advice.cpp. `own_effects` are those of each vertex before propagate().
    void find_stable_candidates(const std::vector<uint32_t> &own_effects);
    std::vector<bool> find_uses_within_writes() const;
    std::map<Vertex, std::string> find_callers() const;
    void find_unreadable_functions(const std::vector<uint32_t> &own_effects);
    void note_sequence_use(Vertex function, FunctionEffects &verdict);
    void keep_links();

    // Flags that describe a vertex for the later steps.
    enum Role : uint8_t {
        kWrites = 1,          // writing a relation
        kReads = 2,           // reading a relation
        kChild = 4,           // a partition or child table
        kStateless = 8,       // a function that is trusted to leave nothing in the session, whatever it calls
        kUnnamed = 16,        // the casts and operators of a type
        kHidesKeyChange = 32, // any UPDATE of the relation may change one of CatalogSnapshot::key_columns
    };

    uint32_t database_hash_;
    uint32_t marked_hash_;
    FunctionFilter is_stateless_;
    CatalogSnapshot snapshot_;
    CatalogSnapshot::Index objects_;
    std::vector<uint8_t> roles_; // the Role flags of each vertex
    std::vector<Edge> edges_;
    std::vector<std::pair<std::string, Vertex>> row_type_users_; // with the name of the type's table
    std::vector<Relation> relations_;
    std::map<std::string, Vertex> patterns_; // see vertex_of(NamePattern)
    std::optional<Function> function_;       // the function of the last row; later rows may continue its text
    std::vector<std::pair<Vertex, FunctionEffects>> bodies_;
    std::set<Vertex> reading_functions_; // see FunctionEffects::only_reads
    std::set<Vertex> unreadable_functions_;
    std::set<Vertex> watermarks_; // see FunctionEffects::is_watermark
    std::map<Vertex, std::string> signatures_;
    std::vector<std::pair<Vertex, Vertex>> before_update_; // writing a table, and the function of such a trigger
    std::map<Vertex, std::vector<uint32_t>>
        trigger_columns_; // the columns that a trigger function may set, if they are known
};

} // namespace pgbalancer
