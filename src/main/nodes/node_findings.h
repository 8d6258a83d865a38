// node_findings.h: what the supervisor remembers about each server, because a later check might no longer show it.
//
// NodeTable::update_status() calls these functions in the order of this file. Supervisor only.
#pragma once

#include "main/nodes/cluster_record.h"

namespace pgbalancer {

// How long a standby in use may take to follow a new primary before it is quarantined.
constexpr std::chrono::seconds kFollowGrace{10};

// ---- Before the primary is chosen ----

// Remembers the position that a node which is down must reach before a failover may choose it without a request.
void note_missed_wal(ClusterRecord &cluster);
// Remembers how much WAL each standby has had. Returns true if that has changed.
bool note_stored_wal(ClusterRecord &cluster);
// In a standby cluster, finds the servers with WAL that the other site has given up, or has never had.
void compare_with_other_site(ClusterRecord &cluster);

// ---- Afterwards ----

// See NodeTable::left_behind_at().
void note_left_behind(ClusterRecord &cluster);
// Marks second primaries as diverged: each of two primaries commits what the other lacks. But the current primary may
// have stopped just before the other was promoted, so only a check of it that began later proves the overlap.
void find_diverged(ClusterRecord &cluster);
// Notes since when a primary lacks its proof, and marks servers that were set back or have WAL of their own.
void note_unproven(ClusterRecord &cluster, std::span<const ClusterNode> all);
// Called when there is no primary. Ends all probations if no standby is in use, so that a failover has a candidate.
void end_probations(ClusterRecord &cluster);
void update_behind_since(const ClusterRecord &cluster, NodeRecord &node, bool unconfirmed,
                         std::chrono::nanoseconds now);
// Returns true if NodeSnapshot::former_primary has changed.
bool update_former_primary(ClusterRecord &cluster, int index, NodeFault fault);

// ---- For operations ----

// Returns true if the standby streams from another server than the last primary. If no primary has been seen since
// the start, the saved state answers.
bool cascades(const ClusterRecord &cluster, int index);
// Returns why auto_recovery may not overwrite the node's server, or an empty text if it may.
std::string_view why_not_overwritten(const ClusterRecord &cluster, int index);
// Returns what a promotion gave up of the timeline of the node's server, or null.
const GivenUpTail *given_up_tail(const ClusterRecord &cluster, int index);

} // namespace pgbalancer
