// The rights of callers when rest_api_auth is off. They depend on the caller's address, account and headers.
#include "restapi/access/access_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

constexpr const char *kHere = "127.0.0.1";
constexpr const char *kAway = "192.0.2.7";
constexpr const char *kMachine = "box";
constexpr uid_t kOwner = 26;
constexpr uid_t kNobody = 65534;

Config config_with(bool allows_changes, const char *origins) {
    Config config;
    config.rest_api_hostname = "DB.example";
    config.rest_api_cors_enabled = origins != nullptr;
    config.rest_api_cors_origins = origins != nullptr ? origins : "*";
    config.rest_api_allow_unauthenticated_changes = allows_changes;
    return config;
}

TEST(changes_come_from_this_machine) {
    const struct {
        const char *peer;
        bool allows_changes; // rest_api_allow_unauthenticated_changes
        const char *origin;  // null: no browser
        const char *host;
        Access expected;
    } cases[] = {
        {kHere, false, nullptr, "a:8080", Access::admin},
        {"::1", false, nullptr, "a:8080", Access::admin},
        {kAway, false, nullptr, "a:8080", Access::viewer},
        {"2001:db8::1", false, nullptr, "a:8080", Access::viewer},
        {kAway, true, nullptr, "a:8080", Access::admin},
        // The dashboard, by a name or address that is surely its own.
        {kHere, false, "http://localhost:8080", "localhost:8080", Access::admin},
        {kHere, false, "http://box", "box", Access::admin},
        {kHere, false, "http://[::1]:8080", "[::1]:8080", Access::admin},
        {kHere, false, "https://db.example:8080", "db.example:8080", Access::admin},
        {kHere, false, "https://listed.example", "localhost:8080", Access::admin},
        // Other pages, also those whose name was made to point here.
        {kHere, false, "https://evil.example", "localhost:8080", Access::viewer},
        {kHere, false, "http://evil.example:8080", "evil.example:8080", Access::viewer},
        {kHere, false, "null", "localhost:8080", Access::viewer},
        {kAway, true, "https://evil.example", "localhost:8080", Access::viewer},
        {kAway, false, "http://localhost:8080", "localhost:8080", Access::viewer},
    };
    for (const auto &c : cases) {
        const Config config = config_with(c.allows_changes, "https://other.example, https://listed.example");
        HttpRequest request;
        request.headers.push_back({.name = "host", .value = c.host});
        if (c.origin != nullptr) {
            request.headers.push_back({.name = "origin", .value = c.origin});
        }
        const auto peer = PeerAddress::from_text(c.peer);
        if (!peer || unauthenticated_access(config, kMachine, kOwner, request, *peer) != c.expected) {
            fail_msg("from %s, origin %s, host %s", c.peer, c.origin != nullptr ? c.origin : "none", c.host);
        }
    }
}

TEST(the_account_counts_on_a_unix_socket) {
    using enum LocalChanges;
    const HttpPeer here = *PeerAddress::from_text(kHere);
    const auto account = [](uid_t uid) { return HttpPeer(PeerAddress(), uid); };
    const struct {
        LocalChanges whose;
        HttpPeer peer;
        uid_t own_uid;
        const char *header; // "host" is a header without effect
        Access expected;
    } cases[] = {
        {anyone, here, kOwner, "host", Access::admin},
        {anyone, account(1000), kOwner, "host", Access::admin},
        {anyone, account(1000), kOwner, "via", Access::viewer},
        {owner, here, kOwner, "host", Access::viewer},
        {owner, account(1000), kOwner, "host", Access::viewer},
        {owner, account(kOwner), kOwner, "host", Access::admin},
        {owner, account(0), kOwner, "host", Access::admin},
        {owner, account(0), kOwner, "x-forwarded-for", Access::viewer},
        {owner, account(0), kOwner, "origin", Access::viewer},
        {owner, account(0), kNobody, "host", Access::admin},
        {owner, account(kNobody), kNobody, "host", Access::viewer}, // may be any account outside a container
    };
    for (size_t i = 0; i < std::size(cases); i++) {
        const auto &c = cases[i];
        Config config = config_with(false, nullptr);
        config.rest_api_local_changes = c.whose;
        HttpRequest request;
        request.headers.push_back({.name = c.header, .value = "localhost"});
        Config open = config;
        open.rest_api_allow_unauthenticated_changes = true;
        const Access access = unauthenticated_access(config, kMachine, c.own_uid, request, c.peer);
        const bool wide = unauthenticated_access(open, kMachine, c.own_uid, request, c.peer) == Access::admin;
        if (access != c.expected || wide != (std::string_view(c.header) != "origin")) {
            fail_msg("case %zu", i);
        }
    }
}

