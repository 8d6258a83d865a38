// session.h: one client connection and the virtual server session behind it.
//
// A session belongs to one worker at a time, and speaks the protocol with the client. It leases a server connection
// when a message needs one. It returns the connection when no transaction is open and the session is not pinned. The
// session keeps what PostgreSQL would keep per session: settings, prepared statements, and a BEGIN not sent yet. There
// are thousands of sessions, so buffers and login state exist only while needed.
//
// Session itself owns the socket, the lease and the order of the steps (statement.cpp). Each other subject is a *part*:
// a public member with private state of its own. A part gets the session as an argument, because a pointer in each part
// would cost every idle client memory. A subject without state of its own is a set of functions in a file of its own.
#pragma once

#include "child/admission/client_login.h"
#include "child/pool/pool.h"
#include "child/protocol/endpoint.h"
#include "child/protocol/wire.h"
#include "child/reads/standby_reads.h"
#include "child/reads/standby_sessions.h"
#include "child/routing/router.h"
#include "child/sequences/sequence_values.h"
#include "child/server/server_connection.h"
#include "child/session/client_buffer.h"
#include "child/session/deferred_transaction.h"
#include "child/session/lease.h"
#include "child/session/local_answers.h"
#include "child/session/statement.h"
#include "child/settings/options.h"
#include "child/settings/settings.h"
#include "child/state/prepared_statement.h"
#include "child/statistics/statement_log.h"
#include "child/statistics/statement_meter.h"
#include "common/log.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class ServingWorker;
struct CancelSender;

// The part of a lease that is stored in the server connection, so that an idle session needs no memory for it.
struct LeaseMemory final : ServerConnection::Attachment {
    StatementMeter meter;
    StatementLog log;
    ChangedTables changed_tables;
    std::vector<uint32_t> saved_sequences; // the sequences that `saving_batch` reads
    std::vector<OwnRequest::Statement> saving_batch;
    DeferredTransaction transaction_before; // the first message of the InputCopy; a retry sends its BEGIN again
    uint16_t first_shape = 0;               // CachedStatement::shape() of the statement that began the lease
};
inline LeaseMemory &memory_of(const ServerConnection &once_leased) {
    return static_cast<LeaseMemory &>(*once_leased.attachment);
}

// The parts that go with a session to another worker. A part's can_move() says whether its present state allows that,
// and its carry() writes or reads that state (common/state_archive.h). An upgrade carries more states.
struct Portable {
    ClientLogin login;
    Registration registration;
    ClientBuffer buffer;
    ClientSettings settings;
    ClientStatements statements; // as they will be once the server has run all messages sent so far
    DeferredTransaction transaction;
    NodeChoice node_choice;
    LocalErrors errors;
    PoolerOptions options;

    Portable(ServingWorker &worker, uint32_t index, std::unique_ptr<Login> new_login);
    bool can_move(bool in_session_mode) const;
    void carry(StateArchive &archive, Session &session);
};

class Session final : public Portable, public Borrower {
  public:
    Session(ServingWorker &owner, UniqueFd fd, uint32_t index, std::unique_ptr<Login> new_login);
    ~Session();

    // -- The parts that stay in this worker.
    ServingWorker &worker;
    Lease this_lease;                                 // has its default values between leases
    std::unique_ptr<Interception> interception;       // null unless a statement about other clients is waiting
    [[no_unique_address]] SessionSequences sequences; // the first private members use its padding

