// handover.h: clients on their way from one worker to another.
//
// Each worker has an inbox, a socketpair that the supervisor keeps open over its replacements: what is in there when a
// worker dies is for its successor. A message is a client's socket and what its session remembers
// (session_handover.cpp). Only sessions between two transactions go, that nothing ties to a server connection; for
// their clients nothing changes. Since a server may refuse whom it let in before, nobody goes to a worker that has no
// connection for their database and user: it is asked to open one first. Who goes where is decided in
// workload_policy.h, once a tick. Who has asked for TLS goes at once or never. In a worker.
#pragma once

#include "child/worker/processor_time.h"
#include "child/worker/served_accounts.h"
#include "child/worker/workload_policy.h"
#include "common/cpu_count.h"
#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "main/control_channel.h"

#include <cstdint>
#include <optional>
#include <vector>

namespace pgbalancer {

class DescriptorWatch;
class Session;
class ServingWorker;

class Handover {
  public:
    // `inbox`: this worker's end to receive from; `outboxes`: by worker, its own unused. None: there is no other
    // worker.
    Handover(ServingWorker &worker, DescriptorWatch &descriptors, int inbox, const std::vector<int> &outboxes);
    void start();
    void stop(); // sends no more; still receives

    // Every tick: says how busy this worker is, and looks at what the others say. `passed`: processor time since the
    // tick before, `wall_ns` ago.
    void tick(const std::optional<ProcessorTime> &passed, uint64_t wall_ns, uint32_t active_clients);

    // Between two turns of the loop: who has offered itself to go (ServingWorker::offer()).
    void send_offered();
    void place_tls_clients();
    void receive();
    void share_secret(Pool &pool) { accounts_.share_secret(pool, outboxes_); }

    // Who has just connected: true if it has gone to another worker, since there are too many here.
    [[nodiscard]] bool pass_on(const UniqueFd &client);
    // Whether this worker is to take clients off the listeners.
    bool keeps_door() const { return keeps_door_; }

  private:
    // Sessions that have just come to the end of their transactions offer themselves as long as clients are to go. Who
    // waits for a server connection is found here.
    void follow(const HandoverPlan &plan);
    bool wanted() const { return plan_.clients > 0; }
    void publish(const std::optional<ProcessorTime> &passed, uint64_t wall_ns, uint32_t active_clients);
    bool lacks_descriptors(int worker) const;
    bool serves(int worker) const;
    bool runs(int worker) const;
    // Of each worker; kNotServing for one that takes none.
    std::vector<uint64_t> count(CounterShm WorkerCountersShm::*clients) const;
    std::vector<uint64_t> count_with_those_sent();
    bool shares_processors() const; // with all servers
    void look_at_others();
    void offer_waiting();
    bool send(Session &session);
    bool send_unencrypted(Session &session, int to);
    void close_later(UniqueFd sent);
    void on_mail(short what);
    void close_sent();

    ServingWorker &worker_;
    DescriptorWatch &descriptors_;
    ServedAccounts accounts_;
    ControlChannel inbox_;
    IoEvent mail_;
    std::vector<ControlChannel> outboxes_;
    const int processors_ = available_cpus();
    HandoverPlan plan_;
    std::vector<UniqueFd> sent_;
    // Newcomers who have gone to a worker since it took anybody in.
    struct OnTheirWay {
        uint64_t taken_in = 0;
        uint64_t sent = 0;
    };
    std::vector<OnTheirWay> newcomers_;
    TimerEvent close_sent_;
    int64_t relieved_ms_ = 0; // when clients went because there were too many here; 0 = never
    bool stopped_ = false;
    bool keeps_door_ = true;
};

} // namespace pgbalancer
