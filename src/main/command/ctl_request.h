// ctl_request.h: from the words behind `pgbalancer ctl` to a request. Pure.
#pragma once

#include "common/result.h"
#include "main/control_message.h"

#include <chrono>
#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

struct CtlRequest {
    RequestBody body{};
    std::string text; // of configure
    bool help = false;
    std::optional<std::chrono::seconds> wait; // promote, recover, restart: for the outcome
};

Result<CtlRequest> parse_ctl_request(std::span<const std::string> words);

extern const char *const kCtlHelp;

} // namespace pgbalancer
