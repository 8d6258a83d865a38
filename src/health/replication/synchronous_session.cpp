#include "health/replication/synchronous_session.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "failover/successor.h"
#include "health/checks/settings_stamp.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::milliseconds kKeeperPoll = 10ms; // reads only shared memory; commits may be waiting
constexpr std::chrono::milliseconds kKeeperPollWhileOff = 1s;
constexpr std::chrono::milliseconds kKeeperRetry = 100ms;
constexpr std::chrono::milliseconds kKeeperLateRetry = 1s;
constexpr std::chrono::milliseconds kBrokenFilesPeriod = 10s; // the stamp may not cover the file that has the error
constexpr int kLastingFailures = 5;                           // fewer are usual while the primary is being lost

// Keepers find each other's sessions by this name, so every release must use it.
constexpr const char *kKeeperName = "pgbalancer synchronous_mode";
constexpr const char *kWatcherName = "pgbalancer synchronous_mode, watching";
constexpr const char *kResetList = "ALTER SYSTEM RESET synchronous_standby_names";
constexpr const char *kReloadList = "SELECT pg_catalog.pg_reload_conf()";

// After a syntax error or an unknown name, the server loads nothing from its files. A removed setting that needs a
// restart is no such error.
constexpr const char *kReadFiles = R"sql(
SELECT (array_agg(setting ORDER BY seqno DESC) FILTER (WHERE lower(name) = 'synchronous_standby_names'))[1],
  bool_or(name IS NULL AND error NOT LIKE '%cannot be changed without restarting the server'
    OR error = 'unrecognized configuration parameter') FROM pg_file_settings)sql";

// One row for each WAL sender, or one without a sender. Fails on a standby.
constexpr std::string_view kPrepareSample = R"sql(PREPARE pgbalancer_synchronous AS
WITH activity AS MATERIALIZED (
  SELECT bool_or(wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay')) AS is_current,
    bool_or(wait_event = 'SyncRep' AND wait_event_type = 'IPC') AS commits_wait,
    count(pg_terminate_backend(pid)) FILTER (WHERE is_keeper AND NOT is_watcher) > 0 AS has_rivals,
    bool_or(is_watcher) AS is_watcher,
    bool_or(is_keeper AND state_change > now() - interval '3 s') AS sees_keeper,
    bool_or(is_keeper AND state_change > (SELECT backend_start FROM pg_stat_get_activity(pg_backend_pid())))
      AS keeper_works,
    bool_or(application_name = '{2}' AND is_other) AS sees_watcher
  FROM pg_stat_get_activity(NULL), LATERAL (
    SELECT current_setting('application_name') <> '{0}' AS is_watcher,
      pid <> pg_backend_pid() AND usesysid IN (SELECT oid FROM pg_roles WHERE rolsuper) AS is_other) kind,
    LATERAL (SELECT application_name = '{0}' AND is_other AS is_keeper) keeper)
SELECT current_setting('synchronous_standby_names'), ({1}),
  current_setting('allow_alter_system', true), is_current, commits_wait, has_rivals, is_watcher, sees_keeper,
  keeper_works, sees_watcher, r.pid, r.application_name, r.state IN ('streaming', 'stopping'), r.sync_priority,
  r.flush_lsn, pg_current_wal_flush_lsn()
FROM activity LEFT JOIN pg_stat_replication r ON true)sql";

enum class SampleColumn : uint8_t {
    list,
    files_stamp,
    allow_alter_system,
    is_current,
    commits_wait,
    has_rivals,
    is_watcher,
    sees_keeper,
    keeper_works,
    sees_watcher,
    pid,
    name,
    streams,
    priority,
    sender_lsn,
    flushed_lsn,
    count
};

