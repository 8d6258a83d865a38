#include "main/nodes/history_keeper.h"

#include "common/log.h"
#include "failover/commit_holders.h"
#include "failover/history.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kPositionSaveInterval = 5s;

} // namespace

// ---- Positions ----

// Adds what the health process has seen without reporting it. Returns the new value for position_monotonic_us_.
int64_t HistoryKeeper::add_latest_progress(AcceptedHistory &history) const {
    int64_t reached_us = cluster_.position_monotonic_us;
    if (cluster_.primary < 0 || history.lsn == 0) {
        return reached_us;
    }
    const PrimaryPosition last = cluster_.shared.primary_position();
    if (last.node == cluster_.primary && last.server == cluster_.at(cluster_.primary).seen.server &&
        last.timeline == history.timeline &&
        last.answered_monotonic_us >= cluster_.at(cluster_.primary).seen.asked_monotonic_us && last.lsn > history.lsn) {
        add_position(history, last.lsn);
        reached_us = std::max(reached_us, last.answered_monotonic_us);
    }
    // What a standby has replayed ends with a whole record, and is on the primary's disk.
    const auto read_again = [this](int index, NodeObservation &seen) {
        return cluster_.read_check(index, seen) && seen.outcome == CheckOutcome::answered &&
               seen.server == cluster_.at(index).seen.server && seen.in_recovery == (index != cluster_.primary);
    };
    NodeObservation primary;
    if (!read_again(cluster_.primary, primary) || primary.timeline != history.timeline) {
        return reached_us;
    }
    for (int i = 0; i < cluster_.size(); i++) {
        NodeObservation standby;
        if (i == cluster_.primary || !cluster_.at(i).published.is_used() || cluster_.at(i).published.unconfirmed ||
            !read_again(i, standby)) {
            continue;
        }
        history.record_lsn = std::max(history.record_lsn, standby.lsn <= history.lsn ? standby.lsn : 0);
        if (const uint64_t next_xid = std::min(standby.next_xid, primary.next_xid); next_xid > history.next_xid) {
            history.next_xid = next_xid;
            reached_us = std::max(reached_us, primary.asked_monotonic_us);
        }
    }
    return reached_us;
}

AcceptedHistory HistoryKeeper::latest_history() const {
    AcceptedHistory history = cluster_.lineage.history;
    (void)add_latest_progress(history);
    return history;
}

// Also takes in the positions of the peers. So the leader knows the last position that a majority knew, even if it has
// not reached the primary itself.
void HistoryKeeper::take_position() {
    cluster_.position_monotonic_us = add_latest_progress(cluster_.lineage.history);
    for (const auto &peer : cluster_.shared.watchdog().positions) {
        PeerPositions theirs;
        if (!peer.read(theirs) || theirs.history.lsn == 0) {
            continue;
        }
        cluster_.renumber(theirs.history, agreed_nodes_);
        if (is_same_history(cluster_.lineage.history, theirs.history)) {
            AcceptedHistory both = cluster_.lineage.history;
            add_progress(both, theirs.history);
            take_history_of_peers(both);
            take_standby_positions(theirs);
        }
    }
}

// This pgbalancer may have been stopped, or restored together with a standby, so a peer may know a later position.
// While there is a primary, a peer's newer sample would make the forecast take a running standby for a restored one.
void HistoryKeeper::take_standby_positions(const PeerPositions &peer) {
    if (cluster_.primary >= 0) {
        return;
    }
    for (NodeRecord &node : cluster_.nodes) {
        const uint64_t key = SharedState::name_key(node.address());
        const auto *found = std::ranges::find(peer.standbys, key, &PeerPositions::Standby::address_key);
        const uint64_t lsn = found == peer.standbys.end() ? 0 : std::min(found->former_lsn, peer.history.lsn);
        if (lsn > node.stored_lsn) {
            node.stored_lsn = lsn;
            has_unsaved_position_ = true;
        }
    }
}

