// history_keeper.h: keeps the accepted history, with its record of a promotion. It collects the facts;
// failover/history.h and promotion_policy.h decide. Supervisor only.
#pragma once

#include "main/nodes/cluster_record.h"
#include "main/nodes/promotion_policy.h"

namespace pgbalancer {

class HistoryKeeper {
  public:
    explicit HistoryKeeper(ClusterRecord &cluster) : cluster_(cluster) {}

    // -- The steps of NodeTable::update_status(), in their order.
    void take_position();
    void forget_what_is_hidden();
    void mark_site();
    void advance_history();
    // Asks for the history to be saved. That waits a few seconds if only positions have advanced.
    void note_unsaved(bool is_new_primary);

    // A NodeRecord::stored_lsn has changed.
    void note_unsaved_position() { has_unsaved_position_ = true; }
    void note_restored() { saved_history_ = cluster_.lineage.history; }
    const AcceptedHistory &saved_history() const { return saved_history_; }
    AcceptedHistory latest_history() const;

    void set_history(const AcceptedHistory &next);
    // Returns true if the promotion's record has changed.
    bool apply(const PromotionEvent &event);
    // Returns what would be given up by promoting the node now; see NodeTable::choose_successor().
    Promotion choice_of(int index, bool is_checked) const;

    void adopt_history(const SavedNodes &agreed);
    void forget_leaders_numbers() { agreed_nodes_.clear(); }

  private:
    int64_t add_latest_progress(AcceptedHistory &history) const;
    void take_standby_positions(const PeerPositions &peer);
    void take_history_of_peers(const AcceptedHistory &history);

    ClusterRecord &cluster_;
    AcceptedHistory saved_history_;
    std::chrono::nanoseconds history_saved_at_{0};
    bool has_unsaved_position_ = false;
    std::vector<SavedNode> agreed_nodes_; // the leader's nodes; empty on the leader
};

} // namespace pgbalancer
