// pool.h: the server connections of one worker, and who waits for one.
//
// A Pool is what all sessions of one (database, server user) share, whoever their clients are; a Lane of it, its
// connections to one node. Pools holds them all and the worker's slots: at most max_pool server connections over all
// pools and nodes. Waiters are served first come first served within a lane; between lanes, an idle connection of one
// gives way to another's need (slot_policy.h), and one that keeps its connections busy cannot starve one that has none.
// Not every connection suits every session (ServerConnection::fits): a waiter for whom one is being opened may be
// overtaken by whom another suits. Where nothing new may begin just now, everybody waits (pool_hold.cpp).
// Single-threaded; nothing blocks.
#pragma once

#include "child/pool/login_check.h"
#include "child/pool/slot_policy.h"
#include "child/pool/waiter.h"
#include "child/server/account.h"
#include "child/server/departures.h"
#include "child/server/lender.h"
#include "child/server/server_connection.h"
#include "child/state/parameter_set.h"
#include "child/state/write_right_policy.h"
#include "common/event_loop.h"
#include "config/config.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

class Worker;

// After a connection could not be made, or was lost: the next attempt.
inline constexpr int64_t kRetryConnectMs = 100;
inline constexpr int64_t kRetryRefusedMs = 2000; // a server that has said no writes each time to its log
// A login that takes longer makes the node suspicious, long before connect_timeout.
inline constexpr int64_t kSlowLoginMs = 1000;

class Pool;

// The connections of one pool to one node, and who waits for one of them.
struct Lane {
    Pool *pool = nullptr;
    int node = -1;                        // index in the node table; -1: whichever will be the first primary
    std::vector<ServerConnection *> idle; // most recently used last
    std::deque<Waiter *> waiters;
    int open = 0; // opening ones included
    int opening = 0;
    int inspecting = 0;           // free again in a moment: see pool_inspection.cpp
    int64_t retry_ms = 0;         // no attempt to connect before
    int64_t failing_since_ms = 0; // 0: the last attempt to connect succeeded
    int64_t room_wanted_ms = 0;   // others were asked for room last: see want_room()
    bool yields = false;          // until retry_ms: see yield_busy_connections()
    std::string last_error;
    LoginCheck check;

    bool is_connected() const { return open > opening; }
    bool served() const { return static_cast<size_t>(opening) + static_cast<size_t>(inspecting) >= waiters.size(); }
};

class Pool final : public Account {
  public:
    Pool(std::string database, std::string user, Database &known, int nodes);

    // Sessions that belong to it: it lives as long as there is one.
    void session_added() { sessions_++; }
    void session_removed() { sessions_--; }

    // Notes the digest of the secret with which a client has logged in. True: it differs from the last one.
    bool note_secret(size_t digest) { return std::exchange(secret_digest_, digest) != digest; }

    // Whether server connections can be told what their sessions have drawn elsewhere (restored_numbers.h).
    enum class Restores : uint8_t { unknown, yes, no };
    Restores restores_numbers() const { return restores_numbers_; }

  private:
    friend class Pools;
    Lane &lane(int node) { return node < 0 ? lanes_.back() : lanes_[static_cast<size_t>(node)]; }
    bool unused() const;

    std::vector<Lane> lanes_; // by node, and one more for node -1
    int sessions_ = 0;
    size_t secret_digest_ = 0;
    Restores restores_numbers_ = Restores::unknown;
};

class Pools final : public Lender {
  public:
    // `bell`: see unannounced.h.
    Pools(Worker &worker, int slots, int bell);
    ~Pools();

    Pool &find_or_make(const std::string &database, const std::string &user);
    bool has_pool_of(const std::string &user) const;

    // A connection to that node (-1: no primary has been known yet) at once, or null: the session is queued and
    // will hear on_lease, on_lease_failed or, when nodes have changed or a standby cannot be reached, look_again.
    ServerConnection *lease(Waiter &waiter, int node);
    // A connection of its own for replication: never null, the session hears of the outcome. Null: no slot.
    ServerConnection *open_replication(Waiter &waiter, std::string startup_packet);
    void withdraw(Waiter &waiter);

