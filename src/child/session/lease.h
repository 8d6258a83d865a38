// lease.h: what a session remembers about its leased server connection. All of it is discarded when the lease ends.
//
// Its main parts are Traces (traces.cpp), TableChanges (table_changes.cpp, catalog_changes.cpp) and OwnQuery
// (own_query.cpp).
#pragma once

#include "child/protocol/pipeline.h"
#include "child/server/own_queries.h"
#include "child/session/server_loss.h"
#include "child/state/database.h"
#include "child/state/prepared_statement.h"
#include "child/state/probe.h"
#include "child/state/statement_text.h"
#include "common/result.h"
#include "shm/catalog_layout.h"
#include "sql/catalog_facts.h"
#include "sql/classification.h"
#include "sql/statement_cache.h"

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class ServerConnection;
class Session;

// Records which statements were sent on a leased server connection, and which state they may leave there.
//
// The classifier (src/sql) decides from the text and the catalog what a statement may do; Traces collects
// the results. At a *boundary*, the server reports that no transaction is open, and no reply is outstanding. Pure.
// decide_boundary() decides what follows at a boundary, and decide_loss() what follows if the connection is lost.
class Traces {
  public:
    // -- Since the last boundary.
    uint32_t effects() const { return effects_; }
    SentKinds sent() const { return sent_; }
    bool may(uint32_t effects) const { return (effects_ & effects) != 0; }
    bool has_sent(SentKinds kinds) const { return (sent_ & kinds) != 0; }
    bool failed() const { return failed_; } // the current statement or batch has failed
    // Whether a statement may have taken an advisory lock that ends with the transaction.
    bool may_have_transaction_lock() const { return transaction_lock_ || unknown_; }
    // The number of statements in the last Query.
    uint32_t query_size() const { return query_size_; }

    // Whether the requests that the server has just answered ran this statement, and no other one.
    bool ran_only(const Classification &what) const { return running_ == &what && !runs_several_; }

    // -- Since the connection was leased.
    bool ever_had(uint32_t effects) const { return ((earlier_effects_ | effects_) & effects) != 0; }
    uint32_t earlier_effects() const { return earlier_effects_; } // of the statements before the last boundary

    // -- Called before a statement is sent.
    void follow(SentKinds next) { sent_ = followed_by(sent_, effects_, next); }
    void note_running(const Classification &what) {
        runs_several_ |= running_ != nullptr && running_ != &what;
        running_ = &what;
    }
    // Call after follow(). `effects` come from the text and the catalog. If `catalog_known` is false, the functions
    // that the statement calls may do anything.
    void note(const Classification &what, uint32_t effects, bool catalog_known);
    void note_unread(SentKinds kinds);
    void add(uint32_t effects) {
        effects_ |= effects;
        lasting_temporary_ |= (effects & kPinTempObject) != 0;
    }
    void note_query(uint16_t statements) { query_size_ = statements; }
    // A portal outlives its batch as long as the transaction does: COMMIT may be bound in one and run in another.
    void note_bound(std::string_view portal, StatementKind kind) {
        if (end_portal_ != 0 || (sent_kind(kind) & kSentEnds) != 0) {
            note_end_bound(portal, kind);
        }
    }
    void note_executed(std::string_view portal) {
        runs_several_ |= !portal.empty(); // an earlier batch may have bound it
        if (end_portal_ != 0) {
            note_end_executed(portal);
        }
    }

    // -- The server's replies.
    // Returns true if the command tag shows that a statement which could not be classified may have been DDL.
    bool complete(std::string_view tag);
    void note_error() { failed_ = true; }
    void end_batch() { failed_ = false; }
    // Called when all replies have arrived. `idle` means that no transaction is open.
    void note_ready(bool idle) { sent_ &= idle ? kSentTraces : ~(kSentEnds | kSentSeveral); }
    void forget_running() {
        running_ = nullptr;
        runs_several_ = false;
    }
    void forget_ends() { sent_ &= ~(kSentEnds | kSentHiddenEnd | kSentSeveral); }
    // What was noted between two boundaries. After pass_boundary(), these effects remain only in earlier_effects().
    struct Passed {
        uint32_t effects; // without kPinTempObject if all temporary tables were dropped at commit
        bool failed;      // the last statement or batch has failed
        bool loaded;      // LOAD succeeded
        bool used_temporary;
    };
    Passed pass_boundary();
    // Returns and clears the effects after a read on a standby. They are not added to earlier_effects().
    uint32_t forget_effects() { return std::exchange(effects_, 0); }
    void carry(StateArchive &archive); // only at a boundary

  private:
    [[gnu::cold]] void note_end_bound(std::string_view portal, StatementKind kind);
    [[gnu::cold]] void note_end_executed(std::string_view portal);

