// member_record.h: this pgbalancer's cluster membership, as saved in work_dir/watchdog/member. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct MemberRecord {
    std::string cluster;    // empty if this pgbalancer belongs to no cluster yet
    uint64_t member = 0;    // this pgbalancer's identity in the cluster
    bool left = false;      // this pgbalancer shut down cleanly, and does not vote until it is readmitted
    bool outlives = false;  // the other members will never return: continue without them at the next start
    int64_t promise_us = 0; // how long the saving process's promises to a leader last; the next start waits this long

    bool operator==(const MemberRecord &) const = default;
    std::string text() const;
    // Returns nullopt if the text is damaged, or comes from a release with an incompatible format.
    static std::optional<MemberRecord> from_text(std::string_view text);
};

} // namespace pgbalancer
