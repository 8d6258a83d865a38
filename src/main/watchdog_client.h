// watchdog_client.h: the supervisor's side of a cluster of pgbalancers. WatchdogClient keeps the supervisor's state in
// step with the state that the pgbalancers agree on, by exchanging messages with the watchdog process. Exists only with
// use_watchdog; otherwise this instance decides everything itself. Supervisor only.
//
// The watchdog always sends the whole agreed state, so a missed change does no harm. A follower adopts that state. The
// leader proposes its local differences, one proposal at a time, each on the condition that the same parts have not
// changed meanwhile. A new leader first adopts the agreed state.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "ipc/control_message.h"
#include "main/cluster_operations.h"
#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "main/request_handler.h"
#include "main/scheduler.h"
#include "shm/shared_state.h"
#include "shm/watchdog_report.h"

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
    // Applies `name = value` lines (config/overrides.h) and reloads the configuration. An error changes nothing.
    using Change = std::function<Status(const std::string &lines)>;
    explicit AgreedParameters(Change change) : change_(std::move(change)) {}

    // Called after each reload. `text` is the content of the overrides file, which holds the changes made by request.
    void note(std::string_view text);
    void adopt(const std::string &agreed);
    // Called when a request has applied `changes` here. Forgets earlier refused changes of the same parameters.
    void settle(const std::string &changes);
    // Retries refused changes after a reload. Call it after every turn of the event loop.
    void look();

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

// ---- Requests for the leader ----
//
// LeaderRequests forwards operators' requests to the leading pgbalancer, and carries out forwarded requests on the
// leader. They travel through the watchdog processes, which send the answer instead if there is no leader or the leader
// is lost.

class LeaderRequests {
  public:
    // Sends a message to the watchdog process, with the sealed memfd `text` or -1. Returns false if it cannot be sent.
    using Tell = std::function<bool(ControlType type, std::span<const std::byte> body, int text)>;

    // The references must outlive this object. `leads` returns whether this instance is the leader.
    LeaderRequests(EventLoop &loop, const NodeTable &nodes, RequestHandler &requests, std::function<bool()> leads,
                   Tell tell);
    ~LeaderRequests();

    // ---- Requests made here, for the leader ----
    void ask(const RequestBody &request, const UniqueFd &text, Requester &from);
    // `how` describes a node number that differs from the leader's. Unless it is empty, requests naming a node fail.
    void note_misnumbered(std::string how) { misnumbered_ = std::move(how); }
    // Passes the leader's answer to the requester. Returns false if the message is malformed.
    bool take_answer(const ControlMessage &message);
    void forget(const Requester &gone);
    void on_watchdog_gone();

    // ---- Requests forwarded to this instance ----
    // A request that arrives just before this instance learns that it is the leader waits briefly for that.
    bool take_question(ControlMessage message);
    // Frees the forwarded requests that have been answered. Call it periodically.
    void tidy();

  private:
    class Peer;
    struct Question {
        uint64_t ticket;
        Requester *who;
        uint64_t tag;
    };
    struct Early {
        PeerRequestBody question;
        UniqueFd text;
        std::chrono::nanoseconds deadline;
    };

    void look_at_early();
    void carry_out(const PeerRequestBody &question, const UniqueFd &text);

    EventLoop &loop_;
    const NodeTable &nodes_;
    RequestHandler &requests_;
    std::function<bool()> leads_;
    Tell tell_;
    std::vector<Question> questions_;
    std::vector<std::unique_ptr<Peer>> peers_; // each waits for one answer
    std::vector<Early> early_;
    TimerEvent early_timer_;
    uint64_t last_ticket_ = 0;
    std::string misnumbered_;
};

// ---- Changes of leader ----

// Describes the change of leader since the last call, if any. Having no leader is reported only after kPatience. Pure.
class LeadershipChange {
  public:
    static constexpr std::chrono::microseconds kPatience{3000000};

    std::optional<std::string> next(const WatchdogReport &report, int64_t now_us);

  private:
    int told_ = -1; // number of the leader that was last reported; -1 = none
    std::optional<int64_t> vacant_since_us_;
};

class LeadershipNews {
  public:
    LeadershipNews(EventLoop &loop, SharedState &shared) : loop_(loop), shared_(shared) {}

