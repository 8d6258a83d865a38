// How commands change the agreed state, and how the supervisor's state becomes such commands and is read back.
#include "main/nodes/stored_state.h"
#include "watchdog/members/agreed_state.h"

#include <cstring>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

// Applies them in order, from index 1; the last answer.
bool apply_all(AgreedState &state, const std::vector<std::string> &commands) {
    bool done = false;
    uint64_t index = 0;
    for (const std::string &command : commands) {
        done = state.apply(++index, command);
    }
    return done;
}

TEST(commands_make_the_state) {
    struct Case {
        std::vector<std::string> commands;
        bool last;
        std::string text;
    };
    const std::string one = R"({"set":{"a":1}})";
    const std::string only_one = R"({"revision":1,"values":{"a":{"revision":1,"value":1}},"events":[]})";
    const std::string nothing = R"({"revision":0,"values":{},"events":[]})";
    const std::vector<Case> cases = {
        {{}, false, nothing},
        {{one}, true, only_one},
        // Objects are written in one way, whoever wrote them.
        {{R"({"set": {"b": {"z": [1, null], "a": "x\"y"}, "a\n": true}})"},
         true,
         R"({"revision":1,"values":{"a\n":{"revision":1,"value":true},"b":{"revision":1,"value":{"a":"x\"y","z":[1,null]}}},"events":[]})"},
        {{one, R"({"set":{"a":null}})"}, true, R"({"revision":2,"values":{},"events":[]})"},
        {{one, R"({"set":{"b":null}})"}, true, only_one},
        {{one, one}, true, R"({"revision":2,"values":{"a":{"revision":2,"value":1}},"events":[]})"},
        {{R"({"events":["x",{"y":1}]})"},
         true,
         R"({"revision":1,"values":{},"events":[{"revision":1,"value":"x"},{"revision":1,"value":{"y":1}}]})"},
        // Compare and set: all of it or nothing
        {{one, R"({"expect":{"a":1},"set":{"a":2}})"},
         true,
         R"({"revision":2,"values":{"a":{"revision":2,"value":2}},"events":[]})"},
        {{one, R"({"expect":{"a":1,"b":0},"set":{"a":null}})"}, true, R"({"revision":2,"values":{},"events":[]})"},
        {{one, R"({"expect":{"a":2},"set":{"a":2},"events":[1]})"}, false, only_one},
        {{one, R"({"expect":{"a":0},"set":{"a":2}})"}, false, only_one},
        {{one, R"({"expect":{"a":1,"b":1},"set":{"a":2}})"}, false, only_one},
        {{one, R"({"expect":{"a":-1},"set":{"a":2}})"}, false, only_one},
        // A value that went and came back is another one.
        {{one, R"({"set":{"a":null}})", one, R"({"expect":{"a":1},"set":{"a":2}})"},
         false,
         R"({"revision":3,"values":{"a":{"revision":3,"value":1}},"events":[]})"},
        // Of a newer version
        {{R"({"set":{"a":1},"colour":"blue"})"}, true, only_one},
        {{one, R"({"colour":"blue"})"}, true, only_one},
        // No commands
        {{one, ""}, false, only_one},
        {{one, R"({"set":{"a":2})"}, false, only_one},
        {{one, R"({"set":{"a":2}} x)"}, false, only_one},
        {{one, R"([{"set":{"a":2}}])"}, false, only_one},
        {{one, R"({"set":[2]})"}, false, only_one},
        {{one, R"({"set":{"a":2},"events":{}})"}, false, only_one},
        {{one, R"({"set":{"a":2},"expect":[]})"}, false, only_one},
        {{one, R"({"set":{"a":2},"expect":{"a":"1"}})"}, false, only_one},
        {{one, R"({"set":{"a":2},"expect":{"a":null}})"}, false, only_one},
        {{one, "{\"set\":{\"a\":\"\xff\"}}"}, false, only_one},
        {{one, std::string(R"({"set":{"a":2}})") + '\0'}, false, only_one},
    };
    for (const Case &expected : cases) {
        AgreedState state;
        const bool last = apply_all(state, expected.commands);
        const std::string text = state.text();
        if (text != expected.text || last != expected.last) {
            print_error("%s\n%s: %d\n", expected.commands.empty() ? "" : expected.commands.back().c_str(), text.c_str(),
                        last);
        }
        assert_string_equal(text.c_str(), expected.text.c_str());
        assert_int_equal(last, expected.last);
    }
}

