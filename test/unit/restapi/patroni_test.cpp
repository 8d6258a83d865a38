// Patroni's API: the health checks that a member passes, members' names, the dynamic configuration, and request bodies.
#include "restapi/patroni/dynamic_config.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_api.h"

#include <algorithm>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

ClusterMember member_with(NodeStatus status, NodeRole role) {
    ClusterMember member;
    member.index = 0;
    member.snapshot.status = status;
    member.snapshot.role = role;
    member.seen.outcome = CheckOutcome::answered;
    member.seen.in_recovery = role == NodeRole::standby;
    member.is_balanced = true;
    member.replay_lag = 16384;
    member.receive_lag = 0;
    return member;
}

ClusterMember primary() {
    ClusterMember member = member_with(NodeStatus::up, NodeRole::primary);
    member.is_leader = true;
    return member;
}

ClusterMember standby(SyncRole sync = SyncRole::none) {
    ClusterMember member = member_with(NodeStatus::up, NodeRole::standby);
    member.sync = sync;
    member.seen.receiving = true;
    return member;
}

HttpRequest request_to(const std::string &target) {
    HttpRequest request;
    request.method = HttpMethod::get;
    request.path = target.substr(0, target.find('?'));
    request.query = target.size() > request.path.size() ? target.substr(request.path.size() + 1) : "";
    return request;
}

// Returns the paths of the checks that the member passes, separated by blanks.
std::string passing_paths(const ClusterMember &member) {
    std::string paths;
    for (const auto &[path, check] : kMemberChecks) {
        if (passes(check, member, request_to(std::string(path)))) {
            paths += (paths.empty() ? "" : " ") + std::string(path);
        }
    }
    return paths;
}

TEST(each_member_state_passes_its_checks) {
    const std::string leads = "/ /primary /master /read-write /leader /read-only /read-only-sync "
                              "/read-only-synchronous /read-only-quorum /health";
    ClusterMember unbalanced = standby();
    unbalanced.is_balanced = false;
    ClusterMember held = primary(); // during a switchover
    held.is_leader = false;
    ClusterMember site_leader = primary();
    site_leader.is_primary = site_leader.snapshot.standby_leader = true;
    const auto lagging = [](ClusterMember member) {
        member.lags_site = true;
        return member;
    };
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
        {"a standby leader", site_leader,
         "/leader /standby-leader /standby_leader /read-only /read-only-sync /read-only-synchronous /read-only-quorum "
         "/health"},
        {"a lagging standby leader", lagging(site_leader), "/leader /standby-leader /standby_leader /health"},
        {"a standby that lags behind the other site", lagging(standby()), "/health"},
        {"one of a quorum", standby(SyncRole::quorum),
         "/replica /standby /read-only /quorum /read-only-quorum /health"},
        {"no reads wanted", unbalanced, "/health"},
        {"draining", member_with(NodeStatus::draining, NodeRole::standby), ""},
        {"detached", member_with(NodeStatus::detached, NodeRole::standby), ""},
        {"quarantined", member_with(NodeStatus::quarantined, NodeRole::primary), ""},
        {"down", member_with(NodeStatus::down, NodeRole::standby), ""},
        {"starting", member_with(NodeStatus::starting, NodeRole::standby), ""},
        {"no role", member_with(NodeStatus::up, NodeRole::unknown), ""},
        {"no such node", ClusterMember(), ""},
    };
    for (const auto &c : cases) {
        if (passing_paths(c.member) != c.yes) {
            fail_msg("%s: %s", c.what, passing_paths(c.member).c_str());
        }
    }
}

TEST(query_parameters_restrict_a_check) {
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
        {standby(), "/replica?lag=16384", true}, // exactly the standby's lag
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
        const HttpRequest request = request_to(c.target);
        const auto check = check_named(request.path);
        if (!check || passes(*check, c.member, request) != c.expected) {
            fail_msg("%s", c.target);
        }
    }
}

TEST(readiness_uses_replay_or_receive_lag) {
    assert_false(is_ready(standby(), request_to("/readiness?lag=1kB")));
    assert_true(is_ready(standby(), request_to("/readiness?lag=1kB&mode=write")));
    assert_true(is_ready(standby(), request_to("/readiness")));
    assert_true(is_ready(primary(), request_to("/readiness?lag=0")));
    assert_false(is_ready(member_with(NodeStatus::detached, NodeRole::standby), request_to("/readiness")));
}

