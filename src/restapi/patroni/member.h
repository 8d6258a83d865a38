// member.h: a node as Patroni's tools see it: a named member of a cluster. Runs in the REST API process, and only reads
// shared memory.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Api;

// Whether commits on the primary wait for a standby: no, as a synchronous standby, or as one of a quorum.
enum class SyncRole : uint8_t { none, sync, quorum };

struct ClusterMember {
    int index = -1; // index in the node table; -1 if there is no such node
    std::string name;
    NodeSnapshot snapshot;
    NodeObservation seen;
    NodePosition position;
    NodeDetails details;
    NodeTags tags;
    bool leads = false;       // the member is the primary and accepts writes
    bool is_balanced = false; // the member may receive reads
    SyncRole sync = SyncRole::none;
    std::optional<uint64_t> replay_lag; // bytes behind the primary, or behind its last known position
    std::optional<uint64_t> receive_lag;

    bool is_replica() const {
        return !leads && snapshot.is_used() && snapshot.role == NodeRole::standby && !snapshot.unconfirmed;
    }
    // Whether the server responds, even if pgbalancer does not use it.
    bool is_running() const;
    bool is_standby() const { return is_running() && !leads && seen.in_recovery; }
};

// Returns the members' names by index in the node table. A name is backend_application_nameN. Duplicates become
// host:port, and remaining duplicates get "-N" appended. Pure.
std::vector<std::string> member_names(const Config &config);

// `id` is the N of backend_*N.
ClusterMember read_member(const Api &api, int id);
// Returns all members, sorted by name.
std::vector<ClusterMember> read_members(const Api &api);
std::optional<ClusterMember> find_member(const Api &api, std::string_view name);

// "running", "starting", "restarting", "creating replica", "stopped" or "unknown".
std::string_view state_of(const Api &api, const ClusterMember &member);
// Returns "streaming", "in archive recovery" or an empty string.
std::string_view replication_state_of(const ClusterMember &member);

} // namespace pgbalancer
