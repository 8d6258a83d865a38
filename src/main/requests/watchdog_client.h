// watchdog_client.h: the supervisor's side of a cluster of pgbalancers. WatchdogClient keeps the supervisor's state in
// step with the state that the pgbalancers agree on, by exchanging messages with the watchdog process. Exists only with
// use_watchdog; see agreement.h. Supervisor only.
//
// The watchdog always sends the whole agreed state, so a missed change does no harm. A follower adopts that state. The
// leader proposes its local differences, one proposal at a time, each on the condition that the same parts have not
// changed meanwhile. A new leader first adopts the agreed state.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "ipc/control_channel.h"
#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "main/operations/current_operation.h"
#include "main/operations/scheduler.h"
#include "main/requests/agreement.h"
#include "main/requests/leader_requests.h"
#include "main/requests/request_handler.h"
#include "main/requests/shared_credentials.h"
#include "main/storage/stored_files.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// ---- Parameters ----
//
// AgreedParameters applies the parameter changes, made by request, that several pgbalancers have agreed on.
//
// A change stays agreed even if this instance cannot apply it, for example because a file is missing here. The change
// is tried again after the next reload. Supervisor only.

class AgreedParameters {
  public:
    // Applies `name = value` lines (config/config_loader.h) and reloads the configuration. An error changes nothing.
    using Change = std::function<Status(const std::string &lines)>;
    explicit AgreedParameters(Change change) : change_(std::move(change)) {}

    // Called after each reload. `text` is the content of the overrides file, which holds the changes made by request.
    void note(std::string_view text);
    // Unless `at_once`, the changes wait for the next check().
    void adopt(const std::string &agreed, bool at_once = true);
    // Called when a request has applied `changes` here. Forgets earlier refused changes of the same parameters.
    void forget_refused(const std::string &changes);
    // Retries refused changes after a reload. Call it after every turn of the event loop.
    void check();

    // Returns the overrides to propose: those in effect here, plus the agreed ones that were refused here.
    std::string agreed() const;
    // Returns why some agreed changes are not in effect here, or an empty string if all are.
    std::string refusal() const { return refused_.empty() ? std::string() : why_; }

  private:
    void take(const std::string &changes);

    Change change_;
    std::string present_; // the overrides as in the file
    std::string refused_; // lines that are agreed, but not in effect here
    std::string why_;
    bool again_ = false;
};

// ---- Changes of leader ----

// Describes the change of leader since the last call, if any. Having no leader is reported only after kDelay. Pure.
class LeadershipChange {
  public:
    static constexpr std::chrono::microseconds kDelay{3000000};

    std::optional<std::string> next(const WatchdogReport &report, int64_t now_us);

  private:
    int reported_ = -1; // number of the leader that was last reported; -1 = none
    std::optional<int64_t> vacant_since_us_;
};

// ---- The client ----

// Collects the local state to propose, and applies the agreed state to the classes that own it: nodes, operations,
// requests, schedules, parameters and credentials. Requests and operations also consult the other pgbalancers through
// this class.
class WatchdogClient final : public Agreement {
  public:
    // What the client needs from the supervisor.
    class Host {
      public:
        // Sends a message to the watchdog process. Returns false if that is not running or not reading.
        virtual bool send_to_watchdog(ControlType type, std::span<const std::byte> body, int text) = 0;
        virtual Status reload(const std::string &changes) = 0; // as RequestHandler::Service::reload()
        virtual bool is_reloading() const = 0;    // some process has not applied the latest configuration yet
        virtual std::string outdated() const = 0; // names the processes that could not apply it
        virtual void on_nodes_changed() = 0;
        virtual void check_nodes() = 0;
        // This member's server may still run as a primary, although another node is to be promoted; see guard_policy.h.
        virtual bool is_fencing() const { return false; }

