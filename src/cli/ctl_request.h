// ctl_request.h: parses the arguments of `pgbalancer ctl` into a request. Pure.
#pragma once

#include "common/result.h"
#include "ipc/control_message.h"

#include <chrono>
#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

struct CtlRequest {
    RequestBody body{};
    std::string text; // the parameter lines of a configure request
    bool help = false;
    std::optional<std::chrono::seconds> wait; // promote, recover, restart: how long to wait for the outcome
};

Result<CtlRequest> parse_ctl_request(std::span<const std::string> words);

extern const char *const kCtlHelp;

} // namespace pgbalancer
