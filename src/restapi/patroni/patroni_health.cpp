// Health checks and the status of one member. They read only shared memory, so a hanging server cannot delay them.
#include "restapi/patroni/patroni_handlers.h"

#include "common/clock.h"
#include "restapi/core/api.h"
#include "restapi/http/responses.h"
#include "restapi/patroni/check_policy.h"
#include "restapi/patroni/patroni_text.h"
#include "restapi/patroni/status_json.h"

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// Patroni's default for `ttl`. /liveness allows a standby twice this time between checks.
constexpr auto kTtl = 30s;

HttpResponse plain_status(bool good) { return text_response(good ? 200 : 503, {}); }

// Returns the longest possible interval between two health checks of this node, including retries.
std::chrono::milliseconds longest_check(const Config &config, int index) {
    const auto place = static_cast<size_t>(index);
    if (index < 0 || place >= config.backends.size()) {
        return 0ms;
    }
    const BackendConfig &backend = config.backends[place];
    return backend.health_check_period + backend.health_check_timeout +
           backend.health_check_max_retries * (backend.health_check_timeout + backend.health_check_retry_delay);
}

} // namespace

Reply get_patroni_check(Api &api, ApiCall &call) {
    const ClusterMember member = read_member(api, call.node);
    const auto check = check_named(call.request.path);
    const bool good = check && passes(*check, member, call.request);
    return call.request.method == HttpMethod::head ? plain_status(good)
                                                   : json_response(status_json(api, member), good ? 200 : 503);
}

// Passes if the server was checked recently, whatever the result, or if maintenance mode is on.
Reply get_patroni_liveness(Api &api, ApiCall &call) {
    const SharedState &shared = api.shared();
    const ClusterMember member = read_member(api, call.node);
    const auto patience = kTtl * (member.leads ? 1 : 2) + longest_check(api.config(), member.index);
    const int64_t last_us = std::max(member.seen.last_check_us, shared.start_time_us());
    return plain_status(shared.in_maintenance() || std::chrono::microseconds(wall_now_us() - last_us) < patience);
}

Reply get_patroni_readiness(Api &api, ApiCall &call) {
    return plain_status(is_ready(read_member(api, call.node), call.request));
}

Reply get_patroni_status(Api &api, ApiCall &call) {
    return json_response(status_json(api, read_member(api, call.node)));
}

} // namespace pgbalancer
