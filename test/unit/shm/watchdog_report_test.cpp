// What is said of the other pgbalancers, from what their processes have written into shared memory.
#include "common/clock.h"
#include "shm/watchdog_layout.h"

#include "unit/test.h"

using namespace pgbalancer;

struct Scene {
    SharedState shared =
        std::move(*SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1}));
    const int64_t now = monotonic_now_us();
    WatchdogView view;

    Scene() {
        view.state = WatchdogState::standby;
        view.quorum = true;
        view.self = 0;
        view.leader = 2;
        view.term = 7;
        view.revision = 41;
        view.since_us = now - 5000000;
        for (const size_t number : {0, 1, 2, 5}) {
            PeerView &peer = view.peers[number];
            peer.state = PeerState::alive;
            peer.voter = true;
            peer.heard_us = now;
            peer.hostname.set("h" + std::to_string(number));
        }
    }

    WatchdogReport report(bool enabled = true) {
        shared.watchdog().view.write(view);
        return read_watchdog(shared, enabled);
    }
};

std::string statuses(const WatchdogReport &report) {
    std::string text;
    for (const PeerReport &peer : report.peers) {
        text += std::to_string(peer.number) + ":" + std::string(peer.status) + " ";
    }
    return text;
}

TEST(each_peer_has_its_word) {
    Scene scene;
    scene.view.peers[1].state = PeerState::lost;
    scene.view.peers[5].voter = false;
    scene.view.peers[7].state = PeerState::stopped;
    scene.view.peers[15].state = PeerState::unknown;
    const WatchdogReport report = scene.report();
    assert_string_equal(statuses(report).c_str(), "0:STANDBY 1:LOST 2:LEADER 5:JOINING 7:SHUTDOWN 15:UNKNOWN ");
    assert_int_equal(report.alive(), 3);
    assert_string_equal(std::string(report.leader()->view.hostname.view()).c_str(), "h2");
    assert_int_equal(report.peers.back().silent_us, -1);
    const int64_t since = wall_now_us() - report.since_us;
    assert_in_range(since, 5000000, 8000000);
}

TEST(why_nobody_leads_is_told_while_nobody_does) {
    Scene scene;
    scene.view.reason.set("old news");
    const std::string led = scene.report().reason;
    scene.view.leader = -1;
    scene.view.reason.set("one is being elected");
    const WatchdogReport report = scene.report();
    assert_string_equal(led.c_str(), "");
    assert_string_equal(report.reason.c_str(), "one is being elected");
    assert_null(report.leader());
}

// A leader that is lost is not shown as one.
TEST(who_is_lost_does_not_lead) {
    Scene scene;
    scene.view.peers[2].state = PeerState::lost;
    const WatchdogReport report = scene.report();
    assert_null(report.leader());
}

TEST(who_has_fallen_silent_is_not_believed) {
    Scene scene;
    scene.view.peers[0].heard_us = scene.now - 4000000;
    const WatchdogReport report = scene.report();
    assert_int_equal(static_cast<int>(report.state), static_cast<int>(WatchdogState::joining));
    assert_string_equal(report.reason.c_str(), "the watchdog process does not answer");
    assert_string_equal(statuses(report).c_str(), "0:UNKNOWN 1:UNKNOWN 2:UNKNOWN 5:UNKNOWN ");
    assert_false(report.quorum);
}

TEST(before_the_first_word_nothing_is_known) {
    Scene scene;
    const WatchdogReport report = read_watchdog(scene.shared, true);
    assert_true(report.enabled());
    assert_string_equal(report.reason.c_str(), "the watchdog process has not started yet");
    assert_int_equal(report.peers.size(), 0);
}

TEST(without_a_watchdog_there_is_nobody) {
    Scene scene;
    const WatchdogReport report = scene.report(false);
    assert_false(report.enabled());
    assert_string_equal(std::string(report.state_name).c_str(), "DISABLED");
    assert_string_equal(report.reason.c_str(), "");
    assert_true(report.writes);
    assert_int_equal(report.peers.size(), 0);
}

TEST(writes_end_with_the_lease) {
    Scene scene;
    scene.shared.watchdog().writes_until_us = scene.now - 1;
    const bool after = scene.report().writes;
    const int64_t refused_for = wall_now_us() - scene.report().refuses_writes_since_us;
    scene.view.quorum = true;
    const bool cut_off = scene.report().cut_off();
    scene.view.quorum = false;
    const bool alone = scene.report().cut_off();
    scene.shared.watchdog().writes_until_us = scene.now + 60000000;
    const bool before = scene.report().writes;
    const int64_t refused = scene.report().refuses_writes_since_us;
    assert_in_range(refused_for, 1, 5000000);
    assert_int_equal(refused, 0);
    assert_true(!cut_off && alone);
    assert_false(after);
    assert_true(before);
}

TEST(votes_name_the_servers) {
    Scene scene;
    PeerVotesShm &votes = scene.shared.watchdog().votes[1];
    votes.lost[0] = 0b101;
    votes.lost[1] = 1;
    const size_t without_a_say = scene.report().peers[1].lost_nodes.size();
    votes.heard_us = scene.now;
    const bool named = scene.report().peers[1].lost_nodes == std::vector<int>{0, 2, 64};
    assert_int_equal(without_a_say, 0);
    assert_true(named);
}
