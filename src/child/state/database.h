// database.h: what a worker knows about one database: its catalog facts, its functions and its sequences. The pools of
// all users share it.
#pragma once

#include "child/state/parameter_set.h"
#include "child/state/sequences.h"
#include "sql/catalog_facts.h"
#include "sql/classification.h"

#include <cstdint>
#include <functional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Names of functions and relations: without schema, in lower case.
class CodeNames {
  public:
    // `written` marks a relation that runs code only when it is written, or that a statement may write.
    void add(std::string_view name, bool written);
    // Adds the functions and relations that a statement names. For a DO block, adds every word.
    void add_statement(const Classification &what, std::string_view text);
    // Whether statements that use the names in `used` run any function or relation in this set.
    bool is_run_by(const CodeNames &used) const;
    bool empty() const { return any_use_.empty() && written_.empty() && !overflow_; }

  private:
    static constexpr size_t kMaxNames = 10000; // beyond this limit, the set matches every name

    std::set<std::string, std::less<>> any_use_;
    std::set<std::string, std::less<>> written_;
    bool overflow_ = false;
};

// The query of one function check (see FunctionWatch), and what the worker knew when it sent the query.
struct FunctionCheckQuery {
    enum class Asks : uint8_t { nothing, digest, details };
    Asks asks = Asks::nothing;
    int64_t sent_ms = 0;
    uint64_t generation = 0;       // CatalogVersionShm::functions when the check was sent
    uint64_t number = 0;           // serial number; answers on different connections may arrive out of order
    std::string known_digest = {}; // digest of the details that were known when the check was sent

    explicit operator bool() const { return asks != Asks::nothing; }
    std::string sql() const;
};

// The server's answer to a function check.
struct FunctionCheckResult {
    std::string digest;
    // The details, if they were asked for:
    bool login_trigger = false;
    bool login_trigger_keeps_state = false;
    std::vector<std::string> custom_settings;
    CodeNames keep_state;   // functions and relations that leave state which no probe can find
    CodeNames load_library; // functions and relations that load a library, which may change any setting
};
// Adds one row to `answer`. Returns false if the row does not belong to a function check.
bool read_function_row(std::string_view kind, std::string_view name, std::string_view value,
                       FunctionCheckResult &answer);

// Knows which session state the functions of one database can leave, and when to check the functions again.
//
// PostgreSQL lists custom settings nowhere, so the probe (probe.h) must ask for each by name. The names come from the
// texts of the database's functions. A *function check* asks a server for a digest of its functions, triggers, views
// and policies, and for the details (FunctionCheckResult) if the digest is new. It runs
//   - before the first server connection of the database is lent,
//   - before the next lease and with the next probe, after DDL for a function has passed through any worker,
//   - every five seconds on each node with a connection, because DDL may bypass pgbalancer. One worker's check counts
//     for the others if it finds the digest that they know.
//
// One object per database and worker. No I/O: Pools and Session send the checks. Times are monotonic milliseconds.
class FunctionWatch {
  public:
    static constexpr int64_t kIntervalMs = 5000;
    // After this long without an answer, no server connection is lent or probed before it has run the check itself.
    static constexpr int64_t kOverdueMs = 9000;

    // When the next regular check of a node is due.
    int64_t due_ms(int node) const;
    // Returns the check, if any, that a connection must run before it is lent. Details are requested only from the
    // primary, because a standby's may be older.
    FunctionCheckQuery check_before_lease(int node, bool primary, int64_t now_ms, uint64_t generation);
    // Returns a check for a connection to the primary if DDL for a function has passed since the last answer.
    FunctionCheckQuery check_after_ddl(int node, int64_t now_ms, uint64_t generation);
    // Notes that a session of this database and worker has raised the generation to this value. The setting names in
    // its DDL are known from the text, so restoring a dump does not reread all functions after each CREATE FUNCTION.
    void note_own_ddl(uint64_t generation) { names_known_ += names_known_ + 1 == generation ? 1 : 0; }
    // Returns the check, if any, that must be sent together with a probe.
    FunctionCheckQuery check_with_probe(int node, int64_t now_ms, uint64_t generation);

