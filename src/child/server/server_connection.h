// server_connection.h: one connection of a worker to one node, leased to one session at a time.
//
// Knows the protocol towards the server: connects and logs in, passes replies on to the session's client without
// copying them, and keeps to itself what pgbalancer asked for its own purposes. What is sent and comes it tells its
// parts, which know what the server owes (owed_replies.h) and what is set there (established.h). Owned by the worker's
// Pools; never deletes itself inside a callback (Pools reaps it at the end of the turn). Everything a server sends is
// checked before it is believed; nonsense ends the connection.
//
// It has more members than most: what can be understood by itself is a part of its own, the rest is the life of one
// socket.
#pragma once

#include "child/protocol/endpoint.h"
#include "child/protocol/wire.h"
#include "child/server/drawn_here.h"
#include "child/server/established.h"
#include "child/server/input_copy.h"
#include "child/server/opening.h"
#include "child/server/owed_replies.h"
#include "child/server/own_answer.h"
#include "child/server/resolver.h"
#include "child/server/sent_ahead.h"
#include "child/server/shown_connection.h"
#include "child/state/changed_tables.h"
#include "child/state/loss_policy.h"
#include "child/state/parameter_set.h"
#include "child/state/read_guard.h"
#include "shm/layout.h"

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class Account;
class Lender;
class Lessee;
class Worker;

// The function checks and the login probe of one connection (pool_inspection.cpp).
struct Inspection {
    int64_t next_ms = 0;            // until then the connection is lent without a look at what is due
    FunctionQuestion question;      // the function check under way, alone or with a probe
    bool under_way = false;         // the pool waits for an answer
    bool numbers_wanted = false;    // meanwhile, a session has asked for the sequence values that the connection holds
    int64_t replace_ms = INT64_MAX; // then it is closed as if it had reached connection_max_age
    bool discard_due = false;       // a changed function may have left something there
    bool just_checked = false;      // it is lent now, even if more DDL has passed: sessions must not wait for its end
    bool login_probed = false;
    bool login_left_state = false; // a login trigger has left more than settings: only one session may use it
};

class ServerConnection final : public Endpoint, public OwedReplies {
  public:
    enum class State : uint8_t { resolving, connecting, encrypting, authenticating, idle, leased, internal, closed };

    // The slot of a connection that only shows whether the server accepts a login. It is neither lent nor shown.
    static constexpr int kNoSlot = -1;

    ServerConnection(Lender &lender, Account &account, int slot, int node);
    ~ServerConnection();

    // Starts to connect and log in; the pool hears of the outcome. `birth`: startup settings of the sessions it is made
    // for, as statements (setting_statement), or none. `startup_packet`: a replication connection's own.
    void open(const NodeSnapshot &node, const ParameterSetRef &birth);
    void open_replication(const NodeSnapshot &node, std::string startup_packet);
    // Replication: whose connection this will be, from the start.
    void bind_replication(Lessee &lessee) { lessee_ = &lessee; }
    // From the pool, when opening failed: nobody is told.
    void close_unopened();
    // While it is being opened: that has failed.
    void give_up_login(const char *why);
    // Ends it now; the session that has it is told `why` (a whole ErrorResponse, may be empty).
    void close(std::string_view why = {});
    // The server has gone, or counts as gone: the session that has the connection finds out for itself what that means
    // (session_loss.cpp).
    void lose();
    // The same, but it is pgbalancer that does not want it any more: nothing speaks for the server's having died of
    // what is under way.
    void give_up() {
        end_ = End::given_up;
        lose();
    }
    bool given_up() const { return end_ == End::given_up; }
    bool lost() const { return end_ >= End::lost; }
    // What the server process said when it was told to end, and whether its server goes on (survival.h).
    Farewell farewell() const { return farewell_; }
    const std::string &last_words() const { return last_words_; } // body of the ErrorResponse
    void on_survival(bool goes_on);
    const ResolvedAddress &address() const { return address_; }

