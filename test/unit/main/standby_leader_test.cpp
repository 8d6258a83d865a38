// The supervisor's decisions in a standby cluster: which node leads, when it is replaced, and which history is
// accepted.
#include "failover/failover_policy.h"
#include "main/nodes/node_policy.h"
#include "main/nodes/stored_state.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

ClusterNode answering(NodeRole role, uint64_t system_identifier = 5) {
    return {.server = {.status = NodeStatus::up, .role = role}, .history = {.system_identifier = system_identifier}};
}

NodeSnapshot published(NodeStatus status, NodeRole role, NodeFault fault = NodeFault::none) {
    NodeSnapshot node;
    node.status = status;
    node.role = role;
    node.fault = fault;
    return node;
}

constexpr Forks kForkAt500{.timeline = 2, .list = {Fork{1, 500}}};

} // namespace

TEST(the_last_leader_leads_while_it_answers_as_a_standby) {
    const ClusterNode standby = answering(NodeRole::standby);
    ClusterNode down = standby, detached = standby, past_fork = standby;
    down.server.status = NodeStatus::down;
    detached.wanted = false;
    past_fork.is_past_fork = true;
    const struct {
        const char *what;
        std::vector<ClusterNode> nodes;
        int last;
        bool promotes;
        int leader;
    } cases[] = {
        {"it receives nothing", {standby, standby}, 1, true, 1},
        {"none was set up", {standby, standby}, -1, true, -1},
        {"it is down", {standby, down}, 1, true, -1},
        {"it is detached", {standby, detached}, 1, true, -1},
        {"it was promoted by hand", {standby, answering(NodeRole::primary)}, 1, true, -1},
        {"it belongs to another cluster", {standby, answering(NodeRole::standby, 6)}, 1, true, -1},
        {"it cannot follow the other site", {standby, past_fork}, 1, true, -1},
        {"no operation would set one up", {down, standby}, -1, false, 1},
        {"no operation would replace it", {standby, down}, 1, false, 0},
    };
    for (const auto &c : cases) {
        if (decide_standby_leader(c.nodes, {.history = {.system_identifier = 5}}, c.last, c.promotes) != c.leader) {
            fail_msg("%s", c.what);
        }
    }
}

TEST(a_leader_is_replaced_unless_an_operator_must_decide) {
    using Is = PrimaryCondition;
    const NodeSnapshot standby = published(NodeStatus::up, NodeRole::standby);
    const NodeSnapshot down = published(NodeStatus::down, NodeRole::primary);
    const NodeSnapshot writable = published(NodeStatus::quarantined, NodeRole::primary, NodeFault::writable);
    const NodeSnapshot past_fork = published(NodeStatus::quarantined, NodeRole::standby, NodeFault::past_fork);
    const struct {
        const char *what;
        std::vector<NodeSnapshot> nodes;
        int former;
        Is condition;
        bool has_candidate;
    } cases[] = {
        {"the first leader", {standby, standby}, -1, Is::down, true},
        {"a node is not checked yet", {NodeSnapshot(), standby}, -1, Is::not_ready, true},
        {"this site's primary still runs", {writable, standby}, -1, Is::no_failover, true},
        {"the leader is down", {down, standby}, 0, Is::down, true},
        {"the leader is down beside an old primary", {down, standby, writable}, 0, Is::down, true},
        {"the leader was promoted by hand", {writable, standby}, 0, Is::no_failover, true},
        {"only the leader is past the fork", {past_fork, standby}, 0, Is::down, true},
        {"all nodes are past the fork", {past_fork, past_fork}, 0, Is::down, false},
    };
    for (const auto &c : cases) {
        const PrimaryView view =
            view_primary(c.nodes, std::vector<BackendConfig>(c.nodes.size()),
                         {.former = c.former, .was_ever_known = false, .is_standby_cluster = true});
        if (view.condition != c.condition || view.standby != c.has_candidate) {
            fail_msg("%s", c.what);
        }
    }
}

