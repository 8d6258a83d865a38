// What survives a restart, and state files that were edited or cut off.
#include "main/nodes/stored_state.h"
#include "main/storage/state_file.h"

#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <unistd.h>

#include "common/json.h"
#include "unit/test.h"

using namespace pgbalancer;

SavedState example() {
    SavedState state;
    state.nodes = {.epoch = 12,
                   .history = {.system_identifier = 18446744073709551615ULL, .timeline = 3},
                   .primary = NodeNumber{7},
                   .num_sync = 2,
                   .synchronous_unknown = true,
                   .nodes = {}};
    state.nodes.nodes.push_back({.id = NodeNumber{7},
                                 .hostname = "db\"7",
                                 .port = 5433,
                                 .detached = true,
                                 .diverged = true,
                                 .synchronous = true,
                                 .weight = 0.25,
                                 .configured_weight = 1});
    state.nodes.nodes.push_back({.id = NodeNumber{9}, .hostname = "/run", .port = 1, .detached = false, .weight = {}});
    SavedEvent event;
    event.number = 300;
    event.type = EventType::failover;
    event.node = NodeNumber{7};
    event.duration_us = 5000;
    event.text.set("up -> quarantined: \xc3"); // cut within a character
    state.events.push_back(event);
    SavedOperation operation;
    operation.id = 4;
    operation.kind = OperationKind::switchover;
    operation.state = OperationState::running;
    operation.message.set("on its way");
    state.operations.push_back(operation);
    state.maintenance_since_us = 1700000000000000;
    SavedSchedule schedule;
    schedule.id = 298;
    schedule.kind = OperationKind::restart;
    schedule.force = true;
    schedule.node = NodeNumber{7};
    schedule.conditions = {.pending = 1, .role = NodeRole::standby, .older_than = 160004};
    schedule.seconds = 30;
    schedule.at_us = 1798077600000000;
    state.schedules.push_back(schedule);
    schedule.id = 299;
    schedule.kind = OperationKind::switchover;
    schedule.candidate = NodeNumber{9};
    state.schedules.push_back(schedule);
    return state;
}

// By the first release; but for a few events it is the whole file.
constexpr const char *kOfFirstRelease = R"({
 "version": 1,
 "epoch": 4,
 "system_identifier": "0",
 "timeline": 0,
 "primary": -1,
 "num_sync": 0,
 "nodes": [
  {
   "node": 0,
   "hostname": "127.0.0.1",
   "port": 18998,
   "detached": false,
   "diverged": false,
   "synchronous": false,
   "weight": null,
   "configured_weight": 1.0
  },
  {
   "node": 1,
   "hostname": "db1.example.com",
   "port": 5433,
   "detached": true,
   "diverged": false,
   "synchronous": false,
   "weight": 0.25,
   "configured_weight": 1.0
  }
 ],
 "operations": [],
 "events": [
  {
   "number": 2,
   "type": 1,
   "node": 0,
   "old_primary": -1,
   "epoch": 1,
   "time_us": 1797911532114608,
   "duration_us": 0,
   "text": "connecting -> down: connection to server at \"127.0.0.1\", port 18998 failed: Connection refused; Is the server running on that host and accepting TCP/IP connections?"
  },
  {
   "number": 4,
   "type": 6,
   "node": 1,
   "old_primary": -1,
   "epoch": 3,
   "time_us": 1797911536110450,
   "duration_us": 0,
   "text": "1 -> 0.25"
  },
  {
   "number": 6,
   "type": 12,
   "node": -1,
   "old_primary": -1,
   "epoch": 0,
   "time_us": 1797911536972783,
   "duration_us": 0,
   "text": "/etc/pgbalancer/pgbalancer.conf"
  }
 ]
})";

TEST(files_of_the_first_release_are_read) {
    const auto read = read_state(kOfFirstRelease);
    assert_true(static_cast<bool>(read));
    assert_true(read->nodes.epoch == 4 && read->nodes.primary == kNoNodeNumber && read->nodes.nodes.size() == 2);
    const SavedNode &node = read->nodes.nodes[1];
    assert_true(node.id == NodeNumber{1} && node.hostname == "db1.example.com" && node.port == 5433 && node.detached);
    assert_true(node.weight == 0.25 && node.configured_weight == 1 && !read->nodes.nodes[0].detached);
    assert_int_equal(read->events.size(), 3);
    assert_true(read->events[0].type == EventType::node_status && read->events[1].type == EventType::node_weight);
    assert_true(read->events[2].type == EventType::configured && read->events[2].number == 6);
    assert_true(read->maintenance_since_us == 0 && read->schedules.empty() && !read->nodes.synchronous_unknown);
}

