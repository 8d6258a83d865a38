// defaults_policy.h: finds the roles and databases whose default settings differ between two answers of the primary,
// and limits how often the primary is queried. Pure; health process.
#pragma once

#include "health/defaults_question.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

struct ChangedDefaults {
    std::string name;        // a role or database name; empty if the change applies to all sessions
    bool other_role = false; // the name belonged to a different role before
    bool is_new = false;     // no role or database had this name before
    bool operator==(const ChangedDefaults &) const = default;
};

std::vector<ChangedDefaults> changed_defaults(const DefaultsByName &before, const DefaultsByName &now);
// Returns true if any role membership has been granted or revoked.
bool have_memberships_changed(const DefaultsByName &before, const DefaultsByName &now);

// Returns a hash of all defaults, which is never 0. Hashes are comparable only within one build of pgbalancer.
uint64_t digest_of(const DefaultsByName &defaults);

// Returns the pause after a query over `rows` rows. A row takes 1 to 2 µs, so the server uses at most 2 % of a CPU.
constexpr std::chrono::microseconds pause_after(uint64_t rows) {
    return std::chrono::microseconds(rows < 100'000'000 ? rows * 100 : uint64_t{10'000'000'000});
}

} // namespace pgbalancer