void HistoryKeeper::take_history_of_peers(const AcceptedHistory &history) {
    // A history that begins anew may have a lower position, which is still newer than this pgbalancer's last check.
    if (history.generation != cluster_.lineage.history.generation || history.lsn > cluster_.lineage.history.lsn ||
        history.next_xid > cluster_.lineage.history.next_xid) {
        cluster_.position_monotonic_us = monotonic_now_us();
    }
    cluster_.lineage.history = history;
}

// ---- The record ----

// Nothing can be compared with what the primary refuses to show. Without this, it would never be accepted again.
void HistoryKeeper::forget_what_is_hidden() {
    AcceptedHistory &history = cluster_.lineage.history;
    const NodeObservation *seen =
        cluster_.lineage.last_primary < 0 ? nullptr : &cluster_.at(cluster_.lineage.last_primary).seen;
    const bool answers = seen != nullptr && seen->outcome == CheckOutcome::answered && !seen->in_recovery;
    if (answers && seen->timeline == 0) {
        history.timeline = 0;
    }
    // A failover by another pgbalancer may give up WAL that no client was told of.
    const bool follows = !cluster_.promotes || cluster_.shared.synchronous().status.read().is_second;
    if (follows || (answers && (seen->timeline == 0 || seen->lsn == 0))) {
        history.lsn = history.record_lsn = history.next_xid = 0;
        history.forks = {};
    }
    if (cluster_.is_standby_cluster) {
        history.lsn = history.record_lsn = history.next_xid = 0;
    }
}

// The mark of a standby site outlasts the parameter, until a primary has answered.
void HistoryKeeper::mark_site() {
    AcceptedHistory &history = cluster_.lineage.history;
    if (!cluster_.decides()) {
        return;
    }
    if (cluster_.is_standby_cluster && !history.is_standby_site) {
        history.is_standby_site = true;
        cluster_.save(Urgency::now);
    } else if (!cluster_.is_standby_cluster && cluster_.primary >= 0 &&
               cluster_.at(cluster_.primary).seen.outcome == CheckOutcome::answered) {
        history.is_standby_site = false;
        history.followed_site = 0;
    }
}

// Takes the last check of the primary in use into the record, and publishes the record.
void HistoryKeeper::advance_history() {
    const AcceptedHistory &history = cluster_.lineage.history;
    // A takeover chooses the standby leader while that is in use, which must not end the record of its promotion.
    if (cluster_.primary >= 0 &&
        !(cluster_.is_standby_cluster && cluster_.promotion().time_us != 0 && cluster_.is_held_for_promotion())) {
        const bool is_checked = cluster_.at(cluster_.primary).seen.outcome == CheckOutcome::answered;
        const bool is_back = cluster_.id(cluster_.primary) == history.writer && cluster_.peer_role == PeerRole::alone &&
                             cluster_.promotes && !cluster_.is_standby_cluster &&
                             cluster_.find_id(cluster_.promotion().node) >= 0;
        if (is_checked && cluster_.is_standby_cluster) {
            cluster_.lineage.history = advance_with_leader(history, cluster_.server_history(cluster_.primary),
                                                           cluster_.at(cluster_.primary).seen.receiving);
        } else if (is_checked) {
            const uint64_t lsn = history.lsn;
            set_history(advance(history, cluster_.server_history(cluster_.primary)));
            cluster_.position_monotonic_us = history.lsn != lsn ? monotonic_now_us() : cluster_.position_monotonic_us;
        }
        apply({.kind = PromotionEvent::in_use,
               .about = {.node = cluster_.id(cluster_.primary)},
               .is_checked = is_checked,
               .is_held = cluster_.is_held_for_promotion(),
               .is_back = is_back});
    }
    if (cluster_.promotion().is_promised() && !cluster_.is_held_for_promotion()) {
        cluster_.shared.set_hold(kHoldFailover,
                                 true); // before the primary is published; CurrentOperation ends the hold
    }
    cluster_.shared.note_lineage(history, cluster_.lineage.last_primary);
}

