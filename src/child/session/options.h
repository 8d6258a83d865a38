// options.h: a client's values of pgbalancer's own settings, and the reports that these settings turn on. Few
// clients use them. No I/O.
#pragma once

#include "child/protocol/pooler_settings.h"
#include "child/state/prepared_statement.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

// Caches the ticket (WAL position) of a session's commits, so that the primary need not be asked again. Plain data.
class CommitTicket {
  public:
    // Whether the ticket covers all commits up to `mark_us` (monotonic microseconds; 0 if there was no commit).
    bool covers(int64_t mark_us) const { return mark_us <= told_us_; }
    void ask(int64_t now_us) { asked_us_ = now_us; }
    void tell(const LogTicket &ticket) {
        told_ = ticket;
        told_us_ = asked_us_;
    }
    // Returns the newer of the cached ticket and `given`, the ticket that the session's reads must see.
    const LogTicket &newest(const LogTicket &given) const { return told_.covers(given) ? told_ : given; }

  private:
    LogTicket told_;
    int64_t told_us_ = 0;
    int64_t asked_us_ = 0;
};

// News: the reports that precede ReadyForQuery: where the last Query or batch ran, and the ticket of a commit.
class News {
  public:
    // Records which reports the client wants. Returns false if it wants none.
    bool want(const ClientWishes &wishes);
    bool of_route() const { return of_route_; }

    void note_statement(bool writes) { writes_ = writes_ || writes; }
    // Saves the routing reason of a completely sent batch, because the next batch may have a different one.
    void note_reason(std::string reason) { reason_ = std::move(reason); }
    // Records where a finished Query or batch ran. `reason` is used unless note_reason() has saved one.
    void note_place(std::string_view node, std::string_view role, const std::string &reason);
    void note_commit() { ticket_due_ = of_ticket_; }
    bool ticket_due() const { return ticket_due_; }

    // Appends the reports as ParameterStatus messages. `ticket` is used only if ticket_due().
    void append(std::string &out, const LogTicket &ticket, bool session_unchanged);

  private:
    bool of_route_ = false;
    bool of_ticket_ = false;
    bool writes_ = false;
    bool ticket_due_ = false; // something was committed
    std::optional<std::string> reason_;
    std::string place_; // ParameterStatus messages about the node; empty if the statement ran on no node
};

struct OwnSettings {
    PoolerSettings settings;
    CommitTicket ticket;
    std::optional<News> news;
    std::string portal; // the last portal to which a command about one of these settings was bound
    PreparedStatementRef bound;
};

} // namespace pgbalancer
