// handover.h: moves clients from one worker to another.
//
// Each worker has an inbox, a socketpair that the supervisor keeps open, so that a dead worker's successor gets the
// unread messages. A message carries a client's socket and its session's state. A session moves
// only between transactions and if it is not pinned; the client notices nothing. A server may refuse a login that it
// accepted before. So the target worker must have a connection for the session's database and user, and is asked to
// open one first. workload_policy.h decides once per tick which worker gets clients. A client that asks for TLS is
// placed at once, before its handshake. Runs in a worker.
#pragma once

#include "child/worker/workload_policy.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/privileges.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"
#include "shm/layout.h"

#include <cstdint>
#include <cstring>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

namespace pgbalancer {

class Pool;
class Session;
class ServingWorker;

// Checks that another worker has a server connection for a session's account (database and user),
// and asks that worker to open one.
//
// A server may refuse a login that it accepted before: the password or the rules have changed, a limit is reached, or
// the worker lacks the key for SCRAM. A client must not run into such a refusal because it was moved.
//
// After a password change, only the worker where a client logs in with the new password learns it. That worker sends
// the secret to the other workers, whose open sessions need it for new server connections.
class AccountSharing {
  public:
    explicit AccountSharing(ServingWorker &worker) : worker_(worker) {}

    // Selects the worker that can_serve() refers to, and reads which accounts that worker has connections for.
    void select_worker(int worker);
    // Whether the selected worker has a connection for the session's account. If not, asks it now and then to open one.
    bool can_serve(const Session &session, ControlChannel &inbox);
    // After a login to `pool`, sends a changed secret to the other workers. `inboxes` is indexed by worker.
    void share_secret(Pool &pool, std::vector<ControlChannel> &inboxes);

  private:
    struct Account {
        std::string database;
        std::string user;
        bool operator==(const Account &) const = default;
    };
    struct OpenRequest {
        int worker;
        Account account;
        int64_t requested_ms;
    };
    bool send(const Account &account, bool only_secret, ControlChannel &inbox);

    ServingWorker &worker_;
    int target_ = -1;
    std::set<int> connected_; // the rows of the pools that have a connection to any node at that worker
    std::set<int> served_;    // rows of pools
    std::vector<OpenRequest> requests_;
};

// Copies what another process needs to log in to servers for this account. Returns false if the secret is too long.
bool copy_secret(ServingWorker &worker, const std::string &database, const std::string &user, AccountBody &body);
void take_secret(ServingWorker &worker, const std::string &database, const std::string &user, const AccountBody &body);
// Handles another worker's message: stores the account's secret, and opens a server connection if asked to.
void open_connection(ServingWorker &worker, const ControlMessage &message);

// Detects that a worker is running out of file descriptors.
//
// The supervisor ensures enough descriptors at startup, but a limit can be lowered later, and the system can run out.
// The worker then sets a flag in shared memory: other workers take the new clients, and the health report shows it. The
// flag is set while a few descriptors remain, because sessions need them for server connections. Runs in a worker.
class DescriptorWatch {
  public:
    explicit DescriptorWatch(WorkloadShm &published) : published_(published) {}

    bool lacks() const { return published_.lacks_descriptors.load(std::memory_order_relaxed) != 0; }
    // Tries to open a descriptor; called at every tick. Only this function ends a shortage.
    void check();
    // Checks a new descriptor. The kernel assigns the lowest free number, so a high number shows that few are left.
    void note_opened(int fd);
    // Starts a shortage. `error` is the errno of a call that failed to open a descriptor.
    void note_failure(int error) { begin_shortage(strerror(error)); }

  private:
    static constexpr uint64_t kSpareDescriptors = 8;

    bool is_near_limit(int fd) const { return static_cast<uint64_t>(fd) + kSpareDescriptors >= limit_; }
    void begin_shortage(const char *why);

