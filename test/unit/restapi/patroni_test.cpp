// Which of Patroni's health checks says yes of a node in which state, and what nodes are called there.
#include "restapi/patroni/member.h"

#include "unit/test.h"

#include <algorithm>
#include <string>

using namespace pgbalancer;

ClusterMember member_with(NodeStatus status, NodeRole role) {
    ClusterMember member;
    member.index = 0;
    member.snapshot.status = status;
    member.snapshot.role = role;
    member.seen.outcome = ProbeOutcome::answered;
    member.seen.in_recovery = role == NodeRole::standby;
    member.is_balanced = true;
    member.replay_lag = 16384;
    member.receive_lag = 0;
    return member;
}

ClusterMember primary() {
    ClusterMember member = member_with(NodeStatus::up, NodeRole::primary);
    member.leads = true;
    return member;
}

ClusterMember standby(SyncRole sync = SyncRole::none) {
    ClusterMember member = member_with(NodeStatus::up, NodeRole::standby);
    member.sync = sync;
    member.seen.receiving = true;
    return member;
}

HttpRequest asked(const std::string &target) {
    HttpRequest request;
    request.method = HttpMethod::get;
    request.path = target.substr(0, target.find('?'));
    request.query = target.size() > request.path.size() ? target.substr(request.path.size() + 1) : "";
    return request;
}

// The paths that say yes, with blanks between them.
std::string yes_of(const ClusterMember &member) {
    std::string paths;
    for (const auto &[path, check] : kMemberChecks) {
        if (passes(check, member, asked(std::string(path)))) {
            paths += (paths.empty() ? "" : " ") + std::string(path);
        }
    }
    return paths;
}

TEST(each_state_has_its_paths) {
    const std::string leads = "/ /primary /master /read-write /leader /read-only /read-only-sync "
                              "/read-only-synchronous /read-only-quorum /health";
    ClusterMember unbalanced = standby();
    unbalanced.is_balanced = false;
    ClusterMember held = primary(); // while another takes its place
    held.leads = false;
    ClusterMember nobody;
    const struct {
        const char *what;
        ClusterMember member;
        std::string yes;
    } cases[] = {
        {"primary", primary(), leads},
        {"primary that is being relieved", held, "/health"},
        {"standby", standby(), "/replica /standby /read-only /asynchronous /async /health"},
        {"synchronous standby", standby(SyncRole::sync),
         "/replica /standby /read-only /synchronous /sync /read-only-sync /read-only-synchronous /health"},
        {"one of a quorum", standby(SyncRole::quorum),
         "/replica /standby /read-only /quorum /read-only-quorum /health"},
        {"no reads wanted", unbalanced, "/health"},
        {"draining", member_with(NodeStatus::draining, NodeRole::standby), ""},
        {"detached", member_with(NodeStatus::detached, NodeRole::standby), ""},
        {"quarantined", member_with(NodeStatus::quarantined, NodeRole::primary), ""},
        {"down", member_with(NodeStatus::down, NodeRole::standby), ""},
        {"starting", member_with(NodeStatus::starting, NodeRole::standby), ""},
        {"no role", member_with(NodeStatus::up, NodeRole::unknown), ""},
        {"no such node", nobody, ""},
    };
    for (const auto &c : cases) {
        if (yes_of(c.member) != c.yes) {
            fail_msg("%s: %s", c.what, yes_of(c.member).c_str());
        }
    }
}

TEST(a_query_asks_for_more) {
    ClusterMember tagged = standby();
    tagged.tags = *NodeTags::parse("region=eu, rack=7, clonefrom");
    ClusterMember unknown = standby();
    unknown.replay_lag.reset();
    ClusterMember archive = standby();
    archive.seen.receiving = false;
    archive.details.has_archive = true;
    const struct {
        ClusterMember member;
        const char *target;
        bool expected;
    } cases[] = {
        {standby(), "/replica?lag=16384", true}, // so far behind it is
        {standby(), "/replica?lag=16383", false},
        {standby(), "/replica?lag=16kB", true},
        {standby(), "/replica?lag=15kB", false},
        {standby(), "/async?lag=10MB", true},
        {standby(), "/replica?lag=16%20kB", true},
        {standby(), "/replica?lag=1.5MB", true},
        {standby(), "/replica?lag=15.9kB", false},
        {standby(), "/async?lag=1GB", true},
        {standby(), "/read-only?lag=1", false},
        {primary(), "/read-only?lag=1", true},
        {standby(), "/replica?lag=soon", false},
        {standby(), "/replica?lag=-1", false},
        {standby(), "/replica?lag=", false},
        {standby(), "/replica?lag=%zz", false},
        {unknown, "/replica", true},
        {unknown, "/replica?lag=1GB", false},
        {standby(), "/replica?replication_state=streaming", true},
        {archive, "/replica?replication_state=streaming", false},
        {archive, "/replica?replication_state=in+archive+recovery", true},
        {tagged, "/replica?tag_region=eu", true},
        {tagged, "/replica?tag_region=eu&tag_rack=7&tag_clonefrom=true", true},
        {tagged, "/replica?tag_region=eu&tag_rack=8", false},
        {tagged, "/replica?tag_zone=a", false},
        {standby(), "/health?tag_region=eu", false},
        {primary(), "/read-only?tag_region=eu", false},
        {primary(), "/?tag_region=eu", true},
        {primary(), "/leader?tag_region=eu", true},
        {standby(), "/replica?other=1", true},
    };
    for (const auto &c : cases) {
        const HttpRequest request = asked(c.target);
        const auto check = check_named(request.path);
        if (!check || passes(*check, c.member, request) != c.expected) {
            fail_msg("%s", c.target);
        }
    }
}

TEST(readiness_goes_by_what_is_shown_or_by_what_is_had) {
    const bool shown = is_ready(standby(), asked("/readiness?lag=1kB"));
    const bool had = is_ready(standby(), asked("/readiness?lag=1kB&mode=write"));
    const bool any = is_ready(standby(), asked("/readiness"));
    const bool leader = is_ready(primary(), asked("/readiness?lag=0"));
    const bool detached = is_ready(member_with(NodeStatus::detached, NodeRole::standby), asked("/readiness"));
    assert_false(shown);
    assert_true(had);
    assert_true(any);
    assert_true(leader);
    assert_false(detached);
}

TEST(members_have_names_of_their_own) {
    Config config;
    const auto add = [&config](const char *name, const char *host, uint16_t port, bool removed = false) {
        BackendConfig backend;
        backend.id = static_cast<int>(config.backends.size());
        backend.application_name = name;
        backend.hostname = host;
        backend.port = port;
        backend.removed = removed;
        config.backends.push_back(backend);
    };
    add("db1", "10.0.0.1", 5432);
    add("walreceiver", "10.0.0.2", 5432);
    add("walreceiver", "10.0.0.3", 5432);
    add("same", "10.0.0.4", 5432);
    add("same", "10.0.0.4", 5432);
    add("db1", "10.0.0.9", 5432, true);
    const std::vector<std::string> names = member_names(config);
    const std::vector<std::string> expected = {
        "db1", "10.0.0.2:5432", "10.0.0.3:5432", "10.0.0.4:5432-3", "10.0.0.4:5432-4", ""};
    assert_true(names == expected);
}

TEST(times_are_as_python_writes_them) {
    const std::string whole = iso_time(1569321360000000);
    const std::string fraction = iso_time(1569321360000042, ' ');
    assert_string_equal(whole.c_str(), "2019-09-24T10:36:00+00:00");
    assert_string_equal(fraction.c_str(), "2019-09-24 10:36:00.000042+00:00");
}
