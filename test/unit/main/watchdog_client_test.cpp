// The helpers of WatchdogClient: agreed parameters that this pgbalancer cannot apply, and events for changes of leader.
#include "common/log.h"
#include "config/config_loader.h"
#include "main/requests/watchdog_client.h"

#include "unit/test.h"

using namespace pgbalancer;

// An instance that misses a file.
struct Instance {
    std::string missing = "ssl_cert = 'there'";
    std::string file;
    int tries = 0;
    AgreedParameters parameters{[this](const std::string &lines) -> Status {
        tries++;
        if (!missing.empty() && lines.contains(missing)) {
            return Error{"ssl_cert: no such file"};
        }
        file = merge_overrides(file, lines);
        parameters.note(file);
        return Ok{};
    }};

    Instance() {
        (void)log_configure({.file = {}, .level = LogLevel::fatal});
        parameters.note("");
    }
    bool has(std::string_view line) const { return file.contains(line); }
};

const std::string kAgreed = merge_overrides("", "port = 1\nssl_cert = 'there'\n");

TEST(the_valid_parameters_are_applied) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    const std::string why = instance.parameters.refusal();
    const int tries = instance.tries;
    instance.parameters.adopt(kAgreed);
    instance.parameters.check();
    assert_true(instance.has("port = 1") && !instance.has("ssl_cert"));
    assert_string_equal(why.c_str(), "ssl_cert: no such file");
    assert_string_equal(instance.parameters.agreed().c_str(), kAgreed.c_str());
    assert_int_equal(instance.tries, tries); // not all the time
}

TEST(refused_parameters_are_retried_after_a_reload) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    instance.missing.clear();
    instance.parameters.note(instance.file);
    instance.parameters.check();
    assert_true(instance.has("ssl_cert = 'there'"));
    assert_string_equal(instance.parameters.refusal().c_str(), "");
}

TEST(the_leader_proposes_local_and_refused_parameters) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    instance.file = merge_overrides(instance.file, "port = 2\n");
    instance.parameters.forget_refused("port = 2\n");
    instance.parameters.note(instance.file);
    const std::string one = instance.parameters.agreed();
    instance.parameters.forget_refused("ssl_cert\n");
    const std::string other = instance.parameters.agreed();
    assert_string_equal(one.c_str(), merge_overrides("", "port = 2\nssl_cert = 'there'\n").c_str());
    assert_string_equal(other.c_str(), merge_overrides("", "port = 2\n").c_str());
}

TEST(a_withdrawn_parameter_is_no_longer_refused) {
    Instance instance;
    instance.parameters.adopt(kAgreed);
    instance.parameters.adopt(merge_overrides("", "port = 1\n"));
    assert_string_equal(instance.parameters.refusal().c_str(), "");
}

WatchdogReport led_by(int number, uint64_t term = 1) {
    WatchdogReport report{.state = WatchdogState::standby, .reason = number < 0 ? "why" : "", .self = 0, .term = term};
    for (int i = 0; i < 3; i++) {
        PeerReport peer{.number = i, .status = i == number ? "LEADER" : "STANDBY", .view = {}};
        peer.view.hostname.set("h" + std::to_string(i));
        report.peers.push_back(peer);
    }
    return report;
}

TEST(each_change_of_leader_is_reported_once) {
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