    WorkloadShm &published_;
    uint64_t limit_ = UINT64_MAX; // RLIMIT_NOFILE at the last tick
    LogThrottle log_throttle_{60'000};
};

class Handover {
  public:
    // `inbox` is this worker's receiving end. `outboxes` has the sending end for each worker, including an unused one
    // for this worker. `outboxes` is empty if there is no other worker.
    Handover(ServingWorker &worker, DescriptorWatch &descriptors, int inbox, const std::vector<int> &outboxes);
    void start();
    void apply_configuration() { shares_processors_ = shares_processors(); }
    void set_stopped(bool is_stopped); // while stopped, it sends no clients, but still receives them

    // Publishes this worker's load and compares it with the other workers'; called at every tick. `passed` is the
    // processor time used in the `wall_ns` since the last tick.
    void tick(const std::optional<ProcessorTime> &passed, uint64_t wall_ns, uint32_t active_clients);

    // Moves the sessions that have offered themselves (ServingWorker::offer()). Call between two turns of the loop.
    void send_offered();
    void place_tls_clients();
    void receive();
    void share_secret(Pool &pool) { accounts_.share_secret(pool, outboxes_); }
    bool send_to(int worker, ControlType type, std::span<const std::byte> body, int fd) {
        return !outboxes_.empty() && outboxes_[static_cast<size_t>(worker)].send(type, body, fd);
    }

    // Passes a new client to another worker if this worker has too many clients or too few descriptors, or if another
    // worker can better make room at a connection limit. Returns true if the client was passed on.
    [[nodiscard]] bool pass_on(const UniqueFd &client);
    // Whether this worker should accept clients from the listeners.
    bool should_accept() const { return accepting_; }

  private:
    // Adopts a plan. While the plan wants clients moved, sessions offer themselves at the end of their transactions.
    // Sessions that wait for a server connection are found by offer_waiting() instead.
    void adopt_plan(const HandoverPlan &plan);
    bool wanted() const { return plan_.clients > 0; }
    void publish(const std::optional<ProcessorTime> &passed, uint64_t wall_ns, uint32_t active_clients);
    bool lacks_descriptors(int worker) const;
    bool serves(int worker) const;
    bool runs(int worker) const;
    // Returns the given counter of each worker, or kNotServing for a worker that takes no clients.
    std::vector<uint64_t> count(CounterShm WorkerCountersShm::*clients) const;
    std::vector<uint64_t> count_with_in_transit();
    bool shares_processors() const; // whether all servers run on this machine
    void plan_moves();
    void offer_waiting();
    bool send(Session &session, int to);
    void send_to_connections();
    void find_queues_to_join();
    int worker_for_waiter(const Pool &pool, int at, bool is_stranded) const;
    bool may_follow_plan(const Pool &pool);
    int workers_for_tls_clients();
    bool send_unencrypted(Session &session, int to);
    void close_later(UniqueFd sent);
    void on_inbox(short) { receive(); }
    void handle(ControlMessage &message);
    void close_sent() { sent_.clear(); }

    ServingWorker &worker_;
    DescriptorWatch &descriptors_;
    AccountSharing accounts_;
    ControlChannel inbox_;
    IoEvent inbox_event_;
    std::vector<ControlChannel> outboxes_;
    const int processors_ = available_cpus();
    bool shares_processors_ = shares_processors(); // cached, because there may be thousands of entries
    HandoverPlan plan_;
    std::vector<UniqueFd> sent_;
    // Counts the new clients sent to a worker since that worker last took a client in.
    struct InTransit {
        uint64_t accepted = 0;
        uint64_t sent = 0;
    };
    std::vector<InTransit> in_transit_;
    TimerEvent close_sent_;
    int64_t relieved_ms_ = 0;           // when this worker last planned to shed clients for overload; 0 if never
    int tls_workers_ = 0;               // workers_for_tls_clients(), until the next tick
    std::map<int, bool> follows_plan_;  // likewise, by row
    std::map<int, int> queues_to_join_; // likewise: the worker for all clients of a row
    bool stopped_ = false;
    bool accepting_ = true;
};

} // namespace pgbalancer
