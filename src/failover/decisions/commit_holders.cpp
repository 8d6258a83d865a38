#include "failover/commit_holders.h"

#include "common/clock.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

SynchronousMode wanted_synchronous_mode(const Config &config) {
    const bool applies = promotes_standbys(config) && !config.work_dir.empty() &&
                         std::ranges::none_of(config.backends, &BackendConfig::always_primary);
    return config.synchronous_mode == SynchronousMode::automatic && !applies ? SynchronousMode::off
                                                                             : config.synchronous_mode;
}

CommitHolders decide_commit_holders(const SynchronousPromise &promise, const SampledStandbys &sampled,
                                    const RememberedStandbys &remembered) {
    if (promise.is_managed) {
        return {
            .nodes = promise.holders, .num_sync = static_cast<uint32_t>(promise.holders.count()), .needs_proof = true};
    }
    const bool is_sampled = sampled.sampled > remembered.remembered;
    CommitHolders holders{.nodes = is_sampled ? sampled.nodes : remembered.nodes,
                          .num_sync = is_sampled ? sampled.num_sync : remembered.num_sync,
                          .is_unknown = remembered.judged > std::max(sampled.sampled, sampled.gap)
                                            ? remembered.is_unknown
                                            : sampled.gap > sampled.sampled,
                          .doubt = sampled.doubt};
    const FindingStamp latest = std::max(sampled.sampled, remembered.remembered);
    size_t node = 0;
    for (const FindingStamp could_connect : sampled.could_connect) {
        if (could_connect > latest) {
            holders.nodes.set(node);
        }
        node++;
    }
    return holders;
}

CommitHolders commit_holders(const SharedState &shared) {
    const SynchronousShm &found = shared.synchronous();
    return decide_commit_holders(found.record.read().promise, found.sampled.read(), found.remembered.read());
}

CommitHolders observed_holders(const SharedState &shared) {
    return decide_commit_holders({}, shared.synchronous().sampled.read(), shared.synchronous().remembered.read());
}

bool is_reported_as_synchronous(const SharedState &shared, int node) {
    const CommitHolders holders = commit_holders(shared);
    if (holders.num_sync == 0 || !holders.nodes[node]) {
        return false;
    }
    const auto has_state = [&shared](int index) {
        NodePosition position;
        return shared.read_position(index, position) && !position.replication_sync_state.view().empty();
    };
    bool shows_states = false;
    for (int i = 0; i < shared.node_count(); i++) {
        shows_states = shows_states || has_state(i);
    }
    return holders.needs_proof || has_state(node) || !shows_states;
}

bool awaits_release(const SharedState &shared, int node) {
    constexpr int64_t kOutdatedUs = 5'000'000; // a keeper that hangs must not keep a drain from ending
    const SynchronousStatus status = shared.synchronous().status.read();
    return status.releasable[node] && monotonic_now_us() - status.sampled_monotonic_us < kOutdatedUs;
}

std::string why_group_lacks_mode(const SharedState &shared) {
    WatchdogView view;
    if (!shared.watchdog().view.read(view)) {
        return "the watchdog process has not started yet";
    }
    const bool is_in_force = shared.synchronous().record.read().promise.is_managed;
    for (size_t i = 0; i < view.peers.size(); i++) {
        const PeerView &peer = view.peers[i];
        const bool was_heard = !peer.version.view().empty() || peer.state == PeerState::alive;
        if (peer.state != PeerState::none && !peer.knows_synchronous_mode && (was_heard || !is_in_force)) {
            return fmt::format("pgbalancer {} {} a version without synchronous_mode", i,
                               was_heard ? "runs" : "has not been heard, and may run");
        }
    }
    return {};
}

} // namespace pgbalancer
