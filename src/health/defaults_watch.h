// defaults_watch.h: notifies workers when a change made directly on the server has outdated their pooled connections:
// ALTER ROLE or DATABASE … SET, a recreated or renamed role or database, a granted or revoked role, or a configuration
// reload. Also publishes the role memberships.
//
// Queries the primary twice a second, or less often if there are very many roles (defaults_policy.h). It has its own
// connection, so it never delays position samples. Changes made while no server answered, or before this health process
// started, are found at the next comparison. Health process only.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/defaults_question.h"
#include "pgclient/node_connection.h"
#include "shm/role_members.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>

namespace pgbalancer {

class DefaultsWatch {
  public:
    // Keeps references to all arguments and reads them repeatedly, so `config` must stay the active configuration.
    DefaultsWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config);

  private:
    void on_period();
    int whom_to_ask() const;
    void follow_primary();
    void on_open();
    void prepare();
    void check_for_changes();
    void fetch_defaults();
    template <class Value> void query(const std::string &text, std::optional<Value> (*parse)(const PGresult &));
    void reject(const PGresult &result);
    void take(DefaultsLook look);
    void take(DefaultsByName now);
    void take(const RoleMembers &members);
    void complain(const std::string &why);
    void on_failure(const NodeConnection::Failure &failure);

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    std::optional<NodeTarget> target_; // the server to query, normally the primary; nullopt if there is none
    std::chrono::milliseconds timeout_{0};
    std::chrono::nanoseconds not_before_{0}; // earliest time for the next login or query
    bool fetching_ = false;                  // the last query was for the defaults or the memberships
    bool prepared_ = false;                  // the statement is prepared on this connection
    int attempts_ = 0; // number of failed or timed-out attempts; selects the next node while there is no primary
    DefaultsLook last_;
    std::optional<DefaultsByName> known_;
    std::string complaint_; // the last logged error, which is not logged again
    NodeConnection connection_;
    TimerEvent period_;
};

} // namespace pgbalancer