    // -- Whether the servers still accept the logins of a pool (pool_login_checks.cpp).
    enum class Entry : uint8_t {
        admitted,
        by_lease, // admitted once it has leased a server connection
        waits,    // it will hear look_again()
        refused,  // see refusal_of()
    };
    // For a client that has been logging in since its waiting_since_ms(). `leases`: it needs a connection anyway.
    Entry admit(Waiter &waiter, bool leases);
    const std::string &refusal_of(Pool &pool) const; // body of the primary's ErrorResponse
    // For a session that another worker has admitted. Reads avoid a standby while it is checked.
    void check_standbys(Pool &pool);
    void on_login_rights(ServerConnection &server, bool may_log_in) override;

    // -- Sequences (pool_sequences.cpp).
    // No server connection but `own` is kept for the numbers that the session has drawn.
    void disown(const Waiter &waiter, const ServerConnection *own = nullptr);
    void ask_for_numbers(ServerConnection &server, const Waiter &owner, std::string sources);
    bool fetch_numbers(const Waiter &waiter);
    void restore_numbers(ServerConnection &server, const Waiter &owner, Asked asked);

    // The last attempt to connect there failed a moment ago, and nothing that is open is free. Or see check_standbys().
    bool out_of_reach(Pool &pool, int node) const;
    // Whoever needs a connection to the primary must wait for others to end their transactions, and one that this pool
    // has there has the statement.
    bool is_prepared_where_all_are_taken(Pool &pool, const PreparedStatement &statement) const;

    // -- While nothing new may begin on a node (pool_hold.cpp).
    bool bars(int node) const { return barred_ != Bar::nowhere && (barred_ == Bar::everywhere || node == primary_); }
    // Since when a session that needs this node has been waiting for it to be there and free to use, and not for a
    // connection; 0 = it is.
    int64_t away_since_ms(int node) const {
        return node == primary_ || barred_ == Bar::everywhere ? away_since_ms_ : 0;
    }
    // In a shutdown: nobody brings it back. An operation that was under way still does.
    bool stays_away(int node) const;
    // When everything was there again the last time.
    int64_t back_since_ms() const { return back_since_ms_; }
    // Where the primary cannot tell what to report to who logs in, a standby can. -1: nobody need ask one.
    int node_for_logins() const;
    // The error for a session that cannot wait any longer. `limit` is a sentence for the detail: the limit it has met.
    ClientError why_away(std::string_view limit = {}) const;
    // This instance may not use the primary; see write_lease.h.
    bool isolated() const { return (hold_ & kHoldIsolated) != 0; }
    // And that will not change soon.
    bool cut_off() const { return right_ == WriteRight::lost; }
    // It may again: what stood still there goes on.
    void thaw();
    // Whether a server at that node may be asked for what is the same on all.
    bool may_ask(int node) const { return node == primary_ || isolated(); }
    // What is held or who is the primary has changed.
    void take_up_hold();
    // Between two turns of the loop: those who began to wait for a primary may be too many, and the supervisor hears
    // when nothing that is held is under way any more.
    void settle_hold();

    // The session it was lent to is done with it.
    void take_back(ServerConnection &server);

