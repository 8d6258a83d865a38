// pool.h: the server connections of one worker, and the sessions that wait for one.
//
// Pools lends connections to sessions. Within a subpool (pool_state.h), waiting sessions are served in arrival order.
// Not every connection fits every session (ServerConnection::fits). While a connection is being opened for one
// session, a later session may get an existing connection. Single-threaded; nothing blocks.
//
// Each part of the state has its own class; README.md lists them. Pools itself keeps the queues and the idle lists.
#pragma once

#include "child/pool/auth_query.h"
#include "child/pool/hold.h"
#include "child/pool/lock_questions.h"
#include "child/pool/login_checks.h"
#include "child/pool/places.h"
#include "child/pool/pool_table.h"
#include "child/pool/replacements.h"
#include "child/pool/slots.h"
#include "child/server/server_closing.h"
#include "child/server/server_connection.h"
#include "child/server/server_login.h"
#include "child/state/database.h"
#include "child/state/parameter_set.h"
#include "common/event_loop.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

namespace pgbalancer {

class Worker;

class Pools {
  public:
    // `wakeup`: see HeldReplies.
    Pools(Worker &worker, Borrowers &borrowers, int slots, int wakeup);
    Pools(const Pools &) = delete;
    Pools &operator=(const Pools &) = delete;
    ~Pools();

    // -- The services that the connections share.
    Worker &worker() { return worker_; }
    CancelRequests &cancels() { return cancels_; }
    ClosingConnections &closing() { return closing_; }
    ShutdownCheck &shutdown_check() { return shutdown_check_; }
    CommitWaits &commit_waits() { return commit_waits_; }
    HeldReplies &held_replies() { return held_replies_; }
    LoginChecks &login_checks() { return login_checks_; }
    AuthQuery &auth_query() { return auth_query_; }
    Borrowers &borrowers() { return borrowers_; }
    const Slots &slots() const { return slots_; }
    const PoolTable &table() const { return pools_; }
    Replacements &replacements() { return replacements_; }
    LockQuestions &lock_questions() { return lock_questions_; }
    const Hold &hold() const { return hold_; }

    // The primary, or the last known primary. Connections to that node stay in use until a new primary is known.
    int primary() const { return primary_; }

    // The node that runs this pool's writes: the primary, or kPlainNode.
    int primary_of(const Pool &pool) const { return pool.is_plain() ? kPlainNode : primary_; }
    bool is_on_primary(const ServerConnection &server) const { return server.node() == primary_of(server.pool()); }
    // Whether the catalog facts of the connection's pool describe this server.
    bool is_source_of_facts(const ServerConnection &server) const {
        return is_on_primary(server) || server.pool().is_for_standbys();
    }

    // -- Entries of databases. `name` is the database name that the client gave.
    Pool &find_or_make(const std::string &name, const std::string &user, std::optional<SessionTarget> sessions = {}) {
        return pools_.find_or_make(name, user, sessions);
    }
    void apply_configuration(); // at the start, and after a reload
    bool has_pool_of(const std::string &user) const;

    // Returns a connection to `node` (-1 if no primary is known yet), or queues the session and returns null. The
    // session then gets on_lease(), on_lease_failed(), or retry_wait() if nodes change or a standby is unreachable.
    ServerConnection *lease(Borrower &waiter, int node);
    // Starts opening a replication connection for this session, which gets the outcome later. If the pool is paused or
    // has no place, the session gets retry_wait() instead. Returns false if no slot is free and no idle connection can
    // be closed, or if no primary is known.
    [[nodiscard]] bool open_replication(Borrower &waiter, std::string startup_packet);
    void withdraw(Borrower &waiter);
    void mark_waiters(std::span<char> by_index); // sets the entry of each session that will get one of these calls

    // Takes the outcome of a query of pgbalancer's own. Returns true if the server
    // refuses such queries, which has then been logged.
    bool note_outcome(ServerConnection &server, Refusable query, const std::optional<Error> &error);

    // Whether a read may go to this standby. It may not if connecting has just failed, if a login check bars reads
    // there, or if the standby gets no place. May open or close a connection.
    bool accepts_read(Pool &pool, int node, bool is_hinted);
    // Whether a session would have to wait for a connection to the primary because all are in use.
    bool is_full(Pool &pool) const;
    // Whether one of the pool's connections to the primary has the statement prepared.
    bool is_prepared_in(Pool &pool, const PreparedStatement &statement) const;
    // The ShapeHash that the primary has given to the last Parse after this time, or 0 if no connection of the pool has
    // one.
    uint64_t shape_since(Pool &pool, const PreparedStatement &statement, int64_t time_us) const;

