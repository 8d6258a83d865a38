// classification.h: what a statement needs, read from its text alone.
//
// Made by the classifier (src/sql) from a whole Query or Parse text, kept in the per-worker
// statement cache, read by the session and the router. Pure data: no connection, no catalog. What
// only the catalog knows (a user's volatile function, a trigger) is added by CatalogFacts.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

// The kind of a text that is one statement; `multiple` for several, `empty` for none, `unknown`
// where the parser refuses it (the server will answer with its own error).
enum class StatementKind : uint8_t {
    unknown,
    empty,
    multiple,
    read,      // proven to change nothing and to touch no session state
    write,     // everything else that is none of the below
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

// What a statement is in statistics.
enum class StatementVerb : uint8_t { other, select, insert, update, delete_, ddl };
inline constexpr size_t kStatementVerbs = 6;

// What a text does besides, as a union over its statements (also those inside CTEs, EXPLAIN ANALYZE,
// PREPARE and the like).
enum Effect : uint32_t {
    kNoEffect = 0,
    // Ties the session to its server connection (pins):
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
    // Things that can end a pin, so that a probe is worth its price afterwards:
    kMayUnpin = 1U << 10, // UNLISTEN, DROP, CLOSE, DEALLOCATE, DISCARD, RESET, pg_advisory_unlock…
    // Prepared statements:
    kDeallocatesAll = 1U << 11, // DEALLOCATE ALL, DISCARD ALL
    kNamesPrepared = 1U << 12,  // EXECUTE, DEALLOCATE name, PREPARE, CREATE TABLE AS EXECUTE, or mentions
                                // pg_prepared_statements: virtual statements must exist under their real names
    // Catalog:
    kDdl = 1U << 13, // may change the catalog for other sessions, too
    kAltersDefaults =
        1U << 14, // ALTER ROLE|DATABASE … SET, ALTER SYSTEM, pg_reload_conf(), DROP ROLE: pooled connections are stale
    // Not visible in the text what it does to the session: probe after the transaction.
    kOpaque = 1U << 15, // DO, EXECUTE, a function not known to be harmless (see `functions`)
    // Reads currval or lastval:
    kReadsSequenceState = 1U << 16,
    kChain = 1U << 17,              // COMMIT/ROLLBACK AND CHAIN
    kTransactionControl = 1U << 18, // contains BEGIN, COMMIT, ROLLBACK, SAVEPOINT … (with kind `multiple`: inside)
    kLocks = 1U << 19,              // FOR UPDATE/SHARE, LOCK
    kSetsRole = 1U << 20,           // SET or RESET of ROLE or SESSION AUTHORIZATION
    kNow = 1U << 21,                // now(), current_timestamp and relatives: the transaction's start time shows
    kNodeBound = 1U << 22,          // stable, but bound to node or server process (pg_backend_pid(), pg_stat_* …)
    kVolatile = 1U << 23, // calls a builtin volatile function without session effect (random(), txid_current() …)
    // Writes a relation with a serial or identity column: currval() could be asked afterwards. Only the catalog knows.
    kSerialInsert = 1U << 24,
    kPinSession = 1U << 25, // session state that no probe can see (setseed(), dblink_connect() …): pins for good
    // Resets a setting, and more follows that can see the outcome: RESET between other statements, set_config(…, NULL,
    // …), SET LOCAL … TO DEFAULT, a function that does so. With DO and kind `unknown`: what the text shows of it must
    // be looked for (setting_names.h).
    kResetsInside = 1U << 26,
    // Fails as long as anybody is connected to a database: DROP or RENAME of one, or a copy of it.
    kNeedsIdleDatabase = 1U << 27,
    kSetsLocally = 1U << 28, // set_config(…, true)
    // current_setting(): which setting it is decides whether a node's own shows (child/state/shown_settings.h).
    kShowsSetting = 1U << 29,
    kSignalsBackend = 1U << 30, // pg_cancel_backend(), pg_terminate_backend(): a client of pgbalancer may be meant
    // The statement runs a volatile function or a procedure. That code may write, but leaves nothing in the session.
    kRunsCode = 1U << 31,
};

// A statement with any of these moves a sequence, as far as the text and the catalog show.
inline constexpr uint32_t kMovesSequences = kSerialInsert | kPinSequence;
// A statement with any of these may move a sequence, which currval() and lastval() would tell.
inline constexpr uint32_t kMayMoveSequences = kMovesSequences | kOpaque;

enum class TransactionAccess : uint8_t { unspecified, read_only, read_write };
enum class TransactionIsolation : uint8_t {
    unspecified,
    read_uncommitted,
    read_committed,
    repeatable_read,
    serializable
};

// The hint in a comment before the first token: /*NO LOAD BALANCE*/ and /*+ pgbalancer: primary */ both say `primary`.
enum class RoutingHint : uint8_t { none, primary, standby, node };

// What a text's DDL changes, other than the relations that it names as `temporary`, `altered` or `dropped`. Shared
// objects are roles, databases and tablespaces.
enum class DdlScope : uint8_t { none, database, shared_objects, both };

struct Classification {
    StatementKind kind = StatementKind::unknown;
    uint32_t effects = kNoEffect;
    // kind begin: its options, and whether the text is nothing but that one statement (then it may be
    // deferred). kind set/reset: the setting's lower-cased name ("all" for RESET ALL, "timezone" for SET TIME
    // ZONE); empty where there is none. kind show, discard: likewise ("all", "temp" …). kind
    // deallocate/execute/prepare, and explain of execute: the statement's name ("" = ALL).
    TransactionAccess access = TransactionAccess::unspecified;
    TransactionIsolation isolation = TransactionIsolation::unspecified;
    RoutingHint hint = RoutingHint::none;
    uint16_t hint_node = 0;   // with RoutingHint::node
    bool hint_ticket = false; // the hint names a ticket: hinted_ticket()
    std::string name;
    // A setting of pgbalancer's own is set, reset or shown (setting_command.h), also in one of several statements; or
    // may be, by set_config().
    bool pooler_setting = false;
    // Names that only the catalog can judge, lower-cased unless quoted, without schema unless the text
    // gives one ("schema.name"); sorted, unique. Functions: those that are no builtin.
    // Relations: every table, view or sequence named.
    std::vector<std::string> functions;
    std::vector<std::string> relations;
    std::vector<std::string> filled;    // of these, those in which a column may be given its default
    std::vector<std::string> queries;   // the names that WITH gives; `relations` has them, too
    std::vector<std::string> operators; // those that are not builtin operator names
    std::vector<std::string> types;     // in casts and column definitions: those that are not builtin type names
    // Builtin functions called without schema: a user's function of that name, with other arguments, may be meant.
    std::vector<std::string> builtins;
    // Of kAltersDefaults and kNeedsIdleDatabase: the roles and databases they are about; empty: any.
    std::vector<std::string> concerned;
    // attribute_hash() of what is selected from something by a point: t.x calls the function x(t) if t has no such
    // column.
    std::vector<uint32_t> attributes;
    // An operator, a cast or a comparison is in it: whoever made an operator of the same name, or a cast, may be meant.
    bool computes = false;
    // Every statement of the text is a query that itself writes nothing: SELECT, VALUES, COPY TO STDOUT, EXPLAIN. What
    // it calls may, and `effects` say so.
    bool only_queries = false;
    // Of the transaction, all statements together: one of them ends it; at the end another is open.
    bool ends_transaction = false;
    bool opens_transaction = false;
    bool begins_with_rollback = false; // and there is more behind it
    // What it has done by the time it fails or is interrupted may have been committed: CALL and DO outside a block, and
    // what is refused in one, such as VACUUM or CREATE INDEX CONCURRENTLY. In a batch it is committed before Sync.
    bool commits_inside = false;
    // A query runs with the statement, and nothing keeps its text: numbers may take the place of what it asks
    // (sequence_questions.h). A view's is kept.
    bool runs_query = false;
    // Nothing but what it creates makes it kOpaque: that may be temporary, and the text does not show it.
    bool only_place_hidden = false;
    StatementVerb verb = StatementVerb::other;
    std::array<uint16_t, kStatementVerbs> verbs{}; // kind multiple: how many statements of each
    bool writes_relations = false; // INSERT/UPDATE/DELETE/MERGE/COPY FROM/TRUNCATE: triggers of `relations` fire

    // -- Changes. Names are written as in `relations`.
    std::vector<std::string> written;   // by INSERT, UPDATE, DELETE, MERGE, COPY FROM, TRUNCATE or REFRESH
    std::vector<std::string> temporary; // created, without schema; an index is so only if `altered` are
    std::vector<std::string> altered;   // by ALTER TABLE, CREATE INDEX or DROP; they may be temporary
    std::vector<std::string> dropped;   // by DROP … IF EXISTS; they may also not exist
    // Of `temporary`: tables that are dropped at commit, and use no function, type or relation of the users.
    std::vector<std::string> transient;
    bool lasting_temporary = false; // another statement than those has kPinTempObject
    DdlScope ddl_scope = DdlScope::none;
    bool temporary_code = false; // it creates a temporary view, or a temporary table that calls a user's function
    // It may read or change tables that no name leads to: EXECUTE, TRUNCATE … CASCADE, query_to_xml().
    bool uses_unnamed_tables = false;
    bool by_words = false; // see word_classifier.h: most of its names are no objects

    bool has_relation_ddl() const { return !temporary.empty() || !altered.empty() || !dropped.empty(); }
};

} // namespace pgbalancer
