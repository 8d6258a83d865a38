// member.h: a node as Patroni's tools see it: a named member of a cluster, its health checks and its status. Only reads
// shared memory.
#pragma once

#include "common/json.h"
#include "config/config.h"
#include "restapi/http/http_message.h"
#include "shm/node_report.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class ApiServer;

// Whether commits on the primary wait for a standby: no, as a synchronous standby, or as one of a quorum.
enum class SyncRole : uint8_t { none, sync, quorum };

// `index` is -1 if there is no such node.
struct ClusterMember : NodeReport {
    std::string name;
    NodeTags tags;
    bool is_leader = false;   // the member is the primary and accepts writes, or leads a standby cluster
    bool lags_site = false;   // the member lags behind the other site by more than standby_cluster_max_lag
    bool is_balanced = false; // the member may receive reads
    SyncRole sync = SyncRole::none;
    // Bytes behind the primary. Unlike lag_bytes, these use the primary's last known position while there is none.
    std::optional<uint64_t> replay_lag;
    std::optional<uint64_t> receive_lag;

    bool leads_standbys() const { return is_leader && is_standby_leader(); }
    bool leads_writes() const { return is_leader && !is_standby_leader(); }
    bool is_replica() const { return !is_leader && snapshot.is_used() && is_confirmed_standby(); }
    // Whether the server responds, even if pgbalancer does not use it.
    bool is_running() const;
    // Includes a standby leader.
    bool is_standby() const { return is_running() && !leads_writes() && seen.in_recovery; }
};

// Returns the members' names by index in the node table. A name is backend_application_nameN. Duplicates become
// host:port, and remaining duplicates get "-N" appended. Pure.
std::vector<std::string> member_names(const Config &config);

// `id` is the N of backend_*N.
ClusterMember read_member(const ApiServer &api, NodeNumber id);
// Returns all members, sorted by name.
std::vector<ClusterMember> read_members(const ApiServer &api);

// "running", "starting", "restarting", "creating replica", "stopped" or "unknown".
std::string_view state_of(const ApiServer &api, const ClusterMember &member);
// Returns "streaming", "in archive recovery" or an empty string.
std::string_view replication_state_of(const ClusterMember &member);

// ---- Health checks. Pure. ----
//
// Load balancers and probes read only the HTTP status, and then send statements to the member. So a check passes only
// if pgbalancer itself would send such a statement there.

enum class MemberCheck : uint8_t {
    primary,
    leader,
    standby_leader, // leader of a standby cluster
    replica,
    read_only,
    synchronous,
    read_only_synchronous,
    quorum,
    read_only_quorum,
    asynchronous,
    health,
};
// The health checks by URL path.
inline constexpr std::pair<std::string_view, MemberCheck> kMemberChecks[] = {
    {"/", MemberCheck::primary},
    {"/primary", MemberCheck::primary},
    {"/master", MemberCheck::primary},
    {"/read-write", MemberCheck::primary},
    {"/leader", MemberCheck::leader},
    {"/standby-leader", MemberCheck::standby_leader},
    {"/standby_leader", MemberCheck::standby_leader},
    {"/replica", MemberCheck::replica},
    {"/standby", MemberCheck::replica},
    {"/read-only", MemberCheck::read_only},
    {"/synchronous", MemberCheck::synchronous},
    {"/sync", MemberCheck::synchronous},
    {"/read-only-sync", MemberCheck::read_only_synchronous},
    {"/read-only-synchronous", MemberCheck::read_only_synchronous},
    {"/quorum", MemberCheck::quorum},
    {"/read-only-quorum", MemberCheck::read_only_quorum},
    {"/asynchronous", MemberCheck::asynchronous},
    {"/async", MemberCheck::asynchronous},
    {"/health", MemberCheck::health},
};
std::optional<MemberCheck> check_named(std::string_view path);

// Also applies the query's conditions: tag_NAME, and for reads from a replica also lag and replication_state. A
// condition that is invalid or cannot be verified fails the check. The checks for a leader ignore the query.
bool passes(MemberCheck check, const ClusterMember &member, const HttpRequest &request);

// The /readiness check: the member is the leader, or a usable replica within the `lag` parameter. The replay lag
// counts, or with mode=write the receive lag.
bool is_ready(const ClusterMember &member, const HttpRequest &request);

// ---- The status in Patroni's format, returned by each health check and by /patroni ----

// The Patroni release that this API is compatible with, as reported to tools.
inline constexpr std::string_view kPatroniVersion = "3.0.3";

Json status_json(const ApiServer &api, const ClusterMember &member);

std::optional<Schedule> scheduled_switchover(const SharedState &shared);
// `node` is an index in the node table.
std::optional<Schedule> scheduled_restart(const SharedState &shared, int node);
Json restart_json(const Schedule &schedule);

// Formats a time like 2019-09-24T10:36:00.123456+00:00. `separator` is ISO 8601's 'T', or a blank.
std::string iso_time(int64_t wall_us, char separator = 'T');

} // namespace pgbalancer