void HistoryKeeper::note_unsaved(bool is_new_primary) {
    const bool may_wait = has_only_advanced(saved_history_, cluster_.lineage.history) && !is_new_primary &&
                          cluster_.primary >= 0 && cluster_.clock() - history_saved_at_ < kPositionSaveInterval;
    if ((saved_history_ != cluster_.lineage.history || has_unsaved_position_) && !may_wait) {
        has_unsaved_position_ = false;
        saved_history_ = cluster_.lineage.history;
        history_saved_at_ = cluster_.clock();
        cluster_.save(Urgency::soon);
    }
}

void HistoryKeeper::set_history(const AcceptedHistory &next) {
    if (overtakes_promotion(std::exchange(cluster_.lineage.history, next), next)) {
        apply({PromotionEvent::overtaken});
    }
}

void HistoryKeeper::adopt_history(const SavedNodes &agreed) {
    agreed_nodes_ = agreed.nodes;
    AcceptedHistory theirs = agreed.history;
    cluster_.renumber(theirs, agreed.nodes);
    take_history_of_peers(merge(cluster_.lineage.history, theirs));
    cluster_.lineage.history.is_standby_site = theirs.is_standby_site;
    cluster_.lineage.history.followed_site = theirs.followed_site;
    // Only the promised server itself may be promoted, so it never counts as moved.
    const auto named = std::ranges::find(agreed.nodes, agreed.history.promotion.node, &SavedNode::id);
    if (theirs.promotion.is_promised()) {
        theirs.promotion.node = named == agreed.nodes.end() ? kNoNodeNumber : cluster_.id(cluster_.find(*named));
    }
    apply({PromotionEvent::agreed_on, theirs.promotion});
    if (const AcceptedHistory &own = cluster_.lineage.history; own.timeline > theirs.timeline) {
        // This pgbalancer has checked a new primary before the leader has.
        apply({.kind = PromotionEvent::in_use, .about = {.node = own.writer}, .is_checked = true, .is_held = true});
    }
}

// ---- The promotion ----

bool HistoryKeeper::apply(const PromotionEvent &event) {
    const Promotion before =
        std::exchange(cluster_.lineage.history.promotion, next_promotion(cluster_.promotion(), event));
    // After a crash, pgbalancer must know which standby may have a request, and whose timeline is no longer accepted.
    const bool is_dropped = names_node(before.node) && !names_node(cluster_.promotion().node) &&
                            before.node != cluster_.lineage.history.writer && event.kind != PromotionEvent::agreed_on;
    if (event.kind == PromotionEvent::chosen || is_dropped) {
        cluster_.save(Urgency::now);
    }
    return before != cluster_.promotion();
}

Promotion HistoryKeeper::choice_of(int index, bool is_checked) const {
    const AcceptedHistory &history = cluster_.lineage.history;
    Promotion choice{.node = cluster_.id(index), .time_us = wall_now_us()};
    const CommitHolders holders = commit_holders(cluster_.shared);
    choice.gives_up_tail =
        (cluster_.shared.hold() & kHoldSwitchover) != 0 || history.is_standby_site || !holders.may_miss_commits();
    choice.is_proven =
        is_checked && holders.needs_proof && holders.num_sync > 0 && commits_wait_by_default(cluster_.shared, index);
    if (!choice.gives_up_tail) {
        log_at(LogLevel::warning,
               "the synchronous standbys are not known, so the old primary may have acknowledged commits that node {} "
               "lacks; it is recovered only on request",
               cluster_.id(index));
    }
    // The timeline then exists in two versions, and positions do not show which of them a server has.
    if (cluster_.lineage.last_primary >= 0 && cluster_.at(cluster_.lineage.last_primary).own_wal) {
        choice.gives_up_tail = false;
    }
    if (NodeObservation seen; cluster_.shared.read_observation(index, seen) && seen.in_recovery && history.lsn != 0 &&
                              seen.timeline == history.timeline) {
        NodePosition position;
        choice.lsn = std::max(seen.lsn, cluster_.shared.read_position(index, position) ? position.lsn : 0);
    }
    return choice;
}

} // namespace pgbalancer
