// router.h: to which node a statement or batch goes, and why.
//
// Pure: the result depends on the statement's needs, the session, the nodes, the configuration and a random number. No
// clock, no shared memory, no allocation. Any process may call it; workers do so once per Query or batch.
//
// The basic rule is that no transaction is ever open on a standby. A read runs on a standby as its own implicit
// transaction, while the client's BEGIN, if any, stays deferred. The first statement that is not a plain read opens the
// transaction on the primary. The session then stays on that server connection until the transaction ends, and needs no
// routing. RouteSession records this (`stay_reason`) only for the counters and for EXPLAIN ROUTE.
// Standby sessions (../reads/standby_sessions.h) do not use the router.
#pragma once

#include "child/routing/topology.h"
#include "common/state_archive.h"
#include "config/config.h"
#include "shm/catalog_layout.h"
#include "shm/names.h"
#include "sql/classification.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <utility>

namespace pgbalancer {

inline constexpr TableKey kNoTable = kAllDatabases; // no table has that key

// What a statement or batch requires of a node. Made by RoutingRules (routing_need.h).
struct RoutingNeed {
    bool standby = true;                     // the statement itself allows a standby to run it
    RouteReason why = RouteReason::balanced; // the reason if `standby` is false
    bool changes = false;                    // not proven to be a read, so its completion advances the session's mark
    bool uses_now = false;                   // uses now() or the like, which must be the same throughout a transaction
    bool several = false;                    // more than one statement
    bool queries = false;                    // takes a snapshot: neither SHOW nor an empty query
    bool hintable = true;                    // a hint may send the statement to a standby even if !standby
    bool sets_locally = false;               // changes settings for the deferred transaction (LocalSettings)
    bool may_be_long = false;                // avoids a standby that cancels long reads
    bool opens_on_primary = false;           // on the primary, the read opens the deferred transaction
    bool sets_for_session = false;           // with `sets_locally`: a commit makes the setting last
    bool unparsed_read = false;              // `standby` is false only because a read was judged by its words
    RoutingHint hint = RoutingHint::none;
    ShortNodeNumber hint_node{0};
    bool ticket = false;      // a hint names a ticket; the caller reads it from the text and sets visible_lsn
    uint64_t visible_lsn = 0; // a standby must have replayed the WAL up to here; see RouteSession
    // With read_your_writes = table: the newest mark (time of a write) among the tables read, and its table.
    int64_t table_mark_us = 0;
    TableKey table = kNoTable;
    // For a strict read: a standby must have replayed all that the primary had flushed at this time.
    int64_t arrival_us = 0;

