// node_history.cpp: how the node table keeps the accepted history, with its record of a promotion. It collects the
// facts; failover/history.h and promotion_policy.h decide.
#include "main/nodes/node_table.h"

#include "common/log.h"
#include "failover/commit_holders.h"
#include "failover/conditions.h"
#include "failover/successor.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kPositionSaveInterval = 5s;

} // namespace

// ---- The servers' side ----

ServerHistory NodeTable::server_history(int index) const {
    const Node &node = at(index);
    ServerHistory server = history_of(node.published.id, node.seen);
    server.is_primary = node.server.role == NodeRole::primary;
    if (server.is_primary && node.seen.outcome == CheckOutcome::none && node.seen.in_recovery) { // just promoted
        return {.id = server.id, .is_primary = true, .system_identifier = server.system_identifier};
    }
    if (!promotes_) {
        server.lsn = server.promoted_lsn = server.next_xid = 0;
        server.forks = {};
    }
    // A check that is older than the accepted position cannot show that the primary lacks that position.
    if (server.is_primary && server.timeline == lineage_.history.timeline &&
        relate(lineage_.history, server) == Relation::behind &&
        node.seen.asked_monotonic_us <= position_monotonic_us_) {
        server.lsn = server.next_xid = 0;
    }
    return server;
}

std::string_view NodeTable::why_not_overwritten(int index) const {
    if (at(index).is_past_fork) {
        return at(index).own_wal || last_leader() < 0 ? "the server may have commits that the other site never had"
                                                      : "";
    }
    ServerHistory server = server_history(index);
    // No health report announces that a standby has replayed more.
    if (NodeObservation seen; !server.is_primary && read_check(index, seen) && seen.server == at(index).seen.server) {
        server.lsn = std::max(server.lsn, seen.lsn);
    }
    return pgbalancer::why_not_overwritten(lineage_.history, server, at(index).own_wal);
}

const GivenUpTail *NodeTable::given_up_tail(int index) const {
    return find_tail(lineage_.history, server_history(index).timeline);
}

bool NodeTable::cascades(int index) const {
    const int primary = lineage_.last_primary;
    // Another server may have answered at the primary's address.
    const bool is_ours =
        primary >= 0 && at(primary).published.fault == NodeFault::none && at(primary).server.role != NodeRole::standby;
    return at(index).has_cascaded || (is_ours && at(index).seen.receiving &&
                                      is_cascading(last_answers(shared_, index), last_answers(shared_, primary)));
}

// Remembers the position that a node which is down must reach before a failover may choose it without a request.
void NodeTable::note_missed_wal() {
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        NodeObservation seen;
        NodePosition position;
        if (node.server.status != NodeStatus::up) {
            node.missed_lsn = primary_ >= 0 && i != primary_ && node.checked ? lineage_.history.lsn : node.missed_lsn;
        } else if (i == primary_ || (shared_.read_observation(i, seen) && seen.lsn >= node.missed_lsn) ||
                   (shared_.read_position(i, position) && position.received_lsn >= node.missed_lsn)) {
            node.missed_lsn = 0;
        }
    }
}

void NodeTable::note_left_behind() {
    for (int i = 0; i < size() && primary_ >= 0; i++) {
        Node &node = at(i);
        const bool is_up = node.server.status == NodeStatus::up;
        const bool has_current_wal = is_up && node.seen.receiving &&
                                     (node.seen.timeline == 0 || node.seen.timeline >= lineage_.history.timeline);
        if (i == primary_ || find_id(node.last_followed) < 0 || (has_current_wal && !node.is_left_behind)) {
            node.last_followed = id(primary_);
        }
        const bool was_absent = node.is_left_behind || (node.checked && !is_up);
        const bool is_left_behind = was_absent && node.last_followed != id(primary_) && node.last_followed != id(i);
        if (std::exchange(node.is_left_behind, is_left_behind) != is_left_behind) {
            urgency_ = std::max(urgency_, Urgency::soon);
        }
    }
}

// Remembers how much WAL each standby has had. An earlier value may be from an older timeline, so the accepted position
// limits it.
void NodeTable::note_stored_wal() {
    const AcceptedHistory &accepted = lineage_.history;
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        NodePosition position;
        if (!shared_.read_position(i, position)) {
            continue;
        }
        if (const int64_t until_us = i == primary_ ? monotonic_now_us() : position.received_until_us; until_us != 0) {
            node.complete_until_us = wall_now_us() - (monotonic_now_us() - until_us);
        }
        const bool is_up = node.server.status == NodeStatus::up;
        // While the standby is up, only its own answers count: the forecast compares the value with those.
        const bool counts =
            accepted.lsn != 0 && position.stored_timeline == accepted.timeline && (!is_up || position.lsn != 0);
        const uint64_t stored_lsn =
            i == primary_ ? 0 : std::max(std::min(node.stored_lsn, accepted.lsn), counts ? position.stored_lsn : 0);
        has_unsaved_position_ = std::exchange(node.stored_lsn, stored_lsn) != stored_lsn || has_unsaved_position_;
        node.has_stored_wal = is_up && position.timeline == accepted.timeline && position.stored_lsn >= stored_lsn;
    }
}