    Database &database() const { return pool_->database_state(); }
    // The transaction status as the client sees it.
    char transaction_status() const {
        return server_ != nullptr ? server_->transaction_status() : transaction.status();
    }
    void note_activity();
    // The statement that the client has sent last, even if it still waits. Null if there is none, or its text is
    // unknown.
    const StatementRef &last_statement() const { return last_statement_; }
    void note_statement(const StatementRef &statement) {
        if (last_statement_ != statement) {
            last_statement_ = statement;
        }
    }
    uint32_t number() const { return number_; }            // see SharedState::next_connection_number()
    int64_t connected_us() const { return connected_us_; } // wall clock
    // The names that the client gave. They are empty until its startup packet has arrived.
    std::string_view database_name() const { return pool_ != nullptr ? pool_->name() : login.database_name(); }
    std::string_view user_name() const {
        return login.client_user() != nullptr ? *login.client_user()
               : pool_ != nullptr             ? pool_->user()
                                              : login.user_name();
    }
    // A hash of these two names for TopStatements; 0 until the first statement is counted.
    uint32_t names_key() const { return names_key_; }
    void set_names_key(uint32_t key) { names_key_ = key; }
    std::optional<PeerSocket> client_socket() const; // the client's addresses; nullopt if it has disconnected
    std::string client_address() const;

    // -- The client's socket and input.
    void start();
    void reply(std::string_view bytes);
    void resume_input();
    void handle_input();
    void process_buffered();
    void update_interest();
    void read_unread();
    bool has_disconnected();
    // For a session that waits: false only if its client has sent nothing yet.
    bool may_have_input() const { return !buffer.empty() || !reads_client(); }

    // -- Waits (waits.h).
    void await(Wait kind) { buffer.await(kind); }
    bool end_wait(Wait kind) { return buffer.end_wait(kind); } // returns false if the session did not wait for that
    void resume(Wait kind) {
        if (end_wait(kind)) {
            resume_input();
        }
    }
    void drop_waits(Waits kinds);
    void stop_waiting() { drop_waits(bit_of(Wait::lease)); }
    bool waiting() const { return buffer.is_waiting_for(Wait::lease); }
    template <auto Column, auto Value> bool waits_with() const {
        return (buffer.waits() & kWaitsWith<Column, Value>) != 0;
    }
    // Returns since when the client awaits an answer without progress, given whether it does at this tick.
    int64_t note_stall(bool is_stalled, int64_t now_ms) {
        const auto now = static_cast<uint32_t>(now_ms);
        stalled_ms_ = !is_stalled ? 0 : stalled_ms_ != 0 ? stalled_ms_ : now;
        return is_stalled ? now_ms - (now - stalled_ms_) : 0;
    }
    bool reads_client() const { return (io_.interest() & EV_READ) != 0; }

    // -- Ending the session.
    // Sends an ErrorResponse with severity FATAL, then closes. With pgbouncer_messages, the reason is logged, and
    // `pgbouncer_reason` replaces the error if it is given.
    void end(const ClientError &error, std::string_view pgbouncer_reason = {});
    void end_with(std::string_view messages);
    void close();
    // Ends this session because pg_terminate_backend() or a forced DROP DATABASE asks for it.
    void terminate(std::string_view pgbouncer_reason = {});
    // Like end(), and the running statement is cancelled even if it would commit.
    void abort(const ClientError &error, std::string_view pgbouncer_reason = {});
    // Forwards a cancel request to the server, or handles it here if the session is only waiting. Returns true if the
    // request was forwarded; `sender` is then notified when the request has arrived.
    bool cancel(const CancelSender &sender);
    // Called when the cancel request that this session sent has taken effect, or will have none.
    void on_cancel_done();

    // -- The lease.
    bool lease(std::string_view data);
    bool request_server(std::string_view data = {});
    void repeat_server_request(bool keeps_time);
    void continue_lease(ServerConnection &server); // of a pinned session, after an upgrade
    // Sets those pins that are not among unpinned().
    void set_pins(uint16_t pins);
    // The reasons for which the session does not keep its server connection; see Pool::unpinned().
    uint16_t unpinned() const;
    // Whether the session's channels are on the listeners' shared connection, or are moving (listeners.h).
    bool shares_channels() const { return shares_channels_; }
    void set_shares_channels(bool shares) { shares_channels_ = shares; }
    // Pins a listener that has left the shared connection. Unlike set_pins(), it blames no statement for the pin.
    void restore_listen_pin();
    enum class LeaseEnd : uint8_t {
        finished,  // the connection returns to the pool
        abandoned, // it is cleaned or closed, whatever it is doing
        shared,    // it becomes the listeners' shared connection
        lost,      // it is closed; `this_lease` stays until on_server_closed() has decided what the client gets
    };
    void end_lease(LeaseEnd how); // the only exit of a lease; handles no input
    void finish_lease();          // ends a finished lease, and goes on with the client's input
    // The node that runs the session's writes: the primary, or kPlainNode.
    int primary() const;
    // Whether a standby may get the session's reads. If not, there is no routing decision to make.
    bool has_standbys() const;

