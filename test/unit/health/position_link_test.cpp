// Asking one server: one question at a time, how soon again after what, and what is lost with a connection.
#include "health/position_link.h"

#include "common/clock.h"
#include "unit/health/scripted_server.h"

#include <cstring>
#include <span>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::chrono_literals;

const std::string kPrepared = frame('C', std::string("PREPARE\0", 8)) + kReadyForQuery;

std::string length16(size_t n) { return {static_cast<char>(n >> 8), static_cast<char>(n)}; }

std::string row_with(std::span<const char *const> values) {
    std::string description = length16(std::size(values));
    std::string row = description;
    for (const char *value : values) {
        description += std::string("c\0", 2) + length32(0) + length16(0) + length32(25) + length16(0xFFFF) +
                       length32(0xFFFFFFFF) + length16(0);
        row += value != nullptr ? length32(strlen(value)) + value : length32(0xFFFFFFFF);
    }
    return frame('T', description) + frame('D', row) + frame('C', std::string("SELECT 1\0", 9)) + kReadyForQuery;
}

std::string settings_answer() {
    const char *values[] = {"TimeZone", "UTC", "configuration file"};
    return row_with(values);
}

// A standby's answer at 0/5000000.
std::string standby_answer() {
    const char *values[] = {"t",     nullptr,    nullptr, "0/5000000", "0/5000000", "0.25",
                            "8192",  "16777216", "42",    "streaming", "1",         nullptr,
                            nullptr, nullptr,    "",      nullptr,     "f",         nullptr};
    return row_with(values);
}

// To the question that follows the first one on each connection.
std::string details_answer() {
    const char *values[] = {"1700000000000000",
                            "t",
                            "1700000001000000",
                            "t",
                            "f",
                            "replicator",
                            "db2",
                            "10.0.0.2",
                            "streaming",
                            "sync",
                            "1",
                            "4711"};
    return row_with(values);
}
const std::string kForbidden = error("42501", "permission denied") + kReadyForQuery;

struct Fixture : PositionLink::Owner {
    EventLoop loop;
    ScriptedServer server{loop};
    PositionLink link{loop, 0, 0, *this};
    TimerEvent period;
    TimerEvent end;
    int answers = 0;
    int losses = 0;
    PositionSample last;
    NodeDetails details;
    bool over = false;

    explicit Fixture(std::deque<std::string> script, std::chrono::milliseconds timeout = 5s) {
        server.script = std::move(script);
        link.configure(target(), timeout);
    }
    NodeTarget target() const {
        // With any other mode libpq tries a refusal again, encrypted.
        return {.host = "127.0.0.1",
                .port = server.port,
                .user = "health",
                .password = {},
                .database = "postgres",
                .tls = {.mode = SslMode::disable}};
    }
    void on_position(int, const PositionSample &sample) override {
        answers++;
        last = sample;
    }
    void on_position_lost(int) override { losses++; }
    void on_details(int, const NodeDetails &seen) override { details = seen; }
    void on_settings(int, ServerSettings, int64_t) override {}

    // Asks every 10 ms.
    void run(std::chrono::milliseconds duration) {
        over = false;
        period.arm<&Fixture::on_period>(loop, 10ms, this, true);
        end.arm<&Fixture::on_end>(loop, duration, this);
        link.ask();
        while (!over && loop.turn()) {
        }
        period.disarm();
    }
    void on_period() { link.ask(); }
    void on_end() { over = true; }
};

TEST(questions_follow_each_other_on_one_connection) {
    Fixture f({kLoggedIn, kPrepared, settings_answer(), standby_answer(), details_answer(), standby_answer(),
               standby_answer(), ""});
    const auto before = std::chrono::duration_cast<std::chrono::microseconds>(monotonic_now()).count();
    f.run(200ms);
    assert_int_equal(f.answers, 3);
    assert_int_equal(f.losses, 0);
    assert_int_equal(f.server.connections, 1);
    assert_true(f.last.in_recovery);
    assert_int_equal(f.last.lsn, 0x5000000);
    assert_in_range(f.last.asked_us, before, before + 200000);
}

