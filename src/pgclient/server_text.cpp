#include "pgclient/server_text.h"

#include "common/text.h"

#include <algorithm>
#include <array>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

constexpr size_t kSqlstateSize = 5;

bool is_sqlstate(std::string_view text) {
    return std::ranges::all_of(text, [](char c) { return (c >= '0' && c <= '9') || (c >= 'A' && c <= 'Z'); });
}

constexpr int32_t kFirstOfTwoParts = 10; // before PostgreSQL 10, a major version had two numbers
constexpr int32_t kMaxMajorVersion = 999;

struct ProxiedRefusal {
    std::string_view begins;
    std::string_view contains;
    std::string_view sqlstate;
};
constexpr ProxiedRefusal kProxiedRefusals[] = {
    {"Couldn't connect to compute node", "", "57P03"},
    {"Control plane request failed", "", "57P03"},
    {"Failed to acquire permit to connect", "", "57P03"},
    {"error communicating with the server", "", "57P03"},
    {"connection closed", "", "57P03"},
    {"the database system is ", "", "57P03"},
    {"terminating connection due to administrator command", "", "57P01"},
    {"sorry, too many clients already", "", "53300"},
    {"remaining connection slots are reserved", "", "53300"},
    {"too many connections for ", "", "53300"},
    {"password authentication failed", "", "28P01"},
    {"connection is insecure", "", "28000"},
    {"database \"", "\" does not exist", "3D000"},
    {"unsupported startup parameter", "", "08P01"},
};

} // namespace

std::string_view login_sqlstate(std::string_view sqlstate, std::string_view message) {
    const auto *known = std::ranges::find_if(kProxiedRefusals, [message](const ProxiedRefusal &refusal) {
        return message.starts_with(refusal.begins) && message.contains(refusal.contains);
    });
    return sqlstate == "XX000" && known != std::end(kProxiedRefusals) ? known->sqlstate : sqlstate;
}

std::string_view find_sqlstate(std::string_view libpq_message) {
    constexpr std::string_view kAfterSeverity = ":  ";
    constexpr std::string_view kAfterSqlstate = ": ";
    for (size_t at = 0; (at = libpq_message.find(kAfterSeverity, at)) != std::string_view::npos;) {
        at += kAfterSeverity.size();
        const std::string_view candidate = libpq_message.substr(at, kSqlstateSize);
        if (candidate.size() == kSqlstateSize && is_sqlstate(candidate) &&
            libpq_message.substr(at + kSqlstateSize).starts_with(kAfterSqlstate)) {
            return login_sqlstate(candidate, libpq_message.substr(at + kSqlstateSize + kAfterSqlstate.size()));
        }
    }
    return {};
}

CheckOutcome classify_refusal(std::string_view sqlstate) {
    if (sqlstate.empty()) {
        return CheckOutcome::failed;
    }
    // 57P03 is cannot_connect_now. A session that had just logged in gets admin_shutdown or crash_shutdown instead.
    if (sqlstate == "57P03" || sqlstate == "57P01" || sqlstate == "57P02") {
        return CheckOutcome::starting;
    }
    return CheckOutcome::alive;
}

bool has_too_many_connections(std::string_view libpq_message) { return find_sqlstate(libpq_message) == "53300"; }

std::string tidy_message(std::string_view libpq_message) {
    // Besides the place in the server's source, these are libpq's guesses, which mislead if a server was stopped on
    // purpose.
    constexpr std::string_view kOmitted[] = {"LOCATION:  ", "Is the server running ", "This probably means the server ",
                                             "before or while processing the request."};
    std::string result;
    while (!libpq_message.empty()) {
        std::string_view line = take_until(libpq_message, '\n');
        line.remove_prefix(std::min(line.find_first_not_of(" \t"), line.size()));
        if (!line.empty() && std::ranges::none_of(kOmitted, [line](auto start) { return line.starts_with(start); })) {
            result += (result.empty() ? "" : "; ") + std::string(line);
        }
    }
    return visible(result);
}

