// worker_state.h: what the parts of one worker share: the loop, the clocks, the configuration, views of shared memory,
// the interning tables, the login rules and the nodes.
//
// One object per worker process, created after the fork and passed to every part by reference. Higher layers add their
// own state in derived classes: first ServingWorker for the sessions, then WorkerProcess. The virtual functions let
// a lower layer call a higher one without including it.
#pragma once

#include "child/base/login_services.h"
#include "child/base/resolver.h"
#include "child/base/top_statements.h"
#include "child/base/write_mandate.h"
#include "child/login/hba.h"
#include "child/login/password_lookup.h"
#include "child/login/passwords.h"
#include "child/protocol/endpoint.h"
#include "child/protocol/pooler_settings.h"
#include "child/protocol/proxy_protocol.h"
#include "child/protocol/tls_context.h"
#include "child/routing/routing_need.h"
#include "child/routing/topology.h"
#include "child/state/parameter_set.h"
#include "child/state/prepared_statement.h"
#include "child/worker.h"
#include "common/clock.h"
#include "common/event_loop.h"
#include "ipc/control_channel.h"
#include "sql/statement_cache.h"

#include <algorithm>
#include <cstdint>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

// Decides when to warn that the certificate which clients are shown is about to expire.
// The first warning comes two weeks before, or a fifth of the lifetime if that is less. It repeats daily. Pure.
class CertificateWatch {
  public:
    // Whether a warning is due now. All times are seconds since the Unix epoch. Call this periodically.
    bool must_warn(int64_t begins_s, int64_t expires_s, int64_t now_s) {
        const int64_t ahead_s = std::min(kAheadS, (expires_s - begins_s) / 5);
        if (now_s < expires_s - ahead_s || (expires_s == warned_expiry_s_ && now_s - warned_s_ < kDayS)) {
            return false;
        }
        warned_expiry_s_ = expires_s;
        warned_s_ = now_s;
        return true;
    }

  private:
    static constexpr int64_t kDayS = 86400;
    static constexpr int64_t kAheadS = 14 * kDayS;
    int64_t warned_expiry_s_ = 0;
    int64_t warned_s_ = 0;
};

class Worker {
  public:
    Worker(const Worker &) = delete;
    Worker &operator=(const Worker &) = delete;

    const Config &config() const { return context_.config; }
    SharedState &shared() { return *context_.shared; }
    WorkerCountersShm &counters() { return counters_; }
    // This worker's counters for a node. What is counted for kPlainNode goes nowhere.
    NodeCountersShm &node_counters(int node) {
        return node < 0 ? no_node_counters_ : shared().node_counters(index(), node);
    }
    int index() const { return context_.index; }
    EventLoop &loop() { return loop_; }
    // Monotonic milliseconds, read between two turns of the loop. Accurate to one kernel tick (1 to 10 ms).
    int64_t now_ms() const { return now_ms_; }
    // Like now_ms(), but read at the first call within the current turn. Use it to measure durations.
    // It also advances now_ms(), so that now_ms() is never earlier.
    int64_t turn_ms() {
        if (turn_ms_ == 0) {
            now_ms_ = turn_ms_ = std::chrono::duration_cast<std::chrono::milliseconds>(coarse_monotonic_now()).count();
        }
        return turn_ms_;
    }
    // Wall-clock microseconds, read together with now_ms().
    int64_t now_us() const { return now_us_; }

    Outgoing &to_clients() { return to_clients_; }
    Outgoing &to_servers() { return to_servers_; }
    BatchedSends &batched_sends() { return batched_sends_; }
    BatchedReceives &batched_receives() { return batched_receives_; }
    // Scratch buffers for recv(). Their contents are valid only within one callback.
    static constexpr size_t kScratchBytes = 65536;
    char *client_scratch() { return client_scratch_.get(); }
    char *server_scratch() { return server_scratch_.get(); }

    StatementCache &statements() { return statements_; }
    TopStatements &top() { return top_; }
    // 0 = nothing is counted. Only the REST API shows the figures.
    size_t top_capacity() const { return config().enable_rest_api ? static_cast<size_t>(config().top_statements) : 0; }
    PreparedStatementTable &prepared() { return prepared_; }
    // Interns a statement that pgbalancer itself runs. The text must mean the same under all session settings. No
    // session has these `settings`, so a client's statement with the same text keeps its own versions.
    PreparedStatementRef own_statement(std::string_view text) {
        const PreparedStatementTable::Context context{
            .settings = "own", .rules = {}, .catalog_generation = 0, .now_ms = 0};
        return prepared_.intern(text, std::string_view("\0\0", 2), context, statements_);
    }
    ParameterSetTable &parameters() { return parameters_; }
    const ParameterSetRef &no_settings() const { return no_settings_; }