// A member gets the same state from the commands, whatever other log records lie between them, or from a summary.
TEST(the_same_commands_give_the_same_state) {
    AgreedState first;
    AgreedState second;
    size_t applied = 0;
    for (uint64_t index = 1; index <= 2000; index += 1 + index % 3) {
        const std::string name(1, static_cast<char>('a' + index % 7));
        const auto value = first.values().find(name);
        const uint64_t revision = value == first.values().end() ? 0 : value->second.revision;
        const std::string command = R"({"expect":{")" + name + R"(":)" + std::to_string(revision + (index % 5 == 0)) +
                                    R"(},"set":{")" + name + R"(":)" + (index % 11 == 0 ? "null" : "0.1") +
                                    R"(},"events":[)" + std::to_string(index) + "]}";
        const std::string before = first.summary();
        const bool done = first.apply(index, command);
        applied += done;
        if (index % 100 < 3) {
            second.apply(index, R"({"set":{"stale":1},"events":[0]})");
            second.apply(index, before);
        }
        if (second.apply(index, command) != done) {
            fail();
        }
    }
    const std::string one = first.text();
    const std::string other = second.text();
    assert_string_equal(one.c_str(), other.c_str());
    assert_true(applied > 700);
}

TEST(the_latest_events_are_kept) {
    AgreedState state;
    std::string many = R"({"events":[0)";
    for (size_t number = 1; number < AgreedState::kMaxEvents + 3; number++) {
        many += "," + std::to_string(number);
    }
    state.apply(1, many + "]}");
    state.apply(2, R"({"events":["last"]})");
    const std::string text = state.text();
    size_t count = 0;
    for (size_t at = text.find(R"("value":)"); at != std::string::npos; at = text.find(R"("value":)", at + 1)) {
        count++;
    }
    const bool begins_right = text.find(R"("events":[{"revision":1,"value":4})") != std::string::npos;
    const bool ends_right = text.ends_with(R"({"revision":2,"value":"last"}]})");
    assert_int_equal(count, AgreedState::kMaxEvents);
    assert_true(begins_right);
    assert_true(ends_right);
}

ClusterState example() {
    ClusterState state;
    state.nodes = {.epoch = 7,
                   .history = {.system_identifier = ~0ULL, .timeline = 2},
                   .primary = NodeNumber{1},
                   .num_sync = 1,
                   .nodes = {}};
    state.nodes.nodes.push_back({.id = NodeNumber{1}, .hostname = "db1", .port = 5432, .configured_weight = 1});
    state.nodes.nodes.push_back({.id = NodeNumber{2},
                                 .hostname = "db2",
                                 .port = 5433,
                                 .detached = true,
                                 .at_once = true,
                                 .drain_timeout = std::chrono::seconds(30),
                                 .synchronous = true,
                                 .weight = 0.5,
                                 .configured_weight = 1});
    state.operation.published.id = 4;
    state.operation.published.kind = OperationKind::switchover;
    state.operation.published.node = NodeNumber{2};
    state.nodes.history.promotion = {.stage = PromotionStage::promised, .node = NodeNumber{2}, .operation = 4};
    state.operation.peer = 3;
    state.operation.hold = kHoldSwitchover;
    SavedSchedule schedule;
    schedule.id = 12;
    schedule.node = NodeNumber{1};
    schedule.at_us = 1798077600000000;
    state.schedules.push_back(schedule);
    state.last_schedule = 15;
    state.maintenance_since_us = 5;
    state.paused_since_us = 6;
    state.parameters = "log_min_messages = 'debug'\n";
    return state;
}

