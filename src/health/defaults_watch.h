// defaults_watch.h: tells workers when pooled connections have become outdated by what somebody changed at the server
// itself: ALTER ROLE or DATABASE … SET, a role or database that was made anew or renamed, a role that was granted or
// revoked, a configuration that was read again. And who is a member of which role.
//
// Asks the primary alone, twice a second, over a connection of its own: positions are never late for it. Where there
// are very many roles it asks less often (defaults_policy.h). What was changed while nobody could be asked, or in the
// time of a predecessor, is found when it can be compared again. Health process only.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/defaults_question.h"
#include "server/node_connection.h"
#include "shm/role_members.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>

namespace pgbalancer {

class DefaultsWatch final : private NodeConnection::Owner {
  public:
    // All are looked at again and again: `config` is the one in force.
    DefaultsWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config);

  private:
    enum class Asked : uint8_t { preparation, look, rows, members };

    void on_period();
    int whom_to_ask() const;
    void follow_primary();
    void ask(Asked what);
    void take(DefaultsLook look);
    void take(DefaultsByName now);
    void take(const RoleMembers &members);
    void complain(const std::string &why);
    void on_connection_open() override;
    void on_connection_answer(const PGresult &answer) override;
    void on_connection_failed(const NodeConnection::Failure &failure) override;

    EventLoop &loop_;
    SharedState &shared_;
    const AddressBook &addresses_;
    const Config &config_;
    std::optional<NodeTarget> target_; // the primary; nothing: nobody is to be asked
    std::chrono::milliseconds timeout_{0};
    std::chrono::nanoseconds began_{0};      // what is under way
    std::chrono::nanoseconds not_before_{0}; // the next question
    Asked asked_ = Asked::preparation;
    bool prepared_ = false; // on this connection
    int attempts_ = 0;      // to ask, that failed
    DefaultsLook last_;
    std::optional<DefaultsByName> known_;
    std::string complaint_; // the last one; not repeated
    NodeConnection connection_;
    TimerEvent period_;
};

} // namespace pgbalancer
