#include "restapi/access/stranger_policy.h"

#include "common/host_port.h"
#include "common/words.h"
#include "restapi/access/cors.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The user ID of the account `nobody`. The kernel also reports this ID for any account that is not mapped into this
// container.
constexpr uid_t kNobody = 65534;

// Whether the host in `authority` is an address or a name that an attacker cannot point at this machine.
bool is_own_name(const Config &config, std::string_view machine, std::string_view authority) {
    const std::string_view name = host_of(authority);
    return same_word(name, "localhost") || same_word(name, config.rest_api_hostname) || same_word(name, machine) ||
           PeerAddress::from_text(name).has_value();
}

// Recognizes a proxy by its forwarding headers. A proxy that sends none looks like a local program.
bool is_from_proxy(const HttpRequest &request) {
    return std::ranges::any_of(request.headers, [](const HttpHeader &header) {
        return header.name == "forwarded" || header.name == "via" || header.name == "x-real-ip" ||
               header.name.starts_with("x-forwarded-");
    });
}

} // namespace

bool is_owner(const HttpPeer &peer, uid_t ours) {
    return peer.account && (*peer.account == 0 || (*peer.account == ours && ours != kNobody));
}

bool is_from_foreign_page(const Config &config, std::string_view machine, const HttpRequest &request) {
    const std::string *origin = request.header("origin");
    if (origin == nullptr) {
        return false;
    }
    const std::string *host = request.header("host");
    const bool own_page = host != nullptr && (*origin == "http://" + *host || *origin == "https://" + *host) &&
                          is_own_name(config, machine, *host);
    return !own_page && !(config.rest_api_cors_enabled && names_origin(config.rest_api_cors_origins, *origin));
}

Access judge_stranger(const Config &config, std::string_view machine, uid_t ours, const HttpRequest &request,
                      const HttpPeer &peer) {
    const bool here = config.rest_api_local_changes == LocalChanges::owner
                          ? is_owner(peer, ours)
                          : peer.is_loopback() || peer.is_local_socket();
    if (!config.rest_api_allow_unauthenticated_changes && (!here || is_from_proxy(request))) {
        return Access::viewer;
    }
    return is_from_foreign_page(config, machine, request) ? Access::viewer : Access::admin;
}

bool is_misdirected(const Config &config, std::string_view machine, const HttpRequest &request, const HttpPeer &peer) {
    const std::string *host = request.header("host");
    if (!peer.is_loopback() || host == nullptr || is_own_name(config, machine, *host)) {
        return false;
    }
    // Allow the host names in rest_api_cors_origins, because pages of those origins may read anyway.
    const std::string &origins = config.rest_api_cors_origins;
    return !config.rest_api_cors_enabled || (trimmed(origins) != "*" && !names_origin(origins, "http://" + *host) &&
                                             !names_origin(origins, "https://" + *host));
}

} // namespace pgbalancer
