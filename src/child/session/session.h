// session.h: one client connection and the virtual server session behind it.
//
// A session belongs to one worker at a time, and speaks the protocol with the client. It leases a server connection
// when a message needs one. It returns the connection when no transaction is open and the session is not pinned. The
// session keeps what PostgreSQL would keep per session: settings, prepared statements, and a BEGIN not sent yet. There
// are thousands of sessions, so buffers and login state exist only while needed.
//
// The private functions follow the path of a statement, with one file per subject: input from the client, answers
// without a server, finding a server connection, and the work after the server's answer. These functions decide the
// order of the steps. The data members at the end make the decisions that need no socket, and have their own tests.
#pragma once

#include "child/login/login.h"
#include "child/protocol/endpoint.h"
#include "child/protocol/expectation.h"
#include "child/protocol/pooler_settings.h"
#include "child/protocol/proxy_header.h"
#include "child/protocol/refused_batch.h"
#include "child/protocol/startup.h"
#include "child/protocol/tls_stream.h"
#include "child/protocol/wire.h"
#include "child/routing/destination.h"
#include "child/routing/router.h"
#include "child/server/drawn_here.h"
#include "child/server/preparing.h"
#include "child/session/client_buffer.h"
#include "child/session/client_login.h"
#include "child/session/deferred_transaction.h"
#include "child/session/lease.h"
#include "child/session/local_answers.h"
#include "child/session/options.h"
#include "child/session/server_loss.h"
#include "child/session/settings.h"
#include "child/state/parameter_set.h"
#include "child/state/prepared_statement.h"
#include "child/state/probe.h"
#include "child/state/sequences.h"
#include "common/result.h"
#include "shm/layout.h"
#include "sql/statement_cache.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Pool;
class ServerConnection;
class ServingWorker;
class ParsedAhead;
struct SettingCommand;
struct Asker;
struct BackendSignal;
struct CancelSender;
struct DatabaseCommand;
struct LoneStatement;

using Wait = Intake::Wait;

class Session final : public Endpoint {
  public:
    enum class Phase : uint8_t {
        proxied,        // waiting for the proxy's header with the client's address
        startup,        // waiting for the first packet
        handshake,      // in the TLS handshake
        authenticating, // waiting for an answer to an authentication request
        refused,        // the password was wrong; the error is delayed (login_failure_delay)
        login,          // authenticated; waiting for a server, which supplies the parameters to report
        ready,
        closing, // sends the pending output, then closes
        closed,
    };
    Session(ServingWorker &worker, UniqueFd fd, uint32_t index, std::unique_ptr<Login> login);
    ~Session();

    ServingWorker &worker() { return worker_; }
    Phase phase() const { return phase_; }
    ServerConnection *server() const { return server_; }
    uint32_t index() const { return index_; }
    uint64_t identity() const { return identity_; }
    uint16_t pins() const { return pins_; }
    Pool *pool() const { return pool_; }
    int64_t activity_ms() const { return activity_ms_; }
    int64_t waiting_since_ms() const { return waiting_since_ms_; }
    bool logged_in() const { return phase_ == Phase::ready; }
    SequenceUser sequence_user() const { return {.identity = identity_, .index = index_, .draws = draws_}; }
    // Whether the session can make no progress until the client sends more.
    bool awaits_client() const;
    // Whether the session had traffic since time `ms`, waits for a server connection, or has one.
    bool is_active_since(int64_t ms) const { return activity_ms_ >= ms || waiting() || server_ != nullptr; }
    bool is_stranger() const { return phase_ <= Phase::refused; }
    bool is_authenticating() const { return phase_ == Phase::authenticating || phase_ == Phase::refused; }
    int64_t came_ms() const { return login_->came_ms(); } // when the client connected; valid only during login
    bool is_replication() const { return (pins_ & kPinnedByReplication) != 0; }
    const LexRules &lex_rules() const { return settings_.lex_rules(); }