    void begin();

  private:
    void look();

    EventLoop &loop_;
    SharedState &shared_;
    LeadershipChange change_;
    TimerEvent timer_;
};

// ---- The client ----

class Agreement {
  public:
    enum class Share : uint8_t {
        all,    // adopt the whole agreed state: this instance follows, or has just become the leader
        verdict // on the leader: adopt only the decisions that must be agreed before they take effect
    };

    // The interface to this instance's local state.
    class Site {
      public:
        // Returns the local state, which is proposed if this instance is the leader.
        virtual ClusterState present() const = 0;
        virtual std::vector<Event> events_after(uint64_t number) const = 0; // only events that concern the peers
        virtual uint64_t last_event() const = 0;
        virtual void adopt(const AgreedText &agreed, Share share, bool leads) = 0;
        // in_force(): every local process has applied the adopted state. complies(): no local work that the adopted
        // state holds back is still running.
        virtual bool in_force() const = 0;
        virtual bool complies() const = 0;
        // Called when everything in present() is agreed: after each change, and also at other times.
        virtual void on_agreement() = 0;
        // Called when a result of fate() has changed.
        virtual void on_settled() = 0;
        // Sends a message to the watchdog process, with `text` unless that is empty. Returns false on failure.
        virtual bool tell_watchdog(ControlType type, std::span<const std::byte> body, const std::string &text) = 0;

      protected:
        ~Site() = default;
    };

    // `loop` and `site` must outlive this object. `self` is the number of this pgbalancer.
    Agreement(EventLoop &loop, Site &site, int self) : loop_(loop), site_(site), self_(self) {}

    // -- Messages from the watchdog process, and its exit.
    void on_agreed(const AgreedBody &body, std::string_view text);
    void on_proposed(const ProposedBody &body);
    void on_watchdog_gone();

    // Proposes local changes, and reports the applied revision to the watchdog. Call it after every turn of the loop.
    void look();

    // Returns true if this instance is the leader and knows all earlier agreements. Check the lease too before acting.
    bool leads() const { return leads_; }
    const AgreedText &agreed() const { return agreed_; }

    // Returns a number that stands for all local changes so far. Pass it to fate() to learn whether they are agreed.
    uint64_t note_change() { return ++asked_; }
    enum class Fate : uint8_t {
        open,
        in_force, // applied on every pgbalancer that serves clients
        lost,     // this instance lost the leadership, so the change may or may not be agreed
    };
    Fate fate(uint64_t change) const;

  private:
    // A proposal that is not yet in effect on every pgbalancer.
    struct Proposal {
        uint64_t tag;
        uint64_t covers; // the last note_change() number that the proposal includes
    };

    void begin_to_lead(uint64_t term);
    void cease_to_lead();
    void propose();
    void settle();
    void tell_progress();
    void propose_again();

    EventLoop &loop_;
    Site &site_;
    const int self_;

    AgreedText agreed_;
    bool leads_ = false;
    uint64_t term_ = 0;           // the latest term in which this instance was the leader
    uint64_t first_revision_ = 0; // the first revision that this instance can have proposed in its term
    uint64_t told_event_ = 0;     // the latest local event that was agreed, or does not concern the peers

    std::optional<Proposal> uncommitted_; // the proposal in progress; the next one waits for it
    std::vector<Proposal> proposals_;
    uint64_t last_tag_ = 0;
    uint64_t asked_ = 0;
    uint64_t settled_ = 0;
    uint64_t lost_ = 0;

    InForceBody told_{};
    std::chrono::microseconds look_delay_{0};
    TimerEvent look_timer_; // polls, because no message announces that the workers comply
    TimerEvent retry_timer_;
};

class Council {
  public:
    virtual int self() const = 0; // number of this pgbalancer
    // Returns true if this instance is the leader and its lease is valid, so that no other can be the leader now.
    virtual bool leads() const = 0;
    // Returns true if a majority of the voting pgbalancers finds this node (an index in the node table) lost. This
    // instance counts as a vote for the loss. No majority is needed if failover_require_consensus is off.
    virtual bool finds_lost(int node) const = 0;

    // Lists the pgbalancers that have not applied the agreed configuration, with reasons. Empty if all have.
    virtual std::string gaps() const = 0;