    // -- From server connections (lender.h).
    void on_opened(ServerConnection &server) override;
    void on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable) override;
    void give_back(ServerConnection &server) override;
    void on_closed(ServerConnection &server) override;
    void depart(ServerConnection &server, UniqueFd fd, bool finishes) override;
    void on_departed(int slot) override;
    void doubt() override;
    bool on_numbers(ServerConnection &server, const std::string *numbers) override;
    void on_numbers_lost() override { saving_--; }
    void on_numbers_ahead(ServerConnection &server, const NumbersAhead &answered) override;
    void on_inspected(ServerConnection &server, const Error *error) override;

    // Takes the answer to the function check that was sent on this connection (pool_inspection.cpp).
    void take_function_answer(ServerConnection &server, FunctionAnswer answer);

    // The catalog facts of all databases are read again (pool_facts.cpp).
    void outdate_facts();

    // Between two turns of the loop.
    void reap();
    void tick(int64_t now_ms);
    void on_nodes_changed();
    // -- Making connections anew (pool_renewal.cpp).
    void renew(const std::vector<SharedState::Renewed> &wanted);
    // What is known of how much standbys show has changed, or time has passed.
    void expire_unwanted();
    // It may not have heard of the server's present configuration: what it reported is as of before.
    bool may_be_behind(const ServerConnection &server) const;

    // The server has none left for somebody else.
    void close_oldest_idle();
    // Makes room at a full server: a lane that has no idle connection closes the next connection that is released.
    void yield_busy_connections();
    void close_all();

    bool anyone_waits_for(const ServerConnection &server) const {
        return waiting_ > 0 && !lane_of(server).waiters.empty();
    }
    // A session waits for this connection, or for its slot.
    bool is_wanted(const ServerConnection &server) {
        return !lane_of(server).waiters.empty() || lane_taking_over(lane_of(server)) != nullptr;
    }
    int open_connections() const { return open_; }
    // The primary could not be reached a moment ago, or had no connection left.
    bool is_refused() const;
    // For sessions that may come: one connection to the primary, unless there is one.
    void open_ahead(const std::string &database, const std::string &user);
    size_t waiting() const { return waiting_; }
    ServerConnection *at(int slot) override { return slots_[static_cast<size_t>(slot)].get(); }
    int slot_count() const { return static_cast<int>(slots_.size()); }

  private:
    static Lane &lane_of(const ServerConnection &server) {
        return static_cast<Pool &>(server.account()).lane(server.node());
    }
    // Null: nobody has it.
    static Waiter *waiter_of(const ServerConnection &server) { return static_cast<Waiter *>(server.lessee()); }
    void open_for(Lane &lane);
    bool open_one(Lane &lane);
    ServerConnection &open_slot(Lane &lane);
    const Waiter *first_unserved(const Lane &lane) const;
    template <class MayGo> ServerConnection *oldest_idle(MayGo may_go) const;
    ServerConnection *idle_elsewhere(const Lane &needy) const;
    void close_unsuitable(const Lane &lane);
    bool has_limit_of_zero(const Pool &pool, const ServerReport &said) const;
    void want_room(Lane &lane, const ServerReport &said) const;
    bool make_room(const Lane &for_whom, bool at_any_price);
    bool serve(Lane &hungry, Lane &released);
    bool serve_other(ServerConnection &server, Lane &released);
    SlotClaim claim_of(const Lane &lane) const;
    Lane *neediest_lane();
    Lane *lane_taking_over(const Lane &owner);
    void open_for_all();
    bool serves(int node) const;
    bool has_moved(const ServerConnection &server) const;
    void lose(int node);
    void believe_again();
    void release();
    void send_waiters_away();
    void make_room_at_server(uint64_t whose);
    void expire(ServerConnection &server);
    void expire_aged(int64_t now_ms);
    bool can_be_replaced(const ServerConnection &server, int64_t since_ms);
    bool lacks_defaults(const Lane &lane) const;
    Entry decide_entry(Pool &pool, int64_t came_ms, bool leases);
    Entry decide_at_primary(Lane &lane, int64_t came_ms, bool leases);
    bool has_recent_result(Lane &lane, int64_t came_ms);
    void wake_unchecked();
    bool may_check(int node) const;
    void begin_check(Lane &lane);
    void close_check_connection(Lane &lane);
    void on_check_failed(Lane &lane, std::string_view report_body, bool unreachable);
    void find_connection_for_check(Lane &lane);
    void read_login_rights(ServerConnection &server);
    void end_check(Lane &lane, LoginCheck::Result result);
    void watch_checks(int64_t now_ms);
    void leave_primary();
    void freeze_primary();
    void lose_undelivered();
    void avoid_silent_nodes(int64_t now_ms);
    void read_elsewhere(int node);
    bool complies() const;
    void admit_newcomers();
    void count_held();
    void end_hopeless_reads();
    void send_elsewhere(std::vector<Waiter *> &waiters);
    void fail_waiters(Lane &lane, std::string_view report_body, const ParameterSetRef &birth);
    void fail_late_waiters(Lane &lane, int64_t now_ms);
    void give_to(ServerConnection &server, Lane &lane);
    void serve_from_idle(Lane &lane);
    bool ask_for_defaults(ServerConnection &server);
    void use_idle_for_facts(ServerConnection &server);
    void want_outdated_facts();
    bool inspect(ServerConnection &server);
    [[gnu::cold]] bool inspect_after_ddl(ServerConnection &server);
    void begin_inspection(ServerConnection &server, const std::string &sql);
    void end_inspection(ServerConnection &server);
    void inspect_idle(int64_t now_ms);
    void renew_after_change(const ServerConnection &checked, const FunctionWatch::Change &change);
    size_t choose_idle(const Lane &lane, const Waiter &waiter) const;
    size_t choose_waiter(const Lane &lane, const ServerConnection &server) const;
    bool awaits_own(const Lane &lane, const Waiter &waiter) const { return saving_ > 0 && own_is_busy(lane, waiter); }
    bool own_is_busy(const Lane &lane, const Waiter &waiter) const;
    bool could_open(const Lane &lane) const;
    template <class Visit> void for_each_lane(Visit visit) {
        for (const auto &[key, pool] : pools_) {
            for (Lane &lane : pool->lanes_) {
                visit(lane);
            }
        }
    }
    // Whoever waits in such a lane asks anew.
    template <class Concerned> void send_waiters_of(Concerned concerned) {
        std::vector<Waiter *> waiters;
        for_each_lane([&](Lane &lane) {
            if (concerned(lane)) {
                waiters.insert(waiters.end(), lane.waiters.begin(), lane.waiters.end());
                waiting_ -= lane.waiters.size();
                lane.waiters.clear();
            }
        });
        send_elsewhere(waiters);
    }
    void forget_unused();
    void count();
    void find_longest_wait();
    void count_waiting();
    void part_from_sequences(const Lane &needy);
    Waiter *owner_of(const ServerConnection &server) const;
    Waiter *owner_of(const NumbersAhead &question) const;
    bool ask_ahead_of(const Waiter &next, ServerConnection &server, const Waiter &owner);
    bool save_numbers(ServerConnection &server, const Waiter *next) {
        return server.drawn_here().any() && ask_owner_for_numbers(server, next);
    }
    void on_restored(ServerConnection &server, const NumbersAsked &asked, const std::string *text);
    bool ask_owner_for_numbers(ServerConnection &server, const Waiter *next);
    void retire(ServerConnection &idle);
    bool is_retiring() const;
    int free_slot() const;

    enum class Bar : uint8_t { nowhere, primary, everywhere };

    std::vector<std::unique_ptr<ServerConnection>> slots_;
    std::vector<std::unique_ptr<ServerConnection>> graveyard_;
    Departures departures_;
    std::map<std::pair<std::string, std::string>, std::unique_ptr<Pool>, std::less<>> pools_;
    std::map<std::string, std::unique_ptr<Database>> databases_;
    Bar barred_ = Bar::nowhere;
    uint32_t last_database_ = 0;
    int open_ = 0;
    size_t waiting_ = 0;
    bool waited_ = false;      // somebody, at the last tick
    int saving_ = 0;           // connections that are being asked for their owners' numbers
    bool parting_due_ = false; // somebody waits, and others may keep a connection for nothing but their numbers
    uint64_t hold_ = 0;        // SharedState::hold() as taken up, and kHoldIsolated
    uint64_t complied_ = 0;    // and as reported
    WriteRight right_ = WriteRight::held;
    std::vector<int64_t> silent_since_ms_; // by node, as the topology has it
    int64_t away_since_ms_ = 0;            // no primary, or it is barred
    int64_t back_since_ms_ = 0;
    int64_t slow_login_ms_ = 0;       // the last time that a node was reported for one
    int64_t refused_ms_ = 0;          // the last time that it passes; 0 = never
    int64_t configured_ms_ = 0;       // a server has read its configuration anew; 0 = not that we know
    bool any_unwanted_ = false;       // ServerConnection::unwanted()
    std::vector<Waiter *> newcomers_; // who began to wait for that in this turn
    TimerEvent doubt_;

    std::vector<Lane *> checking_;                         // their login checks are under way
    std::vector<std::pair<uint32_t, uint64_t>> unchecked_; // sessions that wait for one: index and identity
    TimerEvent checked_;
};

} // namespace pgbalancer