    SentKinds sent_ = 0;
    const Classification *running_ = nullptr; // only compared
    uint32_t effects_ = 0;
    uint32_t earlier_effects_ = 0;
    uint32_t end_portal_ = 0; // key of the portal with a bound, not yet executed end of a transaction; 0 if none
    uint16_t query_size_ = 1;
    StatementKind end_bound_ = StatementKind::unknown;
    bool unknown_ = false; // a statement was sent that could not be classified
    bool failed_ = false;
    bool loaded_ = false;
    bool lasting_temporary_ = false;
    bool transaction_lock_ = false;
    bool runs_several_ = false;
};

// -- Recording a statement in the Traces, and acting on them at a boundary (traces.cpp).
const CatalogFacts &current_facts(Session &session);
uint32_t effects_of(Session &session, const StatementRef &statement);
// `bound`: see set_config_calls().
void note_effects(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text,
                  std::string_view bound = {});
void note_unknown_statement(Session &session, SentKinds kinds);
[[gnu::cold]] void note_new_code(Session &session);
bool settle_traces(Session &session);
void publish_altered_defaults(Session &session);

// The tables that the transaction on a server connection may have changed; see TableMarksShm.
struct ChangedTables {
    TableSet tables;
    bool all_databases = false;
    // DDL may end before a statement runs, for example while the statement waits for that DDL's lock. The tables of
    // these statements are then looked up again.
    static constexpr size_t kMaxStatements = 32;
    std::vector<StatementRef> statements;
    bool lacks_statements = false; // `statements` does not have all that were sent
    uint64_t facts_version = 0;    // Database::seen_version() at that lookup

    void clear() {
        tables.clear();
        statements.clear();
        all_databases = lacks_statements = false;
    }
};

// Distinguishes a session's temporary tables from permanent ones by their names. Temporary tables pin the session, so
// this object lasts as long as the lease.
class TemporaryTables {
  public:
    void add(const std::string &name) {
        if (created_.size() < kMaxNames) {
            created_.insert(name);
        }
    }
    // Whether `name` is a temporary table. Never true for the name of a permanent relation, which may be meant. A name
    // that no statement created (a function may have) counts only while `facts` lists all permanent relations.
    bool has(const std::string &name, const CatalogFacts &facts, bool session_has_temporary_objects) const {
        if (name.starts_with("pg_temp.")) {
            return true;
        }
        return !facts.has_relation(name) &&
               (created_.contains(name) || (session_has_temporary_objects && facts.knows(name) && !name.contains('.')));
    }

  private:
    static constexpr size_t kMaxNames = 1000;

    std::set<std::string, std::less<>> created_;
};

// Records what the lease changes, so that later reads avoid a standby that has not replayed it.
class TableChanges {
  public:
    bool any() const { return any_; }
    bool of_catalog() const { return of_catalog_; }
    // Whether a two-phase commit of these changes must be noted: they concern the catalog or all databases.
    bool needs_two_phase_note(const ChangedTables &changed) const { return of_catalog_ || changed.all_databases; }

    void note_statement(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text);
    void note_unread(Session &session);
    void note_hidden_ddl(Session &session);
    // Call this when a statement or an Execute has been noted in the Traces.
    void note_sent(Session &session) {
        if (any_) {
            begin_commit_if_due(session);
        }
    }
    void update_commit(Session &session);
    void on_ready(Session &session, char status, bool quiet);
    void assume_committed(Session &session, ServerConnection &server);
    // Tells the other sessions of the DDL that was sent. Call it before the client learns of a commit.
    void publish_ddl(Session &session) {
        if (of_catalog_) {
            publish_pending_ddl(session);
        }
    }
    void announce_ddl(Session &session);
    [[gnu::cold]] void note_two_phase(Session &session, StatementKind kind, std::string_view text);
    static void on_two_phase_tag(Session &session, std::string_view tag);
    void carry(StateArchive &archive); // only at a boundary

  private:
    [[gnu::cold]] void note_by_words(Session &session, StatementKind kind, std::string_view text);
    [[gnu::cold]] void note_definition(Session &session, const StatementRef &statement, std::string_view text);
    bool may_call_own_ddl(Session &session, const Classification &what) const;
    bool note_ddl(Session &session, const Classification &what, bool runs_hidden_ddl);
    void note_ddl_change(Session &session, const DdlChange &change, std::string_view text);
    void note_new_code(Session &session, const DdlChange &change, std::string_view text);
    [[gnu::cold]] static void publish_pending_ddl(Session &session);
    static void keep_statement(Session &session, const StatementRef &statement);
    void note_tables(Session &session, const Classification &what, const StatementTables &tables);
    void note_unknown_tables(Session &session);
    static bool has_temporary_objects(const Session &session);
    static bool is_temporary(Session &session, const std::string &relation);
    bool has_temporary_code(const Session &session) const;
    void begin_commit_if_due(Session &session);
    void add_to_commit(Session &session, ServerConnection &server);
    void end_commit(Session &session, ServerConnection &server, int64_t time_us);
    void begin(Session &session);
    void end(Session &session, ServerConnection &server);

