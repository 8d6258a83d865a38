// worker_process.h: the top level of a worker process. It accepts clients, moves some to other workers, handles the
// supervisor's messages, and runs the event loop until the worker exits.
#pragma once

#include "child/console/admin_console.h"
#include "child/console/connection_record.h"
#include "child/session/serving_worker.h"
#include "child/worker/handover.h"
#include "child/worker/stall_watch.h"
#include "child/worker/worker_upgrade.h"
#include "child/worker/workload_policy.h"
#include "common/event_loop.h"
#include "common/tcp_timeouts.h"
#include "ipc/control_loop.h"
#include "sql/statement_cache.h"

#include <chrono>
#include <memory>
#include <sched.h>
#include <string>
#include <vector>

namespace pgbalancer {

// Accepts clients from the listening sockets that all workers share.
//
// The kernel wakes every process that polls a listener, so a worker polls only while should_accept()
// (workload_policy.h) selects it. A worker that is short of descriptors pauses for a moment instead of spinning. Runs
// in a worker.
class Acceptor {
  public:
    Acceptor(ServingWorker &worker, Handover &handover, DescriptorWatch &descriptors,
             const std::vector<int> &listeners);
    void start();
    void stop();     // stops accepting until start()
    void stop_tcp(); // stops accepting permanently, except on Unix-domain sockets
    // Sets whether this worker polls the listeners. Called at every tick.
    void set_accepting(bool accepting);

  private:
    struct Listener {
        Acceptor *acceptor;
        int fd;
        IoEvent io;
        void on_ready(short) { acceptor->accept_one(fd); }
    };
    void accept_one(int fd);
    void pause(std::chrono::microseconds time);
    void poll_listeners();

    ServingWorker &worker_;
    Handover &handover_;
    DescriptorWatch &descriptors_;
    std::vector<std::unique_ptr<Listener>> listeners_;
    TimerEvent pause_;
    bool running_ = false;
    bool accepting_ = true;
};

class WorkerProcess final : public ServingWorker, private ControlLoop {
  public:
    explicit WorkerProcess(WorkerContext context);

    // Calls start(), then turn() until turn() returns false. Returns the exit code.
    int run();
    void start();
    // Waits for events and handles them. Returns false when the worker should exit.
    bool turn();
    std::vector<RelayedSocket> take_relayed() { return upgrade_.take_relayed(); }

    void share_secret(Pool &pool) override { handover_.share_secret(pool); }
    bool send_to_worker(int worker, ControlType type, std::span<const std::byte> body, int fd) override {
        return handover_.send_to(worker, type, body, fd);
    }
    bool runs_console_command(const Session &session) const override { return console_.runs_command(session); }
    size_t on_console_input(Session &session, std::string_view data) override {
        return console_.on_input(session, data);
    }

  private:
    void on_control(short) { read_control(control()); }
    bool on_message(const ControlMessage &message) override;
    void on_reload(ConfigLoad load) override;
    void on_shut_down(ShutDownMode mode) override;
    void log_lost_supervisor(const Error &why) const override;
    void log_invalid_message(ControlType type) const override;
    void take_inherited_sessions();
    void on_tick();
    void between_turns();
    void send_all();
    void configure_io_uring();
    void apply_tcp_timeouts();
    void drop_silent_peers();
    void spread_dismissals();
    void drain();
    bool awaits_startup(const Session &session) const;
    bool end_sessions();
    void drain_waiting();
    void publish_statistics();
    void update_scheduling(const ProcessorTime &passed, uint64_t wall_ns);

    IoEvent control_event_;
    IntervalEvent tick_;
    uint64_t renewals_ = 0;           // SharedState::renewals() when the renewals were last applied
    int64_t exit_deadline_ms_ = 0;    // if not 0: exit when all clients and cancel requests are done, or at this time
    int64_t startup_deadline_ms_ = 0; // in a shutdown: until when new clients may send their startup packets
    std::string logged_ring_status_;  // the io_uring status that was last logged
    StatementCache::Counters published_;
    ProcessorClock processor_;
    int64_t measured_ns_ = 0; // when processor_.lap() was last called
    SchedulingPolicy scheduling_;
    const bool may_use_batch_ = sched_getscheduler(0) == SCHED_OTHER; // keep any other policy that was set
    bool uses_batch_ = false;                                         // the worker currently uses SCHED_BATCH
    int64_t last_tick_ms_ = 0;
    SilenceWatch silence_;
    int64_t silence_round_ms_ = 0; // when drop_silent_peers() last examined the sockets
    DescriptorWatch descriptors_;
    Handover handover_;
    Acceptor acceptor_;
    AdminConsole console_;
    StallWatch stall_{*this};
    WorkerUpgrade upgrade_{*this, handover_, acceptor_, console_, stall_};
    SessionGauges gauges_;
    std::optional<ShutDownMode> waiting_shutdown_; // wait_for_clients or wait_for_servers, while it lasts
    bool reported_drained_ = false;
};

} // namespace pgbalancer
