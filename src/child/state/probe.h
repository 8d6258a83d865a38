// probe.h: the state that a transaction leaves on its server connection: the reasons to pin a session, when to probe,
// and the *probe*, a query that asks the server for that state.
//
// Statement texts do not show all state: a function may LISTEN, create a temporary table, take an advisory lock or call
// set_config. So the probe follows a transaction with an opaque statement. Pure: builds the query and reads its rows
// (kind, name, value). The query qualifies names with their schema, because the client controls search_path.
#pragma once

#include "child/state/database.h"
#include "child/state/named_settings.h"
#include "child/state/parameter_set.h"
#include "child/state/statement_text.h"
#include "sql/classification.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class CatalogFacts;

// Why a session keeps its server connection. Several reasons can apply; the lowest bit is the one shown.
enum PinReason : uint16_t {
    kNotPinned = 0,
    kPinnedByMode = 1U << 0,
    kPinnedByReplication = 1U << 1,
    kPinnedByListen = 1U << 2,
    kPinnedByTempObject = 1U << 3,
    kPinnedByHoldCursor = 1U << 4,
    kPinnedByAdvisoryLock = 1U << 5,
    kPinnedByPrepare = 1U << 6,
    kPinnedByLoad = 1U << 7,
    kPinnedBySequence = 1U << 8,
    kPinnedBySetting = 1U << 9,
    kPinnedByUnknown = 1U << 10,
    kPinnedByCatalog = 1U << 11, // the probe needs a newer snapshot (../catalog/catalog_waits.h)
};
// The pin reasons that a probe can both set and clear.
constexpr uint16_t kProbedReasons = kPinnedByListen | kPinnedByTempObject | kPinnedByHoldCursor |
                                    kPinnedByAdvisoryLock | kPinnedByPrepare | kPinnedBySetting;
// The pin reasons that a pool can do without; see Pool::unpinned().
constexpr uint16_t kStateReasons = static_cast<uint16_t>(~(kPinnedByMode | kPinnedByReplication));

// The reasons that a session can take to another process; see StateArchive::flags().
inline constexpr uint16_t kCarriedPins[] = {
    kPinnedByMode,    kPinnedByListen, kPinnedByTempObject, kPinnedByHoldCursor, kPinnedByAdvisoryLock,
    kPinnedByPrepare, kPinnedByLoad,   kPinnedBySequence,   kPinnedBySetting,    kPinnedByUnknown};

// Returns the text that pinned_reason shows for these reasons; empty for kNotPinned.
std::string_view pin_reason_text(uint16_t reasons);

// The statement effects whose results a probe can find.
inline constexpr uint32_t kProbedEffects = kOpaque | kPinListen | kPinTempObject | kPinHoldCursor | kPinAdvisoryLock |
                                           kPinPrepare | kPinSetting | kSetsSetting | kResets;

// Whether all temporary objects that the statement creates are ON COMMIT DROP tables, which need no probe.
inline bool makes_only_transient_tables(const Classification &what) {
    return !what.transient.empty() && !what.has_lasting_temporary;
}

// Returns a readable reason why a probe follows a statement with these effects: "function public.f", "DO", "setting".
// Returns an empty string if no probe follows.
std::string probe_cause(const Classification &what, uint32_t effects, const CatalogFacts &facts);

// One kind of state on a server connection, such as its temporary objects.
struct FoundState {
    PinReason reason;
    std::string digest; // changes when an object of this kind comes or goes

    bool operator==(const FoundState &) const = default;
};

struct ProbeResult {
    uint16_t reasons = kNotPinned;
    std::vector<FoundState> state;       // for the reasons other than kPinnedBySetting
    ParameterSet::Entries identity;      // the role and session_authorization, if they are why kPinnedBySetting is set
    bool temp_schema = false;            // the connection has a temporary schema, perhaps an empty one
    ParameterSet::Entries settings;      // name → statement (setting_statement)
    std::vector<std::string> privileged; // those of `settings` that may have needed the rights of another role
    std::string watched;                 // names of the settings that a session may change, with commas between
    std::string digest;                  // digest of the values of the watched and the custom settings
    CatalogDigest catalog;               // the answer to catalog_digest_query(); parsed like a probe's row
};

