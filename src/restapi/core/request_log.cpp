#include "restapi/core/request_log.h"

#include "common/log.h"
#include "restapi/access/jwt.h"

namespace pgbalancer {

namespace {

// Returns the path, which is visible ASCII. Omits the query string, because some clients put secrets there.
std::string path_of(const HttpRequest &request) {
    const std::string path = request.target.substr(0, request.target.find('?'));
    return path.empty() ? "?" : path;
}

} // namespace

void log_request(const Config &config, const ApiCall &call, const HttpResponse &response, int64_t now_us) {
    const bool wanted = config.rest_api_log_level <= RequestLogLevel::info ||
                        response.status >= (config.rest_api_log_level == RequestLogLevel::warn ? 400 : 500);
    if (!config.rest_api_log_requests || !wanted) {
        return;
    }
    std::string more;
    if (config.rest_api_log_level == RequestLogLevel::debug) {
        const std::string *agent = call.request.header("user-agent");
        more = ", " + std::to_string(call.request.body.size()) + " bytes in, " + std::to_string(response.length()) +
               " out, " + (agent != nullptr ? *agent : "no user agent");
    }
    log_at(LogLevel::log, "{} {} {} {} in {:.3f} ms{}", call.peer.text(), method_text(call.request.method),
           path_of(call.request), response.status, static_cast<double>(now_us - call.began_us) / 1000, more);
}

std::string audit_text(const ApiCall &call, int status) {
    std::string text = "audit: " + (call.caller.name.empty() ? "unauthenticated" : call.caller.name);
    text += " (" + std::string(access_name(call.caller.access)) + ") from " + call.peer.text() + ": ";
    text += std::string(method_text(call.request.method)) + " " + path_of(call.request);
    text += call.detail.empty() ? "" : " (" + call.detail + ")";
    return text + ": " + std::to_string(status) + (status < 400 ? " done" : " refused");
}

} // namespace pgbalancer