    // -- Holds, during which no new work may begin on a node (pool_pause.cpp).
    bool is_held(int node) const { return hold_.stops(node, primary_); }
    bool is_held(const Subpool &subpool) const {
        return hold_.stops(subpool.node, primary_, subpool.pool->database_hold_);
    }
    // Returns since when the node has been unavailable, because of a hold or because there is no primary. Returns 0 if
    // the node is available, even if all its connections are in use.
    int64_t unavailable_since_ms(int node) const { return hold_.unavailable_since_ms(node, primary_); }
    // For a shutdown: whether the node will stay unavailable. False if an operation in progress will bring it back.
    bool stays_unavailable(int node) const;
    // When the last hold, or the last period without a primary, ended.
    int64_t available_since_ms() const { return hold_.available_since_ms(); }
    // Returns a standby that supplies a login's ParameterStatus values while this instance is isolated, or else -1.
    int node_for_logins() const;
    // The error for a session that cannot wait any longer. `limit` is a sentence for the detail that names the limit.
    ClientError unavailable_error(std::string_view limit = {}) const;
    // Whether this instance may not use the primary now; see write_mandate.h.
    bool isolated() const { return hold_.has(kHoldIsolated); }
    // Whether this instance may not use the primary, and does not expect that to change soon.
    bool cut_off() const { return hold_.is_cut_off(); }
    // Resumes the frozen connections when this instance may use the primary again.
    void thaw();
    // Whether facts common to all nodes may be read on this connection. While isolated, any node will do.
    bool may_query_catalog_on(const ServerConnection &server) const { return is_source_of_facts(server) || isolated(); }
    // Called when the hold or the primary has changed.
    void refresh_hold();
    // Called between two turns of the loop. Refuses newly waiting sessions that exceed the hold's limits, and reports
    // in shared memory which work the holds still wait for.
    void enforce_hold();
    // Called between two turns of the loop: enforce_hold(), and the work for claims and replaced pools.
    void between_turns() {
        if (!newly_held_.empty() || !hold_.is_confirmed()) {
            enforce_hold();
        }
        if (places_.has_news() || has_misplaced_waiters_ || unpinning_due_ || !movable_.empty()) {
            settle();
        }
    }
    // The subpools whose waiters may be better off at another worker. between_turns() serves those that are left.
    const std::vector<Subpool *> &movable() const { return movable_; }

    // -- Sessions that pass a stalled hold (pool_passes.cpp).
    // While a hold is stalled, free connections stay open. Afterwards, waiting sessions lose their passes.
    void set_stalled(bool is_stalled);
    // Lets a waiting session run one statement or transaction. Returns false if it is too late for that.
    [[nodiscard]] bool give_pass(Borrower &session);
    void serve_passes(); // call after give_pass()
    bool has_pass(uint64_t identity) const { return !passes_.empty() && passes_.contains(identity); }

    // -- Upgrades (pool_upgrade.cpp).
    void hold_for_upgrade(bool holds, bool lets_pass);
    // Whether the next program must go on lending this connection, because it may be unable to open another.
    bool is_irreplaceable(const ServerConnection &server) const;
    void trust_login_checks_since(int64_t ms) { upgrade_checks_since_ms_ = ms; }
    // The next three return true when they are done. Until then, call them again.
    // Runs the login checks for is_irreplaceable(). A full pool is checked only during the hold.
    bool check_logins_for_upgrade();
    // Saves the sequence values of the free connections, and closes those that the next program can replace.
    bool close_replaceable();
    // Closes the prepared statements of the other free connections.
    bool settle_irreplaceable();
    // Adds a connection of the former program, whatever the limits are. Returns null if the worker has no slot left.
    ServerConnection *adopt(Pool &pool, int node, UniqueFd socket);

    // Saves sequence values before `next` or the pool uses the connection. Returns true if it is busy with that.
    bool save_sequences(ServerConnection &server, const Borrower *next = nullptr) {
        return server.sequence_state().any() && borrowers_.save_sequences(server, next);
    }
    // Ends the lease of a connection that its session no longer needs, and returns the connection to the pool.
    void take_back(ServerConnection &server);