TEST(what_monitoring_shows_may_be_forbidden) {
    Fixture allowed(
        {kLoggedIn, kPrepared, settings_answer(), standby_answer(), details_answer(), standby_answer(), ""});
    allowed.run(100ms);
    Fixture forbidden({kLoggedIn, kPrepared, settings_answer(), standby_answer(), kForbidden, standby_answer(), ""});
    forbidden.run(100ms);
    const NodeDetails &seen = allowed.details;
    assert_int_equal(seen.postmaster_start_us, 1700000000000000);
    assert_int_equal(seen.replayed_commit_us, 1700000001000000);
    assert_true(seen.pending_restart && seen.replay_paused && !seen.has_archive);
    assert_int_equal(seen.receivers, 1);
    assert_string_equal(seen.receiver[0].user.bytes, "replicator");
    assert_string_equal(seen.receiver[0].address.bytes, "10.0.0.2");
    assert_int_equal(seen.receiver[0].sync_priority, 1);
    assert_int_equal(forbidden.details.postmaster_start_us, 0);
    assert_int_equal(forbidden.answers, 2);
    assert_int_equal(forbidden.losses, 0);
}

// As a stopped process: the question is not repeated, and after a while what was known is given up.
TEST(a_silent_server_is_asked_once) {
    Fixture f({kLoggedIn, kPrepared, settings_answer(), standby_answer(), "", kLoggedIn, kPrepared, settings_answer(),
               standby_answer(), ""},
              400ms);
    f.run(250ms);
    const int answers = f.answers;
    const int losses = f.losses;
    const size_t unsaid = f.server.script.size();
    f.run(1500ms);
    assert_int_equal(answers, 1);
    assert_int_equal(losses, 0);
    assert_int_equal(unsaid, 5);
    assert_int_equal(f.answers, 2);
    assert_in_range(f.losses, 1, 2);
    assert_int_equal(f.server.connections, 2);
}

TEST(a_lost_connection_is_opened_again_but_not_at_once) {
    Fixture f({kLoggedIn, kPrepared, settings_answer(), standby_answer(), kHangUp, kHangUp, kLoggedIn, kPrepared,
               settings_answer(), standby_answer(), ""});
    f.run(900ms);
    const int connections = f.server.connections;
    const int losses = f.losses;
    f.run(1500ms);
    assert_int_equal(connections, 1);
    assert_int_equal(losses, 1);
    assert_int_equal(f.server.connections, 3);
    assert_int_equal(f.answers, 2);
}

TEST(a_refusal_is_not_provoked_every_second) {
    const std::string refusal = error("28P01", "password authentication failed");
    Fixture f({refusal, refusal, refusal, refusal});
    f.run(2500ms);
    assert_int_equal(f.server.connections, 2);
    assert_int_equal(f.answers, 0);
    // Whoever corrects the password need not wait.
    NodeTarget corrected = f.target();
    corrected.password = "secret";
    f.link.configure(corrected, 5s);
    f.server.script = {kLoggedIn, kPrepared, settings_answer(), standby_answer(), ""};
    f.run(100ms);
    assert_int_equal(f.answers, 1);
}

TEST(a_question_that_is_refused_leaves_nothing_known) {
    Fixture f({kLoggedIn, kPrepared, settings_answer(), standby_answer(), details_answer(), kForbidden});
    f.run(200ms);
    assert_int_equal(f.answers, 1);
    assert_int_equal(f.losses, 1);
}

TEST(nobody_to_ask) {
    Fixture f({});
    f.link.configure(std::nullopt, 5s);
    f.run(50ms);
    assert_int_equal(f.server.connections, 0);
    assert_int_equal(f.answers + f.losses, 0);
}