    // Starts listening to the client.
    void start();
    void start_accepted();
    // Replaces start() for a client that comes through a proxy, which sends a header first (session_proxied.cpp).
    void start_proxied();
    // Ends the session: an ErrorResponse with severity FATAL, then close.
    void end(std::string_view sqlstate, std::string_view message);
    void end(const ClientError &error);
    void end_with(std::string_view messages);
    void close();
    // Forwards a cancel request to the server, or handles it here if the session is only waiting. Returns true if the
    // request was forwarded; `sender` is then notified when the request has arrived.
    bool cancel(const CancelSender &sender);
    // Ends this session because pg_terminate_backend() or a forced DROP DATABASE asks for it.
    void terminate();
    // Called when the cancel request that this session sent has taken effect, or will have none.
    void on_cancel_done();
    // Enforces the time limits. Called at every tick of the worker.
    void check_limits(int64_t now_ms);
    // For shutdown: whether the session can end now without interrupting a transaction.
    bool at_boundary() const;
    // For shutdown: whether the session waits for a pause to end, or for a node that no running operation brings back.
    bool waits_in_vain() const;

    // -- Called by TlsTurns when it is this session's turn (session_tls.cpp).
    void shake_hands();
    void read_unread();

    // -- Moving to another worker (session_handover.cpp).
    bool may_leave();
    // Serializes the session for arrive() in the other worker. Returns an empty string if that exceeds `most` bytes.
    std::string state_to_take(size_t most);
    UniqueFd leave(); // gives up the client's socket; call registration().hide() first
    // Moving before the TLS handshake. The worker that ends up with the client calls begin_tls().
    bool has_asked_for_tls() const { return login_->has_asked_for_encryption(); }
    UniqueFd leave_unencrypted();
    void begin_tls();
    // Restores a moved session in a new Session, instead of start(). Returns false if `state` is invalid.
    [[nodiscard]] bool arrive(std::string_view state);
    // Releases a moved client's places in the connection limits when the receiving worker has no slot for it.
    static void lose(ServingWorker &worker, std::string_view state);

    // Called with the result of auth_query, which fetches the user's password from a server.
    void on_fetched(const FetchedSecret &answer);
    // Called when a lookup that a pool_hba rule needs has finished; see Login::go_on().
    void on_looked_up(const std::string *host_name);
    // Called with the result of an external password check (LDAP or PAM).
    void on_checked(const LoginAnswer &answer);

    // -- Called by the pools.
    bool waiting() const { return intake_.waits_for(Wait::lease); }
    int wanted_node() const;
    size_t buffered_bytes() const { return intake_.size(); }
    void on_lease(ServerConnection &server);
    void look_again();
    void give_up_waiting(ClientError error);
    void on_released() { resume(Wait::hold); }
    void on_lease_failed(std::string_view report_body);
    bool asks_numbers() const { return asks_numbers_ || asks_sequences(); }
    bool needs_numbers() const;
    void take_numbers(SequenceNumbers numbers);
    void lose_numbers();
    bool keeps_only_sequences(bool urgent) const;
    void part_from_sequences();

    // -- Called by the leased server connection.
    const ParameterSetRef &needed_birth() const;
    std::string client_address() const;
    bool leaves_unknown_state() const;
    bool mid_message() const { return intake_.forwards(); }
    bool is_worth_finishing(const ServerConnection &server) const;
    bool outlives_server() const;
    bool on_ready(char status);
    void on_command_complete(std::string_view tag);
    void on_error(const ServerReport &report);
    std::string_view hint_on(const ServerReport &report) const;
    bool may_send_sync();
    void on_skipping();
    void on_copy_in();
    bool on_parameter_status(std::string_view name, std::string_view value);
    void on_exchange_done(Purpose purpose, const Error *error, std::string_view report_body);
    void on_ticket(const std::string *answer, const Error &error);
    void on_check(const std::string *answer, const Error &error);
    void on_rollback() {
        if (own_) {
            end_own_transaction(false);
        }
    }
    void on_read_refused();
    void on_replies_drained();
    void finish_lease();
    void on_server_blocked();
    void on_server_unblocked();
    void on_server_ending();
    void resume(Wait reason);
    void pause_input(Wait reason) {
        intake_.await(reason);
        update_interest();
    }
    void on_server_needs_input() { on_skipping(); }
    void on_server_closed(ServerConnection &server, std::string_view why);

