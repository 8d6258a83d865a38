// raft_guard.h: RaftIoGuard wraps C-Raft's disk and network I/O, to work around these faults of version 0.22.1.
//
// - C-Raft ignores a failure to store a term or a vote, and could vote twice. The guard makes such a failure final:
//   this member sends nothing more, and the owner stops it.
// - A follower frees received entries twice if their append or its reply is refused. So after a failure, C-Raft sees
//   only a write that has not finished, and messages that were lost.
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
// - The first message to a member that has restarted is lost. So such a successor asks for votes again at each tick.
//
// Snapshots:
// - A snapshot may name former members, or be ahead of the log on disk, which then cannot be read. may_take_snapshot()
//   excludes both.
// - The leader reads its snapshot in the background, and meanwhile the message's term and address may become invalid.
// So
//   the guard keeps the snapshot in memory, and answers at once.
// - Most events abort a follower that is storing the leader's snapshot. So the guard admits the snapshot only while the
//   disk is idle, and hides all events until it is stored. The leader repeats what was lost.
// - Entries that contradict the follower's snapshot abort it, or are taken as a match. They come from a leader that has
//   continued alone. The guard drops them, and counts them in useless_appends().
#pragma once

#include <algorithm>
#include <string>

// Include C-Raft's own dependencies first, so that the macro and extern "C" below do not affect them.
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <stdbool.h>
#include <uv.h>

// Disable C-Raft's static assertions: they check the sizes of unions of anonymous structs, which C++ lacks.
#define static_assert(...)
extern "C" {
#include <raft.h>
#include <raft/uv.h>
}
#undef static_assert

namespace pgbalancer {

class RaftIoGuard {
  public:
    // Call between raft_init() and raft_start(). Uses raft->data. The guard must outlive `raft`. A snapshot is due
    // every `kept_entries` entries, and that many stay before it.
    void install(struct raft &raft, unsigned kept_entries);

    // raft_fsm::snapshot must refuse unless this returns true.
    bool may_take_snapshot(const struct raft &raft) const;

    // Blocks voting until this time of raft->io's clock, in milliseconds.
    void abstain(raft_time until) { abstains_until_ = std::max(abstains_until_, until); }

    // Call before raft_start(). Makes this member the only voter, in memory only; it must then remove the others to
    // make that durable. (raft_recover() would add a log entry for which the others may have a different entry in the
    // same term.)
    void continue_alone() { continues_alone_ = true; }

    void succeed_itself(struct raft &raft, raft_term term);

    raft_index last_loaded_command() const { return last_command_; } // among the entries; 0 if there was none
    uint64_t useless_appends() const { return useless_appends_; }
    // Returns why this member must stop, such as a failed disk write, or an empty string if nothing has failed.
    const std::string &failure() const { return failure_; }
    void fail(const std::string &why) { failure_ = failure_.empty() ? why : failure_; }

  private:
    struct Write;
    struct SnapshotWrite;
    struct Snapshot {
        static Snapshot copy_of(const raft_snapshot &snapshot);

        raft_index index = 0; // 0 if there is no snapshot
        raft_term term = 0;
        raft_index members_index = 0;
        std::string members; // encoded by C-Raft
        std::string data;
    };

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
    static int put_snapshot(raft_io *io, unsigned trailing, raft_io_snapshot_put *request,
                            const raft_snapshot *snapshot, raft_io_snapshot_put_cb done);
    static int get_snapshot(raft_io *io, raft_io_snapshot_get *request, raft_io_snapshot_get_cb done);

    bool assign_roles(raft_id self, raft_configuration &members) const;
    bool admits(const struct raft &raft, const raft_message &message);
    bool contradicts_snapshot(raft_index index, raft_term term) const;
    void begin_write();
    void end_write();
    void ask_for_votes_again(raft_io *io);
    void note_append(raft_index committed_here, raft_index committed_at_leader);
    bool abstains(const raft_io *io) const;
    bool is_transfer_term(raft_term term) const { return term == transfer_term_; }
    int check(const raft_io *io, int status);

    raft_io plain_{};
    unsigned kept_entries_ = 1;
    Snapshot snapshot_; // the latest on disk
    raft_index last_command_ = 0;
    raft_timeout_now loaded_{};    // has the index and the term of the last entry at the start
    raft_request_vote request_{};  // the last one that was sent
    uint64_t useless_appends_ = 0; // in a row
    raft_index max_commit_index_ = 0;
    raft_io_tick_cb tick_ = nullptr;
    raft_io_recv_cb receive_ = nullptr;
    raft_time abstains_until_ = 0;
    raft_term transfer_term_ = 0; // the term in which the leader has asked this member to succeed it
    bool continues_alone_ = false;
    unsigned writes_ = 0;       // in progress
    unsigned ticks_waited_ = 0; // since a write last finished, or since the disk was idle
    std::string failure_;
};

} // namespace pgbalancer
