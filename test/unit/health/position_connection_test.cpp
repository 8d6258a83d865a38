// The parser of the position query, and PositionConnection against a scripted server: how soon it queries or
// reconnects, and what is lost with a connection.
#include "common/clock.h"
#include "health/replication/position_connection.h"
#include "unit/health/scripted_server.h"

#include <functional>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::chrono_literals;

using Values = std::vector<const char *>; // nullptr = NULL

// in_recovery, inserted, wal_file, replayed, received, replay_age, page, segment, pid, status, received_tli,
// application_name, state, sync_state, synchronous_standby_names, flush_lsn, hidden, flushed, server
const Values kPrimary = {"f",         "0/5000028", "000000020000000000000005",
                         nullptr,     nullptr,     nullptr,
                         "8192",      "16777216",  nullptr,
                         nullptr,     nullptr,     "server1",
                         "streaming", "async",     "",
                         "0/4000000", "f",         "0/5000020",
                         "77",        "off"};
const Values kStandby = {"t",        nullptr, nullptr,     "0/5000000", "0/5000028", "0.25",  "8192",
                         "16777216", "42",    "streaming", "2",         nullptr,     nullptr, nullptr,
                         "",         nullptr, "f",         nullptr,     "78",        "off"};

LibpqResult make_result(const std::vector<Values> &rows, int columns = 20) {
    LibpqResult result(PQmakeEmptyPGresult(nullptr, PGRES_TUPLES_OK));
    char name[] = "c";
    const PGresAttDesc text_column{
        .name = name, .tableid = 0, .columnid = 0, .format = 0, .typid = 25, .typlen = -1, .atttypmod = -1};
    std::vector<PGresAttDesc> descriptions(static_cast<size_t>(columns), text_column);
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

std::optional<PositionSample> parse(const std::vector<Values> &rows) { return parse_position(*make_result(rows)); }

Values with(Values values, size_t column, const char *value) {
    values[column] = value;
    return values;
}

TEST(the_row_of_a_primary_is_parsed) {
    Values second = with(with(kPrimary, 11, "server2"), 12, "catchup");
    const auto sample = parse({kPrimary, second});
    const auto alone = parse({with(kPrimary, 12, nullptr)});
    const auto unseen = parse({with(with(with(kPrimary, 12, nullptr), 16, "t"), 14, "server1")});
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

TEST(num_sync_follows_synchronous_standby_names) {
    const struct {
        const char *names;
        uint32_t number;
    } cases[] = {{"", 0},          {"*", 1},           {"s1, s2", 1},        {"ANY 2 (s1, s2, s3)", 2},
                 {"3(s1, s2)", 3}, {"first 1 (*)", 1}, {"\"a 2 (b\", c", 1}, {"ANY 10 (s1)", 10}};
    for (const auto &c : cases) {
        const auto sample = parse({with(kPrimary, 14, c.names)});
        if (!sample || sample->synchronous.needed != c.number) {
            fail_msg("%s", c.names);
        }
    }
}

TEST(the_row_of_a_standby_is_parsed) {
    const auto sample = parse({kStandby});
    assert_true(sample && sample->in_recovery);
    assert_int_equal(sample->lsn, 0x5000000);
    assert_int_equal(sample->received_lsn, 0x5000000);
    assert_int_equal(sample->timeline, 2);
    assert_int_equal(sample->receiver_pid, 42);
    assert_int_equal(sample->replay_age_us, 250000);
}

TEST(a_receiver_that_does_not_stream_or_is_hidden_is_parsed) {
    const auto waiting = parse({with(kStandby, 9, "waiting")});
    const auto hidden = parse({with(with(kStandby, 9, nullptr), 10, nullptr)});
    const auto none = parse({with(with(with(kStandby, 8, nullptr), 9, nullptr), 10, nullptr)});
    const auto never = parse({with(kStandby, 5, nullptr)});
    const auto clock_behind = parse({with(kStandby, 5, "-3.5")});
    assert_true(waiting && hidden && none && never && clock_behind);
    assert_int_equal(waiting->receiver_pid, 0);
    assert_int_equal(hidden->receiver_pid, 42);
    assert_int_equal(hidden->timeline, 0);
    assert_int_equal(none->receiver_pid, 0);
    assert_int_equal(never->replay_age_us, -1);
    assert_int_equal(clock_behind->replay_age_us, 0);
}

TEST(malformed_results_are_rejected) {
    const struct {
        const char *what;
        LibpqResult result;
    } cases[] = {
        {"no row", make_result({})},
        {"too few columns", make_result({kPrimary}, 14)},
        {"neither role", make_result({with(kPrimary, 0, "maybe")})},
        {"no position", make_result({with(kPrimary, 1, nullptr)})},
        {"nonsense for a position", make_result({with(kPrimary, 1, "5000028")})},
        {"nonsense for a file", make_result({with(kPrimary, 2, "wal")})},
        {"pages of no size", make_result({with(kPrimary, 6, "0")})},
        {"segments of no size", make_result({with(kPrimary, 7, nullptr)})},
        {"nothing replayed", make_result({with(kStandby, 3, nullptr)})},
        {"nonsense for a process", make_result({with(kStandby, 8, "4x")})},
        {"nonsense for an age", make_result({with(kStandby, 5, "old")})},
    };
    for (const auto &c : cases) {
        if (parse_position(*c.result)) {
            fail_msg("%s was taken for an answer", c.what);
        }
    }
}

const std::string kPrepared = frame('C', std::string("PREPARE\0", 8)) + kReadyForQuery;

const std::string kSettings = answer({"TimeZone", "UTC", "configuration file"});
// A standby at 0/5000000.
const std::string kPosition =
    answer({"t", "", "", "0/5000000", "0/5000000", "0.25", "8192", "16777216", "42", "streaming",
            "1", "", "", "",          "",          "",     "f",    "",         "78", "on"});
// The details query follows the first position on each connection.
const std::string kDetails = answer({"1700000000000000", "t", "1700000001000000", "t", "f", "300", "100", "replicator",
                                     "db2", "10.0.0.2", "streaming", "sync", "1", "4711"});
const std::string kForbidden = error("42501", "permission denied") + kReadyForQuery;

struct Fixture : PositionConnection::Owner {
    EventLoop loop;
    ScriptedServer server{loop};
    PositionConnection link{loop, 0, NodeNumber{0}, *this};
    int answers = 0;
    int losses = 0;
    PositionSample last;
    NodeDetails details;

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
    void on_lsn(int, const LsnSample &) override {}
    void on_position_lost(int) override { losses++; }
    void on_details(int, const NodeDetails &seen) override { details = seen; }
    void on_settings(int, ServerSettings, int64_t) override {}

    // Asks every 10 ms.
    void run(std::chrono::milliseconds duration, const std::function<bool()> &is_done = [] { return false; }) {
        TimerEvent period;
        period.arm<&Fixture::on_period>(loop, 10ms, this, true);
        link.sample_position();
        run_loop(loop, duration, is_done);
    }
    void await(const int &counter, int count) {
        run(30s, [&] { return counter >= count; });
    }
    void on_period() { link.sample_position(); }
};

TEST(queries_follow_each_other_on_one_connection) {
    Fixture f({kLoggedIn, kPrepared, kSettings, kPosition, kDetails, kPosition, kPosition, ""});
    const int64_t before = monotonic_now_us();
    f.await(f.answers, 3);
    assert_int_equal(f.answers, 3);
    assert_int_equal(f.losses, 0);
    assert_int_equal(f.server.connections, 1);
    assert_true(f.last.in_recovery);
    assert_int_equal(f.last.lsn, 0x5000000);
    assert_in_range(f.last.queried_us, before, monotonic_now_us());
}

TEST(the_details_query_may_be_forbidden) {
    Fixture allowed({kLoggedIn, kPrepared, kSettings, kPosition, kDetails, kPosition, ""});
    allowed.await(allowed.answers, 2);
    Fixture forbidden({kLoggedIn, kPrepared, kSettings, kPosition, kForbidden});
    forbidden.server.script.insert(forbidden.server.script.end(), 17, answer("t")); // no single function is refused
    forbidden.server.script.insert(forbidden.server.script.end(), {kPosition, ""});
    forbidden.await(forbidden.answers, 2);
    const NodeDetails &seen = allowed.details;
    assert_int_equal(seen.postmaster_start_us, 1700000000000000);
    assert_int_equal(seen.replayed_commit_us, 1700000001000000);
    assert_true(seen.pending_restart && seen.replay_paused && !seen.has_archive);
    assert_int_equal(seen.apply_delay_ms, 300000);
    assert_int_equal(seen.max_connections, 100);
    assert_int_equal(seen.receivers, 1);
    assert_string_equal(seen.receiver[0].user.bytes, "replicator");
    assert_string_equal(seen.receiver[0].address.bytes, "10.0.0.2");
    assert_int_equal(seen.receiver[0].sync_priority, 1);
    assert_int_equal(forbidden.details.postmaster_start_us, 0);
    assert_int_equal(forbidden.answers, 2);
    assert_int_equal(forbidden.losses, 0);
}

// The server acts like a stopped process. The query is not repeated, and the position is lost after the timeout.
TEST(a_silent_server_is_asked_once) {
    Fixture f({kLoggedIn, kPrepared, kSettings, kPosition, "", kLoggedIn, kPrepared, kSettings, kPosition, ""}, 400ms);
    f.await(f.answers, 1);
    f.run(100ms);
    const int answers = f.answers;
    const int losses = f.losses;
    const size_t unsaid = f.server.script.size();
    f.await(f.answers, 2);
    assert_int_equal(answers, 1);
    assert_int_equal(losses, 0);
    assert_int_equal(unsaid, 5);
    assert_int_equal(f.answers, 2);
    assert_in_range(f.losses, 1, 2);
    assert_int_equal(f.server.connections, 2);
}

TEST(a_lost_connection_is_opened_again_but_not_at_once) {
    Fixture f(
        {kLoggedIn, kPrepared, kSettings, kPosition, kHangUp, kHangUp, kLoggedIn, kPrepared, kSettings, kPosition, ""});
    f.run(900ms);
    const int connections = f.server.connections;
    const int losses = f.losses;
    f.await(f.answers, 2);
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
    // A corrected password is tried at once.
    NodeTarget corrected = f.target();
    corrected.password = "secret";
    f.link.configure(corrected, 5s);
    f.server.script = {kLoggedIn, kPrepared, kSettings, kPosition, ""};
    f.run(400ms, [&f] { return f.answers > 0; });
    assert_int_equal(f.answers, 1);
}

TEST(a_refused_position_query_loses_the_position) {
    Fixture f({kLoggedIn, kPrepared, kSettings, kPosition, kDetails, kForbidden});
    f.await(f.losses, 1);
    assert_int_equal(f.answers, 1);
    assert_int_equal(f.losses, 1);
}

TEST(a_link_without_a_target_does_not_connect) {
    Fixture f({});
    f.link.configure(std::nullopt, 5s);
    f.run(50ms);
    assert_int_equal(f.server.connections, 0);
    assert_int_equal(f.answers + f.losses, 0);
}
