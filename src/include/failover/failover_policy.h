// failover_policy.h: decides when the primary is lost and a failover is due. Pure. successor.h chooses the
// standby to promote.
//
// One refused connection does not mean that the server is dead. After a restart, or the crash of a single server
// process, the server refuses connections for a moment and then reports that it is starting up.
#pragma once

#include "config/config.h"
#include "shm/layout.h"

#include <chrono>
#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

struct FailoverSettings {
    std::chrono::milliseconds confirm_time{3000};
    std::chrono::milliseconds startup_grace{60000};
};

// Returns how long the primary must be down before a failover. After a clean shutdown it is expected to return.
std::chrono::milliseconds confirm_time_of(const Config &config, const NodeObservation &primary);

enum class PrimaryCondition : uint8_t {
    present,
    // The server does not answer, is quarantined, or is a standby after an interrupted switchover. Or no primary has
    // been seen yet, and a node is down.
    down,
    not_ready, // the server answers, but is starting up or is now a standby
    // No standby may be promoted: an operator has taken the primary out of use, or its flags forbid a failover, or the
    // server answers without showing its role, or the primary was never known.
    no_failover,
};

struct PrimaryView {
    PrimaryCondition condition = PrimaryCondition::no_failover;
    bool known = false;   // a primary has been seen since the start
    bool standby = false; // at least one standby may be promoted
    int answering = 0;    // number of nodes that are up or quarantined, in any role
};

struct PrimaryRecord {
    int primary = -1; // index of the node that takes writes, -1 = none
    int former = -1;  // index of the previous primary; -1 if there was none since the start
    // A switchover was interrupted. If the former primary is now a standby, only a failover will promote a node.
    bool switchover_interrupted = false;
    bool was_ever_known = true; // see has_known_primary()
    // A failover replaces the standby leader, which `primary` and `former` then name, or sets up the first one.
    bool is_standby_cluster = false;
};

// Returns true if pgbalancer has used a primary of this cluster, also before its last start. Otherwise the primary may
// be running elsewhere, and only an operator promotes a standby. `last_primary` is an index in the node table, or -1.
bool has_known_primary(const AcceptedHistory &accepted, int last_primary);

// Says so, and what an operator can do.
std::string explain_unknown_primary(const AcceptedHistory &accepted);

// Returns true if the node runs as a primary and may have the cluster's data. No failover starts by itself then.
bool awaits_operator(const NodeSnapshot &node);

// `backends` has an entry for each of `nodes`.
PrimaryView view_primary(std::span<const NodeSnapshot> nodes, std::span<const BackendConfig> backends,
                         const PrimaryRecord &past);

// Tracks how long the primary has been missing. Call check() after every change, and at the time that it returns.
class PrimaryWatch {
  public:
    // Returns when a failover is due; a time up to `now` means at once. Returns nullopt if this state needs no
    // failover.
    std::optional<std::chrono::nanoseconds> check(const PrimaryView &view, std::chrono::nanoseconds now,
                                                  const FailoverSettings &settings);
    // Records a failed failover. The delay before a retry doubles each time, from 1 s up to 1 min. The delay is reset
    // when one more node answers, because the failover may have lacked that node.
    void failed(std::chrono::nanoseconds now);

  private:
    std::optional<std::chrono::nanoseconds> lost_since_; // since when there has been no primary, without a break
    std::optional<std::chrono::nanoseconds> down_since_; // since when the primary's server has not answered
    int answering_ = 0;
    std::chrono::milliseconds retry_delay_{0}; // 0 if no failover failed since the primary or another node returned
    std::chrono::nanoseconds retry_at_{0};
};

// ---- Whether a server counts as lost when several pgbalancers monitor it ----

// One voting pgbalancer's opinion of the server.
struct PeerVote {
    bool voted = false; // false if that pgbalancer is silent
    bool lost = false;
};

// For a server that this pgbalancer finds lost. `others` holds all other voters. Without `consensus`, returns true.
// With it, more than half of all voters, including this one, must agree. A silent voter does not count as agreeing.
bool is_lost_by_majority(std::span<const PeerVote> others, bool consensus);

} // namespace pgbalancer
