#include "health/replication/commit_sampler.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "pgclient/connection.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <map>
#include <string>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kNotDue = INT64_MAX;
// Each server gets one query in this time on average. After a quiet time, kBurstQueries may follow each other at once.
constexpr int64_t kQuerySpacingUs = 4000;
constexpr int64_t kBurstQueries = 8;
// The same while no read has missed a standby for kMissedReadUs.
constexpr int64_t kSlowSpacingUs = 50'000;
constexpr int64_t kSlowBurstQueries = 20;
constexpr int64_t kMissedReadUs = 3'000'000;
// The same for strict reads, and all servers together. With the large queries, that stays below 2,000 in a second. The
// standbys have a longer burst, so that a read waits for the budget only once.
constexpr int64_t kStrictSpacingUs = 550;
constexpr int64_t kStandbyBurstQueries = 24;
// For this long after a strict read, more are expected.
constexpr int64_t kStrictTimeUs = 500'000;
// Strict reads that have waited in vain ask again within this time (child/reads/replay_waits.h).
constexpr int64_t kStrictPauseUs = 10'000'000;
// A standby is asked again after half of the time that it is behind. The large query is enough for a longer lag.
constexpr int64_t kShortestRetryUs = 250;
constexpr int64_t kLongestLagUs = 400'000;
// An idle server process may not have read its last statement yet.
constexpr int64_t kIdleProcessUs = 5'000'000;

const char *const kProcessesQuery =
    "SELECT pid, datname, state, wait_event_type, backend_type, usesysid, backend_xid, backend_xmin, client_addr, "
    "pg_catalog.inet_client_addr(), "
    "pg_catalog.date_part('epoch', pg_catalog.now() OPERATOR(pg_catalog.-) LEAST(xact_start, query_start)), "
    "virtualtransaction FROM pg_catalog.pg_stat_activity LEFT JOIN (SELECT DISTINCT pid, virtualtransaction "
    "FROM pg_catalog.pg_locks) l USING (pid) WHERE datid IS NOT NULL";

struct ListedProcess {
    std::string database;
    std::string transaction; // its virtual ID, only if the start of the transaction is hidden
    bool is_idle = false;
    bool is_at_work = false;      // it may commit work from before the start, without a further message from its client
    bool may_be_orphaned = false; // it may have served a pgbalancer that ran before this one
};

// Returns the processes by their ID; none if the query has failed. A user without pg_monitor sees of another user's
// process only the database, the user, and whether it has a snapshot or a transaction ID.
std::map<uint32_t, ListedProcess> parse_processes(const PGresult &answer, int64_t uptime_us) {
    enum Column {
        kPid,
        kDatabase,
        kState,
        kWait,
        kType,
        kUser,
        kXid,
        kXmin,
        kAddress,
        kOwnAddress,
        kAge,
        kVxid,
        kColumns
    };
    std::map<uint32_t, ListedProcess> processes;
    for (int row = 0; row < PQntuples(&answer) && PQnfields(&answer) == kColumns; row++) {
        const auto text = [&](Column column) { return result_value(answer, row, column); };
        ListedProcess &process = processes[number_or_zero<uint32_t>(text(kPid))];
        process.database = text(kDatabase);
        if (text(kState).empty()) {
            process.is_at_work = !text(kXid).empty() || !text(kXmin).empty();
            process.may_be_orphaned = !text(kUser).empty();
            process.transaction = text(kVxid);
            continue;
        }
        process.is_idle = text(kState).starts_with("idle");
        process.is_at_work = !process.is_idle && text(kWait) != "Client" &&
                             number_or_zero<double>(text(kAge)) * 1e6 > static_cast<double>(uptime_us);
        // A report from another machine must not keep reads on the primary. But pgbalancer's address may have changed.
        process.may_be_orphaned =
            text(kType) == "client backend" && (text(kAddress) == text(kOwnAddress) || !text(kXid).empty());
    }
    return processes;
}

} // namespace

int64_t CommitSampler::Budget::next_query_us(bool is_needed) const {
    return std::max(spent_until_us - kBurstQueries * kQuerySpacingUs,
                    is_needed ? 0 : slow_spent_until_us - kSlowBurstQueries * kSlowSpacingUs);
}

void CommitSampler::Budget::note_query(int64_t now_us) {
    asked_us = now_us;
    // Queries for strict reads exceed this budget, and must leave no debt.
    spent_until_us = std::clamp(spent_until_us, now_us, now_us + kBurstQueries * kQuerySpacingUs) + kQuerySpacingUs;
    slow_spent_until_us =
        std::clamp(slow_spent_until_us, now_us, now_us + kSlowBurstQueries * kSlowSpacingUs) + kSlowSpacingUs;
}

