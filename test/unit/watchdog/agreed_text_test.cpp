// What goes to the other pgbalancers and comes back, and what is worth telling them.
#include "main/nodes/stored_state.h"

#include "watchdog/agreed_state.h"

#include <cstring>

#include "unit/test.h"

using namespace pgbalancer;

ClusterState example() {
    ClusterState state;
    state.nodes = {.epoch = 7, .system_identifier = ~0ULL, .timeline = 2, .primary = 1, .num_sync = 1, .nodes = {}};
    state.nodes.nodes.push_back({.id = 1, .hostname = "db1", .port = 5432, .configured_weight = 1});
    state.nodes.nodes.push_back({.id = 2,
                                 .hostname = "db2",
                                 .port = 5433,
                                 .detached = true,
                                 .at_once = true,
                                 .patience = std::chrono::seconds(30),
                                 .synchronous = true,
                                 .weight = 0.5,
                                 .configured_weight = 1});
    state.operation.shown.id = 4;
    state.operation.shown.kind = OperationKind::switchover;
    state.operation.shown.node = 2;
    state.operation.promised = 2;
    state.operation.peer = 3;
    state.operation.hold = kHoldSwitchover;
    Schedule schedule;
    schedule.id = 12;
    schedule.node = 1;
    schedule.at_us = 1798077600000000;
    state.schedules.push_back(schedule);
    state.last_schedule = 15;
    state.maintenance_since_us = 5;
    state.paused_since_us = 6;
    state.parameters = "log_min_messages = 'debug'\n";
    return state;
}

AgreedText read(const AgreedState &state) {
    auto agreed = read_agreed(state.text());
    return agreed ? std::move(*agreed) : AgreedText{};
}

TEST(what_is_agreed_is_read_as_it_was_meant) {
    AgreedState state;
    Event event;
    event.number = 9;
    event.type = EventType::failover;
    event.text.set("succeeded");
    const bool taken =
        state.apply(5, write_command(differences(example(), {}), {{"cluster", 0}}, std::span(&event, 1), 3));
    const AgreedText agreed = read(state);
    const RememberedNode &node = agreed.state.nodes.nodes.at(1);
    assert_true(taken);
    assert_true(agreed.revision == 5 && agreed.revisions.at("paused") == 5);
    assert_true(agreed.state.nodes.system_identifier == ~0ULL && agreed.state.nodes.primary == 1);
    assert_true(node.detached && node.at_once && node.patience.count() == 30 && node.weight == 0.5);
    assert_true(agreed.state.operation.promised == 2 && agreed.state.operation.peer == 3);
    assert_true(agreed.state.operation.hold == kHoldSwitchover && agreed.state.operation.shown.node == 2);
    assert_true(agreed.state.schedules.size() == 1 && agreed.state.last_schedule == 15);
    assert_true(agreed.state.maintenance_since_us == 5 && agreed.state.paused_since_us == 6);
    assert_string_equal(agreed.state.parameters.c_str(), "log_min_messages = 'debug'\n");
    assert_true(agreed.events.size() == 1 && agreed.events[0].event.peer == 3 && agreed.events[0].event.number == 9);
}

TEST(only_what_differs_is_proposed) {
    AgreedState state;
    ClusterState present = example();
    state.apply(5, write_command(differences(present, {}), {}, {}, 3));
    const size_t same = differences(present, read(state)).size();
    present.nodes.epoch++;
    const size_t later_epoch = differences(present, read(state)).size();
    present.paused_since_us = 0;
    const NamedTexts one = differences(present, read(state));
    assert_int_equal(same, 0);
    assert_int_equal(later_epoch, 0);
    assert_true(one.size() == 1 && one.contains("paused"));
}

TEST(a_change_decided_on_something_older_is_none) {
    AgreedState state;
    ClusterState present = example();
    state.apply(5, write_command(differences(present, {}), {}, {}, 3));
    const AgreedText before = read(state);
    present.maintenance_since_us = 0;
    const std::string command = write_command(differences(present, before), before.revisions, {}, 3);
    const bool first = state.apply(6, command);
    const bool second = state.apply(7, command);
    assert_true(first);
    assert_false(second);
}

TEST(what_another_version_has_written_does_no_harm) {
    const auto agreed = read_agreed(
        R"({"revision": 3, "values": {"cluster": {"revision": 3, "value": {"epoch": "many", "primary": 99999999999}},
            "operation": {"revision": 2, "value": {"promised": "no", "kind": 99}}, "nodes": {"revision": 1, "value": 5},
            "weather": {"revision": 1, "value": {"rain": true}}, "paused": 7}, "events": [5, {"value": {"type": 200}}]})");
    const bool nonsense = static_cast<bool>(read_agreed("{\"revision\": 3"));
    assert_true(static_cast<bool>(agreed));
    assert_true(agreed->state.nodes.epoch == 0 && agreed->state.nodes.primary == -1);
    assert_true(agreed->state.nodes.nodes.empty());
    assert_true(agreed->state.operation.promised == -1);
    assert_true(agreed->state.operation.shown.kind == OperationKind::restart);
    assert_int_equal(agreed->events.size(), 2);
    assert_false(nonsense);
}
