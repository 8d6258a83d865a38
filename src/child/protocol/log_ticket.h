// log_ticket.h: a ticket is a WAL position that a read must see, written as text that applications pass on. Pure.
//
// SYSTEM-TIMELINE-POSITION, in hexadecimal: the identifier that initdb gave the cluster, the timeline on which the
// position was written, and the position. No character in it needs quoting in SQL, a URL or a cookie.
#pragma once

#include "common/result.h"
#include "shm/node_layout.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

struct LogTicket {
    uint64_t system_identifier = 0;
    uint64_t lsn = 0; // 0 means no ticket: the read need not see any position
    uint32_t timeline = 0;

    explicit operator bool() const { return lsn != 0; }
    bool operator==(const LogTicket &) const = default;
    // True if a server that has replayed up to this ticket has also replayed up to `other`.
    bool covers(const LogTicket &other) const {
        return timeline != other.timeline ? timeline > other.timeline : lsn >= other.lsn;
    }
};

// Returns the ticket as text, or an empty string if there is no ticket.
std::string ticket_text(const LogTicket &ticket);
// Parses a ticket and checks that it is from the cluster `system_identifier` (0 if unknown). Errors use SQLSTATE 22023.
Result<LogTicket> read_ticket(std::string_view text, uint64_t system_identifier);

// A position that no server ever reaches.
inline constexpr uint64_t kNoLsn = UINT64_MAX;

// Returns the position that a server on timeline `present` must have replayed to satisfy the ticket, or kNoLsn if that
// is unknown. WAL written beyond the end of an older timeline is lost, so it is not required. `history` is ignored if
// it describes another timeline than `present`.
uint64_t lsn_to_show(const LogTicket &ticket, uint32_t present, const TimelineHistory &history);

} // namespace pgbalancer
