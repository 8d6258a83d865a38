// worker_process.h: the whole of a worker process: it accepts clients, hands some over to other workers, does what the
// supervisor says, and turns its loop until it has come to its end.
#pragma once

#include "child/session/serving_worker.h"
#include "child/worker/acceptor.h"
#include "child/worker/courtesy.h"
#include "child/worker/descriptor_watch.h"
#include "child/worker/handover.h"
#include "child/worker/processor_time.h"
#include "common/event_loop.h"
#include "main/control_message.h"
#include "sql/statement_cache.h"

#include <sched.h>
#include <string>

namespace pgbalancer {

class WorkerProcess final : public ServingWorker {
  public:
    explicit WorkerProcess(WorkerContext context);

    // start(), and turn() until it is false; returns the exit code.
    int run();
    void start();
    // Waits for events and handles them. False: the worker has come to its end.
    bool turn();

    void share_secret(Pool &pool) override { handover_.share_secret(pool); }

  private:
    void on_control(short what);
    void handle(const ControlMessage &message);
    void on_tick();
    void between_turns();
    void send_all();
    void choose_way_to_transfer();
    void reload(const UniqueFd &text);
    void shut_down(ShutDownMode mode);
    void drain();
    void publish_statistics();
    void share_processors(const ProcessorTime &passed, uint64_t wall_ns);

    IoEvent control_event_;
    IntervalEvent tick_;
    uint64_t renewals_ = 0; // of SharedState, as taken up
    uint64_t room_wanted_ = 0;
    int64_t leaves_by_ms_ = 0; // set: as soon as what the servers still work on is cancelled, or then
    int exit_code_ = -1;       // set: leave the loop
    std::string way_told_;     // to transfer
    StatementCache::Counters published_;
    ProcessorClock processor_;
    int64_t measured_ns_ = 0; // the processor clock's last lap
    Courtesy courtesy_;
    const bool may_wait_for_turn_ = sched_getscheduler(0) == SCHED_OTHER; // else somebody has chosen another policy
    bool waits_for_turn_ = false;                                         // SCHED_BATCH
    int64_t last_tick_ms_ = 0;
    DescriptorWatch descriptors_;
    Handover handover_;
    Acceptor acceptor_;
};

} // namespace pgbalancer
