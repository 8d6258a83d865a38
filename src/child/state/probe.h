// probe.h: what state a session has left on a server connection, asked of the server itself.
//
// Some of it cannot be seen from outside (a function may LISTEN, create a temporary table, take an advisory lock, call
// set_config), so after a transaction with an opaque statement one query asks. Pure: text of the query and
// reading of its rows (kind, name, value). Names are schema-qualified, because the search_path is the client's.
#pragma once

#include "child/state/function_watch.h"
#include "child/state/parameter_set.h"
#include "sql/classification.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class CatalogFacts;

// Why a session keeps its server connection. Several may hold; the lowest bit is the one shown.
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
};
// What a probe can find and can find gone.
constexpr uint16_t kProbedReasons = kPinnedByListen | kPinnedByTempObject | kPinnedByHoldCursor |
                                    kPinnedByAdvisoryLock | kPinnedByPrepare | kPinnedBySetting;

// As shown in pinned_reason; empty for kNotPinned.
std::string_view pin_reason_text(uint16_t reasons);

// What it can find traces of.
inline constexpr uint32_t kProbedEffects = kOpaque | kPinListen | kPinTempObject | kPinHoldCursor | kPinAdvisoryLock |
                                           kPinPrepare | kPinSetting | kSetsSetting | kResets;

// Why a probe follows a statement with these effects, for people: "function public.f", "DO", "setting". Empty: none
// does.
std::string probe_cause(const Classification &what, uint32_t effects, const CatalogFacts &facts);

struct ProbeResult {
    uint16_t reasons = kNotPinned;
    bool temp_schema = false;       // there is one, perhaps empty
    ParameterSet::Entries settings; // name → statement (setting_statement)
    std::string watched;            // names of the settings that a session may change, with commas between
    std::string digest;             // of their values and the custom ones'
    FunctionAnswer functions;       // if a function check was sent
};

// Functions that were called before the catalog facts spoke of them.
struct UnreadCalls {
    static constexpr size_t kMost = 32;

    // `name` as in Classification. Beyond kMost, and where its bytes depend on the encoding, any function may be meant.
    void add(std::string_view name);

    std::vector<std::string> names; // with and without what may be a schema
    bool any = false;
};

// How long the server may take for it: as long as for the client's statements (statement_timeout), or for as long as it
// takes, at the price that the time-out counts as set by the client.
enum class Patience : bool { clients, ours };

// What is to be known of the settings. A digest of their values costs a tenth, and tells whether they are the same as
// another time.
enum class ProbedSettings : bool { all, digest };

struct ProbeQuestion {
    const std::vector<std::string> &custom_settings; // names with a dot, which pg_settings does not list
    bool role = false; // the client started with one, so that it has none now must be told, too
    const UnreadCalls *calls = nullptr;
    Patience patience = Patience::clients;
    ProbedSettings settings = ProbedSettings::all;
    std::string_view watched = {}; // ProbeResult::watched of another time: there will be a digest

    // Then the query can be prepared.
    bool is_one_statement() const {
        return settings == ProbedSettings::digest && !watched.empty() && calls == nullptr &&
               patience == Patience::clients;
    }
};
std::string probe_query(const ProbeQuestion &question);
// Takes one DataRow body. False: not a row of that query.
bool read_probe_row(std::string_view data_row, ProbeResult &result);

} // namespace pgbalancer
