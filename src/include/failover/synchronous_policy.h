// synchronous_policy.h: synchronous_mode. Decides which standbys the primary waits for, and in which order that
// changes. SynchronousPolicy is pure. SynchronousKeeper connects it to shared memory, and does no I/O either.
//
// The list is always FIRST n with exactly n names, so each listed standby confirms every commit. A change has three
// steps, and pgbalancer may crash after any of them:
//
// 1. Store a record with the new list and no holders. No standby can be promoted automatically from then on.
// 2. Set the list at the primary, in a session that was opened before step 1.
// 3. Store the holders, once the list is in force and they have all WAL that was flushed until then.
//
// Each sample ends the sessions of other keepers, and step 3 waits until none is left. So the late statement of a
// crashed process or a deposed leader cannot arrive after step 3, whatever the clocks say.
//
// The mode `automatic` is `on`, but yields to an operator's list, and takes no record where it cannot set a list. A
// lone pgbalancer also yields to another one: its session begins as a *watcher*, and becomes a keeper only while no
// keeper is at work. So of several pgbalancers that know nothing of each other, one has the holders and promotes.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"

#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// One answer of the primary, in the keeper's session.
struct PrimarySample {
    struct Sender { // a row of pg_stat_replication
        int pid = 0;
        std::string name = {};
        bool streams = false;
        int priority = 0;         // its place in the list that this WAL sender has loaded, from 1; 0 = not listed
        uint64_t flushed_lsn = 0; // 0 = not known
    };
    int64_t time_us = 0;       // monotonic
    std::string list = {};     // synchronous_standby_names, as this session has loaded it
    std::string in_files = {}; // the value that a reload or a restart would load
    // Commits begin to wait only when the checkpointer has loaded a list, which a checkpoint can delay. True if the
    // checkpointer is at a point where it loads the configuration, or if a commit is seen to wait.
    bool checkpointer_is_current = false;
    bool commits_wait = false; // a commit waits for a standby
    bool has_rivals = false;   // sessions of other keepers existed, and were told to end
    bool is_watcher = false;   // this session is no keeper yet, and has ended no session
    bool sees_keeper = false;  // another keeper has asked the server in the last seconds
    bool keeper_works = false; // it has done so since this session began, so it is not this pgbalancer's leftover
    bool sees_watcher = false; // another pgbalancer stands by to take this keeper's place
    std::vector<Sender> senders = {};
    uint64_t flushed_lsn = 0;  // read after the senders
    std::string obstacle = {}; // why the list cannot be set at this server; empty if it can
};

// A node other than the primary.
struct StandbyFacts {
    int node = -1; // index in the node table
    NodeNumber id{0};
    std::string name = {};   // the application_name under which it streams
    bool is_up = true;       // it answers as a standby on the primary's history, and receives WAL
    bool is_lost = false;    // it has not answered its last health check
    bool is_leaving = false; // it is drained, detached or about to stop
    bool nosync = false;
    bool nofailover = false; // by its tag or by its flag
    bool is_delayed = false; // by recovery_min_apply_delay
    int priority = 1;        // the tag failover_priority
    uint64_t own_lsn = 0;    // the end of its WAL, by its own answer; 0 = not known
    int receiver_pid = 0;    // likewise
    int64_t asked_us = 0;    // it was asked for these two later than this
    // The WAL receiver that it had when it told `name`; 0 = none. Unset if the name or the receivers cannot be asked
    // for.
    std::optional<int> named_receiver_pid = {};
};

struct SynchronousStep {
    enum Kind : uint8_t {
        wait,
        record, // have the supervisor store `promise`
        set,    // ALTER SYSTEM SET synchronous_standby_names to `promise.list` at the primary, and reload it
        reset,  // ALTER SYSTEM RESET and reload, at the primary and then at each standby that answers
        reload, // have the primary load its files
        claim,  // make this watcher's session a keeper
        write,  // write any WAL, so that the standbys reply
        wake,   // reload the standby `node`, so that it connects to the primary now
    };
    Kind kind = wait;
    SynchronousPromise promise = {};
    int node = -1; // index in the node table
};

// One object serves one session at one primary. The session must end if a step fails.
class SynchronousPolicy {
  public:
    struct Input {
        SynchronousMode mode;
        int count; // synchronous_node_count
        const SynchronousPromise &stored;
        bool is_own; // `stored` is the result of this object's last `record` step
        std::span<const StandbyFacts> standbys;
        const PrimarySample &sample; // taken after `stored` was stored
    };
    SynchronousStep next(const Input &input);

    // What the last call of next() has found.
    struct Findings {
        NodeSet releasable = {}; // for this field and the next two, see SynchronousStatus
        NodeSet namesakes = {};
        bool is_second = false;
        bool is_changing = false;
        std::optional<std::string> foreign_list = {}; // a list that pgbalancer has not set
        std::string problem = {};
    };
    const Findings &findings() const { return findings_; }

