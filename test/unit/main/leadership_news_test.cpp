// When a change of who leads the pgbalancers is an event.
#include "main/watchdog_client.h"

#include "unit/test.h"

using namespace pgbalancer;

WatchdogReport led_by(int number, uint64_t term = 1) {
    WatchdogReport report{.state = WatchdogState::standby, .reason = number < 0 ? "why" : "", .self = 0, .term = term};
    for (int i = 0; i < 3; i++) {
        PeerReport peer{.number = i, .status = i == number ? "LEADER" : "STANDBY", .view = {}};
        peer.view.hostname.set("h" + std::to_string(i));
        report.peers.push_back(peer);
    }
    return report;
}

TEST(each_change_is_told_once) {
    constexpr int64_t kSecond = 1000000;
    const struct {
        int64_t at_us;
        int leader;
        std::string news;
    } steps[] = {
        {0 * kSecond, -1, ""}, // nobody has led yet
        {9 * kSecond, -1, ""},
        {10 * kSecond, 1, "pgbalancer 1 (h1) is the leader, term 10"},
        {11 * kSecond, 1, ""},
        {12 * kSecond, -1, ""}, // an election
        {13 * kSecond, 0, "this pgbalancer 0 (h0) is the leader, term 13"},
        {14 * kSecond, -1, ""}, // he is back at once
        {15 * kSecond, 0, ""},
        {16 * kSecond, -1, ""},
        {18 * kSecond, -1, ""},
        {19 * kSecond, -1, "the watchdog has no leader: why"},
        {30 * kSecond, -1, ""},
        {31 * kSecond, 0, "this pgbalancer 0 (h0) is the leader, term 31"},
    };
    LeadershipChange change;
    for (const auto &step : steps) {
        const auto report = led_by(step.leader, static_cast<uint64_t>(step.at_us / kSecond));
        const std::string news = change.next(report, step.at_us).value_or("");
        assert_string_equal(news.c_str(), step.news.c_str());
    }
}