    KeyCache &keys() { return keys_; }
    const PasswordFile &passwords() const { return passwords_; }
    // The users that pool_passwd or the configuration names, sorted.
    std::vector<std::string> known_users() const;
    const HbaRules &hba() const { return hba_; }
    // How connections to a node are encrypted.
    const TlsConnectors &connectors() const { return connectors_; }
    Resolver &resolver() { return resolver_; }
    FetchedSecrets &fetched() { return fetched_; } // the answers of auth_query
    // Delivers the answer of auth_query to a session that is logging in, if the session still exists.
    virtual void on_secret_fetched(uint32_t session, uint64_t identity, const FetchedSecret &answer) = 0;
    ClientLookups &lookups() { return lookups_; }
    // Tells a session that the lookup for its login has finished or failed; see Login::resume().
    virtual void on_lookup_done(uint32_t session, uint64_t identity, const std::string *host_name) = 0;
    ExternalChecks &checks() { return checks_; }
    // Tells a session the result of the LDAP or PAM check of its password.
    virtual void on_password_checked(uint32_t session, uint64_t identity, const PasswordCheckResult &answer) = 0;
    // A cancel request has had its effect, or will have none. The sender may be a session of any worker.
    virtual void on_cancel_done(const CancelSender &sender) = 0;
    // Returns the members of roles, or null if they are not known. The pointer is valid within one callback.
    const RoleMembers *members();
    // Returns the secret with which pgbalancer logs in to servers as this user, or null if none is known.
    // `database` is the name that clients use.
    const Secret *secret_of(std::string_view database, std::string_view user) const;
    // Clear-text passwords that LDAP, PAM or another worker has verified. They are kept for logins to servers.
    FetchedSecrets &proven() { return verified_passwords_; }
    const TlsAcceptorRef &tls() const { return tls_; } // null if TLS for clients is off
    ProxiedClients &proxied() { return proxied_; }

    WriteMandate &write_mandate() { return write_mandate_; }
    virtual void on_write_mandate() = 0; // called when the right to write ends or returns
    Announcement &announcement() { return announcement_; }
    // Whether other pgbalancers must know of a change before it is acknowledged; see Announcement.
    bool announces() const { return write_mandate_.watched() && routing_.balancing().global; }
    // With read_your_writes = global, the time of the newest acknowledged change, which a read must see. Otherwise 0.
    int64_t global_mark_us() const {
        return !routing_.balancing().global ? 0
               : write_mandate_.watched()   ? announcement_.newest_change_us()
                                            : context_.shared->last_write_us();
    }
    // When data may last have changed. Other pgbalancers' changes are known only with read_your_writes = global.
    int64_t last_change_us() const {
        return !write_mandate_.watched() ? context_.shared->last_change_us()
               : routing_.balancing().global
                   ? std::max(context_.shared->last_change_us(), announcement_.newest_change_us())
                   : kForEver;
    }