TEST(the_written_state_is_read_back) {
    const auto read = read_state(write_state(example()));
    assert_true(static_cast<bool>(read));
    assert_true(read->nodes.epoch == 12 && read->nodes.history.system_identifier == 18446744073709551615ULL);
    assert_true(read->nodes.history.timeline == 3 && read->nodes.primary == NodeNumber{7} && read->nodes.num_sync == 2);
    assert_true(read->nodes.synchronous_unknown);
    assert_int_equal(read->nodes.nodes.size(), 2);
    const SavedNode &node = read->nodes.nodes[0];
    assert_true(node.id == NodeNumber{7} && node.hostname == "db\"7" && node.port == 5433 && node.detached &&
                node.diverged);
    assert_true(node.weight == 0.25 && node.configured_weight == 1 && node.synchronous);
    assert_false(read->nodes.nodes[1].weight.has_value());
    assert_true(read->maintenance_since_us == 1700000000000000);
    assert_int_equal(read->events.size(), 1);
    assert_true(read->events[0].number == 300 && read->events[0].type == EventType::failover);
    assert_true(read->events[0].text.view() == "up -> quarantined: ?");
    assert_int_equal(read->schedules.size(), 2);
    const SavedSchedule &schedule = read->schedules[0];
    assert_true(schedule.id == 298 && schedule.kind == OperationKind::restart && schedule.force &&
                schedule.node == NodeNumber{7});
    assert_true(schedule.conditions == example().schedules[0].conditions && schedule.seconds == 30);
    assert_true(schedule.at_us == 1798077600000000 && schedule.candidate == kNoNodeNumber &&
                read->schedules[1].candidate == NodeNumber{9});
    assert_int_equal(read->operations.size(), 1);
    assert_true(read->operations[0].id == 4 && read->operations[0].message.view() == "on its way");
}

constexpr AcceptedHistory kHistory{
    .system_identifier = 7,
    .timeline = 3,
    .lsn = 0x1600000000,
    .record_lsn = 0x15FFFFFFE0,
    .next_xid = 0x200000007,
    .forks = {.timeline = 3, .list = {Fork{2, 900}, Fork{1, 500}}},
    .writer = NodeNumber{4},
    .promotion = {.stage = PromotionStage::chosen,
                  .node = NodeNumber{5},
                  .gives_up_tail = true,
                  .time_us = 1700000000000001},
    .given_up = {GivenUpTail{.timeline = 2, .writer = NodeNumber{6}, .time_us = 1700000000000000}},
    .generation = 8};

// Returns the text of an agreed state with these parts.
std::string agreed_text(const StateParts &parts) {
    std::string values;
    for (const auto &[name, value] : parts) {
        values += (values.empty() ? "\"" : ", \"") + name + R"(": {"revision": 1, "value": )" + value + "}";
    }
    return R"({"revision": 1, "values": {)" + values + "}}";
}

TEST(the_accepted_history_is_saved_and_agreed) {
    const SavedNodes nodes{.history = kHistory,
                           .nodes = {{.id = NodeNumber{1}, .hostname = "a", .own_wal = true, .missed_wal = true}}};
    SavedState state;
    state.nodes = nodes;
    ClusterState cluster;
    cluster.nodes = nodes;
    const auto saved = read_state(write_state(state));
    const auto agreed = read_agreed(agreed_text(differences(cluster, {})));
    assert_true(saved && saved->nodes.history == kHistory);
    assert_true(saved->nodes.nodes[0].own_wal && saved->nodes.nodes[0].missed_wal);
    assert_true(agreed && agreed->state.nodes.history == kHistory && differences(cluster, *agreed).empty());
}

TEST(the_position_of_a_standby_is_saved_but_not_agreed) {
    SavedState state = example();
    ClusterState cluster;
    cluster.nodes = state.nodes;
    const StateParts before = differences(cluster, {});
    state.nodes.nodes[0].stored_lsn = cluster.nodes.nodes[0].stored_lsn = 0x1600000008;
    const auto read = read_state(write_state(state));
    assert_true(read && read->nodes.nodes[0].stored_lsn == 0x1600000008 && read->nodes.nodes[1].stored_lsn == 0);
    assert_true(differences(cluster, {}) == before);
}

TEST(the_state_of_an_earlier_release_starts_a_history_without_a_position) {
    const std::string cluster = R"("epoch": 4, "system_identifier": "7", "timeline": 4, "primary": 2, "num_sync": 0)";
    const AcceptedHistory expected{.system_identifier = 7, .timeline = 4, .writer = NodeNumber{2}};
    const auto saved = read_state(R"({"version": 1, )" + cluster + "}");
    const auto agreed = read_agreed(agreed_text({{"cluster", "{" + cluster + "}"}}));
    assert_true(saved && saved->nodes.history == expected);
    assert_true(agreed && agreed->state.nodes.history == expected);

    // A leader of that release has failed over, and has left the part that it does not know as it was.
    ClusterState before;
    before.nodes.history = kHistory;
    StateParts parts = differences(before, {});
    parts["cluster"] = "{" + cluster + "}";
    const auto mixed = read_agreed(agreed_text(parts));
    assert_true(mixed && mixed->state.nodes.history.timeline == 4 && mixed->state.nodes.history.lsn == 0);
}

