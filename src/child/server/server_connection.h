// server_connection.h: one connection of a worker to one node, leased to one session at a time.
//
// ServerConnection speaks the protocol to the server. It connects, logs in, forwards replies to the session's client
// without copying them, and keeps the replies to pgbalancer's own queries. Its parts track the pending replies
// (owed_replies.h) and the settings (connection_state.h). The worker's Pools owns the connection and frees it at the
// end of the turn, never inside a callback. All input from the server is checked; invalid input closes the connection.
//
// The class has many members. State that makes sense alone has its own class; the rest is the life cycle of one socket.
#pragma once

#include "child/protocol/endpoint.h"
#include "child/protocol/tls_context.h"
#include "child/protocol/wire.h"
#include "child/server/commit_waits.h"
#include "child/server/connection_state.h"
#include "child/server/owed_replies.h"
#include "child/server/own_queries.h"
#include "child/server/read_guard.h"
#include "child/server/server_login.h"
#include "child/state/parameter_set.h"
#include "common/event_loop.h"
#include "shm/layout.h"

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class Pool;
class Pools;
class Worker;

// The checks of the catalog and the login probe of one connection (pool_queries.cpp).
struct Inspection {
    // From this time on, the connection is inspected after a lease, and Database::kCheckGraceMs later also before one.
    int64_t next_ms = 0;
    bool asks_for_temp_objects = false;     // the login probe has found a temporary schema
    bool sequences_wanted = false;          // a session waits for the sequence values on this connection
    int64_t replace_ms = INT64_MAX;         // at this time the connection is closed, as if by connection_max_age
    int64_t outdated_ms = 0;                // when the default settings first changed after the login, or 0
    bool discard_due = false;               // a changed function may have left state on the connection
    bool reset_due = false;                 // the settings and the role are to be reset
    bool has_shared_settings = false;       // likewise, but not while the pool shares state
    bool may_have_unknown_settings = false; // from a function that was changed directly; until the next reset
    std::vector<FoundState> connect_state;  // what connect_query has left; it pins no session
    bool login_probed = false;
    bool connect_query_due = false;
    bool connect_query_ran = false; // the probe that follows connect_query is due
    int64_t checked_ms = 0;         // when server_check_query was sent
    bool check_due = false;         // with server_check_delay = 0, every lease is followed by a check
    bool login_left_state = false;  // a login trigger has left more than settings: only one session may use it
};

inline constexpr std::chrono::milliseconds kRestTime{20};

// Has a connection to itself, for its own queries. Pools never sees that connection, and the owner logs its failures.
class ConnectionOwner {
  public:
    virtual void on_opened() = 0;
    // Must close the connection. `sqlstate` is empty if the server was not reached.
    virtual void on_failed(std::string_view why, std::string_view sqlstate) = 0;

    std::optional<Secret> secret;
    bool asks_password_command = false;

  protected:
    ~ConnectionOwner() = default;
};

class ServerConnection final : public Endpoint, public OwedReplies {
  public:
    enum class State : uint8_t { resolving, connecting, encrypting, authenticating, idle, leased, internal, closed };

    // The slot of a login check, or of a connection with a ConnectionOwner. Such a connection is never lent or listed.
    static constexpr int kNoSlot = -1;

    ServerConnection(Pools &pools, Pool &pool, int slot, int node);
    ~ServerConnection();