  private:
    // A Query or Parse up to this size is buffered and classified. A larger one is streamed and assumed to do anything.
    static constexpr size_t kMaxUnderstoodBytes = size_t{256} * 1024;

    // The result of one step in handling a message.
    enum class Step : uint8_t {
        next, // the message still needs the next step
        done,
        wait, // the session must wait; the message is handled again later
    };

    // ==== Input from the client. A message handler `bool on_…()` returns false if the message must wait, and then
    // consumes nothing. A handler that returns `size_t` returns the number of bytes consumed.

    // session.cpp: the socket
    void on_io(short what);
    void on_blocked() override;
    void wait_for(short what) {
        if (io_.interest() != what || tls_ != nullptr) {
            change_interest(what);
        }
    }
    void change_interest(short what);
    void update_interest();
    void read_some();
    void on_received(const char *bytes, ssize_t result) override;
    void take_in(std::string_view fresh);
    void read_more_soon();
    void on_nothing_read(ssize_t n);
    bool is_open() const { return phase_ != Phase::closed && phase_ != Phase::closing; }
    void take(std::string_view fresh);
    void process_buffered();
    size_t process(std::string_view data);
    void go_on();
    bool must_finish_first() const;
    void gone();
    bool has_vanished();
    void reply(std::string_view bytes);
    void protocol_violation(std::string_view message);

    // session_proxied.cpp
    std::optional<PeerSocket> client() const; // the client's addresses; nullopt if it has disconnected
    void on_proxy_header(short what);
    void take_proxy_header(const ProxyHeader &header);

    void go_on_here(); // resumes a session that has come from another worker (session_handover.cpp)

    // session_tls.cpp
    void await_first_byte();
    void on_first_byte(short what);
    void want_tls();
    void on_handshake(short what);
    void on_tls();
    void end_encryption(const std::string &why);
    // Valid only in Phase::handshake.
    TlsStream &handshake() { return static_cast<TlsStream &>(*tls_); }
    void fail_handshake(const std::string &why);

    // session_login.cpp
    size_t process_login(std::string_view data);
    Login::Rules login_rules();
    void go_on_with_login(Login::Outcome outcome, std::string_view answer);
    void refuse_login(const Login::Refusal &why);
    bool postpone_refusal();
    void tell_refusal();
    void begin_authentication();
    void fetch_secret();
    void ask_host_name();
    void await_members();
    void check_password();
    void note_password();
    void go_on_after_lookup(Login::Outcome outcome, std::string_view answer);
    void authenticated();
    void start_replication(const std::string &server_user);
    void login_with_server();
    ParameterSetRef startup_settings();
    ParameterSetRef told_to_others() const;
    void tell_others();
    void complete_login();
    void publish_client(int64_t active_us);
    bool take_place();
    bool take_own_places();