AgreedSnapshot read(const AgreedState &state) {
    auto agreed = read_agreed(state.text());
    return agreed ? std::move(*agreed) : AgreedSnapshot{};
}

TEST(the_agreed_state_is_read_back) {
    AgreedState state;
    SavedEvent event;
    event.number = 9;
    event.type = EventType::failover;
    event.text.set("succeeded");
    const bool taken =
        state.apply(5, write_command(differences(example(), {}), {{"cluster", 0}}, std::span(&event, 1), 3));
    const AgreedSnapshot agreed = read(state);
    const SavedNode &node = agreed.state.nodes.nodes.at(1);
    assert_true(taken);
    assert_true(agreed.revision == 5 && agreed.revisions.at("paused") == 5);
    assert_true(agreed.state.nodes.history.system_identifier == ~0ULL && agreed.state.nodes.primary == NodeNumber{1});
    assert_true(node.detached && node.at_once && node.drain_timeout.count() == 30 && node.weight == 0.5);
    assert_true(agreed.state.nodes.history.promotion == example().nodes.history.promotion &&
                agreed.state.operation.peer == 3);
    assert_true(agreed.state.operation.hold == kHoldSwitchover &&
                agreed.state.operation.published.node == NodeNumber{2});
    assert_true(agreed.state.schedules.size() == 1 && agreed.state.last_schedule == 15);
    assert_true(agreed.state.maintenance_since_us == 5 && agreed.state.paused_since_us == 6);
    assert_string_equal(agreed.state.parameters.c_str(), "log_min_messages = 'debug'\n");
    assert_true(agreed.events.size() == 1 && agreed.events[0].event.peer == 3 && agreed.events[0].event.number == 9);
}

TEST(only_changed_parts_are_proposed) {
    AgreedState state;
    ClusterState present = example();
    state.apply(5, write_command(differences(present, {}), {}, {}, 3));
    const size_t same = differences(present, read(state)).size();
    present.nodes.epoch++;
    const size_t later_epoch = differences(present, read(state)).size();
    present.paused_since_us = 0;
    const StateParts one = differences(present, read(state));
    assert_int_equal(same, 0);
    assert_int_equal(later_epoch, 0);
    assert_true(one.size() == 1 && one.contains("paused"));
}

TEST(a_command_based_on_an_old_revision_is_rejected) {
    AgreedState state;
    ClusterState present = example();
    state.apply(5, write_command(differences(present, {}), {}, {}, 3));
    const AgreedSnapshot before = read(state);
    present.maintenance_since_us = 0;
    const std::string command = write_command(differences(present, before), before.revisions, {}, 3);
    const bool first = state.apply(6, command);
    const bool second = state.apply(7, command);
    assert_true(first);
    assert_false(second);
}

TEST(unknown_parts_and_invalid_values_are_ignored) {
    const auto agreed = read_agreed(
        R"({"revision": 3, "values": {"cluster": {"revision": 3, "value": {"epoch": "many", "primary": 99999999999}},
            "operation": {"revision": 2, "value": {"promised": "no", "kind": 99}}, "nodes": {"revision": 1, "value": 5},
            "weather": {"revision": 1, "value": {"rain": true}}, "paused": 7}, "events": [5, {"value": {"type": 200}}]})");
    const bool nonsense = static_cast<bool>(read_agreed("{\"revision\": 3"));
    assert_true(static_cast<bool>(agreed));
    assert_true(agreed->state.nodes.epoch == 0 && agreed->state.nodes.primary == kNoNodeNumber);
    assert_true(agreed->state.nodes.nodes.empty());
    assert_true(!agreed->state.nodes.history.promotion.is_promised());
    assert_true(agreed->state.operation.published.kind == OperationKind::follow); // the last known kind
    assert_int_equal(agreed->events.size(), 2);
    assert_false(nonsense);
}
