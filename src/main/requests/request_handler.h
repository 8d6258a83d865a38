// request_handler.h: answers what an operator asks for, whoever brings the request: a child that serves operators, or
// `pgbalancer ctl` over the control socket.
//
// An answer says that what was asked for is in force: published in shared memory and, where that takes more, taken over
// by every process. So some answers come later, and whoever waits for one must say when it goes away. Supervisor only.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "main/agreement/council.h"
#include "main/control_channel.h"
#include "main/nodes/maintenance.h"
#include "main/nodes/node_table.h"
#include "main/operations/operations.h"
#include "main/operations/scheduler.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// Who waits for answers. May be asked to take one from within handle().
class Requester {
  public:
    // `text`: a sealed memfd that comes along, or -1. False: it is gone or does not read.
    virtual bool take_answer(const AnswerBody &answer, int text) = 0;

  protected:
    ~Requester() = default;
};

// What `node` is in such a request: the number of a pgbalancer, not a place in the node table.
constexpr bool is_about_peers(RequestKind kind) {
    return kind == RequestKind::transfer_lead || kind == RequestKind::remove_peer;
}

class RequestHandler {
  public:
    // What the supervisor does for a request.
    class Service {
      public:
        virtual void stop(ShutDownMode mode) = 0;
        // Reads the configuration again and hands it to all children; on_reloaded() follows when all have answered,
        // perhaps before this returns. `changes`: lines of `name = value` to take over first, and for good. Error:
        // there are mistakes, and everything stays as it was.
        virtual Status reload(const std::string &changes) = 0;
        virtual Status reopen_logs() = 0;
        virtual bool stopping() const = 0;
        // Nodes have changed by request: to be remembered before the answer.
        virtual void on_nodes_changed() = 0;

      protected:
        ~Service() = default;
    };

    // All must outlive it.
    RequestHandler(EventLoop &loop, SharedState &shared, NodeTable &nodes, Operations &operations, Scheduler &scheduler,
                   Service &service)
        : loop_(loop), shared_(shared), nodes_(nodes), operations_(operations), scheduler_(scheduler),
          service_(service), maintenance_(loop, shared) {}

    // The request in a message, if it is one.
    static std::optional<RequestBody> read(const ControlMessage &message);
    // Likewise, of another pgbalancer.
    static std::optional<PeerRequestBody> read_distant(const ControlMessage &message);
    // From numbers of nodes to their places.
    static void find_nodes(RequestBody &request, const NodeTable &nodes);
    void handle(const RequestBody &request, const UniqueFd &text, Requester &from);
    // No answer will reach it any more.
    void forget(const Requester &gone);

    // Every process has answered to the new configuration. It is in force in all, but for what is named here.
    struct ReloadGaps {
        std::string outdated;             // processes that go on with the former one
        std::string unusable;             // a file that it names, and why
        std::string missing;              // what it wants and a process could not have: a port, a login
        std::vector<std::string> pending; // parameters that take a restart
    };
    void on_reloaded(const ReloadGaps &gaps);

    // -- With other pgbalancers, which must outlive this. What concerns them all is for the one that leads to do, and
    // done when they have agreed; this instance alone is stopped, reloads its configuration and renews its server
    // connections.
    void join(Council &council) { council_ = &council; }
    // Something that Council::fate() tells has changed.
    void on_settled();
    // What another one was asked for.
    void take_over(int64_t paused_since_us, int64_t maintenance_since_us);
    int64_t paused_since_us() const { return paused_since_us_; } // 0 = not paused
    bool awaits_others() const; // somebody waits until nothing is under way any more, here and there

  private:
    struct Waiting {
        Requester *who;
        uint64_t tag;
        RequestKind kind;
        int node;
        std::chrono::nanoseconds deadline; // 0 = none
        int64_t asked_us = 0;              // of reconnect, wall clock
        int connections = 0;               // likewise: that were there then
        bool asked_to_wait = false;        // of pause
        bool configures = false;           // of reload: with changes, which are everybody's
    };
    // What an answer consists of, but for the tag.
    struct Outcome {
        AnswerCode code = AnswerCode::done;
        std::string message;
        uint64_t operation = 0;
        double former_weight = 0;
        uint64_t schedule = 0;
        bool not_stored = false;
    };

    // Done here, and to be agreed.
    struct Agreeing {
        Requester *who;
        uint64_t tag;
        Outcome outcome;
        uint64_t change;
        std::chrono::nanoseconds deadline;
        bool configures = false;
    };

    static Outcome shutting_down();
    bool is_for_leader(RequestKind kind) const;
    void conclude(Requester &who, uint64_t tag, const Outcome &outcome, bool configures = false);
    static void answer(Requester &who, uint64_t tag, const Outcome &outcome, int text = -1);
    // Nothing: the answer comes later.
    std::optional<Outcome> act(const RequestBody &request, const UniqueFd &text, Requester &from);
    std::optional<Outcome> about_node(const RequestBody &request, Requester &from);
    Outcome begin(const RequestBody &request);
    Outcome with_storage(Outcome outcome) const;
    Outcome keep(const Scheduler::Answer &said) const;
    std::optional<Outcome> pause(const RequestBody &request, Requester &from);
    Outcome resume();
    Outcome turn_maintenance(bool on);
    std::optional<Outcome> reconnect(const RequestBody &request, Requester &from);
    std::optional<Outcome> reload(const RequestBody &request, const UniqueFd &text, Requester &from);
    void show(const RequestBody &request, Requester &from) const;
    void forget_request(const Requester &who, uint64_t tag);
    void wait(Waiting waiting);
    void look_again();
    std::optional<Outcome> outcome_of(const Waiting &waiting) const;
    void record(EventType type, std::chrono::microseconds duration) const;

    EventLoop &loop_;
    SharedState &shared_;
    NodeTable &nodes_;
    Operations &operations_;
    Scheduler &scheduler_;
    Service &service_;
    Maintenance maintenance_;
    std::vector<Waiting> waiting_;
    TimerEvent look_timer_;
    std::chrono::nanoseconds paused_at_{0}; // for how long, and since when for others
    int64_t paused_since_us_ = 0;
    Council *council_ = nullptr;
    std::vector<Agreeing> agreeing_;
    TimerEvent agreeing_timer_;
};

} // namespace pgbalancer