    // session_messages.cpp: dispatching messages, and the messages outside the extended protocol. The inline functions
    // run for every statement, and only that file calls them.
    size_t handle(MessageHeader header, std::string_view data);
    inline bool handle_whole(std::string_view message, std::string_view data);
    std::optional<size_t> handle_behind_error(MessageHeader header, std::string_view data);
    std::optional<size_t> refuse_in_failed_transaction(MessageHeader header, std::string_view data);
    void refuse_header(MessageHeader header, FrontendCheck check);
    void refuse(std::string_view sqlstate, std::string_view message);
    void refuse_message(std::string_view text) { refuse("08P01", text); }
    bool must_wait(char type);
    bool must_give_way(char type) const;
    bool must_be_held(char type);
    void on_terminate();
    bool on_query(std::string_view message);
    inline Step answer_query(const StatementRef &statement, std::string_view text);
    inline Step reach_server_for_query(const StatementRef &statement, uint32_t effects, std::string_view text,
                                       std::string_view message);
    inline void send_query(const StatementRef &statement, uint32_t effects, std::string_view text,
                           std::string_view message);
    bool begins_transaction(uint32_t effects) const;
    void barrier();
    bool on_sync(std::string_view message);
    bool on_flush(std::string_view message);
    size_t on_copy_data(MessageHeader header, std::string_view data);
    bool on_copy_end(std::string_view message);
    size_t on_function_call(MessageHeader header, std::string_view data);
    size_t on_large(MessageHeader header, std::string_view data);
    size_t start_streaming(MessageHeader header, std::string_view data, bool forward,
                           Intake::Then then = Intake::Then::nothing);
    void on_streamed();

    // session_extended.cpp: Parse, Bind, Describe, Execute and Close; batches that the client leaves incomplete
    struct Foreseen;
    struct BindMessage;
    Foreseen foresee(const PreparedStatement &statement, std::string_view data, size_t end);
    bool on_parse(std::string_view message, std::string_view data);
    bool on_local_parse(std::string_view name, const PreparedStatementRef &statement, std::string_view next);
    [[gnu::cold]] Step on_rare_parse(const PreparedStatementRef &statement, uint32_t effects, std::string_view data);
    size_t on_bind(MessageHeader header, std::string_view data);
    size_t bind_unknown(const BindMessage &bind);
    inline size_t bind_known(const BindMessage &bind, const ClientStatement &named, const Foreseen &next);
    std::optional<ClientStatement> with_numbers(const ClientStatement &asking);
    inline size_t send_bind(const BindMessage &bind);
    inline size_t send_bind_renamed(const BindMessage &bind, std::string_view server_name);
    bool on_describe(std::string_view message, std::string_view data);
    bool describe_statement(std::string_view name, std::string_view message);
    bool on_execute(std::string_view message);
    bool on_close(std::string_view message);
    void await_comparison();
    bool awaits_rest_of_batch() const;
    void go_on_with_part();
    bool in_open_batch() const;
    void flush_open_batch();

    // session_statements.cpp: the client's prepared statements
    PreparedStatementRef intern(std::string_view text, std::string_view types);
    ClientStatement *statement_named(std::string_view name, bool &wait);
    Preparing preparing() { return {*server_, statements_, lease_.statements}; }
    bool deallocation_under_way();
    bool awaits_answers();

    // ==== Commands that pgbalancer answers without a server.

    // session_commands.cpp: a command, as a Query or alone in its batch
    bool may_answer_here() const;
    bool on_local_command(std::string_view text);
    const NamedStatement *deallocated_here(const Classification &what);
    bool on_local_deallocate(const StatementRef &statement);
    class CommandBatch;
    bool may_be_command_batch(std::string_view parse) const;
    std::optional<size_t> on_command_batch(std::string_view data);

    // session_begin.cpp: a transaction whose BEGIN is deferred, and a transaction that could not begin
    char transaction_status() const;
    bool on_virtual_query(const StatementRef &statement, std::string_view text);
    bool virtual_command(const StatementRef &statement, std::string_view text, std::string &out);
    void open_deferred_transaction() {
        if (virtual_.deferred() && !destination_.is_read()) {
            send_deferred_begin();
        }
    }
    void send_deferred_begin();
    void fail_on_server();
    bool look_at_refused(MessageHeader header, std::string_view data);
    bool refuse_transaction(bool more, const ClientError &error);
    void fail_locally(const ClientError &error);

