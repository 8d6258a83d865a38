// deferred_transaction.h: a transaction that is open for the client, but does not exist on any server.
//
// pgbalancer answers BEGIN itself, and sends it with the first statement that needs a server. Until then, reads may run
// on a standby. If such a read fails, or a server is lost with its transaction, the client's transaction stays failed
// until the client ends it. The transaction is lost too if the primary is replaced by one that may lack what it has
// read.
#pragma once

#include "child/routing/router.h"
#include "child/session/server_loss.h"
#include "child/settings/local_settings.h"
#include "child/state/prepared_statement.h"
#include "sql/classification.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

class Session;

class DeferredTransaction {
  public:
    enum class State : uint8_t {
        none,
        deferred,    // BEGIN answered, not sent yet
        failed,      // if the client continues, a failed transaction is created on the primary, which answers
        failed_here, // failed, and no server can be asked: pgbalancer answers until the transaction ends
        // In the following states, work was lost with its server, and the client has not been told yet:
        lost,            // a transaction block
        lost_batch,      // a batch without its Sync
        uncertain_batch, // a batch without its Sync, of which a part may have been committed
    };
    enum class Answer : uint8_t {
        none, // a server must answer the command
        already_begun,
        committed,
        rolled_back,
        aborted,   // an error: the transaction has failed before
        lost,      // an error: the transaction was lost
        uncertain, // an error: the transaction was lost, and may have been committed
    };
    // A longer BEGIN is sent at once. A much longer message is not even checked for BEGIN (local_answers.cpp).
    static constexpr size_t kMaxText = 256;
    static bool keeps(std::string_view begin) { return begin.size() <= kMaxText; }
    // Whether the statement is a BEGIN that this session answers itself.
    static bool can_defer(const Session &session, const Classification &what, std::string_view text);

    State state() const { return state_; }
    bool none() const { return state_ == State::none; }
    bool deferred() const { return state_ == State::deferred; }
    bool failed() const { return state_ == State::failed || state_ == State::failed_here; }
    bool fails_on_server() const { return state_ == State::failed; }
    // Whether the next statement is refused, unless it ends the transaction.
    bool refuses() const { return state_ >= State::failed; }
    bool lost_batch() const { return state_ >= State::lost_batch; }
    char status() const; // the transaction status for ReadyForQuery
    // Returns the BEGIN statement, or null if it is no longer known.
    const PreparedStatementRef &begun_with() const { return begin_; }

    void begin(PreparedStatementRef with, uint16_t primary_losses = 0); // see Topology::primary_losses()
    // Decides how to answer a command, and updates the state. Call only while there is a deferred transaction.
    [[nodiscard]] Answer on_command(const Classification &what, std::string_view text);
    // `bound` is true if the client bound the last command to the unnamed portal, and false if it came as a Query.
    void note_bound(bool bound) { bound_ = bound; }
    // Notes a read on a standby. `queries` means that the read takes a snapshot.
    void note_read(bool queries) { queried_ = queried_ || queries; }
    // Notes that the node has answered a request of the transaction.
    void note_answer_of(int node) { read_nodes_ |= queried_ ? bit_of_node(node) : NodeBits{0}; }
    // Whether a primary was lost since the transaction began, or since check_reads().
    bool must_check_reads(const Topology &nodes) const {
        return !none() && (primary_losses_ != nodes.primary_losses() || lost_reads_before_upgrade_);
    }

    // Null unless a statement that sets locally has been routed to a standby.
    LocalSettings *local_settings() const { return kept_ && kept_->local ? &*kept_->local : nullptr; }
    LocalScope local_scope() const {
        return !deferred()                   ? LocalScope::none
               : local_settings() != nullptr ? LocalScope::has_settings
                                             : LocalScope::deferred;
    }
    void begin_local_settings(const ParameterSetRef &reported) { make_kept().local.emplace(reported); }
    // Spares later reads their transaction block if nothing is left to repeat, as after RELEASE.
    void drop_empty_settings();

    // The unsent rest of the unnamed portal's result, or null (../reads/row_limits.h). It outlasts open().
    std::string *rest_of_result() const {
        return kept_ && !kept_->rest_of_result.empty() ? &kept_->rest_of_result : nullptr;
    }
    void keep_rest_of_result(std::string messages) { make_kept().rest_of_result = std::move(messages); }
    // Call when the unnamed portal ends: at its Bind or Close, at a Query, and with the transaction.
    void close_portal() {
        if (kept_) [[unlikely]] {
            drop_rest_of_result();
        }
    }

    // What the session needs to open the transaction on a server. open() ends the deferred transaction.
    struct Opening {
        PreparedStatementRef begin; // may be null if the transaction had failed
        bool queried;               // queries have already run in the transaction
        bool bound;                 // the client bound its last command to the unnamed portal
    };
    Opening open();
    // Called when the client has received an error in this transaction.
    void note_failure();
    // Only a server can roll back to a savepoint.
    void fail_here() { state_ = has_savepoint() ? State::failed : State::failed_here; }
    void lose(State unreported) { state_ = unreported; }
    // Refuses a statement that is not a transaction command, and returns the error to report.
    [[nodiscard]] Loss refuse();

    // The first statement was lost with the primary at this index, and waits for the next primary (server_loss.h).
    void resend_after(int lost_primary) { lost_primary_ = static_cast<int16_t>(lost_primary); }
    bool is_resent() const { return deferred() && lost_primary_ >= 0; }
    int lost_primary() const { return lost_primary_; }

    // Most drivers send BEGIN first, so a session usually begins to wait in a deferred transaction.
    bool can_move(bool waits) const { return none() || (waits && deferred() && !queried_ && !kept_ && !is_resent()); }
    void carry(StateArchive &archive, Session &session);

    // -- These functions answer the client or send to the server. The functions above only keep the state.
    bool run_command(Session &session, const StatementRef &statement, std::string_view text, std::string &out);
    bool answer_query(Session &session, const StatementRef &statement, std::string_view text);
    void send_begin(Session &session);
    void fail_on_server(Session &session);
    [[gnu::cold]] void check_reads(Session &session);

  private:
    // Few transactions have any of this, and one pointer keeps an idle session small.
    struct Kept {
        std::optional<LocalSettings> local;
        std::string rest_of_result;
    };
    Kept &make_kept();
    void drop_rest_of_result();
    bool has_lost_reads(const Topology &nodes) const;
    bool has_savepoint() const { return begin_ && local_settings() != nullptr && local_settings()->has_savepoint(); }

    PreparedStatementRef begin_;
    std::shared_ptr<Kept> kept_; // shared with the copy of the transaction in LeaseMemory
    int16_t lost_primary_ = -1;
    NodeBits read_nodes_ = 0; // the nodes whose rows the client has received
    uint16_t primary_losses_ = 0;
    State state_ = State::none;
    bool queried_ = false;
    bool bound_ = false;
    bool lost_reads_before_upgrade_ = false; // the former program had not called check_reads() yet
};

} // namespace pgbalancer
