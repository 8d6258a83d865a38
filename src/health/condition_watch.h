// condition_watch.h: runs the query of the table of conditions (failover/conditions.h) on one server, stores the
// answers in shared memory, and logs each problem of the node when it begins and when it ends.
//
// It asks every 10 s, after any node has changed its state, and every second while commits wait. Health process only;
// one per node.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "failover/conditions.h"
#include "health/address_book.h"
#include "pgclient/node_connection.h"
#include "shm/shared_state.h"

#include <chrono>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class ConditionWatch {
  public:
    // `index` is the node's index in `config.backends`. All arguments must outlive this object.
    ConditionWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config, int index);

    // Makes the next query due at once. Call it after the configuration or the node's addresses have changed.
    void ask_again();

  private:
    void look();
    std::optional<LoginPurpose> working_login() const;
    void log_changes();
    void send_query();
    void on_result(const PGresult &result);

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    int index_;
    uint64_t nodes_generation_ = 0; // SharedState::nodes_generation() at the last query
    std::chrono::nanoseconds asked_at_{0};
    std::chrono::nanoseconds costly_asked_at_{0};
    bool commits_wait_ = false;
    bool asked_as_superuser_ = false; // the last query ran as a superuser
    bool failure_logged_ = false;
    std::map<std::string_view, std::string> logged_; // the logged message of each current problem, by condition name
    TimerEvent period_;
    NodeConnection connection_;
};

} // namespace pgbalancer
