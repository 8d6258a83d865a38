// problem_policy.h: decides when errors, refused logins, open transactions and lag are worth naming. Pure.
//
// These are *problems*: causes that `why` lists although no client is queued. All times are durations up to now.
#pragma once

#include "health/diagnosis/wait_policy.h"

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns a text such as "SQLSTATE 53100 (disk full)". For `routine`, see ErrorOrigin.
std::string error_text(std::string_view sqlstate, std::string_view routine = {});
std::string error_advice(std::string_view sqlstate, std::string_view routine = {}); // for a statement's error

// One pool during the last `span_ms`. The errors are either all server faults (is_server_fault()), or none is.
struct ErrorFacts {
    std::string database = {};
    std::string user = {};
    int64_t span_ms = 0;
    int64_t quiet_ms = 0; // since the last error
    uint64_t statements = 0;
    uint64_t transactions = 0;
    uint64_t errors = 0;
    std::vector<std::string> latest = {}; // SQLSTATEs of the last few errors
    NodeNumber node = kNoNodeNumber;      // the node with the last error; none = a plain server
    bool has_standby_leader = false;
};
std::optional<WaitExplanation> explain_errors(const ErrorFacts &facts);
// Whether several statements have just been ended by lock_timeout, statement_timeout or a cancel request.
bool shows_timeouts(const ErrorFacts &facts);

// One pool's run of refused logins; see LoginRefusals.
struct RefusalFacts {
    std::string database = {};
    std::string user = {};
    uint64_t count = 0;
    int64_t span_ms = 0;      // since the first refusal
    int64_t quiet_ms = 0;     // since the last one
    bool names_exist = false; // the pool has logged in before, or the catalog has its database and its user
    std::string sqlstate = {};
    std::string message = {};
    NodeNumber node = kNoNodeNumber; // none = a plain server
    uint64_t clients = 0;            // connected to the pool
};
std::optional<WaitExplanation> explain_refusals(const RefusalFacts &facts);
// For the clients that pgbalancer itself refuses. The facts have no node, and name the pool with the most clients.
std::optional<WaitExplanation> explain_refused_clients(const RefusalFacts &facts);

// Names the pool with the most old transactions. `limit_of` returns how many connections a connection's pool may have.
std::optional<WaitExplanation> explain_open_transactions(std::span<const HeldConnection> all,
                                                         const std::function<int(const HeldConnection &)> &limit_of);

struct LagFacts {
    ServerActivity server = {}; // only the number and the address
    int64_t lag_ms = 0;
    int64_t behind_ms = 0;      // for how long the standby has been seen with WAL to replay
    int64_t stalled_ms = 0;     // the last part of that time, in which it has replayed nothing
    int64_t apply_delay_ms = 0; // recovery_min_apply_delay
    int64_t threshold_ms = 0;   // delay_threshold_by_time
    bool is_paused = false;
    bool is_blocked = false; // replay waits for a lock
    bool lacks_wal = false;  // the standby has replayed all that it has received
};
// Returns the remark for the lists of nodes and the forecast, or an empty text if the lag is no problem.
std::string lag_remark(const LagFacts &facts);
std::optional<WaitExplanation> explain_lag(const LagFacts &facts);

// A standby cluster's link to the other site.
struct SiteFacts {
    std::string link_problem = {};         // see site_link_problem()
    std::string error = {};                // why pgbalancer cannot ask the other site; may name a user
    std::vector<std::string> lagging = {}; // a sentence for each node that exceeds standby_cluster_max_lag
    bool has_primary = false;              // the other site has one that answers
    int64_t lasted_ms = 0;
};
std::optional<WaitExplanation> explain_site_lag(const SiteFacts &facts);

// An unplanned loss of all connections to a node.
struct Interruption {
    enum class Kind : uint8_t { restart, crash, failover };
    Kind kind = Kind::restart;
    NodeNumber node = kNoNodeNumber;
    NodeNumber successor = kNoNodeNumber; // with `failover`
    size_t count = 1;
    int64_t first_ms = 0; // since the first one
    int64_t last_ms = 0;
    std::string panic = {}; // the SQLSTATE with which the node has crashed, if a connection has received that
    std::string_view role = "primary"; // with `failover`: what the successor has become
};
WaitExplanation explain_interruption(const Interruption &facts);

// Whether the problem is listed even before queues and lock waits, which follow from it.
bool is_root_cause(const WaitExplanation &problem);
// Problems are listed in ascending rank: errors before delays, and causes before their usual effects.
int problem_rank(const WaitExplanation &problem);

// A node that was replaced as the primary, and is no standby yet.
WaitExplanation explain_former_primary(const NodeSnapshot &node, int64_t lasted_ms);

// Takes the message and the hint of a danger; see failover/conditions.h.
WaitExplanation explain_danger(WaitCause cause, const ServerActivity &server, std::string_view message,
                               std::string hint, int64_t lasted_ms);

} // namespace pgbalancer