    State state() const { return state_; }
    Account &account() const { return account_; }
    int slot() const { return slot_; }
    bool is_login_check() const { return slot_ == kNoSlot; }
    int node() const { return node_; }
    // As people know it: its place may be another after a change.
    int node_number() const;
    Lessee *lessee() const { return lessee_; }
    uint32_t server_pid() const { return server_pid_; }
    uint32_t server_secret() const { return server_secret_; }
    int64_t opened_ms() const { return opened_ms_; }
    int64_t idle_since_ms() const { return idle_since_ms_; }
    // To be closed instead of reused.
    bool stale() const { return reuse_ == Reuse::no; }
    void mark_stale() { reuse_ = Reuse::no; }
    // To be made anew as soon as another can take its place: it was opened at a standby that had not come to the
    // defaults of its role or database yet, or its server lets nobody in.
    bool unwanted() const { return reuse_ == Reuse::until_replaced; }
    void set_unwanted() { reuse_ = stale() ? Reuse::no : Reuse::until_replaced; }
    // Of the greatest age: between three quarters and all of it, so that those opened together do not end together.
    int64_t share_of(int64_t most) const { return most - most / 4 * age_share_ / 256; }
    const std::string &host() const { return node_host_; }
    bool encrypted() const { return tls_ != nullptr; }
    bool cancel_in_flight() const { return cancels_in_flight_ > 0; }
    void cancel_started() { cancels_in_flight_++; }
    void cancel_finished();

    // -- The lease.
    void lease_to(Lessee &lessee);
    // The session is done and nothing ties it: idle again, and to be given back to the lender.
    void end_lease();
    // Idle again after an inspection, which does not count as use for connection_life_time.
    void end_inspection();
    // The session has gone, whatever the state: clean up and become idle, or close.
    void abandon();

    // -- Sending, while leased.
    // `bytes` must stay valid until the gatherer is flushed.
    void send(std::string_view bytes) { out_.add(*this, bytes); }
    void send_copy(std::string_view bytes) { out_.add_copy(*this, bytes); }
    void send_sync();
    void send_flush();
    // A Query or batch of the client's is about to be sent: its duration counts from now, or from the end of the one
    // before it.
    void note_batch_begin(int64_t turn_ms) { batch_began_ms_ = batch_began_ms_ == 0 ? turn_ms : batch_began_ms_; }
    // The local replies at the front are due now (Flush).
    void deliver_local_replies();
    // Something is under way, or a transaction is open.
    bool busy() const {
        return state_ == State::internal ||
               (state_ == State::leased && !pass_through_ && (!quiet() || transaction_status() != 'I'));
    }
    // It runs a query of the pool that may be given up. Such a query may wait for a lock. A session's sequence values
    // are worth waiting for.
    bool runs_dispensable_query() const { return state_ == State::internal && !expected().owes(Purpose::numbers); }
    // The client has got only part of a message: whatever is told to it now is taken for the rest.
    bool mid_reply() const { return pass_through_ || (rest_bytes_ > 0 && forward_rest_); }

    // -- A read on a standby that can still be run again elsewhere (read_guard.h).
    // `batch`: all that the client sent of it, before any of it is sent on.
    ReadGuard &begin_read(std::string_view batch);
    // A read on the primary: kept as long as nothing has been answered.
    void keep_read(std::string_view batch) {
        kept_read_ = batch;
        unanswered_ = true;
    }
    // Null if there is none, or the client has heard something of it.
    const std::string *unanswered_read() const { return unanswered_ && !kept_read_.empty() ? &kept_read_ : nullptr; }
    // Null if none is under way.
    ReadGuard *read_guard() { return guard_ != nullptr && guard_->active() ? guard_.get() : nullptr; }

    // -- The server's idle_session_timeout (input_copy.h).
    // The connection was idle for a while before this lease, and the client has sent nothing on it yet.
    bool may_time_out() const { return input_.is_wanted(); }
    // `first`: the message that is about to be sent. `is_read`: keep_read() has been called for it.
    void begin_input_copy(const char *first, const VirtualTransaction &transaction, bool is_read);
    bool copies_input() const { return input_.is_on(); }
    void copy_input(std::string_view handled);
    // Null unless the timeout has ended the connection before the server read any of this.
    const InputCopy *unread_input() const { return timed_out_ && unanswered_ && input_.is_on() ? &input_ : nullptr; }

