#include "health/replication/commit_wait_sampler.h"

#include "common/clock.h"
#include "common/text.h"
#include "pgclient/connection.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <functional>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxUnconfirmed = 1024; // forgetting the oldest only delays its confirmation

const char *const kCommitWaitsQuery =
    "SELECT pg_catalog.current_setting('synchronous_standby_names'), pg_catalog.pg_current_wal_flush_lsn(), "
    "pg_catalog.pg_has_role('pg_read_all_stats', 'usage'), "
    "(SELECT pg_catalog.string_agg(pid::pg_catalog.text, ' ') FROM pg_catalog.pg_stat_activity "
    "WHERE wait_event = 'SyncRep' AND wait_event_type = 'IPC'), "
    "(SELECT pg_catalog.string_agg(flush_lsn::pg_catalog.text, ' ') FROM pg_catalog.pg_stat_replication "
    "WHERE sync_state IN ('sync', 'quorum'))";
enum CommitWaitsColumn : uint8_t { kWaitList, kWaitFlush, kSeesWaits, kWaitingPids, kStandbyFlushes, kWaitColumns };

} // namespace

int64_t CommitConfirmations::take(Answer answer) {
    if (unconfirmed_.size() == kMaxUnconfirmed) {
        unconfirmed_.pop_front();
    }
    unconfirmed_.push_back({.before_us = answer.asked_us, .lsn = answer.flushed_lsn});
    std::ranges::sort(answer.standbys, std::greater());
    answer.standbys.resize(answer.needed);
    const uint64_t lsn = answer.needed == 0 ? UINT64_MAX : answer.standbys.back();
    for (; !unconfirmed_.empty() && unconfirmed_.front().lsn <= lsn; unconfirmed_.pop_front()) {
        confirmed_us_ = unconfirmed_.front().before_us;
    }
    return confirmed_us_;
}

void CommitWaitSampler::ask_if_wanted(NodeServers &primary, int node) {
    if (shm_.commit_waits_wanted.exchange(false)) {
        primary.ask(kCommitWaitsQuery, [this, node, asked_us = monotonic_now_us()](const PGresult &answer) {
            take(answer, node, asked_us);
        });
    }
}

void CommitWaitSampler::take(const PGresult &answer, int node, int64_t asked_us) {
    if (sample_.node != node) {
        confirmations_ = {};
        sample_ = {.node = node};
    }
    sample_.asked_us = asked_us;
    sample_.waiting = {};
    const std::vector<std::string> row = result_single_row(answer);
    sample_.is_hidden = row.size() != kWaitColumns || row[kSeesWaits] != "t";
    if (row.size() == kWaitColumns) {
        std::string_view pids = row[kWaitingPids];
        for (size_t i = 0; i < sample_.waiting.size() && !pids.empty(); i++) {
            sample_.waiting.at(i) = number_or_zero<uint32_t>(take_until(pids, ' '));
        }
        std::vector<uint64_t> standbys;
        for (std::string_view flushes = row[kStandbyFlushes]; !flushes.empty();) {
            standbys.push_back(parse_lsn(take_until(flushes, ' ')).value_or(0));
        }
        sample_.confirmed_us = confirmations_.take({.asked_us = asked_us,
                                                    .flushed_lsn = parse_lsn(row[kWaitFlush]).value_or(UINT64_MAX),
                                                    .needed = parse_synchronous_names(row[kWaitList]).needed,
                                                    .standbys = std::move(standbys)});
    }
    shm_.commit_waits.write(sample_);
}

} // namespace pgbalancer
