// Whether a site may follow another site or take over from it, and which of its servers need a rewind.
#include "failover/decisions/site_policy.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

using OtherState = OtherServer::State;

// The server's timeline 2 has begun at `fork`.
ServerHistory site_history(bool is_primary, uint32_t timeline, uint64_t lsn, uint64_t fork = 500) {
    return {.is_primary = is_primary,
            .system_identifier = 7,
            .timeline = timeline,
            .lsn = lsn,
            .forks = timeline == 2 ? Forks{.timeline = 2, .list = {Fork{1, fork}}} : Forks{.timeline = 1}};
}

OtherServer other_server(const char *host, OtherState state, uint32_t timeline = 1, uint64_t fork = 500) {
    return {.address = {.host = host},
            .state = state,
            .error = "no entry",
            .history = site_history(state == OtherState::primary, timeline, 900, fork)};
}

void expect_site_obstacle(const char *what, const std::string &why, const char *words) {
    if (!why.contains(words) || why.empty() != (*words == '\0')) {
        fail_msg("%s: \"%s\"", what, why.c_str());
    }
}

TEST(only_a_primary_and_a_standby_past_the_fork_need_a_rewind) {
    const ServerHistory primary = site_history(true, 2, 900);
    assert_false(needs_rewind(site_history(false, 1, 500), primary));
    assert_false(needs_rewind(site_history(false, 2, 700), primary));
    assert_true(needs_rewind(site_history(false, 1, 501), primary));
    assert_true(needs_rewind(site_history(false, 2, 700, 400), primary));
    assert_true(needs_rewind(site_history(true, 1, 400), primary));
    assert_true(needs_rewind(site_history(false, 2, 950), site_history(true, 1, 400)));
}

TEST(a_site_follows_only_its_standbys_or_a_later_primary) {
    const OtherServer silent = other_server("a", OtherState::silent);
    const OtherServer first = other_server("b", OtherState::primary);
    const OtherServer second = other_server("c", OtherState::primary, 2);
    const struct {
        const char *what;
        ServerHistory own;
        std::vector<OtherServer> servers;
        const char *why;
    } cases[] = {
        {"a standby", site_history(true, 1, 900), {silent, other_server("b", OtherState::standby)}, ""},
        {"a later primary", site_history(true, 1, 900), {second}, ""},
        {"a replaced primary beside it", site_history(true, 1, 900), {first, second}, ""},
        {"a standby cluster's source", site_history(false, 1, 950), {first}, ""},
        {"the same timeline", site_history(true, 1, 0), {first}, "b:5432 is a primary on timeline 1"},
        {"an earlier primary", site_history(true, 2, 900), {first}, "may have the newer data"},
        {"another timeline 2", site_history(false, 2, 700, 400), {second}, "does not continue"},
        {"no answer", site_history(true, 1, 900), {silent}, "(a:5432: no entry)"},
        {"a refusal", site_history(true, 1, 900), {silent, other_server("b", OtherState::refuses)}, "(b:5432"},
    };
    for (const auto &c : cases) {
        expect_site_obstacle(c.what, why_not_followed(c.own, c.servers), c.why);
    }
}

TEST(a_site_takes_over_only_if_no_primary_may_be_running) {
    const OtherServer silent = other_server("a", OtherState::silent);
    const OtherServer standby = other_server("b", OtherState::standby);
    const struct {
        const char *what;
        std::vector<OtherServer> servers;
        const SiteServer *sender;
        const char *why;
    } cases[] = {
        {"nothing answers", {silent}, nullptr, ""},
        {"a standby answers", {silent, standby}, nullptr, ""},
        {"an interrupted fetch", {silent, standby}, &standby.address, ""},
        {"the primary answers", {standby, other_server("c", OtherState::primary)}, nullptr, "c:5432 still answers"},
        {"a login is refused", {other_server("c", OtherState::refuses)}, nullptr, "may be the other site's primary"},
        {"an unknown primary", {silent, other_server("b", OtherState::standby, 2)}, nullptr, "on timeline 2"},
        {"only the leader gets through", {silent, standby}, &silent.address, "still connected to a:5432"},
    };
    for (const auto &c : cases) {
        expect_site_obstacle(c.what, why_not_taken_over(c.servers, c.sender, 1), c.why);
    }
}

} // namespace
