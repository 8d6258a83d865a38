// history_checker.h: finds out whether a standby is on the primary's history, and why it receives nothing.
//
// Collects the input for history_evidence.h. Checks and positions are read from shared memory. With cluster_admin_user,
// the WAL of the two servers is also compared, over new connections: when the standby comes back, when the primary
// changes, and every 10 s while the standby has not caught up with the primary. Health process only; one per node.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/history_evidence.h"
#include "health/node_checker.h"
#include "pgclient/node_connection.h"
#include "shm/shared_state.h"

#include <functional>

namespace pgbalancer {

class HistoryChecker {
  public:
    // `index` is the node's index in `config.backends`. `checker` publishes the result. Arguments must outlive this
    // object.
    HistoryChecker(EventLoop &loop, const SharedState &shared, const AddressBook &addresses, const Config &config,
                   int index, NodeChecker &checker);

    // Re-evaluates the standby in the next turn of the event loop. Called when a health check reports a change.
    void hurry();
    // Call this after a reload. It retries the WAL comparison even if the user lacked the privilege before.
    void configure() { forbidden_ = false; }

  private:
    using OnRow = std::function<void(const std::vector<std::string> &)>;

    void look();
    void begin_anew(int primary, uint32_t timeline);
    bool comparison_is_due(const NodeObservation &seen) const;
    void query(int node, const std::string &text, const std::vector<std::string> &values, const OnRow &on_row);
    void on_standby_row(const std::vector<std::string> &row);
    void end_comparison();
    void note_hindrance(const StandbyWal &standby, const WalComparison &comparison);

    EventLoop &loop_;
    const SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    int index_;
    NodeChecker &checker_;
    StandbyHistory history_;
    HistoryEvidence evidence_{0, 0};
    bool forbidden_ = false;         // the user may not read the server's files
    int64_t compared_us_ = 0;        // monotonic time at which the last comparison ended; 0 if none has
    uint32_t compared_timeline_ = 0; // this and compared_receiving_ are the standby's state when the comparison began
    bool compared_receiving_ = false;
    TimerEvent period_;
    TimerEvent soon_;
    NodeConnection::Deadline deadline_{0}; // for both logins and queries of the current comparison
    NodeConnection connection_;
};

} // namespace pgbalancer
