// raft_io_guard.h: wraps C-Raft's disk and network I/O, to work around these faults of version 0.22.1.
//
// - C-Raft ignores a failure to store a term or a vote, and could vote twice. The guard makes such a failure final:
//   this member sends nothing more, and the owner stops it.
// - A follower assumes that a change of members is the first entry of its message. So each change starts a message.
// - A sole voter re-elects itself in its previous term, although others may hold entries of that term that it has lost.
//   So it starts with a new term. (A follower would do the same if the leader retired and left it alone.)
// - A member that does not yet know that it is a voter would not vote, although a candidate may need that vote to
//   commit this very change. So the guard lets the member vote.
// - A refused pre-vote does not show the candidate that its term is too old, so it would retry for ever. So the refusal
//   carries the current term.
// - C-Raft knows no promises not to vote (Consensus::abstain). While a promise holds, the guard hides clock ticks and
//   election messages. A successor that the leader asked for may still stand and get votes, but only once: C-Raft would
//   keep demanding leadership, also from later leaders.
#pragma once

#include "watchdog/engine/raft_headers.h"

#include <algorithm>
#include <string>

namespace pgbalancer {

class RaftIoGuard {
  public:
    // Call between raft_init() and raft_start(). Uses raft->data. The guard must outlive `raft`.
    void install(struct raft &raft);

    // Blocks voting until this time of raft->io's clock, in milliseconds.
    void abstain(raft_time until) { abstains_until_ = std::max(abstains_until_, until); }

    // Call before raft_start(). Makes this member the only voter, in memory only; it must then remove the others to
    // make that durable. (raft_recover() would add a log entry for which the others may have a different entry in the
    // same term.)
    void outlive() { outlives_ = true; }

    raft_index last_command_at_start() const { return last_command_; }
    uint64_t useless_appends() const { return useless_appends_; }
    // Returns why this member must stop, such as a failed disk write, or an empty string if nothing has failed.
    const std::string &failure() const { return failure_; }
    void fail(const std::string &why) { failure_ = failure_.empty() ? why : failure_; }

  private:
    struct Write;
    static RaftIoGuard &of(const raft_io *io);

    static int load(raft_io *io, raft_term *term, raft_id *vote, raft_snapshot **snapshot, raft_index *first,
                    raft_entry **entries, size_t *count);
    static int start(raft_io *io, unsigned interval, raft_io_tick_cb tick, raft_io_recv_cb receive);
    static void on_tick(raft_io *io);
    static void on_message(raft_io *io, raft_message *message);
    static int send(raft_io *io, raft_io_send *request, const raft_message *message, raft_io_send_cb done);
    static int append(raft_io *io, raft_io_append *request, const raft_entry *entries, unsigned count,
                      raft_io_append_cb done);
    static int set_term(raft_io *io, raft_term term);
    static int set_vote(raft_io *io, raft_id member);
    static int truncate(raft_io *io, raft_index index);

    void note_append(raft_index committed_here, raft_index committed_at_leader);
    bool abstains(const raft_io *io) const;
    bool was_asked(raft_term term) const { return term == asked_for_; }
    int check(const raft_io *io, int status);

    raft_io plain_{};
    raft_index last_command_ = 0;
    uint64_t useless_appends_ = 0; // in a row
    raft_index most_committed_ = 0;
    raft_io_tick_cb tick_ = nullptr;
    raft_io_recv_cb receive_ = nullptr;
    raft_time abstains_until_ = 0;
    raft_term asked_for_ = 0; // the term in which the leader has asked this member to succeed it
    bool outlives_ = false;
    unsigned writes_ = 0;       // in progress
    unsigned ticks_waited_ = 0; // since a write last finished, or since the disk was idle
    std::string failure_;
};

} // namespace pgbalancer