    // -- Calls from server connections.
    void on_opened(ServerConnection &server);
    // `report_body` is an ErrorResponse body. `unreachable` means that the server was not reached; a retry may succeed.
    void on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable);
    // Called for the error 25006. If it comes from the primary, that server may have become a standby.
    void on_read_only_error(ServerConnection &server);
    // Called when the connection becomes idle, or when the last cancel request for an idle connection has ended.
    void give_back(ServerConnection &server);
    void on_closed(ServerConnection &server);
    void on_process_exited(int slot); // a slot of closing() has become free
    // Called when a connection to the primary or a plain server was lost while in use. The others may be broken without
    // showing it yet, so none is lent again. New connections are opened after a delay, when the server's state is
    // clearer.
    void suspect_connections_beside(const ServerConnection &lost);

    // Marks the catalog facts of all databases as outdated, so that they are read again (pool_catalog.cpp).
    void outdate_facts();
    // Takes note of new DDL and of a new snapshot. Sends nothing, so a session may call it in the middle of a
    // statement.
    void follow_catalog(Database &known) {
        if (!known.is_current()) {
            take_catalog_news(known);
        }
    }
    // Reads the catalog on this connection, or lets it rest if another one is reading.
    void await_snapshot(ServerConnection &server, OwnReceiver receiver);
    void ask_lagging_leader(Pool &pool);
    bool read_catalog_if_due(Pool &pool); // returns true if an idle connection has begun a query

    // Called between two turns of the loop. Frees the connections that were closed.
    void reap();
    void tick(int64_t now_ms);
    void on_nodes_changed();
    void close_all();

    bool has_waiters_for(const ServerConnection &server) const {
        return waiting_ > 0 && !subpool_of(server).waiters.empty();
    }
    // Whether a session waits for this connection, or for its place.
    bool is_wanted(const ServerConnection &server) {
        return !subpool_of(server).waiters.empty() || find_claimant(server) != nullptr;
    }
    int open_connections() const { return slots_.connection_count(); }
    // Whether the connection keeps its place after it is closed, until its server process has ended.
    bool awaits_exit(const ServerConnection &server);
    bool has_free_slot() const;
    // Whether the primary was unreachable or full, or a pool was at its size, within the last second.
    bool is_refused() const;
    // Opens one connection to the primary for sessions that may arrive, unless the pool already has one.
    void open_ahead(const std::string &name, const std::string &user);
    size_t waiting() const { return waiting_; }
    ServerConnection *at(int slot) { return slots_.at(slot); } // null if the slot is empty
    int slot_count() const { return slots_.slot_count(); }

    // -- For the other classes of this folder.
    bool is_primary(const Subpool &subpool) const { return subpool.node == primary_of(*subpool.pool); }
    bool serves(int node) const;
    bool refuses_logins(int node) const;
    // Opens a connection that no session waits for. If no place is free, returns the limit that is reached.
    PlaceLimit open_spare(Subpool &subpool, const PlaceLimits &limits);
    // Closes an idle connection, after its sequence values have been saved for their owner. `why` is for the log.
    void retire(ServerConnection &idle, const char *why = "evicted");
    // Reports the node as suspect if a login is slow, because another node may serve the waiting sessions sooner.
    void watch_login(const ServerConnection &server);
    void flush_output();

  private:
    template <class Visit> void for_each_subpool(Visit visit) {
        for (const auto &[key, pool] : pools_) {
            for (Subpool &subpool : pool->subpools_) {
                visit(subpool);
            }
        }
    }
    template <class Visit> void for_each_connection(Visit visit) {
        for (ServerConnection *server : slots_) {
            visit(*server);
        }
    }
    template <class Visit> void for_each_connection_to(int node, Visit visit) {
        for (ServerConnection *server : slots_) {
            if (server->node() == node) {
                visit(*server);
            }
        }
    }
    // Empties the queues of the subpools for which `concerned` is true, and returns their sessions.
    template <class Concerned> std::vector<Borrower *> take_waiters(Concerned concerned) {
        std::vector<Borrower *> waiters;
        for_each_subpool([&](Subpool &subpool) {
            if (concerned(subpool)) {
                waiters.insert(waiters.end(), subpool.waiters.begin(), subpool.waiters.end());
                const size_t count = subpool.waiters.size();
                subpool.waiters.clear();
                note_dequeued(subpool, count);
            }
        });
        return waiters;
    }
    // Like take_waiters(). The sessions choose a node again.
    template <class Concerned> void reroute_waiters(Concerned concerned) {
        std::vector<Borrower *> waiters = take_waiters(concerned);
        reroute(waiters);
    }