std::optional<PrimarySample> parse_sample(const PGresult &result) {
    using enum SampleColumn;
    if (PQntuples(&result) < 1 || PQnfields(&result) != static_cast<int>(count)) {
        return std::nullopt;
    }
    const auto text = [&](SampleColumn column, int row = 0) {
        return std::string(result_value(result, row, static_cast<int>(column)));
    };
    PrimarySample sample{.time_us = monotonic_now_us(),
                         .list = text(list),
                         .checkpointer_is_current = text(is_current) == "t" || text(commits_wait) == "t",
                         .commits_wait = text(commits_wait) == "t",
                         .has_rivals = text(has_rivals) != "f",
                         .is_watcher = text(is_watcher) == "t",
                         .sees_keeper = text(sees_keeper) == "t",
                         .keeper_works = text(keeper_works) == "t",
                         .sees_watcher = text(sees_watcher) == "t",
                         .obstacle = text(allow_alter_system) == "off" ? "allow_alter_system is off" : ""};
    for (int row = 0; row < PQntuples(&result); row++) {
        sample.flushed_lsn = parse_lsn(text(flushed_lsn, row)).value_or(0);
        if (!text(pid, row).empty()) {
            sample.senders.push_back({.pid = number_or_zero<int>(text(pid, row)),
                                      .name = text(name, row),
                                      .streams = text(streams, row) == "t",
                                      .priority = number_or_zero<int>(text(priority, row)),
                                      .flushed_lsn = parse_lsn(text(sender_lsn, row)).value_or(0)});
        }
    }
    return sample;
}

std::string claim_statement() { return "SET application_name = " + sql_literal(kKeeperName); }

std::string failure_text(const NodeConnection::Failure &failure) {
    return failure.timed_out ? "the server did not answer in time" : tidy_message(failure.message);
}

} // namespace

SynchronousSession::SynchronousSession(EventLoop &loop, SharedState &shared, const AddressBook &addresses,
                                       const Config &config, std::function<void()> on_proposal)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), on_proposal_(std::move(on_proposal)),
      keeper_(shared, config),
      primary_(loop, kWatcherName, [this](const NodeConnection::Failure &failure) { fail(failure_text(failure)); }) {
    keeper_.end_session();
    poll();
}

NodeTarget SynchronousSession::target_of(int node) const {
    return addresses_.target(node, config_.backends[node], admin_login(config_));
}

NodeConnection::Deadline SynchronousSession::deadline() const { return monotonic_now() + config_.health_check_timeout; }

void SynchronousSession::poll() {
    const int node = keeper_.server();
    const bool is_off = node < 0 && !shared_.synchronous().record.read().is_wanted;
    timer_.arm<&SynchronousSession::poll>(loop_, is_off ? kKeeperPollWhileOff : kKeeperPoll, this);
    const auto is_done = [](const NodeConnection &standby) { return !standby.is_busy(); };
    standbys_.remove_if(is_done);
    sleepers_.remove_if(is_done);
    if (const uint32_t moves = node < 0 ? 0 : current_snapshot(shared_, node).moves; node != node_ || moves != moves_) {
        primary_.close();
        keeper_.end_session();
        node_ = node;
        moves_ = moves;
        failures_ = 0;
        retry_at_ = 0ns;
    }
    if (node >= 0 && primary_.is_closed() && monotonic_now() >= retry_at_) {
        files_ = {};
        primary_.open(target_of(node), deadline(), [this] {
            const std::string prepare = fmt::format(kPrepareSample, kKeeperName, kSettingsStamp, kWatcherName);
            execute(keeper_.begins_as_watcher() ? prepare : claim_statement() + "; " + prepare);
        });
    } else if (primary_.is_idle() && standbys_.empty() && keeper_.begin_sample(monotonic_now_us())) {
        if (primary_.is_superuser()) {
            primary_.run_prepared("pgbalancer_synchronous", deadline(),
                                  [this](const PGresult &result) { on_sample(result); });
        } else {
            take({.time_us = monotonic_now_us(), .obstacle = "cluster_admin_user is not a superuser"});
        }
    }
}

void SynchronousSession::on_sample(const PGresult &result) {
    const auto sample = parse_sample(result);
    if (!sample || !primary_.is_idle()) {
        fail(result_error(result));
        return;
    }
    const std::string stamp(result_value(result, 0, static_cast<int>(SampleColumn::files_stamp)));
    if (stamp == files_.stamp && !(files_.is_broken && monotonic_now() - files_.read_at >= kBrokenFilesPeriod)) {
        take_with_files(*sample);
        return;
    }
    primary_.query(kReadFiles, deadline(), [this, sample, stamp](const PGresult &answer) {
        const std::vector<std::string> row = result_single_row(answer);
        if (row.size() != 2 || !primary_.is_idle()) {
            fail(result_error(answer));
            return;
        }
        files_ = {.stamp = stamp, .read_at = monotonic_now(), .list = row[0], .is_broken = row[1] == "t"};
        take_with_files(*sample);
    });
}