    // -- Routing. topology() shows the nodes as of the last ServingWorker::catch_up().
    Topology &topology() { return topology_; }
    const RoutingRules &routing() const { return routing_; }
    // Whether sessions record when they change data. They do if there is more than one node, or on request (below).
    bool tracks_changes() const { return topology_.size() > max_untracked_nodes_; }
    // Turns tracks_changes() on even for a single node, because a client wants the tickets of its commits.
    void enable_change_tracking() { max_untracked_nodes_ = 0; }
    RouteRandom &rng() { return rng_; }
    // Returns the WAL position that a standby must have replayed to satisfy the ticket; see RouteSession.
    uint64_t required_lsn(const WalTicket &ticket) const;
    // RoutingRules::need_of(), plus what a standby must have replayed: changes of the tables read, and a hinted ticket.
    // `get_path` returns the session's SearchPath, which few statements need.
    template <class GetPath>
    RoutingNeed need_of(CachedStatement &statement, const CatalogFacts &facts, std::string_view text,
                        const ParameterSet &settings, LocalScope scope, GetPath get_path) const {
        RoutingNeed need = routing_.need_of(statement, facts, text, &settings, scope);
        need.may_be_long =
            (statement.what().copies_out || conflicts_[statement.shape()].load(std::memory_order_relaxed) > now_ms_) &&
            need.hint == RoutingHint::none;
        if (need.ticket) {
            need.visible_lsn = hinted_lsn(text);
        }
        need.opens_on_primary = scope != LocalScope::none && need.standby && may_outlast_read(need, statement, facts);
        if (routing_.balancing().by_table && (need.standby || need.hint != RoutingHint::none)) {
            const StatementTables &tables = statement.tables(facts);
            const bool narrows = tables.depends_on_path && scope != LocalScope::has_settings;
            add_table_marks(need, narrows ? facts.tables_in_path(statement.what(), tables, get_path()) : tables, facts,
                            table_marks_);
        }
        return need;
    }
    TableMarksShm &table_marks() { return table_marks_; }
    // Notes that marks have been raised, so that the positions are sampled after this turn of the loop.
    void want_sample() { wants_sample_ = true; }
    // Has the positions sampled as soon as possible, because a client waits for them.
    void demand_sample();
    void demand_commit_waits(); // see CommitWaits
    // Notes that no standby was known to be fresh enough for a read, so that the positions are sampled more often.
    void note_missed_standby();
    const RedirectPreferences &preferences() const { return preferences_; }
    // Sends a message to another worker's inbox. Returns false if the inbox is full, or during destruction.
    virtual bool send_to_worker(int /*worker*/, ControlType, std::span<const std::byte>, int /*fd*/) { return false; }
    void report_suspect(int node);
    // Keeps the servers from being left to sleep, or has them woken. Returns true while kHoldSleep applies.
    bool need_servers();

  protected:
    explicit Worker(WorkerContext context);
    ~Worker() = default;

    const WorkerContext &context() const { return context_; }
    ControlChannel &control() { return control_; } // to the supervisor
    void read_clocks();
    // Call it before the loop waits. Otherwise turn_ms() would return the time at which the wait began.
    void forget_turn_time() { turn_ms_ = 0; }
    void request_sample() {
        if (wants_sample_) {
            wake_sampler();
        }
    }
    // Loads passwords, rules and certificates. Returns false if a file has an error; its old contents stay in force.
    [[nodiscard]] bool load_credentials();
    void apply_configuration(Config config);
    void watch_certificate(); // warns if the certificate expires soon; one worker calls this periodically

  private:
    void load_certificate(FileProblems &problems);
    void wake_sampler();
    uint64_t hinted_lsn(std::string_view text) const;

    WorkerContext context_;
    WorkerCountersShm &counters_;
    NodeCountersShm no_node_counters_{};
    TableMarksShm &table_marks_;
    const ConflictsShm &conflicts_ = context_.shared->conflicts();
    bool wants_sample_ = false;
    EventLoop loop_;
    ControlChannel control_;
    int64_t now_ms_ = 0;
    int64_t turn_ms_ = 0; // 0 until turn_ms() is called in this turn
    int64_t now_us_ = 0;
    std::chrono::nanoseconds clocks_read_at_{0};
    std::unique_ptr<char[]> client_scratch_;
    std::unique_ptr<char[]> server_scratch_;
    BatchedSends batched_sends_;
    BatchedReceives batched_receives_;
    Outgoing to_clients_;
    Outgoing to_servers_;
    StatementCache statements_;
    PreparedStatementTable prepared_;
    ParameterSetTable parameters_;
    ParameterSetRef no_settings_;
    KeyCache keys_;
    PasswordFile passwords_;
    std::unordered_map<std::string, Secret> entry_passwords_; // DatabaseConfig::password, by the entry's name
    HbaRules hba_;
    TlsConnectors connectors_;
    Resolver resolver_{loop_, context_.config};
    FetchedSecrets fetched_;
    TlsAcceptorRef tls_;
    CertificateWatch certificate_watch_;
    ClientLookups lookups_;
    ExternalChecks checks_;
    FetchedSecrets verified_passwords_;
    RoleMembers members_;
    uint64_t members_version_ = 0; // 0 if the members are not known
    WriteMandate write_mandate_;
    Announcement announcement_;
    Topology topology_;
    int max_untracked_nodes_ = 1; // with at most this many nodes, sessions do not record their changes
    uint32_t rules_made_ = 1;     // counts the RoutingRules objects created so far
    RoutingRules routing_;
    RedirectPreferences preferences_;
    RouteRandom rng_;
    ProxiedClients proxied_;
    TopStatements top_;
};

} // namespace pgbalancer
