// client_login.h: a client's way from its first byte to its first ReadyForQuery, and its entries in the limits.
//
// Login (../login/login.h) decides which clients log in. ClientLogin does the I/O for it, checks the limits, and gets
// the parameters to report from a server. client_tls.cpp has the steps before the startup packet.
#pragma once

#include "child/login/login.h"
#include "child/protocol/proxy_protocol.h"
#include "child/server/borrower.h"
#include "child/state/parameter_set.h"
#include "common/event_loop.h"
#include "common/state_archive.h"
#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class ServingWorker;
class Session;

class ClientLogin {
  public:
    // `login` is null for a session that has logged in at another worker.
    explicit ClientLogin(std::unique_ptr<Login> login) : login_(std::move(login)) {}

    // The name that the client logged in with, or null if it equals the user of the server connections.
    const std::string *client_user() const { return client_user_.get(); }
    void set_client_user(std::string_view name) { client_user_ = std::make_unique<const std::string>(name); }
    void carry(StateArchive &archive);
    // The names in the startup packet. They are empty before it, and after the login.
    std::string_view database_name() const { return login_ ? login_->startup().database : std::string_view(); }
    std::string_view user_name() const { return login_ ? login_->startup().user : std::string_view(); }
    // Whether the client may give every command of the console, and not only SHOW. Decided at the login.
    bool is_admin() const { return is_admin_; }
    bool is_physical_replication() const { return is_physical_replication_; }
    // These three are valid only until the login is complete.
    int64_t connected_ms() const { return login_->connected_ms(); } // when the client connected
    int64_t refusal_due_ms() const { return login_->refusal_due_ms(); }
    bool has_asked_for_tls() const { return login_->has_asked_for_encryption(); }

    // -- Before the startup packet. A client that comes through a proxy begins with start_proxied().
    void start_accepted(Session &session);
    void start_proxied(Session &session);
    void on_io(Session &session);
    void begin_tls(Session &session);
    void do_handshake(Session &session); // called by TlsQueue when it is this session's turn

    // Handles the client's next login message. Returns the number of bytes consumed.
    size_t process(Session &session, std::string_view data);
    // Called with the result of auth_query, which fetches the user's password from a server.
    void on_secret_fetched(Session &session, const FetchedSecret &answer);
    // Called when a lookup that a pool_hba rule needs has finished; see Login::resume().
    void on_lookup_done(Session &session, const std::string *host_name);
    // Called with the result of an external password check (LDAP or PAM).
    void on_password_checked(Session &session, const PasswordCheckResult &answer);
    void send_refusal(Session &session);
    void fetch_server_parameters(Session &session);
    // Completes the login of an administrator that waits for a full pool. Call this periodically during Phase::login.
    void admit_administrator(Session &session);
    void complete(Session &session);

  private:
    void await_io(Session &session, short what);
    void on_proxy_header(Session &session);
    void take_proxy_header(Session &session, const ProxyHeader &header);
    void on_first_byte(Session &session);
    void want_tls(Session &session);
    void on_tls(Session &session);
    void act_on(Session &session, Login::Outcome outcome, std::string_view answer);
    void begin_authentication(Session &session);
    void refuse(Session &session, const Login::Refusal &why);
    bool postpone_refusal(Session &session);
    void await_lookup(Session &session);
    void check_password(Session &session);
    void resume_after_lookup(Session &session, Login::Outcome outcome, std::string_view answer);
    void on_authenticated(Session &session);
    void enter_console(Session &session);
    void greet(Session &session, std::string_view parameters, Phase phase);
    bool count_for_user_and_database(Session &session);
    void note_password(Session &session);
    void start_replication(Session &session);
    ParameterSetRef startup_settings(Session &session);

    std::unique_ptr<Login> login_; // null once the client has logged in
    std::unique_ptr<const std::string> client_user_;
    bool is_admin_ = false;
    bool is_physical_replication_ = false;
};

void publish_client(Session &session, int64_t active_us);
// Counts a client that an upgrade has restored. It stays even if that exceeds a limit.
void count_restored_client(Session &session);

// A client's entries in shared memory: its share of the worker's client count, its cancel key, and its
// slots in max_client_conn and in the limits per user and database.
//
// The session owns the Registration and must report every change to it; nothing is released automatically. A client
// that moves to another worker keeps its slots in the old worker until the new worker has moved them. So no other
// client can take the slots in between.
class Registration {
  public:
    Registration(SharedState &shared, int worker, uint32_t session)
        : shared_(shared), session_(session), worker_(static_cast<int16_t>(worker)) {}
    Registration(const Registration &) = delete;
    Registration &operator=(const Registration &) = delete;

    bool shown() const { return shown_; }
    // Returns the two halves of CancelKey::request(), or 0 if the client has no cancel key yet.
    uint64_t cancel_key() const { return cancel_key_; }
    uint32_t pid() const { return pid_; } // as sent in BackendKeyData
    void set_pid(uint32_t pid) { pid_ = pid; }
    // A client may move during its login, before it has a cancel key. Its startup message does not move.
    uint32_t protocol() const { return protocol_; }
    void set_protocol(uint32_t protocol) { protocol_ = protocol; }

    // Counts the client as one of this worker's, and publishes its cancel key.
    void show();
    // Undoes show(). The client keeps its slots in the limits.
    void hide();
    void set_cancel_key(uint64_t key);

    // Counts the client in the counter `slot` (kAllClients). Returns false if that has reached `limit`.
    [[nodiscard]] bool admit_to_slot(int slot, uint32_t limit);
    // Counts the client against the limit of a user or a database. Returns the result of SharedState::admit_by_name().
    [[nodiscard]] int admit_by_name(LimitKind kind, std::string_view name, uint32_t limit);
    void release_limit_slots();

    // Restoring takes over the key, and the slots of a client that comes from another worker. It does not call show().
    void carry(StateArchive &archive);

  private:
    static constexpr int16_t kNone = -1;
    static_assert(kMaxLimitedNames <= INT16_MAX);

    SharedState &shared_;
    uint64_t cancel_key_ = 0;
    uint32_t pid_ = 0;
    uint32_t protocol_ = 0;
    uint32_t session_;
    std::array<int16_t, 3> slots_{kNone, kNone, kNone};
    int16_t worker_;
    bool shown_ = false;
};

// A queue for TLS work that runs outside of socket events.
//
// - Handshake steps. One step can take as long as a hundred queries, and many clients may need one at once. So only one
//   step runs per turn of the event loop, and all other sockets are served in between.
// - Reading data that OpenSSL has already taken from the socket.
// Each worker has one TlsQueue. A session may close while it is queued.
class TlsQueue {
  public:
    explicit TlsQueue(ServingWorker &worker) : worker_(worker) {}

    void queue_handshake(const Session &session);
    void queue_reading(const Session &session);

  private:
    void wake();
    void on_turn();

    ServingWorker &worker_;
    std::deque<SessionId> handshakes_;
    std::vector<SessionId> readers_;
    TimerEvent turn_; // a zero timeout, so it fires after the next poll of the sockets
};

} // namespace pgbalancer
