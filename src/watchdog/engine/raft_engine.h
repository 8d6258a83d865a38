// raft_engine.h: Consensus by C-Raft (0.22.1 or newer).
//
// It has its files in a directory that no other process may use meanwhile, and its connections from a transport. The
// log only grows: C-Raft's snapshots crash it. An entry takes some 150 bytes of memory and its own size; a start reads
// them all, 60,000 in a third of a second.
//
// What who uses it should know:
// - libuv writes to connections that have ended: the process ignores SIGPIPE.
// - After a start nothing is known to be committed, so no command is told, until a leader is heard of, or this one has
//   become it. The only voter is at once.
// - A member that does not vote hears nothing from the leader: no commands, no name, no term. It may still take itself
// for
//   a voter, and stands for election in vain.
// - A member that was added may need several attempts, if much is missing: each goes on where the last one ended.
// - Who transfers leadership gives up what he holds by it before he asks: the successor may lead at once.
// - The leader can be neither retired nor removed: it hands leadership over first. So there is always a voter. If the
// last
//   one is gone for ever, the others cannot go on: outlive().
#pragma once

#include "common/unique_fd.h"
#include "watchdog/engine/consensus.h"
#include "watchdog/engine/raft_io_guard.h"
#include "watchdog/transport/uv_handles.h"

#include <chrono>
#include <deque>
#include <list>
#include <memory>
#include <span>

namespace pgbalancer {

class RaftEngine final : public Consensus {
  public:
    // Longer commands are refused.
    static constexpr size_t kMostCommandBytes = 200 << 10;

    struct Options {
        uv_loop_t *loop;              // runs until stop() is done
        raft_uv_transport *transport; // the engine's alone, and closed by it
        std::string directory;        // exists
        uint64_t id;
        std::string address; // as in the others' Member
        std::chrono::milliseconds election_timeout;
        std::chrono::milliseconds heartbeat;
    };

    // Error: the directory is in use, cannot be written to, or holds what cannot be read.
    static Result<std::unique_ptr<RaftEngine>> create(const Options &options, Observer &observer);
    RaftEngine(const RaftEngine &) = delete;
    RaftEngine &operator=(const RaftEngine &) = delete;
    // After stop() has called back.
    ~RaftEngine() override;

    Status found() override;
    Status outlive() override;
    Status start() override;
    void stop(std::function<void()> done) override;

    Role role() const override;
    uint64_t term() const override { return raft_current_term(&raft_); }
    uint64_t leader() const override;
    std::vector<Member> members() const override;
    uint64_t last_command_at_start() const override { return guard_.last_command_at_start(); }
    uint64_t useless_appends() const override { return guard_.useless_appends(); }
    void abstain(int64_t until_us) override;

    void propose(std::string_view command, Done done) override;
    void confirm(Done done) override;
    void add(const Member &member, Done done) override;
    void retire(uint64_t id, Done done) override;
    void remove(uint64_t id, Done done) override;
    void transfer(uint64_t id, Done done) override;

  private:
    struct Proposal;
    struct Barrier;
    struct Seen { // what on_change() is about
        int state = 0;
        uint64_t term = 0;
        uint64_t leader = 0;
        raft_index committed_members = 0;
        raft_index new_members = 0;
        bool operator==(const Seen &) const = default;
    };
    // What changes the members; calls back when that is committed, unless it returns an error.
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
    struct raft raft_ {};
    RaftIoGuard guard_;

    UvHandle<uv_prepare_t> turn_;
    UvHandle<uv_idle_t> calling_; // active while there are calls
    std::deque<std::function<void()>> calls_;
    Seen seen_;
    bool outlives_ = false;
    bool stopping_ = false;
    bool failure_told_ = false;
    std::function<void()> stopped_;

    std::list<Proposal> proposals_; // not committed yet, in their order
    // C-Raft has one change and one transfer at a time, and may look at them later.
    raft_change change_{};
    std::vector<Step> steps_; // still to be done
    Done change_done_;        // null: no change is under way
    struct raft_transfer transfer_ {};
    Done transfer_done_; // null: as above
};

} // namespace pgbalancer
