// defaults_policy.h: whose defaults have changed from one answer of the primary to the next, and how often it may be
// asked. Pure; health process.
#pragma once

#include "health/defaults_question.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

struct ChangedDefaults {
    std::string name;        // of a role or database; empty: everybody's
    bool other_role = false; // it was another's before
    bool is_new = false;     // it was nobody's
    bool operator==(const ChangedDefaults &) const = default;
};

std::vector<ChangedDefaults> changed_defaults(const DefaultsByName &before, const DefaultsByName &now);
// A role has been granted or revoked, whichever and to whomever.
bool have_memberships_changed(const DefaultsByName &before, const DefaultsByName &now);

// Of all of them, never 0. Good within one build of the program.
uint64_t digest_of(const DefaultsByName &defaults);

// A row takes the server a microsecond or two: it spends one or two hundredth of a processor's time on this, at most.
constexpr std::chrono::microseconds pause_after(uint64_t rows) {
    return std::chrono::microseconds(rows < 100'000'000 ? rows * 100 : uint64_t{10'000'000'000});
}

} // namespace pgbalancer