    // pool.cpp
    bool offer_waiters(Subpool &subpool);
    void fail_late_waiters(Subpool &subpool, int64_t now_ms);
    void give_to(ServerConnection &server, Subpool &subpool);
    void serve_from_idle(Subpool &subpool);
    size_t choose_idle(const Subpool &subpool, const Borrower &waiter) const;
    size_t choose_waiter(const Subpool &subpool, const ServerConnection &server) const;
    bool awaits_sequence_connection(const Subpool &subpool, const Borrower &waiter) const {
        return waiter.sequence_draws != 0 && (borrowers_.is_saving_sequences() || subpool.inspecting > 0) &&
               sequence_connection_is_busy(subpool, waiter);
    }
    bool sequence_connection_is_busy(const Subpool &subpool, const Borrower &waiter) const;
    bool could_open(const Subpool &subpool) const;
    void note_dequeued(Subpool &subpool, size_t count);
    bool needs_work_before_lease(ServerConnection &server, const Borrower &waiter);
    void watch_connection(ServerConnection &server, int64_t now_ms);
    void publish_counts();
    void find_longest_wait();
    void count_waiting();
    void hand_over(ServerConnection &server, Subpool &subpool, size_t waiter_index);

    void forget_unused();
    void leave_replaced_pools();
    void move_misplaced_waiters();

    // pool_places.cpp
    Place &place_of(const ServerConnection &server) { return slots_.place(server.slot()); }
    PlaceLimit try_place(Taker &taker, PlaceLimits limits);
    bool take_place(Taker &taker, int64_t since_ms);
    bool is_below_limits(const Subpool &subpool) const;
    bool could_take_slot(const Subpool &needy) const;
    uint32_t places_of(const Pool &pool) const;
    TakerShm *find_claimant(const ServerConnection &server);
    bool close_for(TakerShm *claimant, ServerConnection &server);
    bool close_misfit(ServerConnection &server);
    bool give_up_place(ServerConnection &server);
    void offer_idle_connections();
    void retry_claim(Taker &taker);
    void share_places();
    void take_from_pinned(const TakerShm &claim, bool may_lend);
    void settle();
    [[gnu::cold]] bool gets_first_connection(Subpool &standby, bool is_hinted);
    bool has_reads_without_connection(const Subpool &subpool) const {
        return subpool.open == 0 && !subpool.waiters.empty() && !is_primary(subpool) && subpool.pool->routes_reads() &&
               unavailable_since_ms(primary_) == 0;
    }
    void watch_places(int64_t now_ms);
    void close_excess(Pool &pool);
    bool awaits_login_retry(Pool &pool) const;
    void open_minimum(Pool &pool);
    void assert_counts();

    // pool_opening.cpp
    bool may_open(const Subpool &subpool, NodeSnapshot &node);
    void start_login(Subpool &subpool, NodeSnapshot &node, const ParameterSetRef &startup);
    std::optional<DnsClient::Addresses> choose_host(Taker &taker, NodeSnapshot &node);
    void watch_lookups(Subpool &subpool, int64_t now_ms);
    void open_for(Subpool &subpool);
    bool open_one(Subpool &subpool);
    bool is_served_soon(const Subpool &subpool) const;
    ServerConnection &open_slot(Taker &taker);
    bool has_free_connection() const;
    const Borrower *first_unserved(const Subpool &subpool) const;
    void avoid_standby(Subpool &subpool);
    void retry_primary(Subpool &subpool, const char *why);
    bool needs_server_id(const Subpool &subpool) const;
    std::string server_id_query(const Subpool &subpool) const;
    void on_server_identified(ServerConnection &server, OwnAnswer &answer);
    uint64_t checked_primary_id(int node) const;
    void fail_waiters(Subpool &subpool, std::string_view report_body, const ParameterSetRef &startup);

