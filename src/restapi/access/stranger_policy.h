// stranger_policy.h: the rights of callers when no credentials are required (rest_api_auth = off). Pure.
//
// Every caller may read. Callers on this machine may make changes; rest_api_local_changes can limit that to root and
// the account that runs pgbalancer. But a local program may act for a remote party: a browser for the page it shows, or
// a proxy for its clients. So foreign web pages and recognized proxies may only read. With
// rest_api_allow_unauthenticated_changes, every caller except a foreign web page may make changes.
#pragma once

#include "config/config.h"
#include "restapi/access/caller.h"
#include "restapi/http/http_message.h"
#include "restapi/http/http_peer.h"

#include <string_view>

namespace pgbalancer {

// Whether the peer is root or the account that runs pgbalancer (`ours`).
bool is_owner(const HttpPeer &peer, uid_t ours);

// Returns the role of an unauthenticated caller. `machine` is this machine's host name.
Access judge_stranger(const Config &config, std::string_view machine, uid_t ours, const HttpRequest &request,
                      const HttpPeer &peer);

// Whether a browser sent the request for a page that is neither this API's own nor in rest_api_cors_origins. Browsers
// send the Origin header with every request that changes something, and add stored credentials automatically.
bool is_from_foreign_page(const Config &config, std::string_view machine, const HttpRequest &request);

// Whether a loopback request names an unknown host. Such a request is not even allowed to read, because it can come
// from a web page whose name was made to resolve to this machine (DNS rebinding). Requests from other machines may name
// any host.
bool is_misdirected(const Config &config, std::string_view machine, const HttpRequest &request, const HttpPeer &peer);

} // namespace pgbalancer