    // These start to connect and log in, and report the outcome to the pool or owner. `startup` holds the startup
    // settings to log in with, as statements (setting_statement); it may be empty. `startup_packet` is sent as it is.
    // Without `addresses`, the connection looks the host up itself.
    void open(const NodeSnapshot &node, const ParameterSetRef &startup,
              std::optional<DnsClient::Addresses> addresses = std::nullopt);
    void open_replication(const NodeSnapshot &node, std::string startup_packet, DnsClient::Addresses addresses);
    void open_for(ConnectionOwner &owner, const NodeSnapshot &node, std::string packet, DnsClient::Addresses addresses);
    // In an upgrade, adopt() takes the place of these. It takes a socket that has logged in, and carry() the rest.
    // Nothing is read or sent before resume().
    void adopt(UniqueFd socket);
    void carry(StateArchive &archive, const SequenceUser &session);
    // Whether carry() can write the present state: nothing runs, and no message is on its way.
    bool is_at_rest() const {
        return !busy() && !mid_reply() && !blocked() && !broken() && !cancel_in_flight() && ahead_ == 0 &&
               rest_bytes_ == 0 && end_ == End::none;
    }
    // Assigns a replication connection to its session before the connection is open.
    void bind_replication(Borrower &session) { session_ = &session; }
    // Closes the connection without notifying a session. The pool calls it when a login has failed or is abandoned.
    void close_unopened();
    // Makes the login fail with this reason. Does nothing if the connection has already logged in.
    void give_up_login(const char *why, const char *pgbouncer_reason = "connect canceled");
    // Closes the connection now. Its session receives `why`, a whole ErrorResponse or an empty string.
    void close(std::string_view why = {});
    // Closes the connection because its server is down or is treated as down. The session decides what that means for
    // its client (server_loss.cpp).
    void lose();
    // Like lose(), but pgbalancer itself drops the connection. So there is no reason to suspect that the running
    // statement has crashed the server.
    void give_up() {
        end_ = End::given_up;
        lose();
    }
    // Like lose(), because the server's machine no longer answers this connection's packets.
    void time_out();
    bool given_up() const { return end_ == End::given_up; }
    bool lost() const { return end_ >= End::lost; }
    // Whether the server process was terminated, and whether its server is still running (server_closing.h).
    Termination termination() const { return termination_; }
    const std::string &fatal_error() const { return fatal_error_; } // body of the ErrorResponse
    bool awaits_shutdown_check() const { return end_ == End::awaited; }
    void on_shutdown_checked(bool is_running);
    const ResolvedAddress &address() const { return address_; }

    State state() const { return state_; }
    bool is_opening() const { return state_ < State::idle; }
    bool is_idle() const { return state_ == State::idle; }
    bool is_internal() const { return state_ == State::internal; } // runs a query of the pool
    // True if the connection can be lent or closed now: it is idle, and no cancel request for it is in flight.
    bool is_free() const { return is_idle() && !cancel_in_flight(); }
    Pool &pool() const { return pool_; }
    Worker &worker() const { return worker_; }
    uint32_t number() const { return number_; }        // see SharedState::next_connection_number()
    int64_t created_us() const { return created_us_; } // wall clock
    std::string address_text() const;                  // "address:port", for the log
    int slot() const { return slot_; }
    bool has_slot() const { return slot_ != kNoSlot; }
    bool has_owner() const { return owner_ != nullptr; }
    bool is_login_check() const { return !has_slot() && !has_owner(); }
    int node() const { return node_; }
    // The node's number as users see it. It can differ from node(), the index, after a configuration change.
    NodeNumber node_number() const;
    Borrower *session() const { return session_; }
    uint32_t server_pid() const { return server_pid_; }
    const CancelKey &cancel_key() const { return cancel_key_; }
    bool is_behind_proxy() const { return server_pid_ != cancel_key_.pid; }
    int64_t opened_ms() const { return opened_ms_; }
    bool is_inherited() const { return is_inherited_; } // from before an upgrade, and so older than opened_ms() says
    int64_t logged_in_ms() const { return logged_in_ms_; }
    int64_t idle_since_ms() const { return idle_since_ms_; }
    // True if the connection must be closed instead of reused.
    bool stale() const { return reuse_ == Reuse::no; }
    void mark_stale(const char *why = "server connection is outdated") {
        reuse_ = Reuse::no;
        stale_reason_ = why;
    }
    const char *stale_reason() const { return stale_reason_; } // for the log
    bool may_have_old_defaults() const { return stale() || inspection_.outdated_ms != 0; }
    // True if RECONNECT or a changed entry has asked for a new connection.
    bool close_needed() const { return close_needed_; }
    void mark_close_needed() { close_needed_ = true; }
    // True if the connection is to be replaced as soon as a new one can be opened. Either its standby had not replayed
    // the latest defaults of the role or database at login, or it has expired while its server refuses logins.
    bool awaits_replacement() const { return reuse_ == Reuse::until_replaced; }
    void mark_for_replacement() { reuse_ = stale() ? Reuse::no : Reuse::until_replaced; }
    // Returns this connection's age limit, 75 to 100 % of `max_age`, so that connections do not all expire together.
    int64_t age_limit(int64_t max_age) const { return max_age - max_age / 4 * age_share_ / 256; }
    const std::string &host() const { return node_host_; }
    uint16_t port() const { return node_port_; }
    uint32_t node_moves() const { return node_moves_; } // NodeSnapshot::moves when the connection was opened
    // The id that the server itself has given. 0 = not known.
    uint64_t reached_server() const { return reached_server_; }
    void set_reached_server(uint64_t id) { reached_server_ = id; }
    // Whether the connection goes to the server with this NodeSnapshot::server, as far as that is known.
    bool goes_to(uint64_t server) const {
        return (reached_server_ != 0 ? reached_server_ : expected_server_) == server;
    }
    // Makes this a connection of another node, which leads to the same server. The pool adjusts its own counts.
    void change_node(int node, uint32_t moves);
    bool encrypted() const { return tls_ != nullptr; }
    TlsConnectorRef connector() const; // how connections to this server are encrypted; null if the files are unusable
    std::string server_name() const;   // "node 1", or a plain server's address; for the log
    bool cancel_in_flight() const { return cancels_in_flight_ > 0; }
    void cancel_started() { cancels_in_flight_++; }
    void cancel_finished();
    // A cancel request may have ended a commit's wait for the standbys.
    void doubt_commits(CommitDoubt::Cause cause);
    // When the running batch ended its wait for this connection, or for the end of a hold; 0 if it has not waited.
    int64_t waited_until_ms() const { return waited_until_ms_; }
    // When the cancel request for the running batch is to be repeated; 0 if it is not.
    int64_t cancel_again_ms() const { return cancel_again_ms_; }
    void set_cancel_again(int64_t ms) { cancel_again_ms_ = ms; }