    // Whether a regular check has found the functions changed since the previous check of that node.
    struct Change {
        bool any = false;
        bool bypassed = false; // no DDL for a function has passed through pgbalancer meanwhile
        int64_t after_ms = 0;  // the change was made after this time
    };
    Change take_answer(int node, bool primary, const FunctionCheckQuery &question, FunctionCheckResult answer);
    // The digest at the last regular check of a node.
    const std::string &digest(int node) { return node_at(node).digest; }
    // Counts another worker's check, sent at `sent_ms`, as this worker's own, because it found the same digest.
    void confirm(int node, int64_t sent_ms, uint64_t generation);
    // Notes that the check has failed on the server. The query is repeated at the next regular check.
    void take_failure(int node, const FunctionCheckQuery &question);

    const FunctionCheckResult &details() const { return details_; }

  private:
    struct Node {
        bool checked = false;
        bool failed = false; // the last check has failed
        std::string digest;
        uint64_t generation = 0;
        int64_t checked_ms = 0;
        int64_t due_ms = 0;
    };
    Node &node_at(int node);
    FunctionCheckQuery ask(bool primary, int64_t now_ms, uint64_t generation);

    std::vector<Node> nodes_;
    FunctionCheckResult details_;
    bool lacks_details_ = true; // details_ does not match the primary's newest digest yet
    uint64_t generation_ = 0;   // the generation of the primary's newest answer
    uint64_t names_known_ = 0;  // the generation up to which setting names are known; see note_own_ddl()
    uint64_t asked_ = 0;        // the last FunctionCheckQuery::number that was assigned
    uint64_t answered_ = 0;
};

// A worker's state for one database, shared by the pools of all its users.
struct Database {
    Database(uint32_t number, std::string_view name, CatalogVersionShm &shared_version)
        : facts(number, name), version(shared_version) {}
    CatalogFacts facts;
    CatalogVersionShm &version;
    uint64_t facts_generation = 0; // version.facts when the last catalog query was sent
    int64_t cost_ms = 0;           // server time of the last catalog query; 0 = there was none
    int64_t run_without_facts = 0; // statements that have run without facts since that query
    int64_t facts_ms = 0;          // when the facts were last read
    int64_t asked_ms = 0;          // when the last catalog query was sent
    int64_t retry_ms = 0;          // no catalog query is sent before this time
    bool facts_wanted = true;
    bool facts_loading = false;
    bool used = false;                        // a connection was requested since the last catalog query was sent
    std::vector<std::string> custom_settings; // names (with a dot) that statements or functions set in this database

    // Whether the next catalog query has to wait for the budget that all workers share. The first one does not, nor one
    // that saves the server more than it costs: without facts, a probe follows most transactions.
    bool facts_wait_for_budget() const;
    void finish_facts(int64_t now_ms);         // call after the last row of the catalog query
    void abandon_facts();                      // call if the remaining rows will not come
    void suspect_facts(int64_t now_ms);        // the facts seem outdated by an unreported change: read them again
    bool add_custom_setting(std::string name); // returns false if there are too many names; no probe asks for this one
    // Adds the names that a function check has found. They may exceed the limit for the names in clients' statements.
    void add_settings_of_functions(const std::vector<std::string> &names);
    bool too_many_settings = false; // functions set more than a probe can ask for
    FunctionWatch functions;
    SequenceReaders sequence_readers;
    SequenceSources sequence_sources;
    // Whether a session with these startup settings may call currval() or lastval(): another session with the same
    // settings (the same application) has done so, or an object in the catalog calls them.
    bool reads_sequence_values(const ParameterSetRef &startup) const;
};

} // namespace pgbalancer