std::string plain_refusal(std::string_view error) {
    const std::string_view sqlstate = find_sqlstate(error);
    const std::string label = fmt::format(":  {}: ", sqlstate);
    const size_t at = error.find(label);
    const size_t address = error.find("connection to server "); // pgbalancer's own words may stand before it
    if (at == std::string_view::npos || address > at) {
        return std::string(error);
    }
    return fmt::format("{}{} (SQLSTATE {})", error.substr(0, address), error.substr(at + label.size()), sqlstate);
}

std::string lsn_text(uint64_t lsn) { return fmt::format("{:X}/{:X}", lsn >> 32, lsn & UINT32_MAX); }

std::optional<uint64_t> parse_lsn(std::string_view text) {
    const auto high = parse_number<uint32_t>(take_until(text, '/'), 16);
    const auto low = parse_number<uint32_t>(text, 16);
    return high && low ? std::optional(uint64_t{*high} << 32 | *low) : std::nullopt;
}

std::optional<int32_t> version_number(std::string_view text) {
    std::array<int32_t, 3> parts{};
    size_t count = 0;
    for (bool more = true; more; count++) {
        more = text.contains('.');
        const auto part = parse_number<int32_t>(take_until(text, '.'));
        if (count == parts.size() || !part || *part < 0 || *part > (count == 0 ? kMaxMajorVersion : 99)) {
            return std::nullopt;
        }
        parts[count] = *part;
    }
    const bool old = parts[0] < kFirstOfTwoParts;
    if (parts[0] == 0 || (!old && count > 2)) {
        return std::nullopt;
    }
    return parts[0] * 10000 + (old ? parts[1] * 100 + parts[2] : parts[1]);
}

std::string version_name(int32_t number) {
    const int32_t major = number / 10000;
    return major < kFirstOfTwoParts ? fmt::format("{}.{}.{}", major, number / 100 % 100, number % 100)
                                    : fmt::format("{}.{}", major, number % 10000);
}

std::string sql_literal(std::string_view text) {
    std::string quoted = !text.contains('\\') ? "'" : " E'";
    for (const char c : text) {
        quoted += c == '\'' || c == '\\' ? std::string{c, c} : std::string{c};
    }
    return quoted + "'";
}

std::string sql_identifier(std::string_view name) {
    std::string quoted = "\"";
    for (const char c : name) {
        quoted += c == '"' ? std::string{c, c} : std::string{c};
    }
    return quoted + "\"";
}

bool SynchronousNames::lists(std::string_view application_name) const {
    return std::ranges::any_of(
        names, [&](const std::string &name) { return name == "*" || equals_ignoring_case(name, application_name); });
}

bool SynchronousNames::is_met_by(std::span<const std::string> standbys) const {
    const auto is_listed = [this](const std::string &standby) { return lists(standby); };
    return static_cast<uint32_t>(std::ranges::count_if(standbys, is_listed)) >= needed;
}

SynchronousNames parse_synchronous_names(std::string_view value) {
    constexpr std::string_view kWordEnds = " \t\n\r\f\v,()\"";
    SynchronousNames parsed;
    uint32_t needed = 1;
    while (!value.empty()) {
        if (value.front() == '"') {
            std::string &name = parsed.names.emplace_back();
            for (bool first = true; value.starts_with('"'); first = false) { // "" inside the quotes is one quote
                value.remove_prefix(1);
                name += (first ? "" : "\"") + std::string(take_until(value, '"'));
            }
        } else if (const size_t size = std::min(value.find_first_of(kWordEnds), value.size()); size > 0) {
            parsed.names.emplace_back(value.substr(0, size));
            value.remove_prefix(size);
        } else {
            if (value.front() == '(' && !parsed.names.empty()) { // the words before "(" were FIRST or ANY and the count
                needed = std::max(number_or_zero<uint32_t>(parsed.names.back()), 1U);
                parsed.names.clear();
            }
            value.remove_prefix(1);
        }
    }
    parsed.needed = parsed.names.empty() ? 0 : needed;
    const bool is_marked = std::erase(parsed.names, kManagedListMark) > 0;
    parsed.is_operators = parsed.needed > 0 && !is_marked && !std::ranges::contains(parsed.names, kAwaitNoStandby);
    return parsed;
}

} // namespace pgbalancer