    // -- The lease.
    void lease_to(Borrower &session);
    // Counts how long the session has waited for this connection, or for the end of a hold. Returns that time in ms.
    int64_t count_wait();
    // Ends the lease and makes the connection idle. The caller must then give it back to the pools.
    void end_lease();
    // Makes the connection idle after an inspection, which does not count as use for connection_life_time.
    void end_inspection();
    // Called when the session has ended, in any state. Cleans the connection for reuse, or closes it.
    void abandon();
    // Like end_lease(), after a read in a transaction block. The connection gives itself back after its ROLLBACK.
    void roll_back_read();
    bool is_pinned() const; // by its session, or by the listeners that share it

    // -- Listeners (../listen/listeners.h). A shared connection is leased, but has no session.
    enum class Listening : uint8_t { no, moving, shared };
    Listening listening() const { return listening_; }
    void set_listening(Listening listening) { listening_ = listening; }
    bool is_shared() const { return listening_ == Listening::shared; }
    void begin_sharing();
    void end_sharing(); // the connection gives itself back after its UNLISTEN
    void publish_listeners(uint32_t count);

    // -- Sending, while leased.
    // `bytes` must stay valid until the worker's Outgoing is flushed.
    void send(std::string_view bytes) { out_.add(*this, bytes); }
    void send_copy(std::string_view bytes) { out_.add_copy(*this, bytes); }
    void send_sync();
    void send_flush();
    // Called before a client's Query or batch is sent. Its duration is measured from now or, if an earlier batch is
    // still running, from the end of that batch.
    void note_batch_begin(int64_t turn_ms) { batch_began_ms_ = batch_began_ms_ == 0 ? turn_ms : batch_began_ms_; }
    // When the client's running batch and its open transaction block began; 0 if there is none.
    int64_t batch_began_ms() const { return batch_began_ms_; }
    int64_t block_began_ms() const { return block_began_ms_; }
    // Sends the client the replies that pgbalancer gives itself and that are next in the queue. Used for Flush.
    void deliver_local_replies();
    // True if the server is running something, a transaction is open, a schema change is between two attempts, or a
    // listener is moving.
    bool busy() const {
        return state_ == State::internal || holder != nullptr || listening_ == Listening::moving ||
               (state_ == State::leased && !pass_through_ && (!quiet() || transaction_status() != 'I'));
    }
    // True if the connection runs a query of the pool that may be abandoned; such a query may be waiting for a lock. A
    // query for a session's sequence values is never dispensable.
    bool runs_dispensable_query() const {
        return state_ == State::internal && !expected().owes(Purpose::sequence_values);
    }
    // True if the client has received only part of a message, so it would misread any other message sent now.
    bool mid_reply() const { return pass_through_ || (rest_bytes_ > 0 && forward_rest_); }

