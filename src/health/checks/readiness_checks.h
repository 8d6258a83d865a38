// readiness_checks.h: periodic checks that a server is set up as pgbalancer needs it, so that a mistake shows before a
// failover depends on it. Each node has a LoginChecker and a ConditionWatch.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "failover/conditions.h"
#include "health/checks/address_book.h"
#include "pgclient/logins.h"
#include "pgclient/node_connection.h"
#include "shm/shared_state.h"

#include <chrono>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Tells when a change of any node's role or status calls for a new check. A failover changes the nodes several times,
// and all members would log in to all servers each time. That would delay the first commits, so such changes wait.
class NodeChanges {
  public:
    explicit NodeChanges(const SharedState &shared) : shared_(shared), operation_(shared.last_operation()) {}

    bool call_for_check(); // call it regularly
    bool must_wait() const;
    void note_check() { generation_ = shared_.nodes_generation(); }

  private:
    const SharedState &shared_;
    uint64_t generation_ = 0;
    uint64_t operation_; // the last one that was seen
    std::chrono::nanoseconds waits_until_{0};
};

// LoginChecker periodically tests whether a server still accepts each of pgbalancer's logins.
//
// Persistent connections do not show that a login has stopped working, and the privileges that a failover needs are
// unused until one happens. So each login is tried on a new connection. The login for operations also runs the
// failover's query for the WAL position. Each change is logged once.
class LoginChecker {
  public:
    // `index` is the node's index in `config.backends` and in shared memory. `config` is copied; the other arguments
    // must outlive this object.
    LoginChecker(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config, int index);

    // Tests all logins at once. Call it after the configuration or the node's addresses have changed.
    void configure(const Config &config);

  private:
    const BackendConfig &backend() const { return config_.backends[static_cast<size_t>(index_)]; }
    void poll();
    void try_next();
    void on_open();
    void on_status(const PGresult &result);
    void query_privileges();
    bool check_result(const PGresult &result);
    bool has_timeline_history() const;
    void note_timelines(const PGresult &answer);
    void on_failure(const NodeConnection::Failure &failure);
    void conclude(const LoginTestResult &test_result);
    void note(LoginPurpose purpose, LoginVerdict state, const std::string &error);

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    Config config_;
    int index_;
    std::vector<RequiredLogin> attempts_;
    size_t current_ = 0;                   // index of the login being tested; attempts_.size() if there is none
    NodeConnection::Deadline deadline_{0}; // for the current login and its queries
    NodeLogins result_;
    bool skips_status_ = false; // the server has refused the failover's query, and no failover needs it
    NodeChanges changes_{shared_};
    std::chrono::nanoseconds began_{0};
    TimerEvent period_;
    TimerEvent next_;
    NodeConnection connection_;
};

// ConditionWatch runs the query of the table of conditions (failover/conditions.h) on one server, stores the answers in
// shared memory, and logs each problem of the node when it begins and when it ends. It asks every 10 s, after any node
// has changed its state, when the standby has a new WAL receiver, and every second while commits wait. If the server
// refuses the query, each condition is asked separately. The refused ones are then left out for five minutes, because
// the server logs each error. The conditions that parse the configuration files are asked only with the costly ones, or
// after a change (settings_stamp.h).
class ConditionWatch {
  public:
    // `index` is the node's index in `config.backends`. All arguments must outlive this object.
    ConditionWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config, int index);

    // Makes the next query due at once. Call it after the configuration or the node's addresses have changed.
    void query_again();

  private:
    const BackendConfig &backend() const { return config_.backends[static_cast<size_t>(index_)]; }
    void poll();
    std::optional<LoginPurpose> working_login() const;
    int receiver_pid() const;
    void log_changes();
    void begin_queries();
    void choose_conditions(bool costly, bool reads_files);
    void send_query();
    void on_result(const PGresult &result);
    void store();

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    int index_;
    NodeChanges changes_{shared_};
    std::chrono::nanoseconds queried_at_{0};
    std::chrono::nanoseconds costly_queried_at_{0};
    int receiver_pid_ = 0; // when the last query began
    bool commits_wait_ = false;
    bool queried_as_superuser_ = false; // the last query ran as a superuser
    bool read_files_ = false;           // the last query included the conditions that parse the configuration files
    bool failure_logged_ = false;
    std::vector<std::span<const std::string_view>> queries_; // the parts of asked_ that are still unanswered
    std::vector<std::string_view> asked_;                    // the conditions of the current round
    Answers answers_;                                        // the answers of the current round
    std::string asked_stamp_;                                // of the settings, when the current round began
    std::string stored_stamp_;                               // likewise for the stored answers; empty = not known
    std::set<std::string_view> refused_;
    std::map<std::string_view, std::string> logged_; // the logged message of each current problem, by condition name
    TimerEvent period_;
    NodeConnection connection_;
};

} // namespace pgbalancer
