// cluster_seat.h: ClusterSeat, this instance's membership in a cluster of pgbalancers. It collects the local state to
// propose, and applies the agreed state here.
//
// It connects Agreement, which orders the changes, with the classes that own the state: nodes, operations, requests,
// schedules and parameters. Exists only with use_watchdog. Supervisor only.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "main/agreement/agreed_parameters.h"
#include "main/agreement/agreement.h"
#include "main/agreement/council.h"
#include "main/nodes/node_table.h"
#include "main/operations/cluster_operations.h"
#include "main/operations/scheduler.h"
#include "main/requests/leader_requests.h"
#include "main/requests/request_handler.h"
#include "shm/shared_state.h"

#include <set>
#include <string>

namespace pgbalancer {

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
