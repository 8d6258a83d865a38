// raft_engine.h: implements Consensus with C-Raft (0.22.1 or newer).
//
// The engine keeps its files in a directory that no other process may use meanwhile, and gets its connections from a
// transport. The log only grows, because snapshots crash C-Raft. An entry takes about 150 bytes of memory plus its own
// size. A start reads all entries, 60,000 in a third of a second.
//
// Notes for callers:
// - libuv writes to closed connections, so the process must ignore SIGPIPE.
// - After a start, no command is known to be committed, so none is delivered until this member hears from a leader or
//   becomes the leader. A sole voter becomes the leader at once.
// - A non-voting member receives nothing from the leader: no commands, leader identity or term. It may still believe
//   that it votes, and stand for election without success.
// - Adding a member that is far behind may need several attempts. Each attempt continues where the last one ended.
// - The leader must give up its mandate before it calls transfer(), because the successor may lead at once.
// - The leader can be neither retired nor removed; it must transfer leadership first. So there is always a voter. If
//   the last voter is lost permanently, another member can continue only through continue_alone().
#pragma once

#include "common/unique_fd.h"
#include "watchdog/consensus/consensus.h"
#include "watchdog/transport/peer_connection.h"

#include <algorithm>
#include <chrono>
#include <deque>
#include <list>
#include <memory>
#include <span>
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

// ---- Workarounds for C-Raft's faults ----
//
// RaftIoGuard wraps C-Raft's disk and network I/O, to work around these faults of version 0.22.1.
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

class RaftIoGuard {
  public:
    // Call between raft_init() and raft_start(). Uses raft->data. The guard must outlive `raft`.
    void install(struct raft &raft);

    // Blocks voting until this time of raft->io's clock, in milliseconds.
    void abstain(raft_time until) { abstains_until_ = std::max(abstains_until_, until); }

    // Call before raft_start(). Makes this member the only voter, in memory only; it must then remove the others to
    // make that durable. (raft_recover() would add a log entry for which the others may have a different entry in the
    // same term.)
    void continue_alone() { continues_alone_ = true; }

    void succeed_itself(struct raft &raft, raft_term term);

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

    void ask_for_votes_again(raft_io *io);
    void note_append(raft_index committed_here, raft_index committed_at_leader);
    bool abstains(const raft_io *io) const;
    bool is_transfer_term(raft_term term) const { return term == transfer_term_; }
    int check(const raft_io *io, int status);

    raft_io plain_{};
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

// ---- The engine ----

class RaftEngine final : public Consensus {
  public:
    // Longer commands are refused.
    static constexpr size_t kMaxCommandBytes = 200 << 10;

    struct Options {
        uv_loop_t *loop;              // runs until stop() is done
        raft_uv_transport *transport; // used only by the engine, which closes it
        std::string directory;        // must exist
        uint64_t id;
        std::string address; // the same as Member::address on the other peers
        std::chrono::milliseconds election_timeout;
        std::chrono::milliseconds heartbeat;
    };

    // Fails if the directory is in use, is not writable, or holds unreadable data.
    static Result<std::unique_ptr<RaftEngine>> create(const Options &options, Observer &observer);
    RaftEngine(const RaftEngine &) = delete;
    RaftEngine &operator=(const RaftEngine &) = delete;
    // Destroy the engine only after the callback of stop() has run.
    ~RaftEngine() override;

    Status bootstrap() override;
    Status continue_alone() override;
    Status start() override;
    void stop(std::function<void()> done) override;

    Role role() const override;
    uint64_t term() const override { return raft_current_term(&raft_); }
    uint64_t leader() const override;
    std::vector<Member> members() const override;
    uint64_t last_command_at_start() const override { return guard_.last_command_at_start(); }
    uint64_t useless_appends() const override { return guard_.useless_appends(); }
    void abstain(int64_t until_us) override;
    void succeed_itself(uint64_t term) override { guard_.succeed_itself(raft_, term); }

    void propose(std::string_view command, Done done) override;
    void confirm(Done done) override;
    void add(const Member &member, Done done) override;
    void retire(uint64_t id, Done done) override;
    void remove(uint64_t id, Done done) override;
    void transfer(uint64_t id, Done done) override;

  private:
    struct Proposal;
    struct Barrier;
    struct Seen { // the values whose change triggers on_change()
        int state = 0;
        uint64_t term = 0;
        uint64_t leader = 0;
        raft_index committed_members = 0;
        raft_index new_members = 0;
        bool operator==(const Seen &) const = default;
    };
    // One step of a change of members. Calls `on_end` when the step is committed, unless it returns an error.
    using Step = std::function<int(raft_change_cb on_end)>;

    RaftEngine(const Options &options, Observer &observer);
    Status open(const Options &options);
    Error error(const std::string &what) const;
    Status check(int status) const;
    size_t count_entries();
    void on_closed();

    void later(std::function<void()> call);
    void on_calls();
    void answer(Done done, Outcome outcome);
    void on_message(int level, std::string_view message);
    void on_turn();

    bool can_submit() const;
    void forget(std::list<Proposal>::iterator proposal);
    void apply(const raft_buffer &entry);

    std::span<const raft_server> servers() const;
    const raft_server *find(uint64_t id) const;
    Step assignment(uint64_t id, int role);
    Step removal(uint64_t id);
    void remove_others();
    void change(bool possible, std::vector<Step> steps, Done done);
    void on_step_done(Outcome outcome);
    void on_transferred();

    Observer &observer_;
    uv_loop_t *loop_;
    std::string directory_;
    UniqueFd lock_;
    raft_tracer log_{};
    raft_io io_{};
    raft_fsm fsm_{};
    struct raft raft_{};
    RaftIoGuard guard_;

    UvHandle<uv_prepare_t> turn_;
    UvHandle<uv_idle_t> calling_; // active while there are calls
    std::deque<std::function<void()>> calls_;
    Seen seen_;
    bool continues_alone_ = false;
    bool stopping_ = false;
    bool failure_reported_ = false;
    std::function<void()> stopped_;

    std::list<Proposal> proposals_; // not committed yet, in their order
    // C-Raft runs one change and one transfer at a time, and may access these request structs later.
    raft_change change_{};
    std::vector<Step> steps_; // still to be done
    Done change_done_;        // null if no change is in progress
    struct raft_transfer transfer_{};
    Done transfer_done_; // null if no transfer is in progress
};

} // namespace pgbalancer