    // -- Reads that can still be retried on another node (ReadGuard).
    // Starts a read on a standby. `batch` is the client's whole request; none of it may have been forwarded yet.
    ReadGuard &begin_read(std::string_view batch);
    // Keeps a copy of a read on the primary, for a retry as long as the server has not answered.
    void keep_read(std::string_view batch) {
        kept_read_ = batch;
        unanswered_ = true;
    }
    // Returns the kept read, or null if there is none or the client has received part of its reply.
    const std::string *unanswered_read() const { return unanswered_ && !kept_read_.empty() ? &kept_read_ : nullptr; }
    bool muted() const {
        return guard_ != nullptr && guard_->refused();
    } // the standby has refused the read
      // Returns null if no guarded read is running.
    ReadGuard *read_guard() { return guard_ != nullptr && guard_->active() ? guard_.get() : nullptr; }

    // -- What sessions store here.
    struct Attachment {
        virtual ~Attachment() = default;
    };
    std::unique_ptr<Attachment> attachment; // lasts from the first lease on
    ReplyHolder *holder = nullptr;          // set while the attempts of a schema change use this connection

    // -- Input that may have to be sent again (see InputCopy).
    // True if this lease's input is to be copied, and the client has sent nothing on it yet.
    bool wants_input_copy() const { return input_.is_wanted(); }
    void want_input_copy() { input_.want(true); }
    // `first` is the message about to be sent. `is_read` says that keep_read() has been called for it.
    void begin_input_copy(const char *first, bool is_read);
    bool copies_input() const { return input_.is_on(); }
    void copy_input(std::string_view handled);
    // Returns the copied input if no row, command tag or notice for it has been passed to the client; otherwise null.
    const InputCopy *unanswered_input() const { return unanswered_ && input_.is_on() ? &input_ : nullptr; }
    // Returns the copied input if the connection has ended before the server ran any of it; otherwise null.
    const InputCopy *unread_input() const { return timed_out_ || has_failed_condition_ ? unanswered_input() : nullptr; }

    // -- pgbalancer's own queries (own_queries.h). The receiver is never called before these functions have returned.
    void submit(OwnRequest request, OwnReceiver receiver);
    // Like submit(), but nothing is sent: the connection counts as busy for a moment, until a timer ends the request.
    void rest(Purpose purpose, OwnReceiver receiver, std::chrono::milliseconds time = kRestTime);
    // False if a statement is not prepared here, or replies to an earlier batch ahead are pending.
    bool can_send_ahead(const std::vector<OwnRequest::Statement> &batch);
    // Submits server_reset_query and DISCARD ALL, which remove the state that sessions have left.
    void send_reset();
    void return_to_pool(); // call when a request of the pool has ended

    // -- The settings of this connection.
    const ParameterSetRef &settings() const { return settings_.now(); }
    void set_settings(ParameterSetRef settings);
    const ParameterSetRef &startup_settings() const { return settings_.startup_settings(); }
    bool fits(const Borrower &session) const;
    void note_custom_setting(const std::string &name);
    void note_temp_schema();
    const std::string *digest() const { return settings_.digest(); }
    void note_digest(std::string digest) { settings_.note_digest(std::move(digest)); }
    const ParameterSetRef &reported() const { return settings_.reported(); }
    int major_version() const; // 0 if the server has reported none
    // Returns the value that the server reported for a setting at login, or null if it reported none.
    const std::string *reported_at_login(std::string_view name) const { return settings_.reported_first()->find(name); }