// Remembers what a later check might no longer show.
void NodeTable::note_unproven(std::span<const ClusterNode> all) {
    const AcceptedHistory &accepted = lineage_.history;
    const bool is_open = primary_ < 0 && first_check_over_ && named_primary() < 0 && !is_standby_cluster_;
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        const ServerHistory &server = all[i].history;
        const bool is_unproven = is_open && judge_primary(all, lineage_, i, false).verdict == Judgement::unproven;
        node.unproven_since = !is_unproven ? 0ns : node.unproven_since == 0ns ? clock_() : node.unproven_since;
        if (is_standby_cluster_) {
            continue; // see compare_with_other_site()
        }
        const std::pair before(node.diverged, node.own_wal);
        if (decides() && i != primary_ && node.server.status == NodeStatus::up) {
            // A primary that was set back writes other WAL than before, and passes the accepted position in time.
            const bool was_set_back = server.is_primary && server.timeline == accepted.timeline &&
                                      relate(accepted, server) == Relation::behind;
            node.diverged = node.diverged || was_set_back;
            node.own_wal = node.own_wal || was_set_back || has_own_wal(accepted, server);
        }
        node.own_wal = node.own_wal && node.diverged;
        epoch_ += decides() && std::pair(node.diverged, node.own_wal) != before ? 1 : 0; // makes the supervisor save
    }
}

// Says why a server that runs as a primary is not used, although there is no other primary.
std::string NodeTable::explain_unproven(int index) const {
    const std::vector<ClusterNode> all = members();
    const Judgement judged = judge_primary(all, lineage_, index, false);
    const bool has_diverged = relate(lineage_.history, all[index].history) == Relation::diverged;
    if (lineage_.is_lost && judged.witness >= 0) {
        return fmt::format("the server runs as a primary, but node {0} may have replaced it, and the saved state "
                           "cannot be read; start or detach node {0}, or attach this node with --force",
                           id(judged.witness));
    }
    if (judged.verdict == Judgement::unproven) {
        return fmt::format("the server runs as a primary, but {}, so no failover starts; start or promote the server "
                           "that has the commits, or attach this node with --force",
                           judged.witness >= 0 ? fmt::format("node {} shows a later history", id(judged.witness))
                           : has_diverged      ? "lacks some WAL of the last primary"
                                               : "is not known to have the last primary's commits");
    }
    return fmt::format("the server runs as a primary, but {}; recover the node, or attach it with --force",
                       index == lineage_.last_primary ? "has come back without WAL that it had written"
                       : has_diverged                 ? "is not the primary that was lost, and lacks some of its WAL"
                                                      : "is not the primary that was lost");
}

// Returns the nodes that have commits which the server at `index` may lack, beginning with the last primary. If the
// last primary itself now has another cluster, as after pg_upgrade, its commits count as copied.
std::vector<int> NodeTable::nodes_with_more(std::span<const ClusterNode> all, int index) const {
    const AcceptedHistory &accepted = lineage_.history;
    const ServerHistory &server = all[index].history;
    const int last = lineage_.last_primary;
    const bool was_set_back = index == last && !is_foreign(accepted, server) &&
                              (at(index).diverged || relate(accepted, server) == Relation::behind);
    std::vector<int> nodes;
    if (was_set_back || (last >= 0 && last != index)) {
        nodes.push_back(last);
    }
    for (int i = 0; i < size(); i++) {
        const bool has_more = shows_more(accepted, all[i].history, server) ||
                              (was_set_back && at(i).stored_lsn >= std::min(server.lsn + 1, last_record_end(accepted)));
        if (i != index && i != last && all[i].exists && has_more) {
            nodes.push_back(i);
        }
    }
    return nodes;
}

// ---- The record ----