  private:
    // Only its name ties a WAL sender to a node. So the node's later answers must bear out what the sender shows.
    struct SenderCheck {
        int64_t first_us = 0;
        int receiver_pid = 0;       // one receiver is at the other end, as long as the sender lives
        int64_t receiver_us = 0;    // when the node last showed it; 0 = never
        uint64_t confirmed_lsn = 0; // the sender had confirmed this by `confirmed_us`
        int64_t confirmed_us = 0;
        bool has_twin = false;
        int64_t twin_us = 0;      // since when it is the only sender with that name
        bool is_stranger = false; // it serves another server

        void take(const PrimarySample::Sender &sender, const StandbyFacts &standby, int64_t now_us);
    };

    struct Progress {
        int pid = 0; // of its last WAL sender
        bool streams = false;
        bool is_doubtful = false; // another server may confirm commits under its name
        bool keeps_up = false;
        bool is_connected = false;
        bool was_woken = false; // since it last streamed
        uint64_t flushed_lsn = 0;
        int64_t worked_us = 0; // when it last advanced, or had all WAL
        uint64_t goal_lsn = 0; // the primary's position at `goal_us`
        int64_t goal_us = 0;
        std::map<int, SenderCheck> checks = {}; // of the senders with its name, by process ID
    };

    bool is_shared(const Input &input);
    void observe(const Input &input, const StandbyFacts &standby);
    std::vector<std::string> choose(const Input &input) const;
    std::string wanted_list(const Input &input) const;
    int take_sleeper(const Input &input);
    bool awaits_reply(const PrimarySample &sample);
    bool has_current_name(const StandbyFacts &standby) const;
    NodeSet prove(const Input &input);
    void find_releasable(const Input &input, const std::string &wanted);
    SynchronousStep announce(const std::string &list);
    SynchronousStep set_list(const Input &input);
    SynchronousStep turn_off(const Input &input);
    std::optional<SynchronousStep> yield(const Input &input);

    std::map<int, Progress> progress_; // by node index
    Findings findings_;
    std::optional<int64_t> keeper_seen_us_; // when this session last saw another keeper, or else when it began
    std::optional<int64_t> watcher_seen_us_;
    std::string replaced_list_;     // is being replaced; a list that 5.1 has stored lacks kManagedListMark
    std::optional<int64_t> set_us_; // when the stored list was set
    bool is_overdue_ = false;       // the server has not loaded that list in time
    bool wanted_change_ = false;    // the last sample called for another list
    bool was_reset_ = false;
    uint64_t awaited_lsn_ = 0; // at the last sample, commits waited although the standbys had all WAL up to here
    bool was_loaded_ = false;  // the stored list has been seen at the server
    std::optional<int64_t> in_force_us_; // when that list was first seen to be in force
    uint64_t barrier_lsn_ = 0;           // later commits have waited for that list; 0 = not known yet
};

// The caller keeps one session at server(), and repeats: begin_sample(), ask the server, take(), carry out the step.
class SynchronousKeeper {
  public:
    // Both must outlive the keeper. `config` is the current configuration, also after a reload.
    SynchronousKeeper(SharedState &shared, const Config &config)
        : shared_(shared), config_(config), status_{.is_second = shared.synchronous().status.read().is_second} {}

    // Returns the index of the node at which the session must be, or -1 if there must be none.
    int server();
    // Returns true if a new session must be a watcher. A group's leader replaces the former leader's keeper at once.
    bool begins_as_watcher() const { return shared_.synchronous().record.read().is_automatic && !config_.use_watchdog; }
    // Call this whenever the session has ended, or could not be opened. `error` is for the operator.
    void end_session(std::string_view error = {});
    // Returns true if a sample is due. Call it every few milliseconds while the session is open and idle.
    bool begin_sample(int64_t now_us);
    // After a `record` step, which is already published, the caller only sends ControlType::sync_report.
    SynchronousStep take(const PrimarySample &sample);

  private:
    std::vector<StandbyFacts> standbys(const SynchronousRecord &record) const;
    void report(int64_t now_us);

    SharedState &shared_;
    const Config &config_;
    SynchronousPolicy policy_;
    SynchronousStatus status_;
    uint64_t proposal_ = 0;         // number of this session's last proposal
    uint64_t revision_ = 0;         // of the record, when the last sample began
    uint64_t decided_revision_ = 0; // likewise, when the policy last ran
    int server_ = -1;
    uint64_t nodes_generation_ = 0;
    int64_t sampled_us_ = 0;
    int64_t nodes_changed_us_ = 0;
};

} // namespace pgbalancer
