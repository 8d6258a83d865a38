// serving_worker.h: the part of a worker that sessions use: its pools and its table of sessions.
//
// ServingWorker also admits new clients, and routes each cancel request to its session.
#pragma once

#include "child/admission/client_login.h"
#include "child/base/worker_state.h"
#include "child/catalog/catalog_waits.h"
#include "child/listen/listeners.h"
#include "child/pool/pool.h"
#include "child/reads/replay_waits.h"
#include "child/schema_change/schema_change.h"
#include "child/sequences/sequence_saver.h"
#include "child/session/session.h"
#include "child/statistics/trend_feed.h"
#include "common/log.h"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// An upper bound for the time that a client needs to move from one worker to another.
inline constexpr std::chrono::milliseconds kHandoverTime{5};

class ServingWorker : public Worker, public Borrowers {
  public:
    Pools &pools() { return pools_; }
    SequenceSaver &sequences() { return sequences_; }
    TlsQueue &tls_queue() { return tls_queue_; }
    SharedListeners &listeners() { return listeners_; }
    SchemaChanges &schema_changes() { return schema_changes_; }
    TrendFeed &trend_feed() { return trend_feed_; }
    ReplayWaits &replay_waits() { return replay_waits_; }
    CatalogWaits &catalog_waits() { return catalog_waits_; }

    // Applies the changes that other processes have published so far. Call this whenever a client's message arrives.
    void catch_up() {
        if (shared().changes() != changes_) {
            apply_changes();
        }
    }

    // -- Admitting new clients.
    void add_client(UniqueFd fd, const PeerAddress &address);
    // Returns the error to send if this address has reached max_login_connections_per_address.
    std::optional<ClientError> too_many_from(const PeerAddress &address);
    // Whether max_login_connections or max_client_conn is reached, counted over all workers.
    bool is_full();
    // Ends one session that is slow to log in, to make room. With `counted`, only a session that counts against
    // max_client_conn qualifies. Returns false if no such session was found.
    bool evict_slow_login(bool counted);

    // Takes a session from another worker. Returns false if `state` is invalid or no session slot is free.
    [[nodiscard]] bool take_over(UniqueFd fd, std::string_view state);
    // Adds a session for SessionTransfer::carry() to fill. Returns null if no session slot is free.
    Session *add_empty_session(UniqueFd fd);
    void session_closed(Session &session);
    Session *session(uint32_t index) { return index < sessions_.size() ? sessions_[index].get() : nullptr; }
    Session *find(const SessionId &id) final {
        Session *found = session(id.index);
        return found != nullptr && found->identity() == id.identity ? found : nullptr;
    }
    // Calls `visit` for each session. `visit` may close sessions, and new sessions may be added meanwhile.
    template <class Visit> void for_each_session(Visit visit) {
        for (uint32_t i = 0; i < sessions_.size(); i++) {
            if (sessions_[i] != nullptr) {
                visit(*sessions_[i]);
            }
        }
    }
    size_t session_slots() const { return sessions_.size(); } // every session's index is below this
    size_t session_count() const { return session_count_; }
    uint64_t next_session_identity() { return ++last_identity_; }
    // Whether the worker is shutting down. Each session then ends when its transaction ends.
    bool draining() const { return draining_; }
    // Whether a smart shutdown wants another session to end. Pass one that is between transactions to dismiss().
    bool wants_dismissal() const { return due_dismissals_ >= 1; }
    void dismiss(Session &session) {
        due_dismissals_--;
        session.end({"57P01", "terminating connection due to administrator command"});
    }
    // Whether a shutdown waits for clients to leave. Only the console takes new ones then.
    bool refuses_logins() const { return refuses_logins_ || draining_; }

    // While clients should move to another worker (handover.h), each session offers itself when its transaction ends.
    using Offer = SessionId;
    bool wants_offers() const { return wants_offers_; }
    void want_offers(bool wanted) { wants_offers_ = wanted; }
    void offer(const Session &session) { offered_.push_back(session.id()); }
    std::vector<Offer> take_offers() { return std::exchange(offered_, {}); }
    // Queues a session that wants TLS. Handover moves it to another worker, or calls ClientLogin::begin_tls() here.
    void offer_for_tls(const Session &session) { tls_offers_.push_back(session.id()); }
    std::vector<Offer> take_tls_offers() { return std::exchange(tls_offers_, {}); }
    bool has_offers() const { return !offered_.empty() || !tls_offers_.empty(); }
    void take_tls_client(UniqueFd fd, const TlsClientBody &about);
    // Takes a new client that another worker has accepted and passed on.
    void take_client(UniqueFd fd);

    // A client has logged in to this pool. If its password is new, the other workers need it for their open sessions.
    virtual void share_secret(Pool &pool) = 0;

    // -- The console. on_console_input() gets the bytes of a session in Phase::console, and returns how many it took.
    virtual size_t on_console_input(Session &session, std::string_view data) = 0;
    virtual bool runs_console_command(const Session &session) const = 0;

    // These do nothing without peers_via_database. For the arguments, see PeerDdlBody.
    void tell_peers_of_ddl(std::string_view database, bool brings_state);
    void ask_peers_to_release(std::string_view database, std::string_view name);

