// synchronous_names.h: the value of synchronous_standby_names, as PostgreSQL reads it. Pure.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct SynchronousNames {
    uint32_t needed = 0;            // number of standbys that a commit waits for; 0 if replication is asynchronous
    std::vector<std::string> names; // "*" stands for any name

    bool lists(std::string_view application_name) const;
    // Returns true if standbys with these application names are enough for commits to complete.
    bool is_met_by(std::span<const std::string> standbys) const;
};

// `value` is one that a server has accepted: "a, b", "2 (a, b)", "FIRST 2 (a, b)" or "ANY 2 (a, b)".
SynchronousNames parse_synchronous_names(std::string_view value);

} // namespace pgbalancer