CommitSampler::CommitSampler(EventLoop &loop, SharedState &shared, const PositionTable &table, const Servers &servers,
                             int wakeup)
    : loop_(loop), shared_(shared), marks_(shared.table_marks()), table_(table), servers_(servers),
      waits_(shared.synchronous()), wakeup_(wakeup), budgets_(table.positions().size()) {
    if (wakeup_ >= 0) {
        wakeup_event_.arm<&CommitSampler::on_wakeup>(loop_, wakeup_, EV_READ, this);
    }
}

void CommitSampler::on_wakeup(short) {
    clear_wakeup(wakeup_);
    send_due_queries();
}

void CommitSampler::on_lsn(int node, const LsnSample &sample) {
    if (node == table_.primary()) {
        awaited_lsn_ =
            asks_for_commits_ || (asks_for_reads_ && !table_.commits_are_flushed()) ? sample.lsn : awaited_lsn_;
        awaited_flush_lsn_ = asks_for_reads_ ? sample.flushed_lsn : awaited_flush_lsn_;
    }
    send_due_queries();
}

void CommitSampler::on_period() {
    missed_read_us_ = marks_.read_missed_standby.exchange(false) ? monotonic_now_us() : missed_read_us_;
    if (table_.primary() >= 0) {
        flush_awaited_wal();
        end_lost_commits();
        send_due_queries();
    }
}

void CommitSampler::send_due_queries() {
    timer_.disarm();
    if (table_.primary() >= 0) {
        waits_.ask_if_wanted(primary(), table_.primary());
    }
    if (!table_.has_following_standby()) {
        return; // the requests stay set, so the workers send no more wakeups
    }
    const int64_t now_us = monotonic_now_us();
    int64_t next_us = ask_primary(now_us);
    for (size_t node = 0; node < servers_.size(); node++) {
        next_us = std::min(next_us, ask_standby(node, now_us));
    }
    if (next_us != kNotDue) {
        timer_.arm<&CommitSampler::send_due_queries>(loop_, std::chrono::microseconds(next_us - now_us), this);
    }
}

// This function and the next send the query if it is due. Otherwise they return when it will be.
int64_t CommitSampler::ask_primary(int64_t now_us) {
    const bool for_reads = marks_.sample_awaited.load();
    const bool for_commits = marks_.sample_wanted.load() && (!are_all_reads_strict_ || has_strict_reads(now_us));
    if ((!for_reads && !for_commits) || primary().awaits_lsn()) {
        return kNotDue;
    }
    const auto node = static_cast<size_t>(table_.primary());
    int64_t due_us = for_reads ? 0 : budgets_[node].next_query_us(reads_need_samples(now_us));
    if (has_strict_reads(now_us)) {
        due_us = std::max(due_us, all_spent_until_us_ - kBurstQueries * kStrictSpacingUs);
    }
    if (due_us > now_us) {
        return due_us;
    }
    asks_for_commits_ = marks_.sample_wanted.exchange(false);
    asks_for_reads_ = marks_.sample_awaited.exchange(false);
    strict_read_us_ = asks_for_reads_ ? now_us : strict_read_us_;
    ask(node, now_us);
    return kNotDue;
}

int64_t CommitSampler::ask_standby(size_t node, int64_t now_us) {
    const bool is_strict = has_strict_reads(now_us);
    const uint64_t lsn = std::max(awaited_lsn_, is_strict ? awaited_flush_lsn_ : 0);
    const int64_t since_us = table_.behind_since_us(static_cast<int>(node), lsn);
    if (since_us == 0 || servers_[node]->awaits_lsn()) {
        return kNotDue;
    }
    const Budget &budget = budgets_[node];
    const bool for_reads = is_strict && table_.behind_since_us(static_cast<int>(node), awaited_flush_lsn_) != 0;
    // WAL can be written long before it is flushed, so only the proven lag counts for reads.
    const int64_t lag_us = for_reads ? table_.positions()[node].proven_lag_us : budget.asked_us - since_us;
    if (for_reads ? lag_us < 0 : lag_us > kLongestLagUs) {
        return kNotDue;
    }
    int64_t due_us = lag_us < 0 ? 0 : budget.asked_us + std::max(kShortestRetryUs, lag_us / 2);
    due_us = std::max(due_us, for_reads ? 0 : budget.next_query_us(reads_need_samples(now_us)));
    due_us = std::max(due_us, is_strict ? all_spent_until_us_ - kStandbyBurstQueries * kStrictSpacingUs : 0);
    if (due_us > now_us) {
        return due_us;
    }
    ask(node, now_us);
    return kNotDue;
}

void CommitSampler::ask(size_t node, int64_t now_us) {
    budgets_[node].note_query(now_us);
    if (has_strict_reads(now_us)) {
        const auto queries = static_cast<int64_t>(servers_[node]->covered());
        all_spent_until_us_ = std::max(all_spent_until_us_, now_us) + queries * kStrictSpacingUs;
    }
    servers_[node]->sample_lsn();
}

