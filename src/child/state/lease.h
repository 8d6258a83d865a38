// lease.h: what a session remembers about its leased server connection. All of it is discarded when the lease ends.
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

// Rarely needed state, which the session deals with at the next transaction boundary or later.
struct Unsettled {
    // Not inlined, so that Lease::reset() stays short enough to be inlined.
    [[gnu::noinline]] ~Unsettled() = default;

    std::unique_ptr<PendingSetting> setting;
    std::set<uint64_t> altered_defaults; // SharedState::name_key() of roles and databases with changed defaults
    // Statements that may have moved a sequence, if the first of them ran while the catalog was unknown. If the catalog
    // later proves that none did, they no longer pin the session.
    std::vector<StatementRef> doubted;
    std::unique_ptr<UnreadCalls> unread_calls; // the calls that the next probe asks about
    CodeNames opaque_names;                    // names in statements since the last probe that are opaque or run code
    std::optional<uint64_t> judged_by;         // Database::facts_generation when the first kRunsCode was sent
    std::string probe_cause;                   // probe_cause() of the first statement that needs the next probe
    bool unread_code = false;                  // since the last probe, a statement was too long to classify
    bool defines_function = false;             // this transaction's DDL may create or replace a function
    std::string dropped_by_force;              // the database of a DROP DATABASE … WITH (FORCE) under way
    TemporaryTables temporary_tables;
    std::vector<std::string> transient_tables; // Classification::transient, of this transaction
    std::unique_ptr<std::string> large;        // the tail of a streamed Query, not yet searched for settings
};

struct Lease {
    // Resets all members. An assignment would cost each transaction three times as many instructions.
    void reset() {
        std::destroy_at(this);
        std::construct_at(this);
    }

    Footprint footprint;
    Exchange exchange;

    // Whether statements of the open transaction may leave state behind.
    bool may_leave_state() const { return footprint.effects() != 0; }
    // Whether the lease has run a statement that is not known to be a read.
    bool changes_data() const { return changes; }

    // Returns the SET or RESET in progress, or null if there is none.
    PendingSetting *setting() const { return unsettled ? unsettled->setting.get() : nullptr; }
    Unsettled &to_settle() {
        if (!unsettled) {
            unsettled = std::make_unique<Unsettled>();
        }
        return *unsettled;
    }
    std::unique_ptr<Unsettled> unsettled; // null if there is nothing to settle

    StatementsHere statements;
    bool drew = false;               // a sequence may have been used since the last transaction boundary
    bool hidden_reset = false;       // a setting may have been reset although no text shows it, so a probe is needed
    bool changes = false;            // something not proven a read was sent since the last transaction boundary
    bool in_block = false;           // the last ReadyForQuery reported an open transaction block
    bool unnoted = false;            // something was sent while there was only one node, so its tables were not noted
    bool changes_catalog = false;    // DDL was sent that concerns other sessions, and they are not notified yet
    bool may_have_made_code = false; // a view, trigger or function may have been created, perhaps a temporary one

    // -- What the session does next.
    bool barrier = false;        // send nothing more until the current statement or batch is answered
    bool settings_ahead = false; // settings were sent ahead; the server reports them with the next ReadyForQuery
    bool go_on_after_ready = false;
    bool sync_is_ours = false; // pgbalancer itself has sent the Sync that ends a read on a standby
    bool ends = false;         // the lease can end: all replies are forwarded, and nothing pins the session
};

} // namespace pgbalancer