TEST(member_names_are_unique) {
    Config config;
    const auto add = [&config](const char *name, const char *host, uint16_t port, bool removed = false) {
        BackendConfig backend;
        backend.id = NodeNumber{static_cast<int>(config.backends.size())};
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
    assert_true(iso_time(1569321360000000) == "2019-09-24T10:36:00+00:00");
    assert_true(iso_time(1569321360000042, ' ') == "2019-09-24 10:36:00.000042+00:00");
}

// ---- The dynamic configuration ----

Json json(const char *text) { return *Json::parse(text); }

TEST(patches_apply_recursively) {
    const struct {
        const char *document, *patch, *expected;
    } cases[] = {
        {R"({"ttl":30})", R"({"loop_wait":5})", R"({"ttl":30,"loop_wait":5})"},
        {R"({"ttl":30,"a":1})", R"({"ttl":null,"b":null})", R"({"a":1})"},
        {R"({"p":{"q":{"x":1,"y":2}}})", R"({"p":{"q":{"x":null,"z":3}}})", R"({"p":{"q":{"y":2,"z":3}}})"},
        {R"({"p":1})", R"({"p":{"q":null,"r":[null]}})", R"({"p":{"r":[null]}})"},
        {R"({"p":{"q":1}})", R"({"p":[]})", R"({"p":[]})"},
    };
    for (const auto &c : cases) {
        const Json document = json(c.document);
        const std::string result = patched(document, json(c.patch)).dump();
        if (result != c.expected || document.dump() != c.document) {
            fail_msg("%s with %s: %s", c.document, c.patch, result.c_str());
        }
    }
}

TEST(mapped_keys_show_the_values_in_force) {
    const Config plain;
    Config changed;
    changed.failover_require_lag_below = 1 << 20;
    changed.startup_grace = 0ms;
    const struct {
        const char *document;
        const Config &config;
        bool in_maintenance;
        const char *expected;
    } cases[] = {
        {"{}", plain, false, "{}"},
        {"{}", plain, true, R"({"pause":true})"},
        {R"({"pause":true})", plain, false, "{}"},
        {R"({"pause":false})", plain, false, R"({"pause":false})"},
        {"{}", changed, false, R"({"maximum_lag_on_failover":1048576,"primary_start_timeout":0})"},
        {R"({"maximum_lag_on_failover":"1MB","master_start_timeout":"0"})", changed, false,
         R"({"maximum_lag_on_failover":"1MB","master_start_timeout":"0"})"},
        {R"({"maximum_lag_on_failover":5,"master_start_timeout":300})", plain, false, "{}"},
        {R"({"primary_start_timeout":"1min"})", plain, false, R"({"primary_start_timeout":"1min"})"},
    };
    for (const auto &c : cases) {
        const std::string result = with_values_in_force(json(c.document), c.config, c.in_maintenance).dump();
        if (result != c.expected) {
            fail_msg("%s: %s", c.document, result.c_str());
        }
    }
}

TEST(only_changed_parameters_go_to_the_supervisor) {
    const Config plain;
    Config changed;
    changed.failover_require_lag_below = 1 << 20;
    const struct {
        const char *document;
        const Config &config;
        const char *lines;
        std::optional<bool> maintenance;
    } cases[] = {
        {R"({"ttl":20})", plain, "", {}},
        {R"({"maximum_lag_on_failover":"1MB"})", changed, "", {}},
        {R"({"maximum_lag_on_failover":2})", changed, "failover_require_lag_below = '2'\n", {}},
        {R"({"maximum_lag_on_failover":0})", plain, "failover_require_lag_below = '1'\n", {}},
        {"{}", changed, "failover_require_lag_below\n", {}},
        {R"({"master_start_timeout":300,"pause":"on"})", plain, "startup_grace = '300s'\n", true},
    };
    for (const auto &c : cases) {
        const auto changes = changes_for(json(c.document), c.config, false);
        if (!changes || changes->lines != c.lines || changes->maintenance != c.maintenance) {
            fail_msg("%s: %s", c.document, changes ? changes->lines.c_str() : changes.error().message.c_str());
        }
    }
    assert_true(!changes_for(json(R"({"maximum_lag_on_failover":"much"})"), plain, false));
    assert_true(!changes_for(json(R"({"primary_start_timeout":-1})"), plain, false));
}

TEST(a_schedule_needs_a_future_time_with_a_zone) {
    constexpr int64_t kNow = 1569321360000000; // 2019-09-24T10:36:00Z
    const auto status = [](const char *text) { return read_schedule(text, "restart", kNow).status; };
    assert_int_equal(status("2019-09-24T12:00+00"), 0);
    assert_int_equal(status("2019-09-24T12:37:00+02:00"), 0);
    assert_int_equal(status("2019-09-24T12:00"), 400);
    for (const char *text : {"2019-09-24T12:36:00+02:00", "2019-09-24T10:36:00Z", "tomorrow", ""}) {
        assert_int_equal(status(text), 422);
    }
}

TEST(seconds_are_read_with_and_without_a_unit) {
    assert_true(read_seconds("30") == 30U && read_seconds("30s") == 30U);
    assert_true(read_seconds("5 min") == 300U && read_seconds("1h") == 3600U);
    for (const char *text : {"0", "-1", "x", "", "9999d"}) {
        assert_false(read_seconds(text).has_value());
    }
}