    // -- Cancel requests.
    // Returns a random key that names this instance (peer_id), for instances that share a port.
    CancelRequest make_peer_key();
    // Handles a client's CancelRequest packet, whose key may be that of a peer's session. See route_cancel().
    void take_cancel_request(const Session &sender, CancelRequest request);
    // Sends a cancel request to the session with this key. The sender then gets on_cancel_done(), perhaps at once.
    void route_cancel(const Session &sender, uint64_t key, bool terminates = false);
    void on_cancel_done(const CancelSender &sender) override;
    bool awaits_cancel(const Session &sender) const { return awaited_cancels_.contains(sender.identity()); }
    void forget_cancel(const Session &sender) { awaited_cancels_.erase(sender.identity()); }
    // Ends the sessions of a database in all workers, after this turn of the loop.
    void terminate_clients(std::string_view database);

    void on_write_mandate() override;
    void on_secret_fetched(uint32_t session, uint64_t identity, const FetchedSecret &answer) override;
    void on_lookup_done(uint32_t session, uint64_t identity, const std::string *host_name) override;
    void on_password_checked(uint32_t session, uint64_t identity, const PasswordCheckResult &answer) override;

  protected:
    explicit ServingWorker(WorkerContext context);
    ~ServingWorker();

    void start_serving();
    void refresh_nodes(); // reads the state of all nodes, changed or not
    void start_draining() {
        draining_ = true;
        due_dismissals_ = std::numeric_limits<double>::infinity();
    }
    // Makes this share of the remaining sessions due for dismissal.
    void add_dismissals(double share) {
        due_dismissals_ +=
            share * std::max(0.0, static_cast<double>(session_count()) + dismissal_lead_ - due_dismissals_);
    }
    void refuse_logins() { refuses_logins_ = true; }
    void on_cancel_message(const CancelBody &body);
    void tick_cancels();
    void forget_closed_sessions() { closed_sessions_.clear(); }

  private:
    void end_sessions_of_removed_databases() final;
    void on_connection_closed(ServerConnection &server) final;
    bool save_sequences(ServerConnection &server, const Borrower *next) final { return sequences_.save(server, next); }
    bool fetch_sequences(ServerConnection &server) final { return sequences_.finish_fetch(server); }
    bool is_saving_sequences() const final { return sequences_.is_running(); }
    void on_notification(ServerConnection &server, uint32_t sender, std::string_view channel_and_payload) final {
        listeners_.on_notification(server, sender, channel_and_payload);
    }
    void evict_listeners(ServerConnection &server, std::string_view why) final { listeners_.evict(server, why); }
    bool interrupt_listeners(ServerConnection &server) final;

    void apply_changes();
    std::optional<uint32_t> find_free_index();
    Session &add_session(uint32_t index, UniqueFd fd, std::unique_ptr<Login> login);
    void close_unauthenticated();
    std::unique_ptr<Login> make_login(const PeerAddress &address, bool has_asked_for_tls);
    uint64_t most_sockets();
    bool are_login_permits_taken();
    bool has_login_permit();
    void note_refusal(const char *limit, const PeerAddress &address);
    CancelSender await_cancel(const Session &sender);
    bool pass_cancel(CancelBody request);
    struct LateCancel {
        CancelBody request;
        bool by_client = false; // the request came straight from a client, so it may be meant for a peer pgbalancer
    };
    struct AwaitedCancel {
        CancelSender sender;
        int64_t until_ms;
    };
    void retry_cancel(const LateCancel &cancel);
    void on_late_cancels();
    bool send_to_peers(const CancelBody &request);

    uint64_t changes_ =
        0; // as applied_, but kNeverSeen while the write mandate is watched, so catch_up() always checks
    uint64_t applied_ = 0; // SharedState::changes() when the changes were last applied
    std::vector<LateCancel> late_cancels_;
    std::map<uint64_t, AwaitedCancel> awaited_cancels_; // by the sender's identity
    int peer_cancels_ = 0;                              // cancel requests sent to peers since the last tick
    TimerEvent late_cancels_event_;
    SharedListeners listeners_{*this};
    Pools pools_;
    SequenceSaver sequences_{*this, pools_.slots()};
    TlsQueue tls_queue_;
    SchemaChanges schema_changes_;
    // The lead differs between the workers, so that those with few sessions do not all dismiss them at the same time.
    const double dismissal_lead_ = (index() + 0.5) / shared().worker_count();
    double due_dismissals_ = dismissal_lead_;
    TrendFeed trend_feed_;
    ReplayWaits replay_waits_{*this, context().position_wakeups.to_workers};
    CatalogWaits catalog_waits_{*this};
    std::vector<std::unique_ptr<Session>> sessions_;
    std::vector<uint32_t> free_sessions_;
    std::vector<std::unique_ptr<Session>> closed_sessions_;
    size_t session_count_ = 0;
    size_t next_to_evict_ = 0; // the session slot at which evict_slow_login() stopped searching
    LogThrottle refusals_{60'000};
    uint64_t last_identity_ = 0;
    std::vector<Offer> offered_;
    std::vector<Offer> tls_offers_;
    bool wants_offers_ = false;
    bool draining_ = false;
    bool refuses_logins_ = false;
};

// The error of a client that exceeds max_client_conn.
ClientError too_many_clients();
inline constexpr std::string_view kNoMoreConnections = "no more connections allowed (max_client_conn)"; // pgbouncer's

} // namespace pgbalancer