    // Whether the request may run again if its server connection is lost.
    bool only_reads() const { return standby || unparsed_read; }
    // Adds another statement's need. A batch is one implicit transaction, so it needs what any of its statements needs.
    void merge(const RoutingNeed &other);
    bool operator==(const RoutingNeed &) const = default;
};

// Why a session must stay on the primary. A login trigger may leave other state on a standby than on the primary.
enum class StayReason : uint8_t { none, pinned, session_mode, transaction, login_trigger };

// The kind of the client's deferred transaction, which no server knows of yet. Isolation levels above READ COMMITTED
// need one snapshot for all statements; READ WRITE announces a write.
enum class DeferredKind : uint8_t {
    no_transaction,
    plain,    // BEGIN, also READ ONLY, at READ COMMITTED (or UNCOMMITTED)
    isolated, // REPEATABLE READ, SERIALIZABLE or READ WRITE, from BEGIN, SET TRANSACTION or the session's default
};

// Whether a session's transaction can have settings that are repeated on standbys (../settings/local_settings.h).
enum class LocalScope : uint8_t { none, deferred, has_settings };

// Where the redirect preference lists send a session's reads. Made once, at login (RedirectPreferences).
struct RedirectTarget {
    enum class Kind : uint8_t { none, primary, standby, node };
    Kind kind = Kind::none;
    ShortNodeNumber node_id{0}; // N of backend_*N
    float ratio = 1;            // the share of choices that go to this target; the rest go to the other nodes
};

// A session's default_transaction_isolation.
enum class DefaultIsolation : uint8_t {
    read_committed,
    repeatable_read, // a transaction block needs the primary
    serializable,    // a standby refuses every statement
};

// How far the next message of a standby session has got in finding its server (../reads/standby_sessions.h).
enum class StandbyWait : uint8_t { none, begun, over };

// What the router keeps in a session. Times are microseconds of the monotonic clock.
struct RouteSession {
    // The session's mark: when its latest possible write completed, or 0 if it has not written.
    int64_t mark_us = 0;
    // The highest fresh_until_us of the standbys that the session has read from. A less fresh standby is not used.
    int64_t seen_us = 0;
    // When the session last read from a standby, whose index is `read_from` (-1 if none). That standby may have shown
    // data up to this time. So another standby must be fresh until then, or until `changed_us` if that is earlier.
    int64_t read_us = 0;
    // A standby must have replayed the WAL up to here (pgbalancer.ticket). 0 allows any standby, and the maximum none.
    uint64_t visible_lsn = 0;
    // When data may last have been changed through this pgbalancer. The maximum means just now, or not looked up.
    int64_t changed_us = std::numeric_limits<int64_t>::max();
    // When the session's role or database defaults last changed. A standby that is less fresh has the old settings.
    int64_t defaults_us = 0;
    // Before this time, no read waits for a standby (../reads/replay_waits.h). In a standby session, `standby_wait`
    // has begun at this time.
    int64_t next_wait_us = 0;
    int16_t read_from = -1;
    uint16_t read_server = 0; // the low bits of that standby's id, because a node can lead to another server later
    RedirectTarget redirect;
    uint32_t chosen_version = 0; // Topology::version() when `chosen` was set; the choice ends when the version changes
    int16_t chosen = -1;         // index of the node chosen for the session or transaction, or -1
    StayReason stay_reason = StayReason::none;
    DeferredKind announced = DeferredKind::no_transaction;
    DefaultIsolation isolation = DefaultIsolation::read_committed;
    bool wrote = false;                // the session may have written since its login
    bool wrote_in_transaction = false; // the session may have written in an explicit transaction
    bool chosen_by_preference = false; // a redirect preference list determined `chosen`
    bool untracked_statement = false;  // since the last ticket: WAIT FOR LSN, or a statement not checked for writes
    bool strict = false;               // the session's reads are strict
    bool stale = false;                // read_your_writes is off for the session's database or user
    StandbyWait standby_wait : 2 = StandbyWait::none;
    bool reads_nothing : 1 = false; // the next request of a standby session needs no earlier commit
    bool spreads_reads : 1 = false; // pgbalancer.spread_reads
};

// Random numbers for decide_route(): fast, but not cryptographically secure.
class RouteRandom {
  public:
    explicit RouteRandom(uint64_t seed) : state_(seed) {}
    uint64_t next() { // splitmix64
        uint64_t z = state_ += 0x9e3779b97f4a7c15;
        z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
        z = (z ^ z >> 27) * 0x94d049bb133111eb;
        return z ^ z >> 31;
    }

  private:
    uint64_t state_;
};

// The parameters of Config that routing uses, converted to the units in which they are compared.
struct LoadBalancing {
    bool enabled = true;           // load_balance_mode
    bool per_statement = false;    // statement_level_load_balance
    bool prefer_lower_lag = false; // prefer_lower_delay_standby
    bool fresh = true;             // read_your_writes is not off
    bool by_table = true;          // read_your_writes = table or strict
    bool global = false;           // read_your_writes = global
    LoadBalancePolicy policy = LoadBalancePolicy::random;
    DisableOnWrite on_write = DisableOnWrite::transaction;
    uint64_t max_lag_bytes = 0; // 0 means no limit
    int64_t max_delay_us = 0;   // 0 means no limit
    int64_t max_wait_us = 0;    // read_your_writes_wait