// Adds what the health process has seen without reporting it. Returns the new value for position_monotonic_us_.
int64_t NodeTable::add_latest_progress(AcceptedHistory &history) const {
    int64_t reached_us = position_monotonic_us_;
    if (primary_ < 0 || history.lsn == 0) {
        return reached_us;
    }
    const PrimaryPosition last = shared_.primary_position();
    if (last.node == primary_ && last.server == at(primary_).seen.server && last.timeline == history.timeline &&
        last.answered_monotonic_us >= at(primary_).seen.asked_monotonic_us && last.lsn > history.lsn) {
        add_position(history, last.lsn);
        reached_us = std::max(reached_us, last.answered_monotonic_us);
    }
    // What a standby has replayed ends with a whole record, and is on the primary's disk.
    const auto read_again = [this](int index, NodeObservation &seen) {
        return read_check(index, seen) && seen.outcome == CheckOutcome::answered &&
               seen.server == at(index).seen.server && seen.in_recovery == (index != primary_);
    };
    NodeObservation primary;
    if (!read_again(primary_, primary) || primary.timeline != history.timeline) {
        return reached_us;
    }
    for (int i = 0; i < size(); i++) {
        NodeObservation standby;
        if (i == primary_ || !at(i).published.is_used() || at(i).published.unconfirmed || !read_again(i, standby)) {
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

AcceptedHistory NodeTable::latest_history() const {
    AcceptedHistory history = lineage_.history;
    (void)add_latest_progress(history);
    return history;
}

// Also takes in the positions of the peers. So the leader knows the last position that a majority knew, even if it has
// not reached the primary itself.
void NodeTable::take_position() {
    position_monotonic_us_ = add_latest_progress(lineage_.history);
    for (const auto &peer : shared_.watchdog().positions) {
        PeerPositions theirs;
        if (!peer.read(theirs) || theirs.history.lsn == 0) {
            continue;
        }
        renumber(theirs.history, agreed_nodes_);
        if (is_same_history(lineage_.history, theirs.history)) {
            AcceptedHistory both = lineage_.history;
            add_progress(both, theirs.history);
            take_history_of_peers(both);
            take_standby_positions(theirs);
        }
    }
}

// This pgbalancer may have been stopped, or restored together with a standby, so a peer may know a later position.
// While there is a primary, a peer's newer sample would make the forecast take a running standby for a restored one.
void NodeTable::take_standby_positions(const PeerPositions &peer) {
    if (primary_ >= 0) {
        return;
    }
    for (Node &node : nodes_) {
        const uint64_t key = SharedState::name_key(address_of(node.published));
        const auto *found = std::ranges::find(peer.standbys, key, &PeerPositions::Standby::address_key);
        const uint64_t lsn = found == peer.standbys.end() ? 0 : std::min(found->former_lsn, peer.history.lsn);
        if (lsn > node.stored_lsn) {
            node.stored_lsn = lsn;
            has_unsaved_position_ = true;
        }
    }
}

void NodeTable::take_history_of_peers(const AcceptedHistory &history) {
    // A history that begins anew may have a lower position, which is still newer than this pgbalancer's last check.
    if (history.generation != lineage_.history.generation || history.lsn > lineage_.history.lsn ||
        history.next_xid > lineage_.history.next_xid) {
        position_monotonic_us_ = monotonic_now_us();
    }
    lineage_.history = history;
}

// Nothing can be compared with what the primary refuses to show. Without this, it would never be accepted again.
void NodeTable::forget_what_is_hidden() {
    AcceptedHistory &history = lineage_.history;
    const NodeObservation *seen = lineage_.last_primary < 0 ? nullptr : &at(lineage_.last_primary).seen;
    const bool answers = seen != nullptr && seen->outcome == CheckOutcome::answered && !seen->in_recovery;
    if (answers && seen->timeline == 0) {
        history.timeline = 0;
    }
    if (!promotes_ || (answers && (seen->timeline == 0 || seen->lsn == 0))) {
        history.lsn = history.record_lsn = history.next_xid = 0;
        history.forks = {};
    }
    if (is_standby_cluster_) {
        history.lsn = history.record_lsn = history.next_xid = 0;
    }
}

// Takes the last check of the primary in use into the record, and publishes the record.
void NodeTable::advance_history() {
    const AcceptedHistory &history = lineage_.history;
    // A takeover chooses the standby leader while that is in use, which must not end the record of its promotion.
    if (primary_ >= 0 && !(is_standby_cluster_ && promotion().time_us != 0 && is_held_for_promotion())) {
        const bool is_checked = at(primary_).seen.outcome == CheckOutcome::answered;
        const bool is_back = id(primary_) == history.writer && peer_role_ == PeerRole::alone && promotes_ &&
                             !is_standby_cluster_ && find_id(promotion().node) >= 0;
        if (is_checked && is_standby_cluster_) {
            lineage_.history = advance_with_leader(history, server_history(primary_), at(primary_).seen.receiving);
        } else if (is_checked) {
            const uint64_t lsn = history.lsn;
            set_history(advance(history, server_history(primary_)));
            position_monotonic_us_ = history.lsn != lsn ? monotonic_now_us() : position_monotonic_us_;
        }
        apply({.kind = PromotionEvent::in_use,
               .about = {.node = id(primary_)},
               .is_checked = is_checked,
               .is_held = is_held_for_promotion(),
               .is_back = is_back});
    }
    if (promotion().is_promised() && !is_held_for_promotion()) {
        shared_.set_hold(kHoldFailover, true); // before the primary is published; CurrentOperation ends the hold
    }
    shared_.note_lineage(history, lineage_.last_primary);
}

void NodeTable::set_history(const AcceptedHistory &next) {
    if (overtakes_promotion(std::exchange(lineage_.history, next), next)) {
        apply({PromotionEvent::overtaken});
    }
}

// Replaces the node numbers of another configuration with those of this one.
void NodeTable::renumber(AcceptedHistory &history, std::span<const SavedNode> other) const {
    history.writer = own_number(history.writer, other);
    history.promotion.node = own_number(history.promotion.node, other);
    for (GivenUpTail &tail : history.given_up) {
        tail.writer = own_number(tail.writer, other);
    }
}

void NodeTable::adopt_history(const SavedNodes &agreed) {
    agreed_nodes_ = agreed.nodes;
    AcceptedHistory theirs = agreed.history;
    renumber(theirs, agreed.nodes);
    take_history_of_peers(merge(lineage_.history, theirs));
    lineage_.history.is_standby_site = theirs.is_standby_site;
    lineage_.history.followed_site = theirs.followed_site;
    // Only the promised server itself may be promoted, so it never counts as moved.
    const auto named = std::ranges::find(agreed.nodes, agreed.history.promotion.node, &SavedNode::id);
    if (theirs.promotion.is_promised()) {
        theirs.promotion.node = named == agreed.nodes.end() ? kNoNodeNumber : id(find(*named));
    }
    apply({PromotionEvent::agreed_on, theirs.promotion});
    if (const AcceptedHistory &own = lineage_.history; own.timeline > theirs.timeline) {
        // This pgbalancer has checked a new primary before the leader has.
        apply({.kind = PromotionEvent::in_use, .about = {.node = own.writer}, .is_checked = true, .is_held = true});
    }
}

void NodeTable::note_unsaved(bool is_new_primary) {
    const bool may_wait = has_only_advanced(saved_history_, lineage_.history) && !is_new_primary && primary_ >= 0 &&
                          clock_() - history_saved_at_ < kPositionSaveInterval;
    if ((saved_history_ != lineage_.history || has_unsaved_position_) && !may_wait) {
        has_unsaved_position_ = false;
        saved_history_ = lineage_.history;
        history_saved_at_ = clock_();
        urgency_ = std::max(urgency_, Urgency::soon);
    }
}

// ---- The promotion ----

// Returns true if the record has changed.
bool NodeTable::apply(const PromotionEvent &event) {
    const Promotion before = std::exchange(lineage_.history.promotion, next_promotion(promotion(), event));
    // After a crash, pgbalancer must know which standby may have a request, and whose timeline is no longer accepted.
    const bool is_dropped = names_node(before.node) && !names_node(promotion().node) &&
                            before.node != lineage_.history.writer && event.kind != PromotionEvent::agreed_on;
    if (event.kind == PromotionEvent::chosen || is_dropped) {
        urgency_ = Urgency::now;
    }
    return before != promotion();
}

void NodeTable::note_promotion(const PromotionEvent &event) {
    if (apply(event)) {
        update_status();
    }
}

void NodeTable::choose_successor(int index, bool is_checked) {
    const AcceptedHistory &history = lineage_.history;
    Promotion choice{.node = id(index), .time_us = wall_now_us()};
    const CommitHolders holders = commit_holders(shared_);
    choice.gives_up_tail =
        (shared_.hold() & kHoldSwitchover) != 0 || history.is_standby_site || !holders.may_miss_commits();
    choice.is_proven =
        is_checked && holders.needs_proof && holders.num_sync > 0 && commits_wait_by_default(shared_, index);
    if (!choice.gives_up_tail) {
        log_at(LogLevel::warning,
               "the synchronous standbys are not known, so the old primary may have acknowledged commits that node {} "
               "lacks; it is recovered only on request",
               id(index));
    }
    // The timeline then exists in two versions, and positions do not show which of them a server has.
    if (lineage_.last_primary >= 0 && at(lineage_.last_primary).own_wal) {
        choice.gives_up_tail = false;
    }
    if (NodeObservation seen; shared_.read_observation(index, seen) && seen.in_recovery && history.lsn != 0 &&
                              seen.timeline == history.timeline) {
        NodePosition position;
        choice.lsn = std::max(seen.lsn, shared_.read_position(index, position) ? position.lsn : 0);
    }
    note_promotion({PromotionEvent::chosen, choice});
}

} // namespace pgbalancer