    // session_settings.cpp: the pgbalancer.* settings, and the ticket of the last commit
    enum class OwnOutcome : uint8_t { done, failed, waits };
    OwnSettings &own();
    const ClientWishes &wishes() const;
    News *news() const { return own_ && own_->news ? &*own_->news : nullptr; } // null if the client wants no reports
    void take_wishes(const ClientWishes &wishes);
    bool knows_ticket() const;
    const LogTicket &present_ticket();
    void ask_for_ticket();
    void note_ticket(const LogTicket &ticket);
    OwnOutcome run_own_command(std::string_view text, bool simple, std::string &out, Error &error);
    OwnOutcome change_own_setting(const SettingCommand &command, bool simple, std::string &out, Error &error);
    void end_own_transaction(bool committed);
    void reset_own_settings();
    static bool concerns_own(const CachedStatement &statement, std::string_view text);
    bool is_own_command(std::string_view text);
    bool server_answers_own() const;
    PreparedStatementRef own_command(char kind, std::string_view name);
    Step on_own_query(std::string_view text);
    Step on_own_parse(std::string_view name, const PreparedStatementRef &statement);
    Step on_own_bind(std::string_view portal, std::string_view name);
    Step on_own_describe(char kind, std::string_view name);
    Step on_own_execute(std::string_view portal);

    // ==== Statements about other clients, which the server does not know.

    // session_intercept.cpp: finding such a statement in a Query or batch, waiting, and answering it
    static constexpr uint32_t kAboutClients = kSignalsBackend | kNeedsIdleDatabase;
    [[gnu::cold]] Step intercept_query(std::string_view text);
    // `data` begins with the statement's Parse or Bind. On Step::done, the first `taken` bytes have been answered.
    [[gnu::cold]] Step intercept_batch(const PreparedStatementRef &statement, std::string_view data, size_t &taken);
    Step intercept(const LoneStatement &lone);
    Interception &interception_of(const LoneStatement &lone);
    std::optional<Step> hinders_answer(const LoneStatement &lone, std::string_view column);
    Step check_at_server(const std::string &sql);
    Step pause(std::chrono::milliseconds time);
    void end_pause();
    Step answer_lone(const LoneStatement &lone, std::string_view column, const Error *error,
                     std::string_view detail = {});

    // session_signals.cpp: pg_cancel_backend() and pg_terminate_backend() with a process id that pgbalancer made up
    Step intercept_signal(const LoneStatement &lone, const BackendSignal &signal);
    Step check_signal(const BackendSignal &signal, std::string_view role);
    void stop_waiting_to_check();
    void send_signal();
    void on_signal_done();

    // session_database_use.cpp: DROP DATABASE and its relatives while clients are connected to the database
    Step intercept_database_command(const LoneStatement &lone, const DatabaseCommand &command);

    // ==== Before a statement is sent: getting a server connection that may run it.

    // session_routing.cpp: choosing the node
    // The ensure_server…() functions return true if the session has a server connection for the next message. They
    // return false if the session must wait for a connection, for more of the batch, or for an internal query.
    bool ensure_server();
    bool ensure_server_for_query(const StatementRef &statement, std::string_view text, std::string_view message);
    bool ensure_server_for_batch(std::string_view data);
    bool route_batch(std::string_view data);
    bool lease_chosen(std::string_view data);
    void choose_node(const RoutingNeed &need, size_t bytes);
    void choose_single();
    bool look_ahead(std::string_view data, RoutingNeed &need, size_t &bytes);
    bool merge_need_of(std::string_view name, const ParsedAhead &parsed, RoutingNeed &need);
    RoutingNeed need_of(const PreparedStatementRef &statement);
    RouteSession &remember_state();
    Asker asker(); // the session's state for SHOW POOL_… and EXPLAIN ROUTE
    Tie tie() const;
    void note_tied();
    NodeCountersShm &count_route();
    void count_statement_sent(const StatementRef &statement, std::string_view text);
    void count_unread_sent() { bump(count_route().others); } // counts a statement that was not classified
    void tell_route(std::string_view text);
    std::string route_reason() const;
    void end_transaction(bool committed);
    ServerConnection *detach();

