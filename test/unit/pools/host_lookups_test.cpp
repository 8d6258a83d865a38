// How long a subpool keeps the answers for its next connections. The hosts are socket directories, which need no
// lookup.
#include "child/pool/host_lookups.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(an_answer_is_dropped_after_a_second_unless_the_subpool_waits_for_a_place) {
    const struct {
        int64_t passed_ms;
        bool awaits_place;
        const char *only_host, *taken;
    } cases[] = {{999, false, nullptr, "/a/b"},
                 {1000, false, nullptr, ""},
                 {5000, true, nullptr, "/a/b"},
                 {0, false, "/b", "/b"}};
    for (const auto &c : cases) {
        EventLoop loop;
        const Config config;
        Resolver resolver(loop, config);
        HostLookups lookups;
        for (const char *host : {"/a", "/b"}) {
            lookups.add(resolver, {host, 5432, {}}, 5000, {});
        }
        if (c.only_host != nullptr) {
            lookups.keep_only(c.only_host);
        }
        lookups.tick(resolver, 5000, 100, c.awaits_place);
        lookups.tick(resolver, 5000 + c.passed_ms, 100, c.awaits_place);
        std::string taken;
        while (const auto answer = lookups.take()) {
            taken += answer->addresses ? answer->host : "error";
        }
        assert_string_equal(taken.c_str(), c.taken);
    }
}