    bool on_ready(char status);
    bool relay(char status);

    // -- Borrower.
    bool is_kept_waiting() const override { return waits_with<&WaitRules::limit, WaitRules::Limit::pool>(); }
    int wanted_node() const override;
    size_t buffered_bytes() const override { return buffer.size(); }
    std::span<const std::string> harmless_leftovers() const override;
    bool will_read_sequences() const override { return sequences.will_be_read(*this); }
    const ParameterSetRef &required_startup() const override;
    void on_lease(ServerConnection &server) override;
    void on_lease_failed(std::string_view report_body) override;
    void retry_wait() override;
    void give_up_waiting(ClientError error) override;
    void change_pool(Pool &successor) override;
    void on_hold_ended() override;
    void on_server_outdated() override;
    bool may_join_listeners() const override;
    bool end_sequence_pin(bool is_urgent) override;
    void give_way() override;
    void describe(ConnectionInfo &info) const override;
    Leftovers leftovers(const ServerConnection &server) const override;
    bool changes_data() const override { return this_lease.changes.any(); }
    bool buffers_notifications() const override;
    bool needs_former_settings(const PreparedStatement &statement) const override;
    bool may_send_sync() override;
    void on_server_blocked(bool is_blocked) override { is_blocked ? await(Wait::server) : resume(Wait::server); }
    void on_server_needs_input() override;
    void on_bound() override { memory_of(*server_).meter.on_bound(*this); }
    void on_command_complete(std::string_view body) override;
    // The queries of a schema change's attempt would destroy an unnamed portal.
    void on_portal_suspended() override { this_lease.waits_in_queue = true; }
    void on_large_row() override;
    void on_notification(std::optional<uint32_t> sender, std::string_view rest) override;
    void on_failure(const ServerReport &report, bool is_forced) override;
    std::string_view on_error(const ServerReport &report, std::string_view shown_sqlstate) override;
    bool on_parameter_status(std::string_view name, std::string_view value) override {
        return note_parameter_status(*this, name, value);
    }
    bool on_batch_end(Reply request, bool was_rolled_back) override;
    void after_ready() override;
    void resume_after_query() override;
    void on_replies_drained() override;
    void on_server_closed(ServerConnection &server, std::string_view why) override;

  private:
    // These two set the session up, so they need its socket and its phase.
    friend class ClientLogin;
    friend class SessionTransfer;

    // The socket (session.cpp)
    void on_login_io(short) { login.on_io(*this); }
    void on_io(short what);
    void on_blocked() override;
    void wait_for(short what) {
        if (io_.interest() != what || tls_ != nullptr) {
            change_interest(what);
        }
    }
    void change_interest(short what);
    void read_some();
    void on_received(const char *bytes, ssize_t result) override;
    void read_more_soon();
    void on_nothing_read(ssize_t n);
    void on_client_gone();
    void release();

    // The steps of a statement (statement.cpp). The inline ones run for every Query, and only that file calls them.
    void receive(std::string_view fresh);
    size_t process(std::string_view data);
    size_t next_message(MessageHeader header, std::string_view data);
    bool must_wait(char type);
    bool may_start();
    bool on_query(std::string_view message);
    inline Step run_on_server(const StatementRef &statement, std::string_view text, std::string_view message);
    inline StatementRef classify(std::string_view text);
    inline Step answer_here(const StatementRef &statement, std::string_view text);
    inline bool choose_node(const StatementRef &statement, std::string_view text, size_t bytes);
    inline void begin_lease(ServerConnection &server);
    void attach(ServerConnection &server);
    inline void count_wait();
    inline bool prepare_server(const StatementRef &statement, uint32_t effects, std::string_view text);
    inline void send(const StatementRef &statement, uint32_t effects, std::string_view text, std::string_view message);
    [[gnu::noinline]] void on_command_tag(std::string_view tag);
    inline bool settle();

