// condition_watch.h: asks one server the question of the table of conditions (cluster/conditions.h), stores the answers
// in shared memory, and logs each problem of the node when it begins and when it ends.
//
// It asks every 10 s, after any node has changed its state, and every second while commits wait. Health process only;
// one per node.
#pragma once

#include "cluster/conditions.h"
#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "server/node_connection.h"
#include "shm/shared_state.h"

#include <chrono>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class ConditionWatch final : private NodeConnection::Owner {
  public:
    // `index` is the node's place in `config.backends`. All arguments must outlive it.
    ConditionWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config, int index);

    // After a change of the configuration or of the node's addresses.
    void ask_again();

  private:
    void look();
    std::optional<LoginPurpose> working_login() const;
    void log_changes();
    void on_connection_open() override;
    void on_connection_answer(const PGresult &answer) override;
    void on_connection_failed(const NodeConnection::Failure &failure) override;

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    int index_;
    uint64_t nodes_generation_ = 0; // when the server was asked last
    std::chrono::nanoseconds asked_at_{0};
    std::chrono::nanoseconds costly_asked_at_{0};
    bool commits_wait_ = false;
    bool asked_as_superuser_ = false; // the last time
    bool failure_logged_ = false;
    std::map<std::string_view, std::string> logged_; // messages by condition
    TimerEvent period_;
    NodeConnection connection_;
};

} // namespace pgbalancer
