// raft_io_guard.h: stands between C-Raft and its disk and peers, where 0.22.1 would do harm.
//
// - A disk that refused a term or a vote would be ignored, and the vote given twice. Here it is the last thing that
//   happens: nothing leaves this member any more, and the owner ends it.
// - A follower takes a change of members for the entry that its message begins with. So each begins a message.
// - The only voter elects itself again in the term of before, where others may have entries from it that it has lost
//   itself. So it starts with a new term. (A follower would do the same if the leader retired and left it alone.)
// - A member that does not know yet that it votes would not do so, although who is to lead may need it to commit just
// that.
// - Who asks in vain whether it would be voted for does not hear that its term is too old, and asks in vain for ever.
// - Promises not to vote (Consensus::abstain) are unknown to C-Raft. It does not notice that time passes, nor hears of
//   elections, as long as they hold. Who was asked by the leader to succeed it may stand, and be voted for, all the
//   same, but once: C-Raft would go on demanding it, from whoever leads by then.
#pragma once

#include "watchdog/engine/raft_headers.h"

#include <algorithm>
#include <string>

namespace pgbalancer {

class RaftIoGuard {
  public:
    // Between raft_init() and raft_start(); takes raft->data. Must outlive `raft`.
    void install(struct raft &raft);

    // Until this time of raft->io's clock, in milliseconds.
    void abstain(raft_time until) { abstains_until_ = std::max(abstains_until_, until); }

    // Before raft_start(): as far as memory knows, this member alone votes. It has to remove the others, so that the
    // disk knows, too. (raft_recover() adds an entry to the log that the others may have another one for, in the same
    // term.)
    void outlive() { outlives_ = true; }

    raft_index last_command_at_start() const { return last_command_; }
    uint64_t useless_appends() const { return useless_appends_; }
    // Why this member must end, such as what its disk did not do; empty: nothing has failed.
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
    raft_term asked_for_ = 0; // the term that a leader wants to be this one's
    bool outlives_ = false;
    unsigned writes_ = 0;       // under way
    unsigned ticks_waited_ = 0; // since the disk last finished one, or had none
    std::string failure_;
};

} // namespace pgbalancer