TEST(the_accepted_history_follows_the_leader) {
    const AcceptedHistory accepted{.system_identifier = 5, .timeline = 2, .forks = kForkAt500, .is_standby_site = true};
    const struct {
        const char *what;
        ServerHistory leader;
        bool receives;
        uint32_t timeline;
        uint32_t forks_of;
        uint32_t generation;
    } cases[] = {
        {"the same timeline", {.timeline = 2, .lsn = 900}, true, 2, 2, 0},
        {"a failover at the other site", {.timeline = 3}, true, 3, 0, 0},
        {"its history file is read", {.timeline = 3, .forks = {.timeline = 3}}, true, 3, 3, 0},
        {"an idle leader shows its control file", {.timeline = 1}, false, 2, 2, 0},
        {"the leader hides what it receives", {.timeline = 1, .timeline_may_lag = true}, true, 2, 2, 0},
        {"the leader was rewound", {.timeline = 1}, true, 1, 0, 1},
    };
    for (const auto &c : cases) {
        const AcceptedHistory next = advance_with_leader(accepted, c.leader, c.receives);
        if (next.timeline != c.timeline || next.forks.timeline != c.forks_of || next.generation != c.generation ||
            next.lsn != 0 || next.system_identifier != 5 || !next.is_standby_site) {
            fail_msg("%s", c.what);
        }
    }
}

TEST(a_standby_is_past_a_fork_only_with_wal_that_the_other_site_has_given_up) {
    const struct {
        const char *what;
        ServerHistory standby;
        Forks forks;
        bool is_past;
    } cases[] = {
        {"before the fork", {.timeline = 1, .lsn = 400}, kForkAt500, false},
        {"at the fork", {.timeline = 1, .lsn = 500}, kForkAt500, false},
        {"after the fork", {.timeline = 1, .lsn = 501}, kForkAt500, true},
        {"on the new timeline", {.timeline = 2, .lsn = 900, .forks = kForkAt500}, kForkAt500, false},
        {"on its own timeline 2", {.timeline = 2, .forks = {.timeline = 2, .list = {Fork{1, 600}}}}, kForkAt500, true},
        {"the fork is not known", {.timeline = 1, .lsn = 501}, {}, false},
        {"the standby is not known", {}, kForkAt500, false},
        {"the site is another cluster", {.system_identifier = 6, .timeline = 1, .lsn = 501}, kForkAt500, false},
    };
    for (const auto &c : cases) {
        OtherSiteState site;
        site.system_identifier = 5;
        site.timeline = 2;
        site.forks = c.forks;
        if (is_past_fork(site, c.standby) != c.is_past) {
            fail_msg("%s", c.what);
        }
    }
}

TEST(a_standby_that_has_reached_the_sites_timeline_number_by_another_way_is_past_the_fork) {
    OtherSiteState site;
    site.timeline = 3;
    site.forks = {.timeline = 3, .list = {Fork{2, 700}, Fork{1, 500}}};
    assert_true(is_past_fork(site, {.timeline = 3, .forks = {.timeline = 3, .list = {Fork{1, 500}}}}));
    assert_false(is_past_fork(site, {.timeline = 3, .forks = site.forks}));
    assert_false(is_past_fork(site, {.timeline = 2, .lsn = 600, .forks = kForkAt500}));
}

TEST(the_state_file_tells_a_standby_leader_from_a_primary) {
    Config config;
    config.standby_cluster = "far1,far2";
    SavedState state;
    state.nodes.history = {.system_identifier = 5, .timeline = 2, .writer = NodeNumber{0}};
    const std::string of_a_primary = write_state(state); // as earlier releases write it
    state.nodes.history.is_standby_site = true;
    state.nodes.history.followed_site = site_key(config);
    const AcceptedHistory of_a_leader = read_state(write_state(state))->nodes.history;
    const bool knows_primary = has_known_primary(read_state(of_a_primary)->nodes.history, 0);
    assert_true(knows_primary && !of_a_primary.contains("site"));
    assert_true(of_a_leader == state.nodes.history && of_a_leader.followed_site != 0);
    assert_false(has_known_primary(of_a_leader, 0));
}
