// wait_layout.h: the shared memory that says why clients wait or fail. Part of layout.h, whose conventions apply.
//
// The health process finds the causes (health/diagnosis/wait_policy.h). The REST API shows them, the supervisor logs
// them, and a worker adds one to the error of a client that has waited too long.
#pragma once

#include "shm/error_classes.h"
#include "shm/primitives.h"

#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

enum class WaitCause : uint8_t {
    lock_holder,
    slow_statements, // also long transactions
    pinned_sessions,
    greedy_user,
    pool_too_small,
    server_full,
    no_primary,
    paused,
    no_answer, // a worker does not respond, or new server connections do not open
    // Problems, for which no client has to be queued (health/diagnosis/problem_policy.h)
    server_errors,
    failing_statements,
    open_transactions,
    standby_lag,
    waiting_commits,
    refused_logins,
    former_primary,
    changed_load, // this and the next two are found by health/diagnosis/trend_policy.h
    long_statements,
    failed_logins,
    interruption, // a recent crash, restart or change of the primary
    // Dangers, which stop a server later (failover/conditions.h)
    replication_slots,
    failing_archiver,
    wraparound,
};
constexpr bool is_problem(WaitCause cause) { return cause >= WaitCause::server_errors; }

// The request to pgbalancer that ends a cause.
enum class WaitRemedy : uint8_t {
    none,
    end_sessions,
    cancel_sessions,
    set_parameter,
    promote,
    attach,
    restart,
    resume,
    cancel_operation,
};

// The texts hold no control character and no invalid UTF-8, except for `database` and `user`.
struct WaitExplanation {
    WaitCause cause = WaitCause::no_answer;
    bool is_planned = false; // has its own log lines, like a pause or an operation, and so gets no event
    int32_t subject = 0;     // tells problems with the same cause apart: a node's number, or an error class
    int64_t waited_ms = 0;   // for how long clients have been queued, or the problem has lasted
    uint64_t queued = 0;
    FixedText<64> database; // of the pool with the most queued clients, like `user`
    FixedText<64> user;
    FixedText<768> sentence;
    // Only for operators: SQL text, or the name in a failed login. It belongs at byte `detail_at` of the sentence.
    FixedText<304> detail;
    uint32_t detail_at = 0;
    FixedText<512> hint; // the sentence for clients, which names no session, user or database
    FixedText<512> advice;
    FixedText<1280> command; // a shell command that follows the advice; empty if there is none

    WaitRemedy remedy = WaitRemedy::none; // the same as `command`, if that is a request to pgbalancer
    FixedText<48> parameter;
    int32_t value = 0;          // of `parameter`, or the number of the node or operation that the remedy concerns
    uint32_t session_count = 0; // slots used in `sessions`
    std::array<uint32_t, 100> sessions{};
};

// What a session's statement waits for at the server.
struct ServerWait {
    uint32_t session = 0;
    int32_t server_pid = 0;
    FixedText<56> text;
};

struct alignas(uint64_t) RecentError {
    FixedText<6> sqlstate;
    int16_t node = 0; // index in the node table, or kPlainNode
};
static_assert(std::atomic<RecentError>::is_always_lock_free);

// A number of errors, and the latest of them. Written by any worker.
struct RecentErrorsShm {
    std::atomic<uint64_t> count{0};
    std::array<std::atomic<RecentError>, 7> latest{}; // error n is in slot n % 7

    void add(std::string_view sqlstate, int node) {
        RecentError entry{.sqlstate = {}, .node = static_cast<int16_t>(node)};
        entry.sqlstate.set(sqlstate);
        latest[count++ % latest.size()].store(entry, std::memory_order_relaxed);
    }
};

// The limit of PostgreSQL that has refused a connection.
enum class ServerLimit : uint8_t { max_connections, role, database };

// A run of refused logins of one pool at the primary, or at a plain server. An accepted login ends the run, and so does
// a pause of kRefusalsLastMs. Times are monotonic.
inline constexpr int64_t kRefusalsLastMs = 30000;
struct LoginRefusals {
    bool was_ever_accepted = false;
    uint64_t count = 0;
    int64_t first_ms = 0;
    // The last refusal
    int64_t last_ms = 0;
    int32_t node = 0;            // index in the node table, or kPlainNode
    FixedText<64> database = {}; // its name at the server
    FixedText<6> sqlstate = {};
    FixedText<256> message = {};
};