    // session_changes.cpp: which tables and catalogs a statement changes
    void note_changes(const StatementRef &statement, uint32_t effects, std::string_view text);
    void note_changes_by_words(StatementKind kind, std::string_view text);
    void note_ddl(const Classification &what, bool calls_ddl);
    void note_catalog_change();
    void note_changed_tables(const Classification &what, const StatementTables &tables);
    void note_unknown_change();
    bool has_temporary_objects() const;
    bool has_temporary_code() const;
    bool is_temporary(const std::string &relation);
    void begin_changes();
    void raise_marks(ServerConnection &server, int64_t time_us);
    void mark_running_commit();
    void note_completion(char status, bool quiet);
    void end_changes(ServerConnection &server);
    void publish_ddl();

    // session_lease.cpp: leasing a connection from the pool, and applying the session's settings to it
    bool lease();
    void attach(ServerConnection &server);
    [[gnu::cold]] void take_login_state();
    [[gnu::cold]] bool inherits_statements();
    bool send_settings_ahead();
    void bring_in_line(bool deallocate = false);

    // session_resets.cpp: some resets need a connection opened with the session's startup settings (its "birth")
    enum class Birth : uint8_t {
        right, // the server connection, or the one that will be leased, may run the statement
        wait,  // wait for the running statement to end, or for more of the batch
        wrong, // the connection was opened with other settings, and cannot be exchanged now
    };
    enum class Rest : uint8_t { its_own, others, unknown };
    void need_birth();
    bool resets_by_itself() const;
    void restore_startup(const std::vector<std::string> &names, char status);
    bool resets_startup(const Classification &what, std::string_view text) const;
    Birth birth_for(const StatementRef &statement, uint32_t effects, std::string_view text);
    Birth birth_in_batch(const StatementRef &statement, uint32_t effects, std::string_view text, std::string_view data,
                         size_t end);
    static Rest rest_of_batch(std::string_view data, size_t pos);
    void refuse_reset();
    bool may_be_hidden_reset(std::string_view name, std::string_view value) const;

    // session_sequences.cpp: giving the session its own currval() and lastval(), and never another session's
    enum class Sequences : uint8_t {
        own,     // the server connection has this session's sequence values, or none
        wait,    // the session must wait while sequence values are discarded, fetched or restored
        foreign, // the connection has another session's values, which cannot be discarded now
        ahead,   // like `own`, but later statements of the batch may need more values: see has_numbers_for_batch()
    };
    // Call before sending a statement with these effects. `statement` is null if the text is not known.
    Sequences own_sequences(uint32_t effects, const StatementRef &statement = {}, std::string_view text = {}) {
        return (effects & (kReadsSequenceState | kMayMoveSequences)) == 0 ? Sequences::own
                                                                          : claim_sequences(effects, statement, text);
    }
    static constexpr uint32_t kCurrval = 1575; // function OIDs from pg_proc.dat
    static constexpr uint32_t kLastval = 2559;
    Sequences claim_sequences(uint32_t effects, const StatementRef &statement, std::string_view text);
    Sequences catch_up_on_numbers(bool asks, const StatementRef &statement, std::string_view text);
    Sequences restore_numbers(Asked asked, std::string unsearched);
    bool has_numbers_for_batch(Sequences sequences, std::string_view rest);
    Asked asked_out_of_sight(const StatementRef &statement, std::string_view text, std::string &unsearched) const;
    SequenceNumbers still_told() const;
    std::string unsearched_sources(const StatementRef &statement, std::string_view text);
    void await_numbers();
    void note_question(uint32_t effects) { asks_numbers_ = (effects & kReadsSequenceState) != 0; }
    // Adds kPinSequence for an opaque statement, because hidden code may read or advance a sequence.
    static uint32_t hidden_moves(const StatementRef &statement, uint32_t effects) {
        return (statement->what().effects & kOpaque) != 0 ? effects | kPinSequence : effects;
    }
    bool asks_sequences() const;
    bool asks_out_of_sight() const;
    void note_sequence_moves(const StatementRef &statement, uint32_t effects, std::string_view text);
    void note_draw(const Classification &what, uint32_t effects, std::string_view text);
    uint32_t forget_transient_draws(uint32_t effects);
    void note_hidden_draw();
    bool hides_draws(const Classification &what) const;
    uint32_t moves_in(const StatementRef &statement) const;
    void drop_drawn(SequenceNumbers &known, const StatementRef &statement, std::string_view text) const;
    bool may_be_answered(uint32_t effects) const { return (effects & kReadsSequenceState) != 0 && drawn_ != nullptr; }
    [[gnu::cold]] std::string answered(const StatementRef &statement, std::string_view text) const;
    std::string answered_call(std::string_view body) const;
    uint32_t release_doubted(uint32_t effects);