void SynchronousSession::take_with_files(PrimarySample sample) {
    sample.in_files = files_.is_broken ? sample.list : files_.list;
    if (files_.is_broken) {
        sample.obstacle = "the primary's configuration files have an error";
    }
    take(sample);
}

void SynchronousSession::take(const PrimarySample &sample) {
    const SynchronousStep step = keeper_.take(sample);
    switch (step.kind) {
    case SynchronousStep::wait: failures_ = sample.has_rivals ? failures_ : 0; break;
    case SynchronousStep::record: on_proposal_(); break;
    case SynchronousStep::set:
        alter("ALTER SYSTEM SET synchronous_standby_names = " + sql_literal(step.promise.list.view()));
        break;
    case SynchronousStep::reload: execute(kReloadList); break;
    case SynchronousStep::claim: execute(claim_statement()); break;
    case SynchronousStep::write: execute("SELECT pg_catalog.txid_current()"); break;
    case SynchronousStep::wake: wake(step.node); break;
    case SynchronousStep::reset:
        alter(kResetList);
        for (int node = 0; node < std::ssize(config_.backends); node++) {
            reset_standby(node);
        }
        break;
    }
}

void SynchronousSession::execute(const std::string &statement, std::function<void()> then) {
    primary_.query(statement, deadline(), [this, then = std::move(then)](const PGresult &result) {
        const ExecStatusType status = PQresultStatus(&result);
        if ((status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK) || !primary_.is_idle()) {
            fail(result_error(result));
        } else if (then) {
            then();
        }
    });
}

void SynchronousSession::alter(const std::string &statement) {
    execute(statement, [this] { execute(kReloadList); });
}

// A former primary or a base backup still has a list, which would take effect with a promotion.
void SynchronousSession::reset_standby(int node) {
    if (node == node_ || config_.backends[node].removed) {
        return;
    }
    const auto warn = [id = config_.backends[node].id](const std::string &why) {
        log_at(LogLevel::warning, "node {}: could not reset synchronous_standby_names: {}", id, why);
    };
    if (const NodeSnapshot known = current_snapshot(shared_, node);
        known.role != NodeRole::standby || known.fault == NodeFault::other_cluster) {
        warn("the server is not a standby of this cluster");
        return;
    }
    NodeConnection &standby = standbys_.emplace_back(
        loop_, kKeeperName, [warn](const NodeConnection::Failure &failure) { warn(failure_text(failure)); });
    standby.open(target_of(node), deadline(), [this, &standby, warn] {
        standby.query(kResetList, deadline(), [this, &standby, warn](const PGresult &result) {
            if (PQresultStatus(&result) == PGRES_COMMAND_OK && standby.is_idle()) {
                standby.query(kReloadList, deadline(), [](const PGresult &) {});
            } else {
                warn(result_error(result));
            }
        });
    });
}

// A failure needs no report, because the standby then connects by itself or is released.
void SynchronousSession::wake(int node) {
    if (current_snapshot(shared_, node).fault == NodeFault::other_cluster) {
        return;
    }
    NodeConnection &standby = sleepers_.emplace_back(loop_, kKeeperName, [](const NodeConnection::Failure &) {});
    standby.open(target_of(node), deadline(),
                 [this, &standby] { standby.query(kReloadList, deadline(), [](const PGresult &) {}); });
}

// Only the log gets the server's message, because it may name a user.
void SynchronousSession::fail(const std::string &error) {
    primary_.close();
    if (++failures_ == kLastingFailures) {
        log_at(LogLevel::warning, "synchronous_mode cannot manage the primary: {}", error);
    }
    const bool lasts = failures_ >= kLastingFailures;
    retry_at_ = monotonic_now() + (lasts ? kKeeperLateRetry : kKeeperRetry);
    keeper_.end_session(lasts ? "synchronous_mode cannot manage the primary; see the log" : "");
}

} // namespace pgbalancer
