// request_handler.h: carries out and answers operators' requests, from the REST API, `pgbalancer ctl` or the console.
//
// An answer means that the change is in effect: published in shared memory, applied by every process where that is
// needed, and agreed (agreement.h).
// An operation, such as a switchover, is answered once it has started or is scheduled. Some answers come later, so a
// requester that goes away must call forget(). Supervisor only.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"
#include "main/nodes/node_table.h"
#include "main/operations/operations.h"
#include "main/operations/scheduler.h"
#include "main/requests/agreement.h"
#include "main/requests/maintenance.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

class ParameterKeeper;
class WatchdogClient;

// The sender of a request, which receives the answer. take_answer() may be called from within handle().
class Requester {
  public:
    // `text` is a sealed memfd that belongs to the answer, or -1. Returns false if the answer cannot be delivered.
    virtual bool take_answer(const AnswerBody &answer, int text) = 0;

  protected:
    ~Requester() = default;
};

// Returns true if `node` in this kind of request is the number of a pgbalancer, not an index in the node table.
constexpr bool is_about_peers(RequestKind kind) {
    return kind == RequestKind::transfer_lead || kind == RequestKind::remove_peer;
}

class RequestHandler {
  public:
    // What the supervisor does for a request.
    class Service {
      public:
        virtual void stop(ShutDownMode mode) = 0;
        // Reloads the configuration and sends it to all children. on_reloaded() follows when all have answered, perhaps
        // before this call returns. `changes` are `name = value` lines to apply first, and to keep permanently. If the
        // configuration has errors, the call fails and nothing changes.
        virtual Status reload(const std::string &changes) = 0;
        // Like reload(), but reads no configuration file, and keeps `change` only in memory.
        virtual Status set(const std::string &change) = 0;
        virtual Status reopen_logs() = 0;
        virtual bool stopping() const = 0;
        // Called when a request has changed the nodes.
        virtual void on_nodes_changed() = 0;
        // Asks for a health check of the node at once.
        virtual void suspect(int /*node*/) {}
        // Says what stopping this node's server would cause; empty if there is nothing to say.
        virtual std::string stop_warnings(int /*node*/) const { return {}; }
        // Takes a request with is_about_upgrade(). Returns the code and the message of the answer.
        virtual std::pair<AnswerCode, std::string> on_upgrade_request(const RequestBody &) {
            return {AnswerCode::invalid, {}};
        }

      protected:
        ~Service() = default;
    };

    // All arguments must outlive this object.
    RequestHandler(EventLoop &loop, SharedState &shared, NodeTable &nodes, Operations &operations, Scheduler &scheduler,
                   Service &service)
        : loop_(loop), shared_(shared), nodes_(nodes), operations_(operations), scheduler_(scheduler),
          service_(service), maintenance_(loop, shared) {}

    // Returns the request in a message, or nullopt if the message is not a valid request.
    static std::optional<RequestBody> read(const ControlMessage &message);
    // Like read(), for a request that another pgbalancer has forwarded.
    static std::optional<PeerRequestBody> read_forwarded(const ControlMessage &message);
    // Converts the node numbers in a request to indexes in the node table.
    static void find_nodes(RequestBody &request, const NodeTable &nodes);
    void handle(const RequestBody &request, const UniqueFd &text, Requester &from);
    // Drops the pending requests of a requester that has gone, so that no answer is sent to it.
    void forget(const Requester &gone);
    // `parameters` gets the requests about PostgreSQL's parameters. It must outlive every requester.
    void join(ParameterKeeper &parameters) { parameters_ = &parameters; }

    // The parts of a reload that did not take effect. on_reloaded() gets them when every process has answered.
    struct ReloadProblems {
        std::string outdated; // processes that still use the old configuration
        std::string unusable; // a configured file that cannot be used, and why
        std::string missing;  // something configured that a process could not get, such as a port or a login
        std::vector<std::string> pending; // parameters that need a restart
        bool can_renew = false;           // an upgrade can apply all of these
    };
    void on_reloaded(const ReloadProblems &gaps);

