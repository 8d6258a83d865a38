// own_settings.h: what a client has of pgbalancer's own settings, and what it is told because of them. Few clients have
// any. No I/O.
#pragma once

#include "child/protocol/pooler_settings.h"
#include "child/state/prepared_statement.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

// The ticket of what a session has committed, as long as that is known without asking the primary. Plain data.
class CommitTicket {
  public:
    // Everything that was completed up to this time, in microseconds of the monotonic clock; 0: nothing was.
    bool covers(int64_t mark_us) const { return mark_us <= told_us_; }
    void ask(int64_t now_us) { asked_us_ = now_us; }
    void tell(const LogTicket &ticket) {
        told_ = ticket;
        told_us_ = asked_us_;
    }
    // The newer one of this and what the session was `given` to see.
    const LogTicket &newest(const LogTicket &given) const { return told_.covers(given) ? told_ : given; }

  private:
    LogTicket told_;
    int64_t told_us_ = 0;
    int64_t asked_us_ = 0;
};

// What a client hears before ReadyForQuery: where its last Query or batch has run, and the tickets of its commits.
class News {
  public:
    // False: it wants to know nothing.
    bool want(const ClientWishes &wishes);
    bool of_route() const { return of_route_; }

    void note_statement(bool writes) { writes_ = writes_ || writes; }
    // Of a batch that has been sent whole: the next one has another.
    void note_reason(std::string reason) { reason_ = std::move(reason); }
    // It is done. `reason`: of the one under way.
    void note_place(std::string_view node, std::string_view role, const std::string &reason);
    void note_commit() { ticket_due_ = of_ticket_; }
    bool ticket_due() const { return ticket_due_; }

    // As ParameterStatus messages. `ticket`: if it is due.
    void append(std::string &out, const LogTicket &ticket, bool session_unchanged);

  private:
    bool of_route_ = false;
    bool of_ticket_ = false;
    bool writes_ = false;
    bool ticket_due_ = false; // something was committed
    std::optional<std::string> reason_;
    std::string place_; // as messages; empty: on no node
};

struct OwnSettings {
    PoolerSettings settings;
    CommitTicket ticket;
    std::optional<News> news;
    std::string portal; // the last one that a command about such a setting was bound to
    PreparedStatementRef bound;
};

} // namespace pgbalancer
