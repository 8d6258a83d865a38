// member.h: a node as Patroni's tools know it: a member of a cluster, with a name of its own. REST API process; reads
// shared memory only.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Api;

// Whether commits on the primary wait for it.
enum class SyncRole : uint8_t { none, sync, quorum };

struct ClusterMember {
    int index = -1; // in the node table; -1: there is no such node
    std::string name;
    NodeSnapshot snapshot;
    NodeObservation seen;
    NodePosition position;
    NodeDetails details;
    NodeTags tags;
    bool leads = false;       // it takes writes
    bool is_balanced = false; // reads may go there
    SyncRole sync = SyncRole::none;
    std::optional<uint64_t> replay_lag; // bytes behind the primary, or behind what is known of the last one
    std::optional<uint64_t> receive_lag;

    bool is_replica() const {
        return !leads && snapshot.is_used() && snapshot.role == NodeRole::standby && !snapshot.unconfirmed;
    }
    // Answers; what it is used for is another question.
    bool is_running() const;
    bool is_standby() const { return is_running() && !leads && seen.in_recovery; }
};

// By their places in the node table: backend_application_nameN; where two have the same, host:port, and where these are
// the same, too, with N behind it. Pure.
std::vector<std::string> member_names(const Config &config);

// N of backend_*N.
ClusterMember read_member(const Api &api, int id);
// All there are, in the order of their names.
std::vector<ClusterMember> read_members(const Api &api);
std::optional<ClusterMember> find_member(const Api &api, std::string_view name);

// "running", "starting", "restarting", "creating replica", "stopped" or "unknown".
std::string_view state_of(const Api &api, const ClusterMember &member);
// "streaming", "in archive recovery" or nothing.
std::string_view replication_state_of(const ClusterMember &member);

} // namespace pgbalancer
