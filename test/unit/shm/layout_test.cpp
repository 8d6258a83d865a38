// The parts of the layout that compute something: the watchdog report, role memberships and WAL positions.
#include "common/clock.h"
#include "shm/catalog_layout.h"
#include "shm/node_layout.h"
#include "shm/watchdog_layout.h"

#include <memory>
#include <string>

#include "shm/shared_state.h"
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

TEST(each_peer_has_a_status) {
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

TEST(the_reason_is_shown_only_without_a_leader) {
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
TEST(a_lost_peer_is_not_the_leader) {
    Scene scene;
    scene.view.peers[2].state = PeerState::lost;
    const WatchdogReport report = scene.report();
    assert_null(report.leader());
}

TEST(a_stale_view_is_ignored) {
    Scene scene;
    scene.view.peers[0].heard_us = scene.now - 4000000;
    const WatchdogReport report = scene.report();
    assert_int_equal(static_cast<int>(report.state), static_cast<int>(WatchdogState::joining));
    assert_string_equal(report.reason.c_str(), "the watchdog process does not answer");
    assert_string_equal(statuses(report).c_str(), "0:UNKNOWN 1:UNKNOWN 2:UNKNOWN 5:UNKNOWN ");
    assert_false(report.quorum);
}

TEST(nothing_is_known_before_the_first_view) {
    Scene scene;
    const WatchdogReport report = read_watchdog(scene.shared, true);
    assert_true(report.enabled());
    assert_string_equal(report.reason.c_str(), "the watchdog process has not started yet");
    assert_int_equal(report.peers.size(), 0);
}

TEST(a_disabled_watchdog_has_no_peers) {
    Scene scene;
    const WatchdogReport report = scene.report(false);
    assert_false(report.enabled());
    assert_string_equal(std::string(report.state_name).c_str(), "DISABLED");
    assert_string_equal(report.reason.c_str(), "");
    assert_true(report.writes);
    assert_int_equal(report.peers.size(), 0);
}

TEST(writes_end_with_the_mandate) {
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
    const bool named = scene.report().peers[1].lost_nodes == std::vector{NodeNumber{0}, NodeNumber{2}, NodeNumber{64}};
    assert_int_equal(without_a_say, 0);
    assert_true(named);
}

TEST(memberships_are_published) {
    const auto shared = std::make_unique<RoleMembersShm>();
    RoleMembers read;
    uint64_t version = 0;
    const bool before = shared->read(read, version);
    RoleMembers written;
    written.add("ann", "staff");
    written.add("ab", "c");
    written.sort();
    const bool fits = shared->write(written);
    const bool told = shared->read(read, version);
    assert_false(before);
    assert_true(fits);
    assert_true(told);
    assert_true(version == shared->version() && version != 0);
    assert_true(read.has("ann", "staff"));
    assert_false(read.has("joe", "staff"));
    assert_false(read.has("staff", "ann"));
    assert_false(read.has("a", "bc"));
}

TEST(memberships_are_followed_through_other_roles) {
    RoleMembers members;
    for (const char *role : {"ann", "team", "staff", "guests"}) {
        members.add(role, role);
    }
    members.add("ann", "team");
    members.add("team", "staff");
    members.add("guests", "staff");
    members.sort();
    assert_true(members.has("ann", "ann"));
    assert_true(members.has("ann", "staff"));
    assert_false(members.has("ann", "guests"));
    assert_false(members.has("staff", "team"));
    assert_false(members.has("nobody", "nobody"));
}

// A partial list could admit a user whom the missing memberships would refuse.
TEST(too_many_memberships_publish_none) {
    const auto shared = std::make_unique<RoleMembersShm>();
    RoleMembers members;
    for (size_t i = 0; i < RoleMembersShm::kMaxGrants; i++) {
        members.add("ann", "staff");
    }
    uint64_t version = 0;
    RoleMembers read;
    const bool most = shared->write(members) && shared->read(read, version) && read.has("ann", "staff");
    members.add("one", "more");
    const bool more = shared->write(members);
    const bool told = shared->read(read, version);
    assert_true(most);
    assert_false(more);
    assert_true(told && read.too_many() && shared->too_many());
    assert_false(read.has("ann", "staff"));
}

constexpr uint64_t kSegment = 16 * 1024 * 1024;

TEST(a_position_behind_a_page_header_is_the_end_before_the_page) {
    const struct {
        const char *what;
        uint64_t lsn;
        uint64_t end;
    } cases[] = {
        {"page start", 5 * 8192, 5 * 8192},
        {"short header", 5 * 8192 + 24, 5 * 8192},
        {"a record on the page", 5 * 8192 + 32, 5 * 8192 + 32},
        {"a page's last bytes", 6 * 8192 - 8, 6 * 8192 - 8},
        {"segment start", 3 * kSegment, 3 * kSegment},
        {"long header", 3 * kSegment + 40, 3 * kSegment},
        {"the segment's first record", 3 * kSegment + 48, 3 * kSegment + 48},
        {"40 bytes into a later page", 3 * kSegment + 8192 + 40, 3 * kSegment + 8192 + 40},
    };
    for (const auto &c : cases) {
        const uint64_t end = without_page_header(c.lsn, {});
        if (end != c.end) {
            fail_msg("%s: %llx", c.what, static_cast<unsigned long long>(end));
        }
    }
}

TEST(page_headers_are_skipped_with_other_page_and_segment_sizes) {
    const WalGeometry wal{.page_bytes = 32768, .segment_bytes = 1024 * 1024};
    const uint64_t within_page = without_page_header(8192 + 24, wal);
    const uint64_t page = without_page_header(1024 * 1024 + 32768 + 24, wal);
    const uint64_t segment = without_page_header(1024 * 1024 + 40, wal);
    assert_int_equal(within_page, 8192 + 24);
    assert_int_equal(page, 1024 * 1024 + 32768);
    assert_int_equal(segment, 1024 * 1024);
}
