// synchronous_session.h: carries out the steps of synchronous_mode, as cluster_admin_user. SynchronousKeeper decides.
//
// This is the only part of the health process that changes servers. It cannot be an operation, because it must act
// within moments, also while an operation runs.
#pragma once

#include "failover/synchronous_policy.h"
#include "health/checks/address_book.h"
#include "pgclient/node_connection.h"

#include <functional>
#include <list>

namespace pgbalancer {

class SynchronousSession {
  public:
    // The references must outlive the session. `on_proposal` tells the supervisor of a new SynchronousProposal.
    SynchronousSession(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                       std::function<void()> on_proposal);

    // Runs regularly. Call it also after a reload.
    void poll();

  private:
    NodeTarget target_of(int node) const;
    NodeConnection::Deadline deadline() const;
    void on_sample(const PGresult &result);
    void take_with_files(PrimarySample sample);
    void take(const PrimarySample &sample);
    void execute(const std::string &statement, std::function<void()> then = {});
    void alter(const std::string &statement);
    void reset_standby(int node);
    void wake(int node);
    void fail(const std::string &error);

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    std::function<void()> on_proposal_;
    SynchronousKeeper keeper_;
    NodeConnection primary_;
    struct Files { // what the primary's configuration files said when they had this kSettingsStamp
        std::string stamp = {};
        std::chrono::nanoseconds read_at{0};
        std::string list = {};
        bool is_broken = false;
    } files_;
    std::list<NodeConnection> standbys_; // while the mode is being turned off
    std::list<NodeConnection> sleepers_; // to standbys that are being woken; samples do not wait for these
    int node_ = -1;                      // the node of `primary_`
    uint32_t moves_ = 0;                 // its NodeSnapshot::moves
    int failures_ = 0;                   // in a row
    std::chrono::nanoseconds retry_at_{0};
    TimerEvent timer_;
};

} // namespace pgbalancer