    ConnectionSettings &connection_settings() { return settings_; }
    const ConnectionSettings &connection_settings() const { return settings_; }
    Inspection &inspection() { return inspection_; }
    void reset_before_next_lease() {
        inspection_.reset_due = true;
        inspection_.next_ms = 0;
    }
    // The session may leave a setting or role that no probe has found.
    void note_shared_settings() {
        inspection_.has_shared_settings = true;
        inspection_.next_ms = 0;
    }
    // Whether a connected session has advisory locks here, although other sessions may get the connection. The pool
    // then neither closes the connection to make room, nor for a reason that pgbouncer does not have.
    bool keeps_locks() const { return (!lock_holders_.empty() || session_ != nullptr) && has_lock_holder(); }
    // Takes the FoundState::digest of the locks that the session's probe has found; empty if there are none.
    void note_lent_locks(std::string digest);
    bool was_leased() const { return leases_ > 0; }
    uint64_t leases() const { return leases_; }
    // Like was_leased(), but a lease that only fetched the parameters for a client's login does not count.
    bool was_used() const { return was_used_; }
    int64_t internal_since_ms() const { return internal_since_ms_; } // when is_internal() last became true
    // The client user of the last lease if server_user_map gave it another server user; else empty.
    std::string &mapped_user() { return mapped_user_; }

    CommitShm &commit() const;                                  // not for a connection that is closed, or has no slot
    SequenceState &sequence_state() { return sequence_state_; } // which session owns the connection's sequence values
    const SequenceState &sequence_state() const { return sequence_state_; }
    bool has_sequences_of(const Borrower &session) const;

    // -- Published in shared memory, for SHOW POOL_PROCESSES and the REST API.
    // Publishes the connection's details and its session. This is slow, so it is called rarely.
    void publish_info(std::string_view pinned_reason);
    // Publishes the lease state. Called whenever that state changes.
    void publish_lease();
    // Called periodically. Publishes the leasing session's details if the session has changed.
    void publish_session();

    // Resumes reading from the server, once the client can take bytes again.
    void resume_reading();
    // Processes input that was received earlier and held back.
    void resume();
    // freeze() stops a leased connection's traffic in both directions until thaw(). Both may be called at any time.
    void freeze();
    void thaw();
    // True if the server's host has not yet acknowledged all bytes written to the socket.
    bool has_undelivered() const;
    // True if the server's host does not acknowledge TCP retransmissions. A server that is only busy does not count.
    bool is_unresponsive() const;
    // True if the running request is a read that another server can still answer.
    bool can_be_read_elsewhere() const {
        return unanswered_read() != nullptr || (guard_ != nullptr && guard_->may_run_again());
    }

  private:
    enum class Reuse : uint8_t { yes, until_replaced, no };
    // How the connection ends.
    enum class End : uint8_t {
        none,
        fatal_reported, // the server has sent a fatal error, which was forwarded, or withheld so that a read can be
                        // retried
        awaited,        // the process has exited; the session is notified after the shutdown check
        lost,
        given_up,
    };

    void on_io(short what);
    void read_some();
    void on_received(const char *bytes, ssize_t result) override;
    void on_input(std::string_view fresh);
    void on_nothing_read(ssize_t n);
    void read_buffered(std::string_view fresh);
    bool must_await_announcement();
    size_t process(std::string_view data);
    void protocol_violation(const char *what);
    void close_after(const Borrower *last, std::string_view why);
    void clean_up(std::string_view sql, Purpose purpose = Purpose::own);
    void on_cleaned_up(bool failed, bool discarded);
    void on_broken();
    bool check_for_shutdown();
    bool is_in_pgbouncer_session_mode() const;
    bool was_reset() const;
    void on_blocked() override;
    void wait_for(short what) {
        if (io_.interest() != what) {
            change_interest(what);
        }
    }
    void change_interest(short what);
    void read_more_soon();
    void on_unread();
    void carry_reuse(StateArchive &archive);

