#include "restapi/patroni/check_policy.h"

#include "config/size_text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

bool has_lag_below(const std::optional<uint64_t> &lag, const HttpRequest &request) {
    const auto text = request.parameter("lag");
    if (!text) {
        return true;
    }
    const auto most = parse_bytes(*text);
    return most && lag && *lag <= *most;
}

bool serves_reads(const ClusterMember &member, const HttpRequest &request) {
    const auto state = request.parameter("replication_state");
    return member.is_replica() && member.is_balanced && has_lag_below(member.replay_lag, request) &&
           (!state || *state == replication_state_of(member));
}

// Whether the member has every tag that the query names as tag_NAME=VALUE.
bool has_tags(const ClusterMember &member, const HttpRequest &request) {
    constexpr std::string_view kPrefix = "tag_";
    for (const auto &[name, value] : request.parameters()) {
        if (!name.starts_with(kPrefix)) {
            continue;
        }
        const auto tag = std::ranges::find(member.tags.list(), name.substr(kPrefix.size()), &NodeTag::name);
        if (tag == member.tags.list().end() || tag->value_text() != value) {
            return false;
        }
    }
    return true;
}

} // namespace

std::optional<MemberCheck> check_named(std::string_view path) {
    const auto *const found = std::ranges::find(kMemberChecks, path, &std::pair<std::string_view, MemberCheck>::first);
    return found == std::end(kMemberChecks) ? std::nullopt : std::optional(found->second);
}

bool passes(MemberCheck check, const ClusterMember &member, const HttpRequest &request) {
    const auto reads = [&](SyncRole role) { return member.sync == role && serves_reads(member, request); };
    const auto fits = [&] {
        switch (check) {
        case MemberCheck::replica: return serves_reads(member, request);
        case MemberCheck::read_only: return member.leads || serves_reads(member, request);
        case MemberCheck::synchronous: return reads(SyncRole::sync);
        case MemberCheck::read_only_synchronous: return member.leads || reads(SyncRole::sync);
        case MemberCheck::quorum: return reads(SyncRole::quorum);
        case MemberCheck::read_only_quorum: return member.leads || reads(SyncRole::quorum);
        case MemberCheck::asynchronous: return reads(SyncRole::none);
        case MemberCheck::health: return member.snapshot.is_used();
        default: return false;
        }
    };
    // The primary and leader checks ignore tags.
    return check == MemberCheck::primary || check == MemberCheck::leader ? member.leads
                                                                         : fits() && has_tags(member, request);
}

bool is_ready(const ClusterMember &member, const HttpRequest &request) {
    const bool writes = request.parameter("mode") == "write";
    return member.leads ||
           (member.is_replica() && has_lag_below(writes ? member.receive_lag : member.replay_lag, request));
}

} // namespace pgbalancer
