// request_log.h: logging of requests: an optional line for each request, and always an audit line for each change. Runs
// in the REST API process.
#pragma once

#include "config/config.h"
#include "restapi/core/api_call.h"

namespace pgbalancer {

// Logs the request if rest_api_log_requests and rest_api_log_level ask for it.
void log_request(const Config &config, const ApiCall &call, const HttpResponse &response, int64_t now_us);

// Returns the audit line: caller, address, request and outcome. It holds no secrets: it does not quote the body, only
// the `detail` that the handler has chosen.
std::string audit_text(const ApiCall &call, int status);

} // namespace pgbalancer
