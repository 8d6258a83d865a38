#include "health/replication/commit_wait_sampler.h"

#include "common/clock.h"
#include "common/text.h"
#include "pgclient/connection.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <functional>
#include <vector>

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

// Returns the position up to which commits wait no longer. `flushes` are those of the synchronous standbys.
uint64_t confirmed_lsn(uint32_t needed, std::string_view flushes) {
    std::vector<uint64_t> positions;
    while (!flushes.empty()) {
        positions.push_back(parse_lsn(take_until(flushes, ' ')).value_or(0));
    }
    std::ranges::sort(positions, std::greater());
    return needed == 0 ? UINT64_MAX : positions.size() < needed ? 0 : positions[needed - 1];
}

} // namespace

void CommitWaitSampler::ask_if_wanted(NodeServers &primary, int node) {
    if (shm_.commit_waits_wanted.exchange(false)) {
        primary.ask(kCommitWaitsQuery, [this, node, asked_us = monotonic_now_us()](const PGresult &answer) {
            take(answer, node, asked_us);
        });
    }
}

void CommitWaitSampler::take(const PGresult &answer, int node, int64_t asked_us) {
    if (sample_.node != node) {
        unconfirmed_.clear();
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
        if (unconfirmed_.size() == kMaxUnconfirmed) {
            unconfirmed_.pop_front();
        }
        unconfirmed_.push_back({.before_us = asked_us, .lsn = parse_lsn(row[kWaitFlush]).value_or(UINT64_MAX)});
        const uint64_t lsn = confirmed_lsn(parse_synchronous_names(row[kWaitList]).needed, row[kStandbyFlushes]);
        for (; !unconfirmed_.empty() && unconfirmed_.front().lsn <= lsn; unconfirmed_.pop_front()) {
            sample_.confirmed_us = unconfirmed_.front().before_us;
        }
    }
    shm_.commit_waits.write(sample_);
}

} // namespace pgbalancer
