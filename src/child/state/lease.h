// lease.h: what a session keeps in mind of the server connection that it has. Ends with the lease, all at once.
#pragma once

#include "child/state/changed_tables.h"
#include "child/state/exchange.h"
#include "child/state/footprint.h"
#include "child/state/pending_setting.h"
#include "child/state/probe.h"
#include "child/state/statements_here.h"
#include "sql/statement_cache.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

namespace pgbalancer {

// What few statements leave to be settled at the next transaction boundary, or later.
struct Unsettled {
    // Not inlined, so that Lease::reset() stays short enough to be.
    [[gnu::noinline]] ~Unsettled() = default;

    std::unique_ptr<PendingSetting> setting;
    std::set<uint64_t> altered_defaults; // whose have changed, by SharedState::name_key()
    // What may have moved a sequence, if the first of it did while the catalog was unknown: that alone ties the
    // session.
    std::vector<StatementRef> doubted;
    std::unique_ptr<UnreadCalls> unread_calls; // which the next probe asks about
    CodeNames opaque_names;                    // of the statements since the last probe that are opaque or run code
    std::optional<uint64_t> judged_by;         // Database::facts_generation when the first kRunsCode was sent
    std::string probe_cause;                   // of the first statement since the last probe that asks for one
    bool unread_code = false;                  // since the last probe, a statement was too long to be read
    bool defines_function = false;             // the DDL of this transaction may create or replace one
    std::string dropped_by_force;              // the database of a DROP DATABASE … WITH (FORCE) under way
    TemporaryTables temporary_tables;
    std::vector<std::string> transient_tables; // Classification::transient, of this transaction
    std::unique_ptr<std::string> large;        // of a Query passing through, what has not been searched for settings
};

struct Lease {
    // As new. An assignment would cost each transaction three times as many instructions.
    void reset() {
        std::destroy_at(this);
        std::construct_at(this);
    }

    Footprint footprint;
    Exchange exchange;

    // The SET or RESET under way; null: none is.
    PendingSetting *setting() const { return unsettled ? unsettled->setting.get() : nullptr; }
    Unsettled &to_settle() {
        if (!unsettled) {
            unsettled = std::make_unique<Unsettled>();
        }
        return *unsettled;
    }
    std::unique_ptr<Unsettled> unsettled; // null: nothing is

    StatementsHere statements;
    bool drew = false;               // from a sequence, since the last transaction boundary
    bool hidden_reset = false;       // a setting may have been reset out of sight: the server must be asked
    bool changes = false;            // something not proven a read was sent since the last transaction boundary
    bool in_block = false;           // and an explicit transaction is open on the server
    bool unnoted = false;            // something was sent while there was only one node, so its tables were not noted
    bool changes_catalog = false;    // DDL was sent that concerns other sessions, and they have not been told yet
    bool may_have_made_code = false; // a view, trigger or function, which may be a temporary one

    // -- What comes next.
    bool barrier = false;        // nothing is sent behind the current statement or batch
    bool settings_ahead = false; // the server reports their effect only with the next ReadyForQuery
    bool go_on_after_ready = false;
    bool sync_is_ours = false; // which ends a read on a standby
    bool ends = false;         // all replies owed have been passed on, and nothing ties the session
};

} // namespace pgbalancer