    bool any_ = false;                // something not proven a read was sent since the last transaction boundary
    bool in_block_ = false;           // the last ReadyForQuery reported an open transaction block
    bool commits_ = false;            // a statement that may commit is under way
    bool may_have_committed_ = false; // and one of the answers so far may have followed a commit
    bool unnoted_ = false;            // something was sent while there was only one node, so its tables were not noted
    bool of_catalog_ = false;         // DDL was sent that concerns other sessions; PendingWork::ddl has it
    bool has_code_with_ddl_ = false;  // the session has defined a function that runs DDL
    bool may_have_defined_code_ = false; // a view, trigger or function may have been created, perhaps a temporary one
};

// The state of a query that pgbalancer itself runs on a leased connection, and what is held back meanwhile.
//
// One query runs at a time, and the client's next message waits for the answer.
class OwnQuery {
  public:
    // The query's purpose. It is `none` for applying the session's settings, and for an ordinary probe.
    enum class Goal : uint8_t {
        none,
        unpin, // the session leaves its server connection unless the probe finds something
        join,  // likewise, but its channels move to the listeners' shared connection
    };
    void set_goal(Goal goal) { goal_ = goal; }
    bool finish_goal(Goal goal) { return goal_ == goal && std::exchange(goal_, Goal::none) == goal; }

    // -- The status of a ReadyForQuery that the client gets after the query. 0 if none is held back.
    void hold(char status) { held_ready_ = status; }
    char held_ready() const { return held_ready_; }
    char release() { return std::exchange(held_ready_, '\0'); }

    // -- The probe.
    void begin_probe(ProbedSettings settings) {
        settings_ = settings;
        timeout_ = ProbeTimeout::of_client;
    }
    ProbedSettings settings() const { return settings_; }
    ProbeTimeout timeout() const { return timeout_; }
    // Called when the probe has failed. Returns false if sending it again is of no use.
    [[nodiscard]] bool retry_probe(std::string_view sqlstate);

    // -- A cancel request that arrives during the query is meant for the client's statement, which is not sent yet.
    void postpone_cancel() { cancel_due_ = true; }
    bool has_cancel() const { return cancel_due_; }
    bool take_cancel() { return std::exchange(cancel_due_, false); }

  private:
    char held_ready_ = 0;
    Goal goal_ = Goal::none;
    ProbedSettings settings_ = ProbedSettings::all;
    ProbeTimeout timeout_ = ProbeTimeout::of_client;
    bool cancel_due_ = false;
};

// -- Running such queries (own_query.cpp).
using SessionReceiver = void (*)(Session &, OwnAnswer &);
// Passes the answer to the session that has the connection. Session::on_server_closed() handles a loss instead.
OwnReceiver for_session(ServerConnection &server, SessionReceiver receiver);
// Submits a request, and begins Wait::own_query. The receiver must end that wait.
void run_own_query(Session &session, OwnRequest request, SessionReceiver receiver);
void on_state_restored(Session &session, OwnAnswer &answer);
void require_success(Session &session, OwnAnswer &answer);
void count_probe(Session &session);
void begin_probe(Session &session, ProbedSettings settings);
bool is_cancelled_unsent(const Session &session);
bool fail_if_cancelled_unsent(Session &session);
void deliver_cancel(Session &session);
void repeat_cancel(Session &session);
void release_ready(Session &session);

// The statements that may have run a user's code since the last probe.
class CodeStatements {
  public:
    void add(const StatementRef &statement);
    void add_unknown() { is_complete_ = false; }
    bool empty() const { return statements_.empty(); }
    // Whether they can have run only code that the snapshot shows.
    bool are_known(const CatalogFacts &facts) const;

  private:
    static constexpr size_t kMaxStatements = 64;

    std::vector<StatementRef> statements_;
    bool is_complete_ = true;
};

// Rarely needed state, which the session deals with at the next transaction boundary or later.
struct PendingWork {
    // Not inlined, so that Lease::reset() stays short enough to be inlined.
    [[gnu::noinline]] ~PendingWork() = default;

