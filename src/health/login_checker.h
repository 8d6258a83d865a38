// login_checker.h: periodically tests whether a server still accepts each of pgbalancer's logins.
//
// Persistent connections do not show that a login has stopped working, and the privileges that a failover needs are
// unused until one happens. So each login is tried on a new connection. The login for operations also runs the
// failover's query for the WAL position. Each change is logged once. Health process only; one per node.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "pgclient/logins.h"
#include "pgclient/node_connection.h"
#include "shm/shared_state.h"

#include <chrono>
#include <string>
#include <vector>

namespace pgbalancer {

class LoginChecker final : private NodeConnection::Owner {
  public:
    // `index` is the node's index in `config.backends` and in shared memory. `config` is copied; the other arguments
    // must outlive this object.
    LoginChecker(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config, int index);

    // Tests all logins at once. Call it after the configuration or the node's addresses have changed.
    void configure(const Config &config);

  private:
    enum class Question { standing, timelines, right_to_configure, password };

    void look();
    void begin_round();
    void try_next();
    void ask(Question question);
    bool knows_timelines() const;
    void note_timelines(const PGresult &answer);
    void on_connection_open() override;
    void on_connection_answer(const PGresult &answer) override;
    void on_connection_failed(const NodeConnection::Failure &failure) override;
    void on_timeout();
    void conclude(const LoginOpinion &opinion);
    void note(LoginPurpose purpose, LoginVerdict state, const std::string &error);

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    Config config_;
    int index_;
    std::vector<NeededLogin> attempts_;
    size_t current_ = 0; // index of the login being tested; attempts_.size() if there is none
    Question question_ = Question::standing;
    NodeLogins result_;
    uint64_t nodes_generation_ = 0; // SharedState::nodes_generation() when the last round began
    std::chrono::nanoseconds began_{0};
    TimerEvent period_;
    TimerEvent next_;
    TimerEvent timeout_;
    NodeConnection connection_;
};

} // namespace pgbalancer
