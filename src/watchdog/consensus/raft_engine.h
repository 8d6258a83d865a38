// raft_engine.h: implements Consensus with C-Raft (0.22.1 or newer).
//
// The engine keeps its files in a directory that no other process may use meanwhile, and gets its connections from a
// transport. A snapshot replaces the older entries of the log, which so has up to about three times `kept_entries`.
// A snapshot's data is kSnapshotLine, the SHA-256 of the rest, a line with the index of its last command, and
// Observer::summary().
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
#include "watchdog/consensus/raft_guard.h"
#include "watchdog/transport/peer_connection.h"

#include <chrono>
#include <deque>
#include <list>
#include <memory>
#include <span>
#include <string>

namespace pgbalancer {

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
        unsigned kept_entries = 1024; // before a snapshot; a member that lacks more gets the snapshot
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
    uint64_t last_command_at_start() const override { return last_command_at_start_; }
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
    bool has_log();
    void on_closed();

    void later(std::function<void()> call);
    void on_calls();
    void answer(Done done, Outcome outcome);
    void on_message(int level, std::string_view message);
    void on_turn();

    bool can_submit() const;
    void forget(std::list<Proposal>::iterator proposal);
    void apply(const raft_buffer &entry);
    void deliver(uint64_t index, std::string_view command);
    bool can_hold_snapshots() const;
    int take_snapshot(raft_buffer **data, unsigned *count);
    int restore_snapshot(raft_buffer &data);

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
    uint64_t last_command_ = 0; // delivered, or waiting in calls_
    uint64_t last_command_at_start_ = 0;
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
