// node_announcer.h: makes the changes of nodes known: in shared memory, the log, the history and the status file.
// Supervisor only.
#pragma once

#include "main/nodes/cluster_record.h"

namespace pgbalancer {

// Returns an event for the history that happens now. A text that is too long is cut.
inline Event new_event(EventType type, std::string_view text = {}) {
    Event event{.type = type, .time_us = wall_now_us(), .text = {}};
    event.text.set(text);
    return event;
}

class NodeAnnouncer {
  public:
    explicit NodeAnnouncer(ClusterRecord &cluster) : cluster_(cluster) {}

    // Updates the node's snapshot, and logs and records the change. Returns true if the snapshot must be published
    // again. `reason` says why a server that may be healthy is not used.
    bool update_snapshot(int index, NodeStatus status, const std::string &reason, bool refuses_logins);
    void record(EventType type, int index, const std::string &text, int old_primary = -1);
    void publish();

    bool has_new_primary() const { return reported_primary_ != cluster_.primary; }
    void report_primary();
    // Sets the node that the next report of a primary names as the former one.
    void set_former_primary(int index) { former_primary_ = index; }
    // Called when the index has passed to another server.
    void forget(int index) { former_primary_ = former_primary_ == index ? -1 : former_primary_; }

    // One line per node, for the status file.
    std::string description() const;

  private:
    ClusterRecord &cluster_;
    int reported_primary_ = -1; // the primary named in the last event and log line
    int former_primary_ = -1;   // the primary before that one; may be the same node
};

} // namespace pgbalancer