    bool lags(const RoutingNode &node) const {
        return (max_lag_bytes != 0 && (!node.lag_known || node.lag_bytes > max_lag_bytes)) ||
               (max_delay_us != 0 && (node.delay_us < 0 || node.delay_us > max_delay_us));
    }
    static LoadBalancing of(const Config &config);
};

struct Route {
    int node = -1; // index in the node table; -1 if no primary has been known yet, so the session must wait
    RouteReason reason = RouteReason::single;
    // The node to keep for the session or transaction, or -1 if there is none; see note_route(). It differs from `node`
    // if the chosen standby is not fresh enough, or lags too much, at the moment.
    int16_t chosen = -1;
    bool by_preference = false; // a redirect preference list determined `chosen`
    bool may_improve = false;   // a strict read gets a standby, or the chosen one, if it waits for the next positions
    TableKey table = kNoTable;  // the table that keeps the read on the primary
};

// Returns the route to the primary or to a standby that is up. With read_your_writes = global, `global_mark_us` is the
// time of the newest write acknowledged to any session; otherwise it is 0. `random` picks among the eligible nodes.
[[nodiscard]] Route decide_route(const RoutingNeed &need, const RouteSession &session, const Topology &nodes,
                                 const LoadBalancing &how, int64_t global_mark_us, uint64_t random);

// Remembers route.chosen for the session's later reads. If a standby runs the statement, also remembers its freshness.
void note_route(RouteSession &session, const Route &route, const Topology &nodes);
// Call when a real or deferred transaction ends. With statement_level_load_balance, this drops the chosen node.
void note_transaction_end(RouteSession &session, const LoadBalancing &how);
// Advances the session's mark. Call before the client learns that a write (RoutingNeed::changes) or its transaction has
// completed. Read `now_us` from the clock after the server's answer; do not use the worker's cached time. With an
// earlier time, a standby that lacks the write could count as fresh.
inline void note_write(RouteSession &session, int64_t now_us, bool in_explicit_transaction) {
    session.mark_us = std::max(session.mark_us, now_us);
    session.wrote = true;
    session.wrote_in_transaction |= in_explicit_transaction;
}

// The node for a client's next Query or batch (the "request"), and whether that can still change.
//
// The node is chosen before a server connection is leased. On the primary, later requests stay there until the lease
// ends. A standby gets only reads, one request at a time. If the standby refuses a request or is lost, the primary runs
// the request instead (ReadGuard). Owned by the session. Single-threaded, no I/O.
class NodeChoice {
  public:
    // The session's state that decide_route() uses and note_route() updates.
    RouteSession &memory() { return memory_; }
    const RouteSession &memory() const { return memory_; }
    // The route of the current request, or of the next one.
    const Route &route() const { return route_; }
    // Call before sending any part of the request. Returns true for the first part.
    bool note_sent() { return !std::exchange(sent_, true); }
    bool was_sent() const { return sent_; }
    bool can_move() const { return !is_retried(); }
    void carry(StateArchive &archive, const Topology &topology);

    // -- The choice.
    // Sets a route that does not depend on the request: the same node as before, or the primary.
    void set_route(const Route &route) {
        route_ = route;
        sent_ = false;
    }
    // Sets the router's choice for a request of `bytes` bytes. A `repeatable` request is rerun if the primary is lost.
    void choose(const Route &route, int primary, size_t bytes, bool repeatable);
    // Makes the primary run the request as a standby would: outside the deferred transaction.
    void choose_as_read(size_t bytes) {
        left_ = static_cast<uint32_t>(bytes);
        state_ = State::chosen;
    }
    // Drops a choice that has not been acted on, so that the request is routed again.
    void reconsider();

    // -- The state of the request.
    // A node was chosen for a read, but nothing has been sent to it yet.
    bool is_chosen() const { return state_ == State::chosen; }
    // The request, or a part of it, has been sent to a standby.
    bool is_read() const { return state_ == State::sent || state_ == State::refused; }
    // The whole request has been sent to the standby.
    bool is_fully_sent() const { return is_read() && left_ == 0; }
    bool is_refused() const { return state_ == State::refused; }
    // The request is being retried, so it must go to the primary.
    bool is_retried() const { return state_ == State::retried || state_ == State::retried_after_refusal; }
    // The bytes of the request that the session has not handled yet.
    uint32_t left() const { return left_; }

    void begin_read() { state_ = State::sent; }
    void handled(size_t bytes) {
        left_ -= static_cast<uint32_t>(std::min<size_t>(bytes, left_));
        memory_.standby_wait = StandbyWait::none;
    }
    void refuse() { state_ = State::refused; } // the standby refused; the request is retried when the lease ends
    // Marks the request for a retry. Returns the number of its unhandled bytes, which the retry replaces too.
    uint32_t retry() {
        state_ = is_refused() ? State::retried_after_refusal : State::retried;
        return std::exchange(left_, 0U);
    }
    // Call when the request has been answered or lost.
    void end() {
        memory_.standby_wait = StandbyWait::none;
        left_ = 0;
        state_ = State::none;
    }
    // Returns how many bytes of a read on the primary to keep for a retry. Later calls return 0.
    size_t take_retry_bytes() { return std::exchange(kept_, uint16_t{0}); }
    bool has_retry_bytes() const { return kept_ != 0; }

  private:
    enum class State : uint8_t { none, chosen, sent, refused, retried, retried_after_refusal };

    RouteSession memory_;
    Route route_;
    uint32_t left_ = 0; // unhandled bytes of a read for a standby
    uint16_t kept_ = 0;
    State state_ = State::none;
    bool sent_ = true;
};

} // namespace pgbalancer
