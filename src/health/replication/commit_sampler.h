// commit_sampler.h: finds out soon after a commit that the standbys have replayed it, so that reads can return to them.
//
// A worker that has raised marks wakes this sampler. One short query for the primary's position then covers all commits
// so far. Each standby is asked until it has replayed that position: at once, and then less and less often. The rate of
// these queries is limited for each server, and none runs while no client needs it. The limit is much lower while every
// read finds a fresh standby. PositionSampler owns this object, and runs the large query once per period.
//
// A strict read wakes the sampler too. One query covers all reads that have arrived before it was sent, and the
// standbys are asked until they have replayed the primary's flush position. Clients wait for these queries, so a higher
// limit applies to them, for all servers together.
#pragma once

#include "common/event_loop.h"
#include "health/replication/commit_wait_sampler.h"
#include "health/replication/node_servers.h"
#include "health/replication/position_table.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class CommitSampler {
  public:
    using Servers = std::vector<std::unique_ptr<NodeServers>>;

    // Keeps all references. `wakeup` is PositionWakeups::to_health.
    CommitSampler(EventLoop &loop, SharedState &shared, const PositionTable &table, const Servers &servers, int wakeup);

    // If all reads are strict, commits cause no queries while no client reads.
    void configure(bool are_all_reads_strict) { are_all_reads_strict_ = are_all_reads_strict; }
    // Call this when the table has taken a node's answer to the short query.
    void on_lsn(int node, const LsnSample &sample);
    void on_period();
    // Asks the primary what an earlier pgbalancer may have left there, sets TableMarksShm::has_inherited, and then
    // queries the primary's position. Does nothing if the connection is lost meanwhile.
    void inherit_commits();

  private:
    struct Budget {
        int64_t asked_us = 0; // time of the last query
        int64_t spent_until_us = 0;
        int64_t slow_spent_until_us = 0;

        int64_t next_query_us(bool is_needed) const;
        void note_query(int64_t now_us);
    };

    void on_wakeup(short what);
    void send_due_queries();
    int64_t ask_primary(int64_t now_us);
    int64_t ask_standby(size_t node, int64_t now_us);
    void ask(size_t node, int64_t now_us);
    bool has_strict_reads(int64_t now_us) const;
    bool reads_need_samples(int64_t now_us) const;
    void flush_awaited_wal();
    int64_t uptime_us() const;
    void inherit_running_statements(const PGresult &answer, int64_t uptime);
    void end_lost_commits();
    NodeServers &primary() const { return *servers_[static_cast<size_t>(table_.primary())]; }

    EventLoop &loop_;
    const SharedState &shared_;
    TableMarksShm &marks_;
    const PositionTable &table_;
    const Servers &servers_;
    CommitWaitSampler waits_; // shares the wakeup
    int wakeup_;
    IoEvent wakeup_event_;
    TimerEvent timer_;
    uint64_t awaited_lsn_ = 0;       // the primary's position after the last commit
    uint64_t unflushed_lsn_ = 0;     // awaited_lsn_ at the last period
    std::vector<Budget> budgets_;    // by node
    uint64_t awaited_flush_lsn_ = 0; // the primary's flush position after the last strict read
    int64_t strict_read_us_ = 0;     // when the primary was last asked for a strict read
    int64_t missed_read_us_ = 0;     // when TableMarksShm::read_missed_standby was last cleared
    int64_t all_spent_until_us_ = 0; // the budget of all servers together
    bool asks_for_commits_ = false;  // this field and the next tell why the primary was last asked
    bool asks_for_reads_ = false;
    bool are_all_reads_strict_ = false;
    // The virtual ID of each inherited transaction, by server process. Empty with pg_monitor, which shows the age.
    std::map<uint32_t, std::string> inherited_;
};

} // namespace pgbalancer
