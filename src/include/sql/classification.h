// classification.h: what a statement needs, read from its text alone.
//
// Made by the classifier (src/sql) from a whole Query or Parse text, kept in the per-worker
// statement cache, read by the session and the router. Pure data: no connection, no catalog. What
// only the catalog knows (a user's volatile function, a trigger) is added by CatalogFacts.
#pragma once

#include "common/node_number.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

// The kind of a text's statement. It is `multiple` for several statements, `empty` for none, and `unknown` if the
// parser refuses the text and its words do not show a query or row change. The server reports any syntax error itself.
enum class StatementKind : uint8_t {
    unknown,
    empty,
    multiple,
    read,      // its text shows no change and no session state; CatalogFacts must still judge `functions` etc.
    write,     // any statement that fits no other kind
    begin,     // BEGIN, START TRANSACTION
    commit,    // COMMIT, END (AND CHAIN too: see kChain)
    rollback,  // ROLLBACK, ABORT
    savepoint, // SAVEPOINT, RELEASE, ROLLBACK TO
    prepare_transaction,
    commit_prepared, // COMMIT PREPARED, ROLLBACK PREPARED
    set,             // SET name, SET TIME ZONE, SET SESSION CHARACTERISTICS, SET ROLE …
    set_local,       // SET LOCAL, SET TRANSACTION, SET CONSTRAINTS: ends with the transaction
    reset,           // RESET name|ALL, SET name TO DEFAULT
    show,
    discard,
    prepare,
    execute,
    deallocate,
    declare_cursor,
    fetch_or_close, // FETCH, MOVE, CLOSE
    listen,
    unlisten,
    notify,
    lock,
    copy_from,
    copy_to,
    explain,
    call,
    do_block,
    ddl,
};

// The category under which statistics count a statement.
enum class StatementVerb : uint8_t { other, select, insert, update, delete_, ddl };
inline constexpr size_t kStatementVerbs = 6;

// The side effects of a text: the union over its statements, including those inside CTEs, EXPLAIN ANALYZE, PREPARE and
// the like.
enum Effect : uint32_t {
    kNoEffect = 0,
    // These pin the session to its server connection:
    kPinListen = 1U << 0,       // LISTEN
    kPinTempObject = 1U << 1,   // creates anything temporary, or names pg_temp
    kPinHoldCursor = 1U << 2,   // DECLARE … WITH HOLD
    kPinAdvisoryLock = 1U << 3, // session-level pg_advisory_lock and relatives (not the _xact_ ones)
    kPinPrepare = 1U << 4,      // SQL PREPARE
    kPinLoad = 1U << 5,         // LOAD
    kPinSequence = 1U << 6,     // calls nextval or setval
    kPinSetting = 1U << 7,      // SET SESSION AUTHORIZATION, which cannot be replayed
    // Session settings:
    kSetsSetting = 1U << 8, // SET (not LOCAL), or set_config(…)
    kResets = 1U << 9,      // RESET name|ALL, SET name TO DEFAULT, DISCARD ALL: startup values must be restored
    // The statement may end a pin, so a probe afterwards is worth its cost:
    kMayUnpin = 1U << 10, // UNLISTEN, DROP, CLOSE, DEALLOCATE, DISCARD, RESET, pg_advisory_unlock…
    // Prepared statements:
    kDeallocatesAll = 1U << 11, // DEALLOCATE ALL, DISCARD ALL
    kNamesPrepared = 1U << 12,  // EXECUTE, DEALLOCATE name, PREPARE, CREATE TABLE AS EXECUTE, or mentions
                                // pg_prepared_statements: virtual statements must exist under their real names
    // Catalog:
    kDdl = 1U << 13, // may change the catalog for other sessions, too
    kAltersDefaults =
        1U << 14, // ALTER ROLE|DATABASE … SET, ALTER SYSTEM, pg_reload_conf(), DROP ROLE: pooled connections are stale
    // The text does not show what the statement does to the session, so a probe follows the transaction.
    kOpaque = 1U << 15, // DO, EXECUTE, a function not known to be harmless (see `functions`)
    // Reads currval or lastval:
    kReadsSequenceState = 1U << 16,
    kChain = 1U << 17,              // COMMIT/ROLLBACK AND CHAIN
    kTransactionControl = 1U << 18, // contains BEGIN, COMMIT, ROLLBACK, SAVEPOINT … (with kind `multiple`: inside)
    kLocks = 1U << 19,              // FOR UPDATE/SHARE, LOCK
    kSetsRole = 1U << 20,           // SET or RESET of ROLE or SESSION AUTHORIZATION
    kNow = 1U << 21,                // bound to its transaction: now() and the like, or a function that opens a cursor
    kNodeBound = 1U << 22,          // stable, but bound to node or server process (pg_backend_pid(), pg_stat_* …)
    kVolatile = 1U << 23, // calls a builtin volatile function without session effect (random(), txid_current() …)
    // Writes a relation with a serial or identity column, so currval() may follow. Only CatalogFacts can detect this.
    kSerialInsert = 1U << 24,
    kPinSession = 1U << 25, // session state that no probe can see (setseed(), dblink_connect() …); pins forever
    // Resets a setting, and later parts of the text can see the result: RESET between other statements, set_config(…,
    // NULL, …), SET LOCAL … TO DEFAULT, or a function that does so. For DO and kind `unknown`, the caller must search
    // the text for resets (setting_calls.h).
    kResetsInside = 1U << 26,
    // Fails while other sessions are connected to the database: dropping, renaming or copying a database.
    kNeedsIdleDatabase = 1U << 27,
    kSetsLocally = 1U << 28, // set_config(…, true)
    // Calls current_setting(). The setting decides whether nodes may answer differently (child/state/statement_text.h).
    kShowsSetting = 1U << 29,
    kSignalsBackend = 1U << 30, // pg_cancel_backend(), pg_terminate_backend(): may target a pgbalancer client
    // The statement runs a volatile function or a procedure. That code may write, but leaves nothing in the session.
    kRunsCode = 1U << 31,
};

