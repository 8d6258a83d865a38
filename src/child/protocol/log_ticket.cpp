#include "child/protocol/log_ticket.h"

#include "common/number_text.h"
#include "common/words.h"

#include <algorithm>
#include <cinttypes>
#include <cstdio>

namespace pgbalancer {

namespace {

Error refused(std::string_view text, std::string why) {
    constexpr size_t kMostShown = 64;
    return {"invalid ticket \"" + shortened(visible(text), kMostShown) + "\": " + std::move(why), "22023"};
}

template <class Number> Number take_field(std::string_view &text) {
    return parse_number<Number>(take_until(text, '-'), 16).value_or(0);
}

} // namespace

std::string ticket_text(const LogTicket &ticket) {
    if (!ticket) {
        return {};
    }
    char text[48];
    snprintf(text, sizeof text, "%016" PRIx64 "-%" PRIx32 "-%" PRIx64, ticket.system_identifier, ticket.timeline,
             ticket.lsn);
    return text;
}

Result<LogTicket> read_ticket(std::string_view text, uint64_t system_identifier) {
    if (text.empty()) {
        return LogTicket{};
    }
    std::string_view rest = text;
    LogTicket ticket;
    ticket.system_identifier = take_field<uint64_t>(rest);
    ticket.timeline = take_field<uint32_t>(rest);
    ticket.lsn = take_field<uint64_t>(rest);
    // A ticket has only one spelling, so formatting it again reveals extra or missing characters.
    if (!ticket || !same_word(ticket_text(ticket), text) || ticket.system_identifier == 0 || ticket.timeline == 0) {
        return refused(text, "not a value returned by SHOW POOL_TICKET");
    }
    if (system_identifier != 0 && ticket.system_identifier != system_identifier) {
        return refused(text, "issued by another cluster, with system identifier " +
                                 std::to_string(ticket.system_identifier) + " instead of " +
                                 std::to_string(system_identifier));
    }
    return ticket;
}

uint64_t lsn_to_show(const LogTicket &ticket, uint32_t present, const TimelineHistory &history) {
    if (ticket.timeline > present) {
        return kNoLsn; // the primary that issued the ticket is not known here yet
    }
    if (ticket.timeline == present || history.timeline != present) {
        return ticket.lsn;
    }
    // Find the end of the ticket's timeline, or of the latest earlier timeline in the cluster's history.
    uint64_t end = kNoLsn;
    for (const TimelineEnd &ended :
         std::span(history.ends).first(std::min<size_t>(history.count, history.ends.size()))) {
        end = ended.timeline <= ticket.timeline ? ended.lsn : end;
    }
    return std::min(ticket.lsn, end);
}

} // namespace pgbalancer