      protected:
        ~Host() = default;
    };
    // All parts must outlive the client.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        const Config &config;
        Disk &disk;
        const StoredFiles &files;
        NodeTable &nodes;
        CurrentOperation &operation;
        Scheduler &scheduler;
        RequestHandler &requests;
        Host &host;
    };
    explicit WatchdogClient(Parts parts);

    // -- For the supervisor. handle() takes a message from the watchdog process, and returns false if it is invalid.
    bool handle(ControlMessage &message);
    void on_watchdog_gone();
    // Also reports the applied revision to the watchdog.
    void after_turn() override;
    // Called after the configuration has been reloaded.
    void on_configured();
    // Called when a request has changed these parameters on this instance.
    void on_changed(const std::string &changes) { parameters_.forget_refused(changes); }
    // Returns true if this leader has promoted or restarted the primary, and that is not agreed yet. The leader must
    // not step down now: the next one would repeat the promotion, or report the restart as failed.
    bool awaits_agreed_result() const;

    // -- For requests and operations.
    int self() const override { return parts_.config.pgbalancer_node_id; }
    bool leads() const override;
    uint64_t note_change() override;
    ChangeStatus status_of(uint64_t change) const override;
    void begin_hold() override;
    int promised_node() const override;
    bool majority_finds_lost(int node) const override;
    bool majority_has_lost_primary() const override;
    // Lists the pgbalancers that have not applied the agreed configuration, with reasons. Empty if all have.
    struct Gaps {
        std::string text;
        bool may_have_clients = false; // not all of them are shut down
    };
    std::optional<Gaps> gaps() const; // nullopt while the watchdog is writing its view
    LeaderRequests &leader_requests() { return leader_requests_; }
    SharedCredentials &credentials() { return credentials_; }

  private:
    bool is_majority(const std::function<bool(const PeerVotesShm &)> &agrees) const;
    // A proposal that is not yet in effect on every pgbalancer.
    struct Proposal {
        uint64_t tag;
        uint64_t covers; // the last note_change() number that the proposal includes
    };

    // Adopting the agreed state
    void on_agreed(const AgreedBody &body, std::string_view text);
    void stop_leading();
    void adopt_all(bool leads);
    void log_unknown_nodes();
    void adopt_decisions();
    void finish_adoption(bool leads);
    void adopt_nodes(const SavedNodes &agreed);
    void adopt_schedules(const ClusterState &agreed);
    void adopt_events(const std::vector<AgreedEvent> &events);
    int index_of(NodeNumber agreed_number) const;
    AgreedOperation agreed_operation() const;
    void find_missing_nodes(bool adopts);
    bool lacks_promised_node() const;
    void read_parameters();

    // Proposing changes
    void synchronize();
    void propose();
    void on_all_agreed();
    void on_proposed(const ProposedBody &body);
    void propose_again();
    ClusterState local_state() const;
    bool wants_other_primary() const;
    int primary_to_agree() const;
    std::vector<SavedEvent> unproposed_events() const;
    void poll_as_leader();
    void publish_hold();

    // Reporting
    void report_progress();
    bool is_applying() const { return parts_.host.is_reloading() || credentials_.is_writing(); }
    bool is_in_force();
    bool complies() const;
    void publish_gap();
    void record_leader_change();

    Parts parts_;
    SharedState &shared_;
    LeaderRequests leader_requests_;
    AgreedParameters parameters_;
    SharedCredentials credentials_{parts_.loop, parts_.disk, shared_, parts_.config, leader_requests_};

    AgreedSnapshot agreed_;
    bool adopted_ = false;                   // an agreed state has been adopted since the start
    std::vector<std::string> unknown_nodes_; // agreed nodes that this configuration lacks, as found in this turn
    std::set<std::string> logged_nodes_;     // those that were logged
    std::string misnumbered_;                // see NodeTable::Adoption
    // Agreed nodes that this configuration lacks. As the leader, this instance still proposes them in their roles.
    std::optional<SavedNode> missing_primary_;
    SavedNode missing_promised_; // valid while a promise has no node
    uint64_t seen_events_ = 0;   // agreed events up to this revision are in the history

    bool leads_ = false;          // this instance is the leader and knows all earlier agreements; see also leads()
    uint64_t term_ = 0;           // the latest term in which this instance was the leader
    uint64_t first_revision_ = 0; // the first revision that this instance can have proposed in its term
    uint64_t agreed_event_ = 0;   // the latest local event that was agreed, or does not concern the peers
    std::optional<Proposal> uncommitted_; // the proposal in progress; the next one waits for it
    std::vector<Proposal> proposals_;
    uint64_t last_tag_ = 0;
    uint64_t last_change_ = 0; // of note_change(); the next two fields say how far these changes are in force or lost
    uint64_t last_in_force_ = 0;
    uint64_t last_lost_ = 0;
    uint64_t settled_revision_ = 0; // the leader no longer waits for any peer to apply this revision
    TimerEvent retry_timer_;
    TimerEvent leader_timer_; // polls: no message announces that a peer has lost a node, or that the mandate has ended

    AppliedRevisionBody reported_{};
    std::chrono::nanoseconds adopted_at_{0}; // when the latest agreed state was adopted
    std::string published_gap_;
    int64_t reloading_since_us_ = 0;
    std::chrono::microseconds poll_delay_{0};
    TimerEvent poll_timer_; // polls, because no message announces that the workers comply
    LeadershipChange leader_change_;
    TimerEvent leader_change_timer_;
};

} // namespace pgbalancer