// A statement with any of these moves a sequence, as far as the text and the catalog show.
inline constexpr uint32_t kMovesSequences = kSerialInsert | kPinSequence;
// A statement with any of these may move a sequence, and so change what currval() and lastval() return.
inline constexpr uint32_t kMayMoveSequences = kMovesSequences | kOpaque;

enum class SavepointAction : uint8_t { define, release, roll_back };
enum class TransactionAccess : uint8_t { unspecified, read_only, read_write };
enum class TransactionIsolation : uint8_t {
    unspecified,
    read_uncommitted,
    read_committed,
    repeatable_read,
    serializable
};

// The hint in a comment before the first token. /*NO LOAD BALANCE*/ and /*+ pgbalancer: primary */ both mean `primary`.
enum class RoutingHint : uint8_t { none, primary, standby, node };

// What a text's DDL changes, other than the relations that it names as `temporary`, `altered` or `dropped`. Shared
// objects are roles, databases and tablespaces.
enum class DdlScope : uint8_t { none, database, shared_objects, both };

// The ways to write a table. The values are those of pg_trigger.tgtype, except for kUpdatesKey. That is an UPDATE which
// may change a column that a cascading foreign key refers to; only CatalogFacts can detect it.
enum WriteKind : uint8_t { kInserts = 4, kDeletes = 8, kUpdates = 16, kWritesOtherwise = 32, kUpdatesKey = 64 };
inline constexpr std::array kRowWrites{kInserts, kDeletes, kUpdates, kUpdatesKey};

// One SET or RESET of a setting for the session. RESET ALL has the name "all", which does not cover the role.
struct SettingChange {
    std::string name; // in lower case
    bool resets = false;
};