    // Sends a Query of pgbalancer's own.
    void send_internal_query(std::string_view sql, Purpose purpose);
    // The same for prepared statements, as one batch. They cost the server a fraction of a Query.
    void send_internal_batch(std::span<const PreparedStatementRef> statements, Purpose purpose);
    // See sent_ahead.h. The connection is quiet. False: a statement is not prepared here, and nothing was sent.
    bool ask_numbers_ahead(std::span<const PreparedStatementRef> statements, NumbersAhead question);
    const NumbersAhead *numbers_ahead() const { return ahead_.numbers.get(); }
    void send_settings_ahead(const std::vector<std::string> &statements);
    // Rows (kind, name, value) collected by the last probe.
    ProbeResult take_probe() { return own_answer_.take_probe(); }

    // -- What is established on this connection (established.h).
    const ParameterSetRef &settings() const { return established_.now(); }
    void set_settings(ParameterSetRef settings);
    const ParameterSetRef &born_with() const { return established_.born_with(); }
    bool fits(const Lessee &lessee) const;
    void note_custom_setting(const std::string &name);
    void note_temp_schema();
    const std::string *digest() const { return established_.digest(); }
    void note_digest(std::string digest) { established_.note_digest(std::move(digest)); }
    const ParameterSetRef &reported() const { return established_.reported(); }
    // What it reported of a setting before anybody used it; null: nothing.
    const std::string *reported_at_login(std::string_view name) const {
        return established_.reported_first()->find(name);
    }

    Established &established() { return established_; }
    Inspection &inspection() { return inspection_; }
    bool was_leased() const { return shown_.was_leased(); }
    // The client user of the last lease if server_user_map gave it another server user; else empty.
    std::string &mapped_user() { return mapped_user_; }

    // Whose numbers of sequences it knows.
    ChangedTables &changed_tables() { return changed_tables_; }
    DrawnHere &drawn_here() { return drawn_here_; }
    const DrawnHere &drawn_here() const { return drawn_here_; }
    bool has_numbers_of(const Lessee &lessee) const;

    // -- Shown to operators.
    void publish_info(std::string_view pinned_reason) { shown_.show(*this, pinned_reason); }
    void publish_lease() { shown_.show_lease(*this); }
    // From time to time: whose lease it is, if that has changed.
    void publish_lessee();

    // The client can take bytes again.
    void resume_reading();
    // What has been read and kept is looked at again.
    void go_on();
    // While it is in use: nothing passes, in either direction, before thaw(). Both may be called at any time.
    void freeze();
    void thaw();
    // The server's machine has not confirmed all that was written.
    bool has_undelivered() const;
    // It has not confirmed what the kernel has sent it again and again. A server that is busy does not matter.
    bool is_unheard() const;
    // What is under way there is a read, and another server can answer it.
    bool can_be_read_elsewhere() const {
        return unanswered_read() != nullptr || (guard_ != nullptr && guard_->may_run_again());
    }

  private:
    enum class Reuse : uint8_t { yes, until_replaced, no };
    // How it comes to its end.
    enum class End : uint8_t {
        none,
        told,    // the server has said why, to the client as well
        awaited, // the process is gone; the session is told when it is known why
        lost,
        given_up,
    };

    void on_resolved(const ResolvedAddress *address, const std::string &error);
    friend class Resolver;
    void start_connect(const ResolvedAddress &address);
    void on_io(short what);
    void on_connected();
    void encrypt();
    void log_in();
    bool try_otherwise(std::string_view refusal = {});
    void read_some();
    void on_received(const char *bytes, ssize_t result) override;
    void take_in(std::string_view fresh);
    void on_nothing_read(ssize_t n);
    void read_buffered(std::string_view fresh);
    bool must_wait_for_others();
    size_t process(std::string_view data);
    void protocol_violation(const char *what);
    void close_after(const Lessee *last, std::string_view why);
    void return_to_lender(); // what pgbalancer itself has done there is done
    void on_broken();
    bool ask_survival();
    bool left_unread() const;
    void on_blocked() override;
    void wait_for(short what) {
        if (io_.interest() != what) {
            change_interest(what);
        }
    }
    void change_interest(short what);
    void read_more_soon();
    void on_unread();

    // Until it has logged in (server_opening.cpp)
    void begin_opening(const NodeSnapshot &node);
    std::unique_ptr<Opening> make_opening(std::string startup_packet) const;
    std::unique_ptr<Opening> make_opening_again(std::string_view refusal);
    void begin_login();
    void ask_for_password();
    void on_password(short what);
    bool try_another_password(std::string_view sqlstate, std::string_view refusal);
    size_t process_login(std::string_view data);
    // `cause` follows the message in the log, and is the detail for the client.
    void fail_login(const std::string &message, std::string_view sqlstate, const std::string &cause = {},
                    std::string_view hint = {});
    void login_refused(std::string_view report);
    void logged_in();