    // Call one of these first. The argument must outlive this object. With the watchdog, requests that concern all
    // pgbalancers go to the leader. stop, reload, reconnect and upgrade affect only this one.
    void join(Agreement &group) { group_ = &group; }
    void join(WatchdogClient &watchdog);
    // Answers the requests whose agreement has been decided or has timed out. Call it when Agreement::status_of()
    // changes.
    void on_settled();
    // Applies the agreed pause and maintenance mode, which were requested at another pgbalancer.
    void adopt(int64_t paused_since_us, int64_t maintenance_since_us);
    int64_t paused_since_us() const { return paused_since_us_; } // 0 = not paused
    bool awaits_others() const; // a pause or detach request waits for transactions on all pgbalancers to end

  private:
    struct Waiting {
        Requester *requester;
        uint64_t tag;
        RequestKind kind;
        int node;
        std::chrono::nanoseconds deadline; // 0 = none
        int64_t asked_us = 0;              // reconnect, attach: wall-clock time of the request
        int connections = 0;               // reconnect: server connections at that time
        bool asked_to_wait = false;        // pause: the request gave a time to wait
        bool configures = false;           // reload: it changes parameters, which applies to all pgbalancers
        RequestBody request = {};          // attach, promote and cancel_operation
        std::string result = {};           // attach: the answer, if the request has been carried out
    };
    // The fields of an answer, except the tag.
    struct Outcome {
        AnswerCode code = AnswerCode::done;
        std::string message;
        uint64_t operation = 0;
        double former_weight = 0;
        uint64_t schedule = 0;
        bool is_lasting = false; // the change is meant to outlast a restart
        bool not_stored = false;
    };

    // A request that has been carried out here, and waits for the pgbalancers to agree.
    struct AwaitedAgreement {
        Requester *requester;
        uint64_t tag;
        Outcome outcome;
        uint64_t change;
        std::chrono::nanoseconds deadline;
        bool configures = false;
    };

    static Outcome invalid(std::string why) { return {.code = AnswerCode::invalid, .message = std::move(why)}; }
    static Outcome conflict(std::string why) { return {.code = AnswerCode::conflict, .message = std::move(why)}; }
    static Outcome unavailable(std::string why) { return {.code = AnswerCode::unavailable, .message = std::move(why)}; }
    bool is_for_leader(RequestKind kind) const;
    void conclude(Requester &requester, uint64_t tag, const Outcome &outcome, bool configures = false);
    static void answer(Requester &requester, uint64_t tag, const Outcome &outcome, int text = -1);
    // Carries out a request. Returns nullopt if the answer is sent separately, usually later.
    std::optional<Outcome> execute(const RequestBody &request, const UniqueFd &text, Requester &from);
    std::optional<Outcome> execute_on_node(const RequestBody &request, Requester &from);
    std::optional<Outcome> begin_or_wait(const RequestBody &request, Requester &from,
                                         std::chrono::nanoseconds deadline);
    Outcome begin(const RequestBody &request);
    Outcome follow_site(const RequestBody &request, const UniqueFd &text);
    Outcome store_start(const Operations::StartResult &begun);
    std::optional<Outcome> cancel(RequestBody request, Requester &from);
    bool is_becoming_primary(int node) const;
    Outcome with_stop_warnings(Outcome outcome, int node) const;
    void warn_not_stored(Outcome &outcome) const;
    Outcome save_schedules(const Scheduler::Answer &result) const;
    std::optional<Outcome> pause(const RequestBody &request, Requester &from);
    Outcome resume();
    Outcome set_maintenance(bool on);
    std::optional<Outcome> reconnect(const RequestBody &request, Requester &from);
    std::optional<Outcome> reload(const RequestBody &request, const UniqueFd &text, Requester &from);
    void show(const RequestBody &request, Requester &from) const;
    void wait(Waiting waiting);
    void poll_waiting();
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
    TimerEvent poll_timer_;
    std::chrono::nanoseconds paused_at_{0}; // start of the pause: monotonic here, wall clock below for the peers
    int64_t paused_since_us_ = 0;
    ParameterKeeper *parameters_ = nullptr;
    Agreement *group_ = nullptr;
    WatchdogClient *watchdog_ = nullptr; // the same object; null in a group of one
    std::vector<AwaitedAgreement> awaiting_agreement_;
    TimerEvent agreement_timer_;
};

} // namespace pgbalancer