    // session_effects.cpp: the state that a statement may leave on the server connection
    const CatalogFacts &catalog();
    uint32_t effects_of(const StatementRef &statement);
    void note_effects(const StatementRef &statement, uint32_t effects, std::string_view text);
    inline void note_two_phases(StatementKind kind);
    void note_whom_it_concerns(const Classification &what, uint32_t effects);
    void note_session_state(const Classification &what, uint32_t effects, std::string_view text);
    void name_prepared(const Classification &what);
    void note_custom_settings(const Classification &what, std::string_view text);
    void note_setting(const Classification &what, uint32_t effects, std::string_view text);
    void note_unread_calls(const Classification &what);
    void note_code(const Classification &what, uint32_t effects, std::string_view text);
    void announce_new_code();
    bool may_have_run_new_code();
    void note_unknown_statement(SentKinds kinds);
    void note_meaning(const Classification &what, uint32_t effects, std::string_view text);
    void note_settings_in_large(std::string_view text, bool more);

    // ==== When the server has answered.

    // session_transaction.cpp: finding the state that a transaction left, and reporting changes to the client
    bool conclude(char status);
    bool settle();
    void publish_altered_defaults();
    bool sequences_tie() const;
    void note_left_behind(uint32_t effects);
    void count_probe();
    void begin_probe(ProbedSettings settings);
    void send_probe();
    void apply_probe();
    bool take_function_answer(FunctionAnswer answer);
    uint16_t pins_for_code(const FunctionAnswer &details);
    void release_ready();
    void deliver_cancel();
    void report_changes();
    void set_pins(uint16_t pins);

    // session_reads.cpp: reads on a standby
    void keep_for_rerun(std::string_view name);
    bool end_read();
    void flush_read();
    bool read_can_go_elsewhere(ServerConnection &server) const;
    void run_on_primary(ServerConnection &server);
    void leave_standby();
    void learn_refusal(std::string_view batch);
    void note_read(const ServerConnection &server);

    // session_news.cpp: reporting to the client where its statements ran (ClientWishes::report_route)
    void note_kind(const Classification &what);
    void note_where_it_ran();
    void append_news(std::string &out);
    bool is_unchanged();
    // Ends an answer from pgbalancer itself: appends the reports that the client wants, then ReadyForQuery.
    void end_answer(std::string &out, char status) {
        append_news(out);
        append_ready(out, status);
    }

    // ==== When no answer comes.

    // session_limits.cpp: time limits
    // Whether the session waits for a server connection, or for a hold on its own connection to end.
    bool is_kept_waiting() const { return waiting() || intake_.waits_for(Wait::hold); }
    void limit_waiting(int64_t now_ms);
    bool has_hung_up() const;
    void limit_silence(int64_t now_ms);

    // session_loss.cpp: the server is lost
    struct Owed;
    struct Interrupted;
    void on_server_lost(const ServerConnection &server);
    Interrupted interrupted(const ServerConnection &server, const Owed &owed) const;
    void run_again(const std::string &batch, bool anywhere);
    void try_elsewhere();
    void end_with_server(bool several);
    Lease forget_server();
    void lose_transaction(const Interrupted &was);
    void remember_loss(const Interrupted &was);
    void append_loss(std::string &out, Loss loss);
    void answer_for(const ServerConnection &server, const Lease &lost, const Interrupted &was);

