// history_checker.h: finds out whether a standby is on the primary's history, and why it receives nothing.
//
// HistoryChecker collects the observations, and HistoryEvidence draws the conclusion. Checks and positions are read
// from shared memory. With cluster_admin_user, the WAL of the two servers is also compared, over new connections: when
// the standby comes back, when the primary changes, and every 10 s while the standby has not caught up with the
// primary.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/checks/address_book.h"
#include "health/checks/node_checker.h"
#include "pgclient/node_connection.h"
#include "shm/node_layout.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// The standby's side of a comparison of WAL.
//
// The number of a timeline does not identify it: two servers that are promoted unknown to each other choose the same
// number. So the standby is asked for the last bytes that it has replayed and for the position of its last checkpoint,
// and the primary is asked what it has at these positions. The checkpoint is needed because a standby that streams a
// timeline of the same number overwrites its own WAL file with the primary's. Both statements need a superuser.
struct StandbyWal {
    uint64_t replayed_lsn = 0;
    uint64_t received_lsn = 0; // 0 if the standby has not requested WAL from any server since its start
    uint64_t checkpoint_lsn = 0;
    uint32_t timeline = 0; // the timeline of the standby's newest WAL file
    // The bytes before replayed_lsn in hexadecimal, from each timeline's file of that segment. Empty: none were read.
    std::string last_bytes = {};
    std::string conninfo = {};
    std::string slot = {};
    bool has_archive = false;  // restore_command is set
    bool replay_waits = false; // replay is paused or delayed, and the standby has WAL left to replay
};

struct WalComparison {
    bool differs = false;   // the standby has replayed WAL that the primary has not written
    bool caught_up = false; // the standby has replayed exactly what the primary has flushed
    bool wal_gone = false;  // the primary has removed the segment that the standby needs next
    bool slot_missing = false;
};
// Compares the standby's WAL with the result of primary_wal_query(). Returns nullopt if `row` is malformed.
std::optional<WalComparison> compare_wal(const StandbyWal &standby, std::span<const std::string> row,
                                         bool of_standby_leader = false);

// HistoryEvidence decides from all observations whether a standby is on the primary's WAL history. Pure.
//
// Any role may read the positions of both servers. A standby that is ahead of the primary has diverged. A standby that
// is exactly at the primary's position, and was never ahead, follows it. Any role may also read the timeline in the
// control file, but that file may name the former timeline until the next restartpoint. A superuser may compare the WAL
// itself. The evidence is valid until the standby restarts or the primary's timeline changes.
//
// A standby may be ahead of a standby leader without having diverged, because both get their WAL from the other site.
class HistoryEvidence {
  public:
    // Positions that were sampled before `now_us` (monotonic) are ignored. `timeline` is the primary's.
    HistoryEvidence(uint32_t timeline, int64_t now_us, bool of_standby_leader = false)
        : timeline_(timeline), began_us_(now_us), of_standby_leader_(of_standby_leader) {}

    void take_checks(const NodeObservation &standby, const NodeObservation &primary);
    void take_positions(const NodePosition &standby, const NodePosition &primary, int64_t now_us);
    void take_comparison(const StandbyWal &standby, const WalComparison &comparison, int64_t now_us);

    HistoryVerdict verdict() const;
    bool is_of_standby_leader() const { return of_standby_leader_; }
    int64_t began_us() const { return began_us_; }
    // Returns when the standby was last seen at the primary's position, or 0 if it never was.
    int64_t caught_up_us() const { return caught_up_us_; }

  private:
    void take_replay(uint64_t replayed_lsn, uint64_t received_lsn);

    uint32_t timeline_;
    int64_t began_us_;
    bool of_standby_leader_;
    uint32_t checked_timeline_ = 0; // the standby's timeline from the health check; the real one may be newer
    uint32_t file_timeline_ = 0;    // the timeline of the standby's newest WAL file; 0 if unknown
    int64_t newer_since_us_ = 0;    // wall-clock time since which the standby has had a newer timeline than the primary
    uint64_t marked_lsn_ = 0;       // the standby had replayed this much at marked_us_
    int64_t marked_us_ = 0;
    uint64_t first_lsn_ = 0; // the standby's replay position when it first had a receive position
    int64_t caught_up_us_ = 0;
    bool has_advanced_ = false; // the standby has replayed beyond first_lsn_
    bool diverged_ = false;
};

class HistoryChecker {
  public:
    // `index` is the node's index in `config.backends`. `checker` publishes the result. Keeps all references.
    HistoryChecker(EventLoop &loop, const SharedState &shared, const AddressBook &addresses, const Config &config,
                   int index, NodeChecker &checker);

    // Re-evaluates the standby in the next turn of the event loop. Called when a health check reports a change.
    void check_soon();
    // Call this after a reload. It retries the WAL comparison even if the user lacked the privilege before.
    void configure() { permission_denied_ = false; }

  private:
    using OnRow = std::function<void(const std::vector<std::string> &)>;

    void poll();
    void restart_evidence(int primary, const NodeObservation &source);
    bool comparison_is_due(const NodeObservation &seen) const;
    void query(int node, const std::string &text, const std::vector<std::string> &values, const OnRow &on_row);
    void on_standby_row(const std::vector<std::string> &row, uint64_t primary_server);
    void end_comparison();
    void note_streaming_problem(const StandbyWal &standby, const WalComparison &comparison);

    EventLoop &loop_;
    const SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    int index_;
    NodeChecker &checker_;
    StandbyHistory history_;
    HistoryEvidence evidence_{0, 0};
    bool permission_denied_ = false; // the user may not read the server's files
    int64_t compared_us_ = 0;        // monotonic time at which the last comparison ended; 0 if none has
    uint32_t compared_timeline_ = 0; // this and compared_receiving_ are the standby's state when the comparison began
    bool compared_receiving_ = false;
    TimerEvent period_;
    TimerEvent soon_;
    NodeConnection::Deadline deadline_{0}; // for both logins and queries of the current comparison
    NodeConnection connection_;
};

} // namespace pgbalancer
