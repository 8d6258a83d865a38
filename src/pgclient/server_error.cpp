#include "pgclient/server_error.h"

#include "common/words.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr size_t kSqlstateSize = 5;

bool is_sqlstate(std::string_view text) {
    return std::ranges::all_of(text, [](char c) { return (c >= '0' && c <= '9') || (c >= 'A' && c <= 'Z'); });
}

} // namespace

std::string_view find_sqlstate(std::string_view libpq_message) {
    constexpr std::string_view kAfterSeverity = ":  ";
    constexpr std::string_view kAfterSqlstate = ": ";
    for (size_t at = 0; (at = libpq_message.find(kAfterSeverity, at)) != std::string_view::npos;) {
        at += kAfterSeverity.size();
        const std::string_view candidate = libpq_message.substr(at, kSqlstateSize);
        if (candidate.size() == kSqlstateSize && is_sqlstate(candidate) &&
            libpq_message.substr(at + kSqlstateSize).starts_with(kAfterSqlstate)) {
            return candidate;
        }
    }
    return {};
}

ProbeOutcome classify_refusal(std::string_view sqlstate) {
    if (sqlstate.empty()) {
        return ProbeOutcome::failed;
    }
    // 57P03 is cannot_connect_now. A session that had just logged in gets admin_shutdown or crash_shutdown instead.
    if (sqlstate == "57P03" || sqlstate == "57P01" || sqlstate == "57P02") {
        return ProbeOutcome::starting;
    }
    return ProbeOutcome::alive;
}

bool has_too_many_connections(std::string_view libpq_message) { return find_sqlstate(libpq_message) == "53300"; }

std::string tidy_message(std::string_view libpq_message) {
    std::string result;
    while (!libpq_message.empty()) {
        std::string_view line = take_until(libpq_message, '\n');
        line.remove_prefix(std::min(line.find_first_not_of(" \t"), line.size()));
        if (!line.empty() && !line.starts_with("LOCATION:  ")) {
            result += (result.empty() ? "" : "; ") + std::string(line);
        }
    }
    return visible(result);
}

} // namespace pgbalancer