    // Connecting and logging in (server_login.cpp)
    void begin_opening(const NodeSnapshot &node, std::string startup_packet,
                       std::optional<DnsClient::Addresses> addresses);
    std::unique_ptr<Opening> make_opening(std::string startup_packet) const;
    std::unique_ptr<Opening> make_opening_again(std::string_view refusal);
    void request_password();
    void on_password(short what);
    bool try_another_password(std::string_view sqlstate, std::string_view refusal);
    void resolve_host();
    void start_connect(const ResolvedAddress &address);
    void on_connect_failed(int error);
    bool try_next_address();
    void on_slow_address();
    void on_connected();
    void encrypt();
    void log_in();
    bool retry_with_other_encryption(std::string_view refusal = {});
    bool retry_with_old_protocol();
    bool retry_without_options();
    void limit_pid_query();
    void on_pid_query_timeout();
    bool retry_without_pid_query();
    void on_refusal(const std::string &report);
    void update_login_history();
    size_t process_login(std::string_view data);
    // `cause` follows the message in the log, and is the detail for the client.
    void fail_login(const std::string &message, std::string_view sqlstate, const std::string &cause = {},
                    std::string_view hint = {});
    void login_refused(std::string_view report);
    void log_failed_login(const std::string &message, std::string_view pgbouncer_reason) const;
    void logged_in();
    bool has_reached_demoted_primary(const ParameterSet::Entries &reported) const;

    // Replies (server_replies.cpp). These run for every message, so they are marked inline despite their length.
    inline size_t take_message(std::string_view data);
    inline size_t stream_message(MessageHeader header, std::string_view data, bool for_client);
    inline size_t stream_rest(std::string_view data);
    inline void take_whole(char type, std::string_view message, bool for_client);
    // The on_*() functions and report_batch_error() return true if the message is to be forwarded. The send_with_*()
    // functions return true if they have sent a replacement. `for_client` says that the reply belongs to the client.
    bool on_message(char type, std::string_view body, bool for_client);
    bool on_error(std::string_view body, bool for_client);
    bool on_fatal_error(const ServerReport &report, std::string_view body);
    bool on_query_failed(const ServerReport &report, std::string_view body);
    bool on_batch_failed(const ServerReport &report, std::string_view body);
    bool report_batch_error(const ServerReport &report, std::string_view body);
    bool send_with_hint(std::string_view hint, std::string_view body);
    bool send_with_client_name(std::string_view body);
    bool on_description(char type, std::string_view body);
    bool on_ready(std::string_view body);
    bool on_parameter_status(std::string_view body);
    [[gnu::cold]] void pass_notification(std::string_view body, bool for_client);
    bool accept(Violation violation);
    void count_batch();
    bool is_exit_warning(const ServerReport &report) const;
    bool takes_warning(std::string_view body);
    bool withholds_commit(char type, std::string_view body);
    void settle_local_replies();
    ClientStatements *clients() const; // the leasing session's statements; null if there is no session

    // Reads on a standby (server_replies.cpp)
    bool holding() const { return guard_ != nullptr && guard_->holding(); }
    void pass(char type, std::string_view message);
    std::optional<size_t> hold_limited_result(MessageHeader header, std::string_view data);
    void release_held();
    bool refuse_read(const ServerReport &report, bool ours = false);
    std::string_view client_visible_value(std::string_view name, std::string_view value) const;

    // own_queries.cpp
    void expect_own(Reply reply, Purpose purpose);
    void end_rest();
    void send_ahead(const OwnRequest &request);
    bool take_reply_ahead(char type, std::string_view body);
    void note_own_error(const ServerReport &report, std::string_view body);

    // Owners
    Pools &pools_;
    Worker &worker_;
    Outgoing &out_; // the worker's buffer for output to servers
    Pool &pool_;
    Borrower *session_ = nullptr;
    ConnectionOwner *owner_ = nullptr;
    int slot_;

