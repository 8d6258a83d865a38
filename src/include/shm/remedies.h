// remedies.h: the one table of routing reasons, probe causes and pin reasons, each with its remedy. `bctl advise` and
// EXPLAIN ROUTE show it, and a test compares doc/dev/REMEDIES.md with it. Pure.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// What can happen to a statement. The table has rows for the first three.
enum class Occurrence : uint8_t {
    on_primary, // named by route_reason_text()
    probe,      // by the cause in SHOW POOL_PROBES, without a function's name
    pin,        // by kPinReasonNames
    on_standby,
    error, // by SQLSTATE
    wait,  // for a server connection
    sequence_saving,
    unrepeatable_code, // only in StatementReport::kDatabases, by the database; see CatalogSnapshot
};

struct Remedy {
    Occurrence kind;
    std::string_view name;
    std::string_view change = {}; // empty if nothing needs to change, or nothing can
    std::string_view risk = {};   // how the change can alter a result; empty if it cannot

    std::string text() const { return std::string(change).append(risk.empty() ? "" : " ").append(risk); }
};

std::span<const Remedy> all_remedies();
// Returns a remedy without a change if the name is unknown.
Remedy remedy_for(Occurrence kind, std::string_view name);

// The probe cause "function public.f" has the name "function".
inline std::string_view probe_name(std::string_view cause) {
    return cause.starts_with("function ") ? "function" : cause;
}

} // namespace pgbalancer