    // Call this before holding transactions here. From then on, all_held() covers every pgbalancer.
    virtual void begin_hold() = 0;

    // note_change() numbers the local changes so far, and fate() says whether they are agreed; see Agreement.
    virtual uint64_t note_change() = 0;
    virtual Agreement::Fate fate(uint64_t change) const = 0;

    // Forwards a request to the leader. `from` may get the answer before this call returns.
    virtual void ask_leader(const RequestBody &request, const UniqueFd &text, Requester &from) = 0;
    // Drops the pending requests of a requester that has gone, so that no answer is sent to it.
    virtual void forget(const Requester &gone) = 0;

  protected:
    ~Council() = default;
};

class ClusterSeat final : public Council, private Agreement::Site {
  public:
    // What the ClusterSeat needs from the supervisor.
    class Host {
      public:
        // Sends a message to the watchdog process. Returns false if that is not running or not reading.
        virtual bool tell_watchdog(ControlType type, std::span<const std::byte> body, int text) = 0;
        // As RequestHandler::Service::reload().
        virtual Status change_parameters(const std::string &changes) = 0;
        virtual bool is_reloading() const = 0;    // some process has not applied the latest configuration yet
        virtual std::string outdated() const = 0; // names the processes that could not apply it
        virtual void on_nodes_changed() = 0;
        virtual void look_at_nodes() = 0;

      protected:
        ~Host() = default;
    };

    // All parts must outlive the ClusterSeat.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        const Config &config;
        NodeTable &nodes;
        ClusterOperations &operations;
        Scheduler &scheduler;
        RequestHandler &requests;
        Host &host;
    };
    explicit ClusterSeat(Parts parts);

    // Handles a message from the watchdog process. Returns false if the message is invalid.
    bool take(ControlMessage &message);
    void on_watchdog_gone();
    // Call this after every turn of the event loop.
    void look();
    // Called after the configuration has been reloaded.
    void on_configured();
    // Called when a request has changed these parameters on this instance.
    void on_changed(const std::string &changes) { parameters_.settle(changes); }

    // Council
    int self() const override { return parts_.config.pgbalancer_node_id; }
    bool leads() const override;
    bool finds_lost(int node) const override;
    std::string gaps() const override;
    void begin_hold() override;
    uint64_t note_change() override { return agreement_.note_change(); }
    Agreement::Fate fate(uint64_t change) const override { return agreement_.fate(change); }
    void ask_leader(const RequestBody &request, const UniqueFd &text, Requester &from) override {
        leader_requests_.ask(request, text, from);
    }
    void forget(const Requester &gone) override { leader_requests_.forget(gone); }

  private:
    // Agreement::Site
    ClusterState present() const override;
    std::vector<Event> events_after(uint64_t number) const override;
    uint64_t last_event() const override { return shared_.last_event(); }
    void adopt(const AgreedText &agreed, Agreement::Share share, bool leads) override;
    bool in_force() const override;
    bool complies() const override;
    void on_agreement() override;
    void on_settled() override { parts_.requests.on_settled(); }
    bool tell_watchdog(ControlType type, std::span<const std::byte> body, const std::string &text) override;

    int primary_to_agree() const;
    void adopt_nodes(const RememberedNodes &agreed);
    void adopt_schedules(const ClusterState &agreed);
    void adopt_events(const std::vector<AgreedEvent> &events);
    AgreedOperation at_places(AgreedOperation operation) const;
    void watch_hold();
    void look_as_leader();
    void read_parameters();
    void tell_gap();

    Parts parts_;
    SharedState &shared_;
    LeaderRequests leader_requests_;
    Agreement agreement_;
    bool adopted_ = false;            // an agreed state has been adopted since the start
    std::set<std::string> strangers_; // agreed nodes that this configuration lacks, already logged
    AgreedParameters parameters_;
    std::string misnumbered_; // see NodeTable::Adoption
    std::string told_gap_;
    uint64_t seen_events_ = 0; // agreed events up to this revision are in the history
    mutable int64_t reloading_since_us_ = 0;
    TimerEvent leader_timer_; // polls: no message announces that a peer has lost a node, or that the lease has ended
};

} // namespace pgbalancer