TEST(invalid_files_are_refused_and_invalid_values_skipped) {
    for (const char *text : {"", "[]", "{", "{\"version\": 2}", "{\"version\": \"1\"}", "\xff"}) {
        if (read_state(text)) {
            fail_msg("accepted: %s", text);
        }
    }
    const auto odd = read_state(R"({"version": 1, "epoch": -5, "timeline": 99999999999, "nodes": [3, {"node": "x"}],
                                    "events": [{"number": 1, "type": 200}], "operations": {"a": 1}})");
    assert_true(static_cast<bool>(odd));
    assert_true(odd->nodes.epoch == 0 && odd->nodes.history.timeline == 0);
    assert_int_equal(odd->nodes.nodes.size(), 2);
    assert_true(odd->nodes.nodes[1].id == kNoNodeNumber && !odd->nodes.nodes[1].synchronous &&
                odd->nodes.num_sync == 0);
    assert_true(odd->events[0].type == kLastEventType && odd->maintenance_since_us == 0);
    assert_true(odd->operations.empty() && odd->schedules.empty());
}

// A file in a directory of its own.
struct Place {
    char directory[32] = "/tmp/pgbalancer-state-XXXXXX";
    std::string path;
    Place() : path(state_file_path(mkdtemp(directory))) {}
    ~Place() {
        unlink(path.c_str());
        rmdir(directory);
    }
};

TEST(node_numbers_are_restored_as_indexes) {
    Place place;
    FILE *file = fopen(place.path.c_str(), "w");
    const std::string text = write_state(example());
    const bool written = file != nullptr && fwrite(text.data(), 1, text.size(), file) == text.size();
    fclose(file);
    Config config;
    config.backends.resize(3);
    config.backends[0].id = NodeNumber{1};
    config.backends[1].id = NodeNumber{3};
    config.backends[2].id = NodeNumber{7};
    auto shared = SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 3});
    config.work_dir = place.directory;
    EventLoop loop;
    BackgroundDisk disk(loop);
    StoredFiles files(disk, *shared);
    const SavedNodes nodes = restore_state(files, *shared, config);
    Event event;
    Operation operation;
    const bool found = shared->read_event(300, event) && shared->read_operation(4, operation);
    const std::vector<Schedule> schedules = shared->schedules();
    Event dropped; // the switchover: there is no node 9 any more
    const bool told = shared->read_event(301, dropped) && dropped.type == EventType::schedule;
    const uint64_t next = shared->append_event({});
    for (uint64_t i = 0; i < kEventEntries; i++) { // the failover is there after that, and after the restart
        shared->append_event({});
    }
    NodeTable table(*shared, config, nodes);
    StateFile(loop, files, *shared, table, config.work_dir).save();
    disk.finish_all();
    auto after = SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 3});
    const uint64_t epoch = restore_state(files, *after, config).epoch;
    Event again;
    after->for_each_event([&again](const Event &one) { again = one.number == 300 ? one : again; });
    const bool kept = again.number == 300;
    assert_true(written && found && kept);
    assert_int_equal(event.node, 2);
    assert_int_equal(again.node, 2);
    assert_true(operation.state == OperationState::failed);
    assert_true(told && schedules.size() == 1 && schedules[0].id == 298);
    assert_int_equal(schedules[0].node, 2);
    assert_int_equal(next, 302);
    assert_true(epoch >= 12);
}

TEST(the_promise_is_read_back_and_other_versions_promise_nothing) {
    SavedState state;
    const std::string earlier = write_state(state);
    state.nodes.promise = {.serial = 3,
                           .is_managed = true,
                           .primary = "db1:5432",
                           .timeline = 2,
                           .list = "FIRST 1 (\"db2\")",
                           .holders = {"db2:5432"}};
    const Json later = *Json::parse(write_state(state));
    later.member("synchronous").set("version", 2);
    const SavedPromise of_later = read_state(later.dump())->nodes.promise;
    assert_true(read_state(write_state(state))->nodes.promise == state.nodes.promise);
    assert_true(!Json::parse(earlier)->member("synchronous").is_object() &&
                read_state(earlier)->nodes.promise == SavedPromise{});
    assert_true(of_later.is_managed && of_later.holders.empty());
}
