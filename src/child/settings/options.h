// options.h: a client's *options*, the pgbalancer.* settings, and the reports that they turn on. Few clients use them.
//
// The session answers SET, RESET and SHOW of these settings itself, after all earlier messages are answered. A ticket
// is a position in the primary's WAL. The session asks the primary for it, unless the session has changed nothing since
// it last asked. A client that asks for reports gets them as ParameterStatus messages before ReadyForQuery.
#pragma once

#include "child/protocol/pooler_settings.h"
#include "child/session/statement.h"
#include "child/state/prepared_statement.h"
#include "common/result.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

struct OwnAnswer;
struct SettingCommand;

// Caches the ticket (WAL position) of a session's commits, so that the primary need not be asked again. Plain data.
class CommitTicket {
  public:
    // Whether the ticket covers all commits up to `mark_us` (monotonic microseconds; 0 if there was no commit).
    bool covers(int64_t mark_us) const { return mark_us <= received_us_; }
    void ask(int64_t now_us) { asked_us_ = now_us; }
    void set(const WalTicket &ticket) {
        ticket_ = ticket;
        received_us_ = asked_us_;
    }
    // Returns the newer of the cached ticket and `given`, the ticket that the session's reads must see.
    const WalTicket &newest(const WalTicket &given) const { return ticket_.covers(given) ? ticket_ : given; }
    void carry(StateArchive &archive) {
        archive.record(1, [&] { ticket_.carry(archive); });
        archive.field(2, received_us_);
    }

  private:
    WalTicket ticket_;
    int64_t received_us_ = 0;
    int64_t asked_us_ = 0;
};

// The reports that precede ReadyForQuery: where the last Query or batch ran, and the ticket of a commit.
class RouteReport {
  public:
    // Records which reports the client wants. Returns false if it wants none.
    bool want(const ClientOptions &client_options);
    bool of_route() const { return of_route_; }

    void note_statement(bool writes) { writes_ = writes_ || writes; }
    // Saves the routing reason of a completely sent batch, because the next batch may have a different one.
    void note_reason(std::string reason) { reason_ = std::move(reason); }
    // Records where a finished Query or batch ran. `reason` is used unless note_reason() has saved one.
    void note_executing_node(std::string_view node, std::string_view role, const std::string &reason);
    void note_commit() { ticket_due_ = of_ticket_; }
    bool ticket_due() const { return ticket_due_; }

    // Appends the reports as ParameterStatus messages. `ticket` is used only if ticket_due().
    void append(std::string &out, const WalTicket &ticket, bool session_unchanged);

  private:
    bool of_route_ = false;
    bool of_ticket_ = false;
    bool writes_ = false;
    bool ticket_due_ = false; // something was committed
    std::optional<std::string> reason_;
    std::string node_messages_; // ParameterStatus messages about the node; empty if the statement ran on no node
};

class PoolerOptions {
  public:
    // Allocated when the session first uses an option.
    struct State {
        PoolerSettings settings;
        CommitTicket ticket;
        std::optional<RouteReport> report;
        std::string portal; // the last portal to which a command about one of these settings was bound
        PreparedStatementRef bound;
    };
    bool in_use() const { return state_ != nullptr; }
    const State *state() const { return state_.get(); }
    const ClientOptions &now() const { return state_ ? state_->settings.now() : kDefaults; }
    void adopt(Session &session, const PoolerSettings &settings);
    bool can_move(bool in_transaction) const { return !in_transaction || !in_use(); }
    // Whether the end of the transaction would settle a change, or close a portal that pgbalancer itself has bound.
    bool has_open_changes() const { return state_ && (state_->settings.open() || state_->bound); }
    void carry(StateArchive &archive, Session &session); // to write, call only if in_use()
    void reset_all(Session &session);
    void end_transaction(Session &session, bool committed); // call only if in_use()
    // Called when the transaction that has just ended was rolled back.
    void on_rollback(Session &session) {
        if (state_) {
            end_transaction(session, false);
        }
    }

    // -- The ticket.
    bool knows_ticket(const Session &session) const;
    void query_ticket(Session &session);
    void on_ticket(Session &session, const OwnAnswer &answer);

    // -- Reports. report() is null if the client wants none.
    RouteReport *report() const { return state_ && state_->report ? &*state_->report : nullptr; }
    void note_statement(const Classification &what);
    void note_node(Session &session);
    bool report_before_ready(Session &session, char status);
    void append_reports(Session &session, std::string &out);

    // -- The messages of SET, RESET and SHOW. Step::next means that the message is not for pgbalancer to answer.
    Step on_query(Session &session, std::string_view text);
    Step on_parse(Session &session, std::string_view name, const PreparedStatementRef &statement);
    Step on_bind(Session &session, std::string_view portal, std::string_view name);
    Step on_describe(Session &session, char kind, std::string_view name);
    Step on_execute(Session &session, std::string_view portal);

  private:
    enum class Outcome : uint8_t { done, failed, waits };
    static constexpr ClientOptions kDefaults{};

    State &make_state();
    void apply(Session &session, const ClientOptions &client_options);
    const WalTicket &current_ticket();
    void note_ticket(Session &session, const WalTicket &ticket);
    bool is_session_unchanged(Session &session);
    Outcome run_command(Session &session, std::string_view text, bool simple, std::string &out, Error &error);
    Outcome run_wait(Session &session, std::string_view text, bool simple, std::string &out, Error &error);
    Outcome change(Session &session, const SettingCommand &command, bool simple, std::string &out, Error &error);
    PreparedStatementRef command_in(Session &session, char kind, std::string_view name);

    std::unique_ptr<State> state_;
};

// Whether a statement is a SET, RESET or SHOW of a pgbalancer.* setting, or a WAIT FOR LSN that pgbalancer answers.
bool is_option_command(const Session &session, const CachedStatement &statement, std::string_view text);
bool is_option_text(Session &session, std::string_view text);

} // namespace pgbalancer
