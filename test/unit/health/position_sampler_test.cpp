// A server's answer, in good order and otherwise.
#include "common/clock.h"
#include "health/position_sampler.h"
#include "unit/health/scripted_server.h"

#include <cstring>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::chrono_literals;

using Result = std::unique_ptr<PGresult, decltype([](PGresult *r) { PQclear(r); })>;
using Values = std::vector<const char *>; // nullptr = NULL

// in_recovery, inserted, wal_file, replayed, received, replay_age, page, segment, pid, status, received_tli,
// application_name, state, sync_state, synchronous_standby_names, flush_lsn, hidden, flushed
const Values kPrimary = {"f",         "0/5000028", "000000020000000000000005",
                         nullptr,     nullptr,     nullptr,
                         "8192",      "16777216",  nullptr,
                         nullptr,     nullptr,     "server1",
                         "streaming", "async",     "",
                         "0/4000000", "f",         "0/5000020"};
const Values kStandby = {"t",         nullptr, nullptr, "0/5000000", "0/5000028", "0.25", "8192",  "16777216", "42",
                         "streaming", "2",     nullptr, nullptr,     nullptr,     "",     nullptr, "f",        nullptr};

Result answer(const std::vector<Values> &rows, int columns = 18) {
    Result result(PQmakeEmptyPGresult(nullptr, PGRES_TUPLES_OK));
    std::vector<PGresAttDesc> descriptions(static_cast<size_t>(columns));
    char name[] = "c";
    for (PGresAttDesc &description : descriptions) {
        description = {
            .name = name, .tableid = 0, .columnid = 0, .format = 0, .typid = 25, .typlen = -1, .atttypmod = -1};
    }
    PQsetResultAttrs(result.get(), columns, descriptions.data());
    for (size_t row = 0; row < rows.size(); row++) {
        for (int column = 0; column < columns; column++) {
            const char *value = rows[row][static_cast<size_t>(column)];
            std::string text = value != nullptr ? value : "";
            PQsetvalue(result.get(), static_cast<int>(row), column, value != nullptr ? text.data() : nullptr,
                       value != nullptr ? static_cast<int>(text.size()) : -1);
        }
    }
    return result;
}

Values with(Values values, size_t column, const char *value) {
    values[column] = value;
    return values;
}

TEST(a_primary) {
    Values second = with(with(kPrimary, 11, "server2"), 12, "catchup");
    const auto sample = read_position_answer(*answer({kPrimary, second}));
    const auto alone = read_position_answer(*answer({with(kPrimary, 12, nullptr)}));
    const auto unseen =
        read_position_answer(*answer({with(with(with(kPrimary, 12, nullptr), 16, "t"), 14, "server1")}));
    assert_true(sample && alone && unseen);
    assert_false(sample->in_recovery);
    assert_int_equal(sample->lsn, 0x5000000); // behind the long header of a new segment
    assert_int_equal(sample->timeline, 2);
    assert_int_equal(sample->senders.size(), 2);
    assert_string_equal(sample->senders[1].application_name.c_str(), "server2");
    assert_string_equal(sample->senders[1].state.c_str(), "catchup");
    assert_int_equal(sample->senders[0].flushed_lsn, 0x4000000);
    assert_int_equal(sample->flushed_lsn, 0x5000020);
    assert_true(alone->senders.empty() && alone->hidden_candidates.empty());
    assert_true(unseen->senders.empty() && unseen->hidden_candidates == std::vector<std::string>{"server1"});
}

TEST(for_how_many_a_commit_waits) {
    const struct {
        const char *names;
        uint32_t number;
    } cases[] = {{"", 0},          {"*", 1},           {"s1, s2", 1},        {"ANY 2 (s1, s2, s3)", 2},
                 {"3(s1, s2)", 3}, {"first 1 (*)", 1}, {"\"a 2 (b\", c", 1}, {"ANY 10 (s1)", 10}};
    for (const auto &c : cases) {
        const auto sample = read_position_answer(*answer({with(kPrimary, 14, c.names)}));
        if (!sample || sample->num_sync != c.number) {
            fail_msg("%s", c.names);
        }
    }
}

TEST(a_standby) {
    const auto sample = read_position_answer(*answer({kStandby}));
    assert_true(sample && sample->in_recovery);
    assert_int_equal(sample->lsn, 0x5000000);
    assert_int_equal(sample->received_lsn, 0x5000000);
    assert_int_equal(sample->timeline, 2);
    assert_int_equal(sample->receiver_pid, 42);
    assert_int_equal(sample->replay_age_us, 250000);
}

TEST(a_standby_whose_receiver_does_not_stream_or_is_hidden) {
    const auto waiting = read_position_answer(*answer({with(kStandby, 9, "waiting")}));
    const auto hidden = read_position_answer(*answer({with(with(kStandby, 9, nullptr), 10, nullptr)}));
    const auto none = read_position_answer(*answer({with(with(with(kStandby, 8, nullptr), 9, nullptr), 10, nullptr)}));
    const auto never = read_position_answer(*answer({with(kStandby, 5, nullptr)}));
    const auto clock_behind = read_position_answer(*answer({with(kStandby, 5, "-3.5")}));
    assert_true(waiting && hidden && none && never && clock_behind);
    assert_int_equal(waiting->receiver_pid, 0);
    assert_int_equal(hidden->receiver_pid, 42);
    assert_int_equal(hidden->timeline, 0);
    assert_int_equal(none->receiver_pid, 0);
    assert_int_equal(never->replay_age_us, -1);
    assert_int_equal(clock_behind->replay_age_us, 0);
}

TEST(what_is_no_answer) {
    const struct {
        const char *what;
        Result result;
    } cases[] = {
        {"no row", answer({})},
        {"too few columns", answer({kPrimary}, 14)},
        {"neither role", answer({with(kPrimary, 0, "maybe")})},
        {"no position", answer({with(kPrimary, 1, nullptr)})},
        {"nonsense for a position", answer({with(kPrimary, 1, "5000028")})},
        {"nonsense for a file", answer({with(kPrimary, 2, "wal")})},
        {"pages of no size", answer({with(kPrimary, 6, "0")})},
        {"segments of no size", answer({with(kPrimary, 7, nullptr)})},
        {"nothing replayed", answer({with(kStandby, 3, nullptr)})},
        {"nonsense for a process", answer({with(kStandby, 8, "4x")})},
        {"nonsense for an age", answer({with(kStandby, 5, "old")})},
    };
    for (const auto &c : cases) {
        if (read_position_answer(*c.result)) {
            fail_msg("%s was taken for an answer", c.what);
        }
    }
}

// PART
// Asking one server: one question at a time, how soon again after what, and what is lost with a connection.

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