    std::unique_ptr<PendingSetting> setting;
    NamedSettings named;
    ParameterSetRef reported_before; // what the client was told before this transaction; see note_reported_change()
    bool may_hide_setting = false;   // a change was reported after a statement that may run unreadable code
    ProbeParts probe_parts;
    std::vector<std::string> new_custom_names;   // custom settings that statements have named, and the session lacked
    std::vector<std::string> harmless_leftovers; // see ../settings/leftover_settings.h
    bool is_released = false;                    // the session gives up the connection, whatever has pinned it
    bool keeps_channels = false;                 // they cannot move to the listeners' shared connection
    int64_t listener_idle_ms = 0;                // when a listener's last transaction ended
    int64_t listener_turn_ends_ms = 0;   // until then, a busy listener keeps the connection although others wait
    std::string held_notifications;      // arrived during a listener's move, and follow the COPY TO that now runs
    std::set<uint64_t> altered_defaults; // SharedState::name_key() of roles and databases with changed defaults
    bool removes_name = false;           // one of them may have been dropped or renamed
    // Statements that may have moved a sequence, if the first of them ran while the catalog was unknown. If the catalog
    // later proves that none did, they no longer pin the session.
    std::vector<StatementRef> unproven_sequence_use;
    CodeNames opaque_names;            // names in statements since the last probe that are opaque or run code
    CodeStatements code_statements;    // these statements, and those that have overlapped another session's DDL
    int64_t code_ended_us = 0;         // when the last transaction with such names has ended
    std::optional<int64_t> awaited_us; // the probe waits for a snapshot that covers the DDL up to this time
    PendingDdl ddl;
    uint64_t prepared_key = 0;    // PreparedDdlShm::key_of() the two-phase command under way, if that concerns DDL
    std::string probe_cause;      // probe_cause() of the first statement that needs the next probe
    bool needs_snapshot = false;  // since the last probe, code has run or was defined that `opaque_names` does not show
    bool defines_code = false;    // this transaction's DDL may have changed what its later statements run
    std::string dropped_by_force; // the database of a DROP DATABASE … WITH (FORCE) under way
    std::optional<Status> may_wait; // what the server has answered for the WAIT FOR LSN that is handled again
    std::vector<std::string> locked_relations; // by the transaction's last schema change with attempts
    TemporaryTables temporary_tables;
    std::vector<std::string> transient_tables; // Classification::transient, of this transaction
    std::unique_ptr<StreamedSettings> large;   // while a large Query is streamed
};

struct Lease {
    // Resets all members. An assignment would cost each transaction three times as many instructions.
    void reset() {
        std::destroy_at(this);
        std::construct_at(this);
    }

    // Carries what lasts from one transaction to the next, in an upgrade (session_transfer.cpp).
    void carry(StateArchive &archive);

    Traces traces;
    OwnQuery own_query;

    // Whether statements of the open transaction may leave state behind.
    bool may_leave_state() const { return traces.effects() != 0; }

    bool holds_notifications() const { return pending && !pending->held_notifications.empty(); }
    // Whether the server has reported a changed setting since the last boundary.
    bool has_reported_change() const { return pending && pending->reported_before; }

    // Returns the SET or RESET in progress, or null if there is none.
    PendingSetting *setting() const { return pending ? pending->setting.get() : nullptr; }
    PendingWork &make_pending() {
        if (!pending) {
            pending = std::make_unique<PendingWork>();
        }
        return *pending;
    }
    std::unique_ptr<PendingWork> pending; // null if there is nothing to settle

    LeaseStatements statements;
    TableChanges changes;
    uint64_t seen_definitions = 0;   // Database::seen_definitions() before the transaction's first statement
    uint16_t parse_wait_ms = 0;      // unless 0, how long the Parse waits at a full pool; see on_local_parse()
    bool used_sequence = false;      // a sequence may have been used since the last transaction boundary
    bool discards_sequences = false; // a DISCARD was sent that may still drop the session's sequence values
    bool hidden_reset = false;       // a setting may have been reset although no text shows it, so a probe is needed
    bool exports_snapshot = false;   // see note_exported_snapshot()
    bool was_cancelled = false;      // the client has sent a cancel request
    bool waits_in_queue = false;     // the transaction's schema changes make no attempts (schema_change.h)

    // -- What the session does next.
    bool barrier = false;        // send nothing more until the current statement or batch is answered
    bool settings_ahead = false; // settings were sent ahead; the server reports them with the next ReadyForQuery
    bool resume_after_ready = false;
    bool reads_in_block = false; // the read runs in a transaction block, after its LocalSettings
    bool sync_is_ours = false;   // pgbalancer itself has sent the Sync that ends a read on a standby
    bool ends = false;           // the lease can end: all replies are forwarded, and nothing pins the session
};

} // namespace pgbalancer