    // Replies (server_replies.cpp). Once for each message: inline, though longer than g++ would think it worth.
    inline size_t take_message(std::string_view data);
    inline size_t let_pass(MessageHeader header, std::string_view data, bool for_client);
    inline size_t pass_rest(std::string_view data);
    inline void take_whole(char type, std::string_view message, bool for_client);
    // Whether the message is passed on. `for_client`: it is, if it says nothing that pgbalancer must know.
    bool on_message(char type, std::string_view body, bool for_client);
    bool on_error(std::string_view body, bool for_client);
    bool on_last_words(const ServerReport &report, std::string_view body);
    bool on_query_failed(Purpose purpose, const ServerReport &report, std::string_view body);
    bool on_batch_failed(const ServerReport &report, std::string_view body);
    bool tell_failure(const ServerReport &report, std::string_view body);
    bool tell_with_hint(const ServerReport &report, std::string_view body);
    bool tell_renamed(std::string_view body);
    bool on_description(char type, std::string_view body);
    bool on_ready(std::string_view body);
    bool on_parameter_status(std::string_view body);
    [[gnu::cold]] void pass_notification(std::string_view body, bool for_client);
    bool accept(Violation violation);
    void count_batch();
    bool is_last_warning(std::string_view body) const;
    void settle_local_replies();
    ClientStatements *clients() const; // null: nobody has the connection

    // Reads (server_reads.cpp)
    bool holding() const { return guard_ != nullptr && guard_->holding(); }
    bool muted() const { return guard_ != nullptr && guard_->refused(); }
    void pass(char type, std::string_view message);
    void release_held();
    bool refuse_read(const ServerReport &report, bool ours = false);
    std::string_view told_value(std::string_view name, std::string_view value) const;

    // Answers to pgbalancer itself (server_own_replies.cpp)
    void begin_own_question(Purpose purpose);
    bool take_reply_ahead(char type, std::string_view body);
    void take_numbers_ahead(char type, std::string_view body);
    void on_settings_refused(const ServerReport &report, std::string_view body);
    void on_own_answer(Purpose purpose);
    void on_cleaned_up(bool failed, bool discarded);
    void on_facts(bool failed);
    void on_numbers(bool failed);

    // Whose it is
    Lender &lender_;
    Worker &worker_;
    Outgoing &out_; // the worker's, to servers
    Account &account_;
    Lessee *lessee_ = nullptr;
    int slot_;

    // Where it leads to
    int node_;
    uint16_t node_port_ = 0;
    std::string node_host_;
    ResolvedAddress address_;
    uint32_t server_pid_ = 0;
    uint32_t server_secret_ = 0;

    // Its life
    State state_ = State::resolving;
    Reuse reuse_ = Reuse::yes;
    End end_ = End::none;
    Farewell farewell_ = Farewell::none;
    uint8_t age_share_;
    uint32_t cancels_in_flight_ = 0;
    int64_t opened_ms_;
    int64_t idle_since_ms_ = 0;
    std::string last_words_;

    // What passes
    bool pass_through_ = false;  // replication: no account is kept
    bool forward_rest_ = false;  // of the message whose body is passing through
    bool unanswered_ = false;    // kept_read_, input_
    bool timed_out_ = false;     // by the server's idle_session_timeout
    uint64_t rest_bytes_ = 0;    // of the message passing through
    int64_t batch_began_ms_ = 0; // 0: nothing of a client is under way
    SentAhead ahead_;
    Buffer in_;
    std::string kept_read_;
    InputCopy input_;
    int64_t copies_after_ms_; // of idleness
    std::unique_ptr<ReadGuard> guard_;

    // What is there
    Established established_;
    Inspection inspection_;
    std::string mapped_user_;
    DrawnHere drawn_here_;
    ChangedTables changed_tables_;
    OwnAnswer own_answer_;
    ShownConnection shown_;
    std::unique_ptr<Opening> opening_; // until it has logged in
    TimerEvent unread_;                // with TLS
};

} // namespace pgbalancer
