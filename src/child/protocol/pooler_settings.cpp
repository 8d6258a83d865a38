#include "child/protocol/pooler_settings.h"

#include "common/text.h"

#include <algorithm>
#include <cinttypes>
#include <cstdio>
#include <utility>
#include <variant>

namespace pgbalancer {

namespace {

Error refused(std::string_view text, std::string why) {
    constexpr size_t kMostShown = 64;
    return {fmt::format("invalid ticket \"{}\": {}", shortened(visible(text), kMostShown), std::move(why)), "22023"};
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
        return refused(text, fmt::format("issued by another cluster, with system identifier {} instead of {}",
                                         ticket.system_identifier, system_identifier));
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

// ---- The settings ----

namespace {

using Field = std::variant<bool ClientWishes::*, uint32_t ClientWishes::*, LogTicket ClientWishes::*>;

constexpr std::pair<std::string_view, Field> kFields[] = {
    {"pgbalancer.report_route", &ClientWishes::report_route},
    {"pgbalancer.report_ticket", &ClientWishes::report_ticket},
    {"pgbalancer.cancel_abandoned", &ClientWishes::cancel_abandoned},
    {"pgbalancer.max_row_size", &ClientWishes::most_row_bytes},
    {"pgbalancer.max_wait", &ClientWishes::most_wait_ms},
    {"pgbalancer.ticket", &ClientWishes::ticket},
};

const Field *find_field(std::string_view name) {
    const auto *found =
        std::ranges::find_if(kFields, [name](const auto &field) { return same_word(field.first, name); });
    return found == std::end(kFields) ? nullptr : &found->second;
}

template <class Value>
Status take(std::optional<Value> read, Value &option, std::string_view name, std::string_view text) {
    if (!read) {
        return Error{fmt::format("invalid value for parameter \"{}\": \"{}\"", name, text), "22023"};
    }
    option = *read;
    return Ok{};
}

std::string shown(bool value) { return value ? "on" : "off"; }
std::string shown(uint32_t limit) { return limit == UINT32_MAX ? std::string() : std::to_string(limit); }
std::string shown(const LogTicket &ticket) { return ticket_text(ticket); }

} // namespace

std::optional<bool> read_bool(std::string_view value) {
    const std::string text = lower_case(value);
    const auto is_prefix_of = [&text](std::string_view word) { return !text.empty() && word.starts_with(text); };
    if (is_prefix_of("true") || is_prefix_of("yes") || text == "on" || text == "1") {
        return true;
    }
    if (is_prefix_of("false") || is_prefix_of("no") || text == "off" || text == "of" || text == "0") {
        return false;
    }
    return std::nullopt;
}

bool is_pooler_setting(std::string_view name) { return find_field(name) != nullptr; }

Status set_wish(ClientWishes &wishes, std::string_view name, std::string_view value, uint64_t system_identifier) {
    const Field &field = *find_field(name);
    if (const auto *flag = std::get_if<bool ClientWishes::*>(&field)) {
        return take(read_bool(value), wishes.**flag, name, value);
    }
    if (const auto *limit = std::get_if<uint32_t ClientWishes::*>(&field)) {
        auto number = parse_number<uint32_t>(value);
        number = number == 0U ? std::nullopt : number;
        return take(number, wishes.**limit, name, value);
    }
    const auto ticket = read_ticket(value, system_identifier);
    if (!ticket) {
        return ticket.error();
    }
    wishes.*std::get<LogTicket ClientWishes::*>(field) = *ticket;
    return Ok{};
}

void copy_wish(ClientWishes &to, const ClientWishes &from, std::string_view name) {
    std::visit([&](auto field) { to.*field = from.*field; }, *find_field(name));
}

std::string shown_wish(const ClientWishes &wishes, std::string_view name) {
    return std::visit([&](auto field) { return shown(wishes.*field); }, *find_field(name));
}

} // namespace pgbalancer