    // The server
    int node_;
    uint16_t node_port_ = 0;
    std::string node_host_;
    ResolvedAddress address_;
    uint64_t expected_server_ = 0; // NodeSnapshot::server when the connection was opened
    uint64_t reached_server_ = 0;
    uint32_t node_moves_ = 0;
    uint32_t server_pid_ = 0;
    CancelKey cancel_key_;

    // Life cycle
    State state_ = State::resolving;
    Reuse reuse_ = Reuse::yes;
    bool close_needed_ = false;
    bool was_used_ = false;
    Listening listening_ = Listening::no;
    const char *stale_reason_ = "";
    End end_ = End::none;
    Termination termination_ = Termination::none;
    uint8_t age_share_;
    uint32_t cancels_in_flight_ = 0;
    bool is_inherited_ = false;
    int64_t opened_ms_;
    int64_t logged_in_ms_ = 0;
    int64_t idle_since_ms_ = 0;
    int64_t internal_since_ms_ = 0;
    std::string fatal_error_;

    // Traffic
    bool pass_through_ = false;         // replication: bytes are forwarded without tracking replies
    bool forward_rest_ = false;         // the rest of the current message goes to the client
    bool unanswered_ = false;           // the client has no reply yet to kept_read_ or input_
    bool has_failed_condition_ = false; // so the server skips the client's messages
    bool timed_out_ = false;            // the server's idle_session_timeout has ended the connection
    uint64_t rest_bytes_ = 0;           // bytes of the current message that are still to come
    int64_t batch_began_ms_ = 0;        // 0 if no batch of a client is running
    int64_t block_began_ms_ = 0;
    int64_t waited_until_ms_ = 0;
    int64_t cancel_again_ms_ = 0;
    CommitDoubt doubt_;
    uint32_t ahead_ = 0;      // unanswered requests that were sent ahead
    uint32_t conditions_ = 0; // statements of a Placement::condition that have not completed
    OwnQueries own_queries_;
    TimerEvent rest_timer_;
    Buffer in_;
    std::string kept_read_;
    InputCopy input_;
    int64_t copies_after_ms_; // a lease's input is copied if the connection was idle for this long
    std::unique_ptr<ReadGuard> guard_;

    // State on the server
    ConnectionSettings settings_;
    Inspection inspection_;
    bool has_lock_holder() const;
    bool is_connected(SessionId id) const;
    std::vector<SessionId> lock_holders_;
    std::string locks_digest_;
    std::string mapped_user_;
    SequenceState sequence_state_;
    std::unique_ptr<Opening> opening_; // null after the login
    TimerEvent unread_;                // triggers a read of bytes that OpenSSL has buffered

    // Shared memory
    std::unique_ptr<ConnectionSlotShm> unlisted_; // private stand-in for a connection that has no slot
    ConnectionSlotShm &published_;
    PoolMetricsShm &metrics_;
    const int64_t created_us_;
    const uint32_t number_;
    uint32_t published_listeners_ = 0;
    uint64_t published_session_ = 0; // identity of the session that publish_info() last saw, or 0
    uint64_t leases_ = 0;
};

// Whether a session in transaction mode is pinned to this connection, and runs nothing there. Neither PAUSE nor a
// shutdown waits for such a connection, because its client does not know of the pin and may never leave.
bool is_pinned_and_idle(const ServerConnection &server);

// HeldReplies lists server connections whose replies are held until the other pgbalancers know that this one is writing
// (Announcement in write_mandate.h). One per worker; nothing blocks.
class HeldReplies {
  public:
    // `wakeup` is a descriptor that becomes readable when the announcement is in force, or -1 if there is none.
    HeldReplies(Pools &pools, int wakeup) : pools_(pools), wakeup_(wakeup) {}
    void start();

    // Calls server.resume() once the announcement is in force. Holding a connection twice is harmless.
    void hold(const ServerConnection &server) { held_.push_back(server.slot()); }
    void resume();

  private:
    void on_wakeup(short what);

    Pools &pools_;
    const int wakeup_;
    IoEvent event_;
    std::vector<int> held_; // slots of server connections
};

} // namespace pgbalancer