// The probe's time limit. With `of_client`, the client's statement_timeout applies. With `none` there is no limit, but
// statement_timeout is then recorded as if the client had set it.
enum class ProbeTimeout : bool { of_client, none };

// Whether the probe reads all settings or only a digest of their values. The digest costs a tenth as much, and shows
// whether the settings have changed since an earlier probe. With `named`, the probe asks only for ProbeParts.
enum class ProbedSettings : uint8_t { all, digest, named };

// What the statements' texts say may have changed.
struct ProbeParts {
    uint16_t reasons = kNotPinned;
    std::vector<std::string> settings = {};

    bool empty() const { return reasons == kNotPinned && settings.empty(); }
};

struct ProbeRequest {
    const std::vector<std::string> &custom_settings; // names with a dot, which pg_settings does not list
    bool role = false; // the client started with a role, so the probe must also report that no role is set
    ProbeTimeout timeout = ProbeTimeout::of_client;
    ProbedSettings settings = ProbedSettings::all;
    std::string_view watched = {};     // ProbeResult::watched of an earlier probe; if set, the probe returns a digest
    const ProbeParts *parts = nullptr; // for ProbedSettings::named; not empty
    bool has_setting_grants = false;   // the server has GRANT SET ON PARAMETER
    // Only then does the probe look for temporary objects, which needs pg_depend and so waits while that is locked.
    // Repeat a probe that was sent without this and finds ProbeResult::temp_schema.
    bool has_temp_schema = false;
    // The custom settings that count even if they are empty. Any other empty one may be another session's leftover.
    std::vector<std::string> maybe_emptied = {};

    // Whether the probe is a single statement, and so can be prepared.
    bool is_one_statement() const {
        return settings == ProbedSettings::named ||
               (settings == ProbedSettings::digest && !watched.empty() && timeout == ProbeTimeout::of_client);
    }
};
std::string probe_query(const ProbeRequest &question);
// Adds one DataRow body to `result`. Returns false if it is not a row of the probe.
bool read_probe_row(std::string_view data_row, ProbeResult &result);

// -- What a session must do after a transaction has ended, before it sends ReadyForQuery. Pure.
//
// Statements may have left state on the server connection. The session then stays pinned to the connection, probes the
// server for that state, or restores settings.

struct BoundaryView {
    uint16_t pins = kNotPinned; // the session's pins before this boundary
    uint32_t effects = 0;       // of the statements since the last boundary
    bool failed = false;        // the last statement or batch has failed
    bool loaded = false;        // LOAD succeeded
    bool sequences_pin = false; // using a sequence pins the session; see sequences_pin_session()
    bool hidden_reset = false;  // a setting may have been reset although no statement text shows it
    bool restores = false;      // on this connection, RESET restores the client's startup values
    bool began_with_role = false;
    const PendingSetting *setting = nullptr; // null if no statement text showed a SET or RESET
    bool knows_settings = false;             // NamedSettings::take() has returned the changes
    uint32_t earlier_effects = 0;            // of the lease's statements before the last boundary
    uint16_t unpinned = kNotPinned;          // Pool::unpinned()
};

struct Boundary {
    enum class Next : uint8_t {
        nothing,
        unchanged,    // a SET or RESET that was sent alone has failed, so nothing has changed
        take_setting, // record the SET for the client and the connection; no probe is needed
        take_reset,   // record the RESET in the same way, and restore the client's startup value
        restore,      // set the settings that were reset to the client's startup values again
        probe,        // ask the server for the session state
        compare,      // probe, but comparing a digest of the settings may be enough
        take_named,   // record the named resets, and probe for the named values and for `probed`
    };
    Next next = Next::nothing;
    uint16_t pins = kNotPinned;        // the session's pins until a probe updates them
    uint16_t probed = kNotPinned;      // the reasons that a probe after `take_named` asks for
    bool may_have_chosen_role = false; // if the startup role is gone now, the client itself has left that role

    bool may_probe() const { return next == Next::probe || next == Next::compare || next == Next::take_named; }
};

[[nodiscard]] Boundary decide_boundary(const BoundaryView &view);

} // namespace pgbalancer
