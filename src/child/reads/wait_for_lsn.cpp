#include "child/reads/wait_for_lsn.h"

#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "common/text.h"
#include "config/value_text.h"
#include "pgclient/server_text.h"
#include "sql/parsed_commands.h"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <fmt/core.h>
#include <optional>
#include <set>
#include <string>
#include <utility>

namespace pgbalancer {

namespace {

// No wakeup announces that a server has flushed WAL, so a waiting session looks at this interval.
constexpr int64_t kFlushPollUs = 20'000;

constexpr SentKinds kSentAnyKind = (sent_kind(StatementKind::ddl) << 1U) - 1;
constexpr SentKinds kSentWithoutSnapshot = sent_kind(StatementKind::empty) | sent_kind(StatementKind::begin) |
                                           sent_kind(StatementKind::savepoint) | sent_kind(StatementKind::set) |
                                           sent_kind(StatementKind::set_local) | sent_kind(StatementKind::reset) |
                                           sent_kind(StatementKind::show) | sent_kind(StatementKind::lock);

struct LsnWait {
    enum class Mode : uint8_t { standby_replay, standby_flush, primary_flush };
    uint64_t lsn = 0;
    Mode mode = Mode::standby_replay;
    int64_t timeout_us = INT64_MAX;
    bool throws = true;
};

Status take_wait_option(LsnWait &wait, const std::string &name, const std::optional<std::string> &value) {
    const std::string text = lower_case(value.value_or("on"));
    const auto invalid = [&](const char *sqlstate) {
        return Error{fmt::format("invalid value for WAIT option \"{}\": \"{}\"", name, value.value_or("")), sqlstate};
    };
    if (name == "mode") {
        if (text == "standby_write" || text == "standby_flush") { // flushed WAL has been written too
            wait.mode = LsnWait::Mode::standby_flush;
        } else if (text == "primary_flush") {
            wait.mode = LsnWait::Mode::primary_flush;
        } else if (text != "standby_replay") {
            return invalid("22023");
        }
    } else if (name == "timeout") {
        const auto time = parse_duration(text, DurationUnit::milliseconds);
        if (!time || time->count() < 0) {
            return invalid("22023");
        }
        wait.timeout_us = time->count() == 0 ? INT64_MAX : std::chrono::microseconds(*time).count();
    } else if (name == "no_throw") {
        const auto is_on = read_bool(text);
        if (!is_on) {
            return invalid("42601");
        }
        wait.throws = !*is_on;
    } else {
        return Error{fmt::format("unknown WAIT option \"{}\"", name), "42601"};
    }
    return Ok{};
}

Result<LsnWait> read_lsn_wait(std::string_view text) {
    const auto command = read_wait_command(text);
    if (!command) {
        return Error{"syntax error: send WAIT FOR LSN 'lsn' [WITH (option, ...)] as a query of its own", "42601"};
    }
    const auto lsn = parse_lsn(command->lsn);
    if (!lsn) {
        return Error{fmt::format("invalid input syntax for type pg_lsn: \"{}\"", command->lsn), "22P02"};
    }
    LsnWait wait{.lsn = *lsn};
    std::set<std::string> names;
    for (const auto &[name, value] : command->options) {
        if (!names.insert(name).second) {
            return Error{fmt::format("WAIT option \"{}\" is given twice", name), "42601"};
        }
        if (const Status taken = take_wait_option(wait, name, value); !taken) {
            return taken.error();
        }
    }
    return wait;
}

// Whether no standby that gets reads has replayed the position, but another standby will probably do so in time.
bool expects_replay(const Topology &nodes, uint64_t lsn, int64_t max_wait_us) {
    bool is_expected = false;
    for (int i = 0; i < nodes.size(); i++) {
        const RoutingNode &node = nodes[i];
        if (node.standby && node.visible_lsn < lsn) {
            is_expected |= node.proven_lag_us >= 0 && node.proven_lag_us <= max_wait_us;
        } else if (node.standby && node.weight > 0 && !node.settings_differ) {
            return false;
        }
    }
    return is_expected;
}

bool is_lsn_flushed(Worker &worker, const LsnWait &wait) {
    const Topology &nodes = worker.topology();
    for (int i = 0; i < nodes.size(); i++) {
        NodePosition position;
        if (!worker.shared().read_position(i, position)) {
            continue;
        }
        if (wait.mode == LsnWait::Mode::primary_flush || nodes.has_standby_leader()
                ? i == nodes.primary() && (position.refused & ServerFunction::flush_position) == 0 &&
                      position.flushed_lsn >= wait.lsn
                : nodes[i].standby && nodes[i].visible_lsn != 0 &&
                      std::max(nodes[i].visible_lsn, position.received_lsn) >= wait.lsn) {
            return true;
        }
    }
    return false;
}

// A query would take a snapshot itself. But the server refuses to change the isolation level if it has one.
void on_isolation_answer(Session &session, OwnAnswer &answer) {
    if (const std::string level = answer.value();
        !answer.error && (level == "repeatable read" || level == "serializable")) {
        const std::string sql =
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET TRANSACTION ISOLATION LEVEL " + level;
        run_own_query(session, {.sql = sql, .is_verbatim = true}, on_isolation_answer);
        return;
    }
    std::optional<Status> &may_wait = session.this_lease.make_pending().may_wait;
    if (!answer.error) {
        may_wait = Ok{};
    } else if (answer.error->sqlstate == "25001") {
        may_wait = Error{"WAIT cannot be executed while the current transaction holds a snapshot", "55000"};
    } else {
        may_wait = *answer.error;
    }
    (void)session.this_lease.own_query.take_cancel(); // the command ends at once
    session.resume(Wait::own_query);
}

// Returns an error if the transaction keeps a snapshot, because its reads would miss the position. Returns nullopt if
// the session now waits for the server to tell.
std::optional<Status> check_snapshot(Session &session) {
    const ServerConnection *server = session.server();
    if (has_isolation_answer(session)) {
        return std::exchange(session.this_lease.pending->may_wait, std::nullopt);
    }
    if (server == nullptr || (server->quiet() && server->transaction_status() == 'I')) {
        return Ok{};
    }
    const Traces &traces = session.this_lease.traces;
    const bool has_queried = traces.has_sent(kSentAnyKind & ~kSentWithoutSnapshot);
    if (!server->quiet() && has_queried) {
        return Error{"WAIT FOR LSN must begin a new batch in a transaction that has run a query", "25001"};
    }
    // Otherwise only a Parse can have taken a snapshot. The server cannot be asked in a batch, or after a savepoint.
    if (!has_queried && (!server->quiet() || traces.has_sent(sent_kind(StatementKind::savepoint)))) {
        return Ok{};
    }
    run_own_query(session, {.sql = "SHOW transaction_isolation", .is_verbatim = true}, on_isolation_answer);
    return std::nullopt;
}

} // namespace

bool has_isolation_answer(const Session &session) {
    return session.this_lease.pending && session.this_lease.pending->may_wait;
}

Result<std::string_view> wait_for_lsn(Session &session, PoolerSettings &settings, std::string_view text) {
    ServingWorker &worker = session.worker;
    const ReplayWaits::Read *resumed = worker.replay_waits().take_resumed(session);
    const auto wait = read_lsn_wait(text);
    if (!wait) {
        return wait.error();
    }
    const std::optional<Status> checked = check_snapshot(session);
    if (!checked) {
        return std::string_view();
    }
    if (!*checked) {
        return checked->error();
    }
    const Topology &nodes = worker.topology();
    const int64_t now_us = monotonic_now_us();
    const int64_t arrival_us = resumed != nullptr ? resumed->arrival_us : now_us;
    int64_t left_us = wait->timeout_us - (now_us - arrival_us);
    // A primary has any position that a client can know. A standby leader may lack it, so it is awaited in any mode.
    if (wait->mode == LsnWait::Mode::standby_replay && (!nodes.has_standby_leader() || is_lsn_flushed(worker, *wait))) {
        if (runs_on_standby(session) && session.server()->busy() &&
            nodes[session.server()->node()].visible_lsn < wait->lsn) {
            return Error{"WAIT FOR LSN cannot wait in a transaction that is open on a standby", "25001"};
        }
        const int64_t max_wait_us = worker.routing().balancing().max_wait_us;
        left_us = std::min(left_us, arrival_us + max_wait_us - now_us);
        if (left_us <= 0 || session.server() != nullptr || !expects_replay(nodes, wait->lsn, max_wait_us)) {
            settings.note_awaited(wait->lsn);
            session.node_choice.memory().untracked_statement = true; // the next ticket must cover the position
            return std::string_view("success");
        }
    } else if (session.server() != nullptr && (!session.server()->quiet() || session.transaction_status() != 'I')) {
        return Error{"this mode of WAIT FOR LSN cannot run in a transaction that is open on the primary", "25001"};
    } else if (nodes.primary() >= 0 && !nodes.is_measured(nodes[nodes.primary()])) {
        return Error{"this mode of WAIT FOR LSN needs the servers' WAL positions; see sr_check_period", "55000"};
    } else if (is_lsn_flushed(worker, *wait)) {
        return std::string_view("success");
    } else if (left_us <= 0 && wait->throws) {
        return Error{"timed out while waiting for the target LSN to be flushed", "57014"};
    } else if (left_us <= 0) {
        return std::string_view("timeout");
    }
    if (resumed == nullptr) {
        worker.demand_sample();
    }
    worker.replay_waits().add(session,
                              {.arrival_us = arrival_us,
                               .deadline_us = now_us + std::min(left_us, kFlushPollUs),
                               .awaits = ReplayWaits::Read::Awaits::position},
                              now_us);
    return std::string_view();
}

} // namespace pgbalancer
