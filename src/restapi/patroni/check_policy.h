// check_policy.h: decides whether a member passes each of Patroni's health checks. Pure.
//
// Load balancers and probes read only the HTTP status, and then send statements to the member. So a check passes only
// if pgbalancer itself would send such a statement there.
#pragma once

#include "restapi/http/http_message.h"
#include "restapi/patroni/member.h"

#include <optional>
#include <string_view>
#include <utility>

namespace pgbalancer {

enum class MemberCheck : uint8_t {
    primary,
    leader,
    standby_leader, // leader of a standby cluster; this check never passes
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
// condition that is invalid or cannot be verified fails the check. The primary and leader checks ignore the query.
bool passes(MemberCheck check, const ClusterMember &member, const HttpRequest &request);

// The /readiness check: the member is the leader, or a usable replica within the `lag` parameter. The replay lag
// counts, or with mode=write the receive lag.
bool is_ready(const ClusterMember &member, const HttpRequest &request);

} // namespace pgbalancer
