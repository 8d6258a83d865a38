// commit_holders.h: which standbys may hold acknowledged commits that other standbys lack.
//
// decide_commit_holders() alone answers that: for failovers, requested promotions, the forecast and the reports.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

namespace pgbalancer {

struct CommitHolders {
    NodeSet nodes = {};
    uint32_t num_sync = 0;   // every acknowledged commit is on at least this many of `nodes`; 0 = no guarantee
    bool is_unknown = false; // commits may have waited for other standbys, so every standby counts
    SynchronousWarning doubt = SynchronousWarning::none;
    bool needs_proof = false; // synchronous_mode: without a guarantee, only a forced promotion is possible

    // Returns true if a promotion is meant to keep every acknowledged commit.
    bool protects_commits() const { return num_sync > 0 || is_unknown || needs_proof; }
    // Returns true if a commit that had to be kept may be on no standby that a failover can ask.
    bool may_miss_commits() const {
        return is_unknown || (num_sync == 0 && (nodes.any() || needs_proof || doubt != SynchronousWarning::none));
    }
    bool operator==(const CommitHolders &) const = default;
};

// Returns synchronous_mode, but `off` in place of `automatic` if this configuration gives the mode nothing to manage.
SynchronousMode wanted_synchronous_mode(const Config &config);
// Returns true for the modes that override any other list.
inline bool insists_on_synchronous_mode(const Config &config) {
    return config.synchronous_mode == SynchronousMode::on || config.synchronous_mode == SynchronousMode::strict;
}

// With synchronous_mode only the promise counts. Otherwise the latest finding does. Pure.
CommitHolders decide_commit_holders(const SynchronousPromise &promise, const SampledStandbys &sampled,
                                    const RememberedStandbys &remembered);

// ---- With the input from shared memory ----

CommitHolders commit_holders(const SharedState &shared);
// The result as it would be without synchronous_mode. It is saved and agreed too, for when the mode is turned off.
CommitHolders observed_holders(const SharedState &shared);

// The holders include standbys that could connect to the primary. This leaves those out, if the primary shows its
// senders' sync_state.
bool is_reported_as_synchronous(const SharedState &shared, int node);

// Returns true if commits may still wait for a standby that was taken out, and synchronous_mode is about to end that.
bool awaits_release(const SharedState &shared, int node);

// Returns which pgbalancer of the group is not known to support synchronous_mode, or an empty text. Once the mode is in
// force, a pgbalancer that has not been heard does not count.
std::string why_group_lacks_mode(const SharedState &shared);

} // namespace pgbalancer