// A proxy's clients may be on any machine.
TEST(a_local_proxy_may_only_read) {
    const auto here = PeerAddress::from_text(kHere);
    for (const char *name : {"x-forwarded-for", "x-forwarded-proto", "x-real-ip", "forwarded", "via"}) {
        HttpRequest request;
        request.headers = {{.name = "host", .value = "localhost"}, {.name = name, .value = ""}};
        if (unauthenticated_access(config_with(false, nullptr), kMachine, kOwner, request, *here) != Access::viewer ||
            unauthenticated_access(config_with(true, nullptr), kMachine, kOwner, request, *here) != Access::admin) {
            fail_msg("%s", name);
        }
    }
}

TEST(dns_rebinding_is_refused) {
    const struct {
        const char *peer;
        const char *host;
        const char *origins; // null: no CORS
        bool misdirected;
    } cases[] = {
        {kHere, "localhost:8080", nullptr, false},
        {kHere, "LOCALHOST", nullptr, false},
        {kHere, "127.0.0.1:8080", nullptr, false},
        {"::1", "[::1]:8080", nullptr, false},
        {kHere, "db.example:8080", nullptr, false},
        {kHere, "box:8080", nullptr, false},
        {kHere, "evil.example", nullptr, true},
        {"::1", "evil.example:8080", nullptr, true},
        {kHere, "", nullptr, true},
        {kHere, "localhost.evil.example", nullptr, true},
        {kHere, "127.0.0.1.evil.example", nullptr, true},
        // Prometheus on another machine knows this one by some name.
        {kAway, "pgbalancer.example:8080", nullptr, false},
        // Pages of these origins may read anyway.
        {kHere, "admin.example", "https://admin.example", false},
        {kHere, "admin.example", "*", false},
        {kHere, "evil.example", "https://admin.example", true},
    };
    for (const auto &c : cases) {
        HttpRequest request;
        request.headers.push_back({.name = "host", .value = c.host});
        const auto peer = PeerAddress::from_text(c.peer);
        if (!peer || is_misdirected(config_with(false, c.origins), kMachine, request, *peer) != c.misdirected) {
            fail_msg("from %s, host %s, origins %s", c.peer, c.host, c.origins != nullptr ? c.origins : "none");
        }
    }
}

// Lets this many new addresses make one request each. Returns the number of requests that were allowed.
int allowed_of_crowd(RequestLimiter &limiter, int first, int count, int64_t now_us) {
    int allowed = 0;
    for (int i = first; i < first + count; i++) {
        const std::string address = "10.0." + std::to_string(i / 256) + "." + std::to_string(i % 256);
        allowed += limiter.allow(*PeerAddress::from_text(address), now_us) ? 1 : 0;
    }
    return allowed;
}

// The limiter remembers 10000 addresses.
TEST(a_full_limiter_forgets_idle_addresses_first) {
    constexpr int64_t kLater = 2'000'000; // every bucket is full again
    const PeerAddress busy = *PeerAddress::from_text(kAway);
    RequestLimiter limiter(1, 1);
    assert_int_equal(allowed_of_crowd(limiter, 0, 9999, 0), 9999);
    assert_true(limiter.allow(busy, kLater));
    assert_int_equal(allowed_of_crowd(limiter, 10000, 9998, kLater), 9998);
    assert_false(limiter.allow(busy, kLater));
    // If no address is idle, the limiter forgets all of them, so that its memory stays bounded.
    assert_int_equal(allowed_of_crowd(limiter, 20000, 1, kLater), 1);
    assert_true(limiter.allow(busy, kLater));
}