struct Classification {
    StatementKind kind = StatementKind::unknown;
    // So many statements at the text's start may step back from a lock (child/schema_change/schema_change.h); mostly 0.
    uint8_t repeatable_statements = 0;
    bool defines_enum = false; // the text creates or alters an enum
    bool removes_role = false; // the text drops or renames a role
    uint32_t effects = kNoEffect;
    // `access` and `isolation` are the options of BEGIN or SET TRANSACTION. For kinds set and reset, `name` is the
    // lower-cased setting ("all" for RESET ALL, "timezone" for SET TIME ZONE), or empty if there is none. Likewise for
    // show and discard ("all", "temp" …). For deallocate, execute, prepare and EXPLAIN EXECUTE, `name` is the prepared
    // statement ("" for ALL). For kind multiple, see only_deallocates().
    TransactionAccess access = TransactionAccess::unspecified;
    TransactionIsolation isolation = TransactionIsolation::unspecified;
    SavepointAction savepoint_action = SavepointAction::define; // for kind savepoint; `name` is the savepoint
    RoutingHint hint = RoutingHint::none;
    ShortNodeNumber hint_node{0}; // the node's number, if `hint` is RoutingHint::node
    bool hint_ticket = false;     // the hint contains a ticket; hinted_ticket() returns it
    std::string name;
    std::vector<SettingChange> setting_changes; // by SET, RESET and DISCARD ALL, in the text's order
    // Some statement of the text sets, resets or shows one of pgbalancer's own settings (parsed_commands.h), or may do
    // so through set_config().
    bool pooler_setting = false;
    bool waits_for_lsn = false; // the text begins with WAIT FOR LSN; `pooler_setting` is set too
    // Names that only the catalog can judge; sorted and unique. They are lower-cased unless quoted, and have a schema
    // only if the text gives one ("schema.name"). `functions` omits builtins. `relations` has every table, view or
    // sequence that the text names.
    std::vector<std::string> functions;
    std::vector<std::string> relations;
    std::vector<std::string> filled;    // those `relations` in which a column may get its default value
    std::vector<std::string> queries;   // the names of WITH queries; references to them are in `relations` too
    std::vector<std::string> operators; // operators whose names are not builtin
    std::vector<std::string> types;     // types in casts and column definitions whose names are not builtin
    // Builtin functions called without a schema. Such a call may resolve to a user's overload of the same name.
    // Also the name in (value).name, which may be a user's function.
    std::vector<std::string> builtins;
    // The roles and databases that kAltersDefaults or kNeedsIdleDatabase applies to. Empty means that it may be any.
    std::vector<std::string> concerned;
    // attribute_hash() of each name after a dot, such as x in t.x. If t has no column x, t.x calls the function x(t).
    std::vector<uint32_t> attributes;
    // The text has an operator, a cast or a comparison, which may resolve to a user-defined operator or cast.
    bool computes = false;
    // Every statement of the text is a query that itself writes nothing: SELECT, VALUES, COPY TO STDOUT, EXPLAIN. The
    // functions that it calls may still write; `effects` shows that.
    bool only_queries = false;
    // Every statement of the text only changes settings for its transaction, and gives them the same values when it is
    // repeated: SET LOCAL, set_config(…, true) of constants, or SET TRANSACTION for READ ONLY and READ COMMITTED.
    bool only_sets_locally = false;
    std::vector<std::string> local_settings; // the names in SET LOCAL
    bool copies_out = false;                 // some statement is COPY TO STDOUT
    // Whether some statement of the text ends a transaction, and whether the text opens one that it leaves open.
    bool ends_transaction = false;
    bool opens_transaction = false;
    bool begins_with_rollback = false; // the first statement is ROLLBACK, and more statements follow
    // The statement may have committed work before it fails or is interrupted: CALL and DO outside a transaction block,
    // and statements not allowed in one (VACUUM, CREATE INDEX CONCURRENTLY). In a batch it commits before Sync.
    bool commits_inside = false;
    // The statement runs a query without storing its text, unlike CREATE VIEW. So known sequence values may replace its
    // calls of currval() and lastval() (sequence_calls.h).
    bool runs_query = false;
    // The statement is kOpaque only because the relation that it creates has no schema and so may be temporary.
    bool opaque_only_by_schema = false;
    StatementVerb verb = StatementVerb::other;
    std::array<uint16_t, kStatementVerbs> verbs{}; // for kind `multiple`: number of statements with each verb
    bool writes_relations = false; // INSERT/UPDATE/DELETE/MERGE/COPY FROM/TRUNCATE: triggers of `relations` fire

    // -- Changes. Names are written as in `relations`. `temporary` also has every named index that the text creates,
    // although the index is temporary only if its table (in `altered`) is.
    std::vector<std::string> written;   // by INSERT, UPDATE, DELETE, MERGE, COPY FROM, TRUNCATE or REFRESH
    std::vector<std::string> temporary; // temporary relations that the text creates, without schema
    std::vector<std::string> altered;   // changed by ALTER TABLE, CREATE INDEX or DROP; they may be temporary
    std::vector<std::string> dropped;   // named by DROP … IF EXISTS; they may be temporary or may not exist
    std::vector<std::string> created;   // tables, views and sequences that cannot have existed if the text succeeds
    std::vector<std::string> linked;    // all relations that DDL names, also in what it stores; none if it has a DROP
    // Those `temporary` tables that are dropped at commit and use no user-defined function, type or relation.
    std::vector<std::string> transient;
    // attribute_hash() of each column that an UPDATE, a MERGE or an upsert sets. The hash is inverted if the column
    // gets an equal value, as in ON CONFLICT (id) DO UPDATE SET id = excluded.id.
    std::vector<uint32_t> updated_columns;
    uint8_t write_kinds = 0;            // WriteKind bits for `written`; 0 if they are not known
    bool has_lasting_temporary = false; // some statement has kPinTempObject without creating a `transient` table
    DdlScope ddl_scope = DdlScope::none;
    bool temporary_code = false; // creates a temporary view, or a temporary table that calls a user's function
    // The text may read or change tables that its names do not lead to: EXECUTE, TRUNCATE … CASCADE, query_to_xml().
    bool uses_unnamed_tables = false;
    bool evaluates_nothing = false; // DDL that runs no expression, whatever its relations are: GRANT, a plain index
    bool rechecks_rows = false; // ALTER TABLE may run the table's checks: it changes a column's type, or `validates`
    bool validates = false;     // VALIDATE CONSTRAINT
    bool reads_catalog = false; // through a builtin function or type, so any DDL can change the result
    bool by_words = false;      // classified without the grammar (word_classifier.cpp), so most names are not objects

    bool has_relation_ddl() const { return !temporary.empty() || !altered.empty() || !dropped.empty(); }
};

// Whether the text is a DEALLOCATE of `name`, perhaps between statements of transaction control.
inline bool only_deallocates(const Classification &what) {
    return what.kind == StatementKind::deallocate || (what.kind == StatementKind::multiple && !what.name.empty());
}

} // namespace pgbalancer
