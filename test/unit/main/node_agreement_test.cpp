// Nodes when there are other pgbalancers: who takes writes is agreed, the rest is the leader's.
#include "main/nodes/node_table.h"

#include <algorithm>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

std::chrono::nanoseconds now;

Config three_nodes() {
    Config config;
    config.backends.resize(3);
    for (int i = 0; i < 3; i++) {
        BackendConfig &backend = config.backends[static_cast<size_t>(i)];
        backend.id = i;
        backend.hostname = "db" + std::to_string(i);
        backend.weight = 1;
    }
    return config;
}

struct Fixture {
    SharedState shared = std::move(
        *SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 3, .spare_nodes = 0}));
    NodeTable table;

    explicit Fixture(const RememberedNodes &remembered = {})
        : table((now = 1h, shared), three_nodes(), remembered, [] { return now; }) {}

    void see(int node, ProbeOutcome outcome, bool in_recovery = false, uint32_t timeline = 1) {
        NodeObservation seen;
        seen.outcome = outcome;
        seen.in_recovery = in_recovery;
        seen.timeline = timeline;
        seen.system_identifier = 5;
        seen.receiving = in_recovery;
        seen.last_check_us = wall_now_us() + 1000000; // later than whatever was agreed just now
        shared.publish_observation(node, seen);
        table.observe(node);
    }
    // The first is the primary.
    void see_all() {
        see(0, ProbeOutcome::answered);
        see(1, ProbeOutcome::answered, true);
        see(2, ProbeOutcome::answered, true);
    }
    NodeSnapshot snapshot(int node) {
        NodeSnapshot result;
        result.id = shared.read_node(node, result) ? result.id : -1;
        return result;
    }
};

// What a leader that sees the first as the primary has to say.
RememberedNodes leaders_view() {
    Fixture leader;
    leader.table.take_part(NodeTable::Say::leads);
    leader.see_all();
    leader.table.agree(leader.table.nominee());
    return leader.table.remember();
}

TEST(a_leader_waits_until_its_choice_is_agreed) {
    Fixture f;
    f.table.take_part(NodeTable::Say::leads);
    f.see_all();
    const int before = f.table.primary();
    const int nominee = f.table.nominee();
    f.table.agree(nominee);
    assert_int_equal(before, -1);
    assert_int_equal(nominee, 0);
    assert_int_equal(f.table.primary(), 0);
}

TEST(who_follows_chooses_nobody) {
    Fixture f;
    f.table.take_part(NodeTable::Say::follows);
    f.see_all();
    const int before = f.table.primary();
    f.table.adopt(leaders_view());
    const int agreed = f.table.primary();
    f.see(0, ProbeOutcome::failed);
    f.see(1, ProbeOutcome::answered, false, 2); // somebody has promoted it: the leader will say whether it counts
    const int lost = f.table.primary();
    assert_int_equal(before, -1);
    assert_int_equal(agreed, 0);
    assert_int_equal(lost, -1);
    assert_int_equal(f.table.agreed_primary(), 0);
}

TEST(another_primary_takes_writes_at_once) {
    Fixture f;
    f.table.take_part(NodeTable::Say::follows);
    f.see_all();
    RememberedNodes agreed = leaders_view();
    f.table.adopt(agreed);
    agreed.primary = 2;
    agreed.epoch = 1000;
    f.table.adopt(agreed);
    const NodeSnapshot successor = f.snapshot(2);
    const NodeSnapshot former = f.snapshot(0);
    assert_int_equal(f.shared.primary_node(), 2);
    assert_true(successor.status == NodeStatus::up && successor.role == NodeRole::primary);
    assert_true(successor.epoch > 1000);
    assert_true(former.status == NodeStatus::down);
}

TEST(an_operations_choice_stands_until_it_is_agreed) {
    Fixture f;
    f.table.take_part(NodeTable::Say::leads);
    f.see_all();
    f.table.agree(0);
    f.table.nominate(1);
    f.see(2, ProbeOutcome::answered, true);
    const int nominee = f.table.nominee();
    const int still = f.table.primary();
    f.table.agree(1);
    assert_int_equal(nominee, 1);
    assert_int_equal(still, 0);
    assert_int_equal(f.table.primary(), 1);
    assert_int_equal(f.table.nominee(), 1);
}

TEST(the_leaders_wishes_are_everybodys) {
    Fixture leader;
    leader.table.take_part(NodeTable::Say::leads);
    leader.see_all();
    leader.table.agree(0);
    double former = 0;
    leader.table.detach(1, 30s, false);
    leader.table.set_weight(2, 0.5, former);
    Fixture f;
    f.table.take_part(NodeTable::Say::follows);
    f.see_all();
    const size_t changes = f.table.adopt(leader.table.remember()).changes.size();
    const size_t again = f.table.adopt(leader.table.remember()).changes.size();
    const bool draining = f.snapshot(1).status == NodeStatus::draining;
    const double weight = f.snapshot(2).weight;
    leader.table.attach(1, false);
    f.table.adopt(leader.table.remember());
    assert_int_equal(changes, 2);
    assert_int_equal(again, 0);
    assert_true(draining);
    assert_true(weight == 0.5);
    assert_true(f.snapshot(1).status == NodeStatus::up);
}

TEST(what_is_not_configured_here_does_no_harm) {
    RememberedNodes agreed = leaders_view();
    agreed.nodes[0].id = 9; // numbers of discovered nodes may differ
    agreed.nodes[1].port = 1;
    agreed.primary = 9;
    Fixture f;
    f.table.take_part(NodeTable::Say::follows);
    f.see_all();
    const NodeTable::Adoption adoption = f.table.adopt(agreed);
    assert_int_equal(adoption.strangers.size(), 1);
    assert_int_equal(f.table.primary(), 0);
    assert_true(f.snapshot(1).status == NodeStatus::up);
}

TEST(a_restart_goes_on_with_what_was_agreed) {
    Fixture f(leaders_view());
    f.table.take_part(NodeTable::Say::follows);
    f.see_all();
    assert_int_equal(f.table.primary(), 0);
}