bool CommitSampler::has_strict_reads(int64_t now_us) const { return now_us - strict_read_us_ < kStrictTimeUs; }

bool CommitSampler::reads_need_samples(int64_t now_us) const {
    return marks_.read_missed_standby.load() || now_us - missed_read_us_ < kMissedReadUs || has_strict_reads(now_us);
}

// The awaited position may include WAL of an open transaction, which a quiet primary keeps in memory for 15 seconds.
// The commit of an empty transaction makes the WAL writer flush it, and waits for no standby. The flush position cannot
// be awaited instead, because it does not cover commits with synchronous_commit = off.
void CommitSampler::flush_awaited_wal() {
    const NodePosition &position = table_.positions()[static_cast<size_t>(table_.primary())];
    // Strict reads need the rest of a partly flushed record.
    if (monotonic_now_us() - strict_read_us_ < kStrictPauseUs && table_.is_flushed_within_record()) {
        awaited_lsn_ = std::max(awaited_lsn_, position.flushed_lsn + 1);
    }
    const uint64_t earlier_lsn = std::exchange(unflushed_lsn_, awaited_lsn_);
    if (position.flushed_lsn < earlier_lsn && earlier_lsn <= position.lsn) {
        primary().ask("SELECT pg_catalog.pg_current_xact_id()", [this](const PGresult &) {
            awaited_lsn_ = awaited_lsn_ == unflushed_lsn_ ? 0 : awaited_lsn_; // one flush is enough
            unflushed_lsn_ = 0;
        });
    }
}

void CommitSampler::inherit_commits() {
    primary().ask("SELECT gid FROM pg_catalog.pg_prepared_xacts", [this, &servers = primary()](const PGresult &gids) {
        for (int row = 0; row < PQntuples(&gids) && PQnfields(&gids) == 1; row++) { // each may have run DDL
            shared_.prepared_ddl().add(PreparedDdlShm::key_of(result_value(gids, row, 0)));
        }
        servers.ask(kProcessesQuery, [this, &servers, uptime = uptime_us()](const PGresult &answer) {
            inherit_running_statements(answer, uptime);
            marks_.has_inherited.store(true);
            servers.sample_positions();
        });
    });
}

int64_t CommitSampler::uptime_us() const { return wall_now_us() - shared_.start_time_us(); }

// A statement keeps running when its pgbalancer ends. Its text is unknown, so it counts as a lost commit of any DDL.
void CommitSampler::inherit_running_statements(const PGresult &answer, int64_t uptime) {
    for (const auto &[pid, process] : parse_processes(answer, uptime)) {
        if (process.is_at_work && process.may_be_orphaned) {
            inherited_[pid] = process.transaction;
            const CatalogFacts facts(0, process.database);
            CommitShm commit{};
            commit.server_pid = pid;
            commit.database = facts.unknown_change_key();
            commit.catalog = SharedState::name_key(process.database);
            commit.is_inherited = true;
            marks_.add(commit, facts.any_change_key());
            marks_.note_lost(commit);
        }
    }
}

// Ends the lost commits whose server process is gone. Only members of pg_monitor also see that a process is idle.
void CommitSampler::end_lost_commits() {
    std::vector<LostCommit> lost = marks_.lost_commits();
    if (lost.empty()) {
        return;
    }
    const auto on_answer = [this, lost = std::move(lost), asked_us = monotonic_now_us(),
                            uptime = uptime_us()](const PGresult &answer) {
        const std::map<uint32_t, ListedProcess> processes = parse_processes(answer, uptime);
        // Another client's process may never be seen idle. But its next transaction shows that the client is alive.
        const auto continues = [this](uint32_t pid, const ListedProcess &process) {
            return process.is_at_work &&
                   inherited_.try_emplace(pid, process.transaction).first->second == process.transaction;
        };
        for (const LostCommit &commit : lost) {
            const auto found = processes.find(commit.server_pid);
            if (found != processes.end() &&
                (commit.is_inherited ? continues(found->first, found->second)
                                     : !found->second.is_idle || asked_us - commit.lost_us <= kIdleProcessUs)) {
                continue;
            }
            if (commit.catalog != 0) {
                shared_.catalog_version(commit.catalog).note_unknown_change(monotonic_now_us());
            }
            if (commit.is_inherited) { // it may have changed a role
                marks_.raise(kAllDatabases, monotonic_now_us());
            }
            marks_.end_lost(commit);
            marks_.sample_wanted.store(true);
        }
        send_due_queries();
    };
    primary().ask(kProcessesQuery, on_answer);
}

} // namespace pgbalancer