    // pool_pause.cpp
    void forget_reported_role();
    void leave_promoted_standby();
    void follow_primary_server(int former);
    void check_server_of(ServerConnection &server);
    void lose(int node);
    static void give_up(ServerConnection &server);
    void resume_connecting();
    bool refresh_database_holds();
    void release();
    void close_idle_on_primary();
    void close_before_stop(ServerConnection &server);
    void end_sequence_pins();
    void lose_undelivered();
    void avoid_silent_nodes(int64_t now_ms);
    void report_suspect(int node);
    void reroute_reads(int node);
    void confirm_hold();
    void enforce_hold_limits();
    void count_held();
    void watch_use(int64_t now_ms);
    void abort_reads_on_unused_nodes();
    void reroute(std::vector<Borrower *> &waiters);

    // pool_passes.cpp
    // Whether the waiter must leave the subpool's connections to those that have a pass.
    bool yields_to_passes(const Subpool &subpool, const Borrower &waiter) const {
        return subpool.passing > 0 && !has_pass(waiter.identity());
    }
    bool serves_nobody(const Subpool &subpool) const { return is_held(subpool) && subpool.passing == 0; }
    void count_passing(Subpool &subpool) const;
    void end_used_passes();

    // pool_upgrade.cpp
    bool is_checked_for_upgrade(const Subpool &subpool) const;

    // pool_catalog.cpp
    [[gnu::cold]] void take_catalog_news(Database &known);
    void read_catalog(ServerConnection &server, OwnReceiver receiver);
    void on_catalog_read(ServerConnection &server, const OwnAnswer &answer, CatalogReader &reader, int64_t sent_us);
    void use_idle_for_facts(ServerConnection &server);
    Subpool *subpool_for_check(ServerConnection &server);
    bool opens_primary_for_check(ServerConnection &server);
    bool confirm_facts(ServerConnection &server, int64_t &due_ms);
    void send_check(ServerConnection &server);
    void end_check(ServerConnection &server, uint64_t stamp, bool is_lost);
    void watch_catalogs(int64_t now_ms);
    void renew_after_change(const Database &known, const Database::News &news);

    // pool_queries.cpp
    bool query_defaults(ServerConnection &server);
    bool inspect(ServerConnection &server);
    [[gnu::cold]] bool check_server(ServerConnection &server);
    void begin_inspection(ServerConnection &server, OwnRequest request,
                          void (Pools::*receiver)(ServerConnection &, OwnAnswer &));
    void on_login_probed(ServerConnection &server, OwnAnswer &answer);
    void on_connect_query(ServerConnection &server, OwnAnswer &answer);
    void on_server_checked(ServerConnection &server, OwnAnswer &answer);
    void probe_login(ServerConnection &server);

    Worker &worker_;
    Borrowers &borrowers_;
    int primary_ = -1;
    bool has_standby_leader_ = false; // as at the last on_nodes_changed()
    CommitWaits commit_waits_{*this};
    CancelRequests cancels_;
    ShutdownCheck shutdown_check_;
    HeldReplies held_replies_;
    Slots slots_;
    ClosingConnections closing_;
    PoolTable pools_;
    Hold hold_;
    bool is_stalled_ = false;
    std::unordered_map<uint64_t, SessionId> passes_; // by the session's identity
    bool is_upgrading_ = false;
    bool upgrade_lets_pass_ = false;
    int64_t upgrade_checks_since_ms_ = 0;
    size_t waiting_ = 0;
    bool waited_ = false;        // a session was waiting at the last tick
    bool unpinning_due_ = false; // a session waits, and others may keep connections only for their sequence values
    struct Suspect {
        int64_t reported_ms = 0;
        int64_t silent_since_ms = 0;
    };
    std::map<int, Suspect> suspects_; // by node
    uint64_t leases_at_tick_ = 0;     // this and the next: see watch_use()
    int64_t last_tick_ms_ = 0;
    int64_t refused_ms_ = 0;             // see is_refused(); 0 = never
    std::vector<Borrower *> newly_held_; // sessions that began to wait for an unavailable node in this turn
    TimerEvent reconnect_timer_;

    bool has_misplaced_waiters_ = false; // a session waits in a replaced pool, or at a standby without a connection
    int64_t check_after_ms_ = INT64_MAX; // a connection that was idle this long gets server_check_query

    Places places_;
    std::vector<Subpool *> movable_;

    LoginChecks login_checks_;
    Replacements replacements_;
    LockQuestions lock_questions_;
    AuthQuery auth_query_{*this, worker_};
};

} // namespace pgbalancer