    bool repeats_request_ = false; // the session repeats its request for a connection, and keeps its waiting time
    bool shares_channels_ = false;
    bool terminated_ = false; // set by abort(): the running statement is cancelled, even a write
    uint32_t number_;
    StatementRef last_statement_;
    int64_t connected_us_;
    uint32_t names_key_ = 0;
    uint32_t stalled_ms_ = 0; // the low bits of the time; see note_stall()
};

inline Session *session_of(const ServerConnection &server) { return static_cast<Session *>(server.session()); }

// Sends the deferred BEGIN, if there is one. A read on a standby needs it only for local settings.
inline void open_deferred_transaction(Session &session) {
    if (session.transaction.deferred() &&
        (!session.node_choice.is_read() ||
         (session.transaction.local_settings() != nullptr && !session.this_lease.reads_in_block))) {
        session.transaction.send_begin(session);
    }
}

// Whether DDL that brings session state may have been committed since the transaction's first statement was judged.
inline bool may_have_run_new_code(const Session &session) {
    return session.this_lease.seen_definitions !=
           session.database().version.definitions.load(std::memory_order_acquire);
}

// Like the functions of ../server/connection_log.h, with "C-".
void log_client(LogLevel level, const Session &session, std::string_view text);
void log_closing(const Session &session, std::string_view reason);

bool must_finish_first(const Session &session);
void end_with_report(Session &session, std::string_view report_body);

// Aborts if a session waits for something that will not come. Takes time for each session.
void assert_waits(ServingWorker &worker);

// -- Time limits (time_limits.cpp).
void check_limits(Session &session, int64_t now_ms);
PoolSettings limits_of(const Session &session); // for the user that the client has logged in as
bool is_active_since(const Session &session, int64_t ms);
bool at_boundary(const Session &session);
// Takes the connection from an idle pinned session, because the connection is to be replaced. The session ends. Under
// the name pgbouncer, only a listener ends.
void take_pinned_connection(Session &session);
bool waits_for_unavailable_node(const Session &session);

// Names a pool for another process.
struct CarriedPool {
    std::string database;
    std::string user;
    SessionTarget sessions = SessionTarget::primary;

    CarriedPool(StateArchive &archive, StateArchive::Field number, const Pool *own); // `own` is null when reading
    Pool &find_or_make(Pools &pools) const { return pools.find_or_make(database, user, sessions); }
};
// Tells the other process what this one has learned about the pool's database.
void carry_pool_facts(StateArchive &archive, Pool &pool);

// Moves a session to another worker, or to the next program (session_transfer.cpp). ../worker/handover.h decides which
// sessions move, and ../worker/saved_sessions.h adds what only an upgrade carries.
class SessionTransfer {
  public:
    static bool may_leave(Session &session);
    // Serializes the session for restore() in the other worker. Returns an empty string if that exceeds `max_bytes`
    // bytes.
    static std::string serialize(Session &session, size_t max_bytes);
    // Gives up the client's socket. Call Registration::hide() first.
    static UniqueFd leave(Session &session);
    // Like leave(), before the TLS handshake. The worker that ends up with the client calls ClientLogin::begin_tls().
    static UniqueFd leave_unencrypted(Session &session);
    // Restores a moved session in a new Session, instead of Session::start(). Returns false if `state` is invalid.
    [[nodiscard]] static bool restore(Session &session, std::string_view state);
    // Releases a moved client's slots in the connection limits when the receiving worker has no slot for it.
    static void discard(ServingWorker &worker, std::string_view state);

    // The two steps of restore(). The first reads and sends nothing.
    static void carry(StateArchive &archive, Session &session);
    static void resume(Session &session);

  private:
    static void carry_address(StateArchive &archive, Session &session);
    static void join_pool(Session &session, const CarriedPool &pool);
};

} // namespace pgbalancer
