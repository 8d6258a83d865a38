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
    constexpr size_t kMaxTicketChars = 64;
    return {fmt::format("invalid ticket \"{}\": {}", shortened(visible(text), kMaxTicketChars), std::move(why)),
            "22023"};
}

template <class Number> Number take_field(std::string_view &text) {
    return parse_number<Number>(take_until(text, '-'), 16).value_or(0);
}

} // namespace

std::string ticket_text(const WalTicket &ticket) {
    if (!ticket) {
        return {};
    }
    char text[48];
    snprintf(text, sizeof text, "%016" PRIx64 "-%" PRIx32 "-%" PRIx64, ticket.system_identifier, ticket.timeline,
             ticket.lsn);
    return text;
}

Result<WalTicket> read_ticket(std::string_view text, uint64_t system_identifier) {
    if (text.empty()) {
        return WalTicket{};
    }
    std::string_view rest = text;
    WalTicket ticket;
    ticket.system_identifier = take_field<uint64_t>(rest);
    ticket.timeline = take_field<uint32_t>(rest);
    ticket.lsn = take_field<uint64_t>(rest);
    // A ticket has only one spelling, so formatting it again reveals extra or missing characters.
    if (!ticket || !equals_ignoring_case(ticket_text(ticket), text) || ticket.system_identifier == 0 ||
        ticket.timeline == 0) {
        return refused(text, "not a value returned by SHOW POOL_TICKET");
    }
    if (system_identifier != 0 && ticket.system_identifier != system_identifier) {
        return refused(text, fmt::format("issued by another cluster, with system identifier {} instead of {}",
                                         ticket.system_identifier, system_identifier));
    }
    return ticket;
}

uint64_t required_lsn(const WalTicket &ticket, uint32_t present, const TimelineHistory &history) {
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

using Field = std::variant<bool ClientOptions::*, uint32_t ClientOptions::*, Strictness ClientOptions::*,
                           WalTicket ClientOptions::*>;

constexpr std::pair<std::string_view, Field> kFields[] = {
    {"pgbalancer.report_route", &ClientOptions::report_route},
    {"pgbalancer.report_ticket", &ClientOptions::report_ticket},
    {"pgbalancer.cancel_abandoned", &ClientOptions::cancel_abandoned},
    {"pgbalancer.spread_reads", &ClientOptions::spread_reads},
    {"pgbalancer.max_row_size", &ClientOptions::max_row_bytes},
    {"pgbalancer.max_wait", &ClientOptions::max_wait_ms},
    {"pgbalancer.read_your_writes", &ClientOptions::strictness},
    {"pgbalancer.ticket", &ClientOptions::ticket},
};

const Field *find_field(std::string_view name) {
    const auto *found =
        std::ranges::find_if(kFields, [name](const auto &field) { return equals_ignoring_case(field.first, name); });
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
std::string shown(Strictness value) { return value == Strictness::strict ? "strict" : ""; }
std::string shown(const WalTicket &ticket) { return ticket_text(ticket); }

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

Status set_client_option(ClientOptions &client_options, std::string_view name, std::string_view value,
                         uint64_t system_identifier) {
    const Field &field = *find_field(name);
    if (const auto *flag = std::get_if<bool ClientOptions::*>(&field)) {
        return take(read_bool(value), client_options.**flag, name, value);
    }
    if (const auto *limit = std::get_if<uint32_t ClientOptions::*>(&field)) {
        auto number = parse_number<uint32_t>(value);
        number = number == 0U ? std::nullopt : number;
        return take(number, client_options.**limit, name, value);
    }
    if (const auto *strictness = std::get_if<Strictness ClientOptions::*>(&field)) {
        const Strictness read = value.empty() ? Strictness::configured : Strictness::strict;
        return take(equals_ignoring_case(value, shown(read)) ? std::optional(read) : std::nullopt,
                    client_options.**strictness, name, value);
    }
    const auto ticket = read_ticket(value, system_identifier);
    if (!ticket) {
        return ticket.error();
    }
    client_options.*std::get<WalTicket ClientOptions::*>(field) = *ticket;
    return Ok{};
}

void copy_client_option(ClientOptions &to, const ClientOptions &from, std::string_view name) {
    std::visit([&](auto field) { to.*field = from.*field; }, *find_field(name));
}

std::string show_client_option(const ClientOptions &client_options, std::string_view name) {
    return std::visit([&](auto field) { return shown(client_options.*field); }, *find_field(name));
}

// ---- Moving the settings to another process ----

void WalTicket::carry(StateArchive &archive) {
    archive.field(1, system_identifier);
    archive.field(2, lsn);
    archive.field(3, timeline);
}

void ClientOptions::carry(StateArchive &archive) {
    archive.field(1, report_route);
    archive.field(2, report_ticket);
    archive.field(3, cancel_abandoned);
    archive.choice(4, strictness, {Strictness::configured, Strictness::strict});
    archive.field(5, max_row_bytes);
    archive.field(6, max_wait_ms);
    archive.record(7, [&] { ticket.carry(archive); });
    archive.field(8, spread_reads);
}

void PoolerSettings::carry(StateArchive &archive) {
    archive.record(1, [&] { at_start_.carry(archive); });
    archive.record(2, [&] { now_.carry(archive); });
    archive.record(3, open_, [&] { before_.carry(archive); });
    archive.record(4, open_, [&] { kept_.carry(archive); });
    archive.field(5, awaited_lsn_);
    archive.field(6, open_);
}

} // namespace pgbalancer