// Written by the health process, about twice a second.
struct WaitsShm {
    std::atomic<int64_t> checked_ms{0}; // monotonic
    std::atomic<uint32_t> count{0};
    std::array<DoubleSeqlockShm<WaitExplanation>, 16> explanations; // those with the most queued clients first
    std::atomic<uint32_t> server_wait_count{0};
    std::array<SeqlockShm<ServerWait>, 4096> server_waits;
    // The clients that pgbalancer itself has refused. Written by any worker, with SegmentShm::mutex held. An accepted
    // client does not end this run, because a limit still admits some clients.
    SeqlockShm<LoginRefusals> client_refusals;
    // Written by any worker: which node has last announced a crash or an immediate shutdown, and when (monotonic).
    std::atomic<int32_t> crashed_node{0};
    std::atomic<int64_t> crashed_ms{0};
    // Likewise, the last PANIC that a connection has received. It gives the reason for the crash that follows.
    std::atomic<RecentError> panic{};
    std::atomic<int64_t> panic_ms{0};
};

// One for each row of a pool (pool_layout.h).
struct PoolWaitShm {
    // Written by any worker: when a server last refused a connection as too many (monotonic), which one, and why.
    std::atomic<int64_t> refused_ms{0};
    std::atomic<int32_t> refusing_node{0};
    std::atomic<ServerLimit> limit{};
    // Written by any worker: when a queued client last timed out or left (monotonic).
    std::atomic<int64_t> gave_up_ms{0};
    // Written by the health process: the pool's slot in WaitsShm::explanations, as of `explained_ms` (monotonic).
    std::atomic<uint8_t> explanation{0};
    std::atomic<int64_t> explained_ms{0};
    // The servers' errors and pgbalancer's timeouts for the pool's statements; see is_server_fault().
    RecentErrorsShm server_faults;
    RecentErrorsShm other_errors;
    SeqlockShm<LoginRefusals> login_refusals; // written by any worker, with SegmentShm::mutex held

    void count_error(std::string_view sqlstate, int node) {
        (is_server_fault(sqlstate) ? server_faults : other_errors).add(sqlstate, node);
    }
};

// What a *subject* has done in one worker during one second. A subject is a statement of one database and user, or the
// logins of one user.
struct TrendFigures {
    uint64_t subject = 0;
    uint64_t name = 0;        // TrendName::key
    uint64_t executed_ns = 0; // the figures without `sqlstate` also have the time of the failed runs
    uint32_t runs = 0;
    FixedText<6> sqlstate = {}; // of all these runs; empty if they have succeeded
    bool is_login = false;
};

// Where an error comes from. Unlike the server's message, this holds no value of a user, and is never translated.
struct ErrorOrigin {
    FixedText<6> sqlstate = {};
    FixedText<34> routine = {}; // in the server's source
    FixedText<64> constraint = {};
};

// Describes a subject. A worker repeats the name while the subject is active.
struct TrendName {
    static constexpr int64_t kRepeatSeconds = 30;

    uint64_t key = 0;
    bool is_query = false;
    FixedText<64> database = {};
    FixedText<64> user = {};
    FixedText<64> source = {}; // a statement's application, or a login's address
    FixedText<224> text = {};  // without constants
    ErrorOrigin last_error = {};
};

// The last N entries of one writer. A reader that falls behind loses the older ones.
template <class T, size_t N> class FeedShm {
  public:
    void add(const T &entry) {
        const uint64_t at = end();
        entries_[at % N].write(entry);
        end_.store(at + 1, std::memory_order_release);
    }
    uint64_t end() const { return end_.load(std::memory_order_acquire); }
    // Visits the entries from `next` on, and advances `next`.
    void read(uint64_t &next, const auto &visit) const {
        const uint64_t last = end();
        for (next = last - std::min<uint64_t>(last - next, N); next != last; next++) {
            if (T entry; entries_[next % N].read(entry)) {
                visit(entry);
            }
        }
    }

  private:
    std::atomic<uint64_t> end_{0};
    std::array<SeqlockShm<T>, N> entries_;
};

// One for each worker, which adds the figures at its first tick in each second. The health process reads them.
struct TrendsShm {
    FeedShm<TrendFigures, 2048> figures;
    FeedShm<TrendName, 256> names;
};

// Readers ignore what the health process has written longer ago than this.
inline constexpr int64_t kExplanationLastsMs = 5000;

} // namespace pgbalancer
