// operation_hints.h: words in the outcome of an operation that programs act on. Other releases depend on them.
#pragma once

#include "ipc/control_channel.h"

#include <string_view>

namespace pgbalancer {

// A restart or switchover has stopped no server, because a standby cannot start with a lower limit than the primary's.
inline constexpr std::string_view kRestartPrimaryFirst = "restart the primary with the lower value first";

// A switchover has changed nothing, because it would lose unlogged tables' rows or a logical slot.
inline constexpr std::string_view kNeedsConsent = "the switchover would lose data";

// A hand-over has replaced the primary.
inline constexpr std::string_view kStartsAsStandby = "is stopped, and will start as a standby";
// A hand-over has stopped the primary, but has promoted no standby.
inline constexpr std::string_view kStartsAsPrimary = "is stopped, and no standby has replaced it";

// Returns true if pgbalancer-server has refused a recovery because of commits that only the server has, or may have.
inline bool has_spared_commits(std::string_view outcome) {
    return outcome.contains(": the server has commits ") ||
           outcome.contains(": the server has removed WAL that may hold commits ");
}

// Returns the commits that an operation which has just begun gives up, or an empty text.
inline std::string_view warning_in(const AnswerBody &answer) {
    const std::string_view message(answer.message, strnlen(answer.message, sizeof answer.message));
    const size_t end = message.find("; ");
    return answer.code == AnswerCode::begun && end != std::string_view::npos ? message.substr(end + 2) : "";
}

} // namespace pgbalancer