    // ==== Data. Each member covers one subject and makes its own decisions.

    Lease lease_; // has its default values between leases
    ClientSettings settings_;
    ClientStatements statements_;
    std::unique_ptr<const std::string> client_user_;
    uint64_t identity_;
    uint32_t index_;
    uint32_t draws_ = 0;
    uint32_t most_row_bytes_ = UINT32_MAX;
    uint16_t pins_ = 0;
    Pool *pool_ = nullptr;
    std::unique_ptr<DrawnNumbers> drawn_; // null if no use of a sequence is known
    int64_t activity_ms_;
    int64_t waiting_since_ms_ = 0;
    bool owns_sequences_ = false;
    ServingWorker &worker_;
    ServerConnection *server_ = nullptr;
    std::unique_ptr<Login> login_; // null once the client has logged in
    Registration registration_;
    Intake intake_;
    VirtualTransaction virtual_;
    PreparedStatementRef ahead_;                 // the last Parse seen while looking ahead in the batch
    StatementRef waiting_statement_;             // the Query that was classified before the session had to wait
    std::unique_ptr<RefusedBatch> refused_;      // tracks a batch that is discarded because its wait failed
    std::unique_ptr<OwnSettings> own_;           // the pgbalancer.* settings; null if the session has used none
    std::unique_ptr<Interception> interception_; // null unless a statement about other clients is waiting
    Destination destination_;
    Phase phase_ = Phase::startup;
    bool discarding_ = false; // skip messages up to the next Sync, after pgbalancer has sent an error itself
    bool asks_again_ = false; // the session repeats its request for a connection, and keeps its waiting time
    bool asks_numbers_ = false;
    bool terminated_ = false; // set by terminate(): the running statement is cancelled, even a write

  public:
    // ==== The parts of a session, as server connections and pools see them.
    struct SequencePart {
        Session &of;
        bool any_on_servers() const { return of.owns_sequences_; }
        const DrawnNumbers *values() const { return of.drawn_.get(); }
        void forget() { of.drawn_.reset(); }
        std::string_view hint_on(const ServerReport &report) const { return of.hint_on(report); }
        static SequenceUser user(const Session &session) { return session.sequence_user(); }
        static bool will_be_read(const Session &session) { return session.asks_numbers(); }
        static bool need_saving(const Session &session) { return session.needs_numbers(); }
        static void on_saved(Session &session, SequenceNumbers numbers) { session.take_numbers(std::move(numbers)); }
        static void on_lost(Session &session) { session.lose_numbers(); }
        static bool can_unpin(const Session &session, bool urgent) { return session.keeps_only_sequences(urgent); }
        static void unpin(Session &session) { session.part_from_sequences(); }
    } sequences{*this};
    struct OptionsPart {
        Session &of;
        uint32_t max_row_bytes() const { return of.most_row_bytes_; }
        void on_ticket(Session &, const std::string *answer, const Error &error) { of.on_ticket(answer, error); }
        void on_rollback(Session &) { of.on_rollback(); }
    } options{*this};
    struct LoginPart {
        Session &of;
        const std::string *client_user() const { return of.client_user_.get(); }
    } login{*this};
    ClientSettings &settings = settings_;
    ClientStatements &statements = statements_;
    Intake &buffer = intake_;
    Lease &this_lease = lease_;
    Registration &registration = registration_;
};

inline const ParameterSetRef &required_startup_settings(const Session &session) { return session.needed_birth(); }
inline bool note_parameter_status(Session &session, std::string_view name, std::string_view value) {
    return session.on_parameter_status(name, value);
}
inline void on_own_query_done(Session &session, Purpose purpose, const Error *error, std::string_view report_body) {
    session.on_exchange_done(purpose, error, report_body);
}
inline void on_privilege_check(Session &session, const std::string *answer, const Error &error) {
    session.on_check(answer, error);
}
inline void on_read_refused(Session &session) { session.on_read_refused(); }

} // namespace pgbalancer
