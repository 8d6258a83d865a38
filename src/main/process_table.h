// process_table.h: the supervisor's record of its children. Signals and replacements are based only on this table.
#pragma once

#include "common/event_loop.h"
#include "main/process/child_process.h"
#include "main/requests/request_handler.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

enum class ChildKind : uint8_t { worker, health, watchdog, restapi, authenticator };

// Returns true for the children that are needed to serve clients. The startup waits for them.
constexpr bool is_needed_by_clients(ChildKind kind) { return kind == ChildKind::worker || kind == ChildKind::health; }

class Supervisor;

// The slot of one child. The record stays when the process exits and is replaced.
class ChildRecord final : public Requester, private ChildLink::Owner {
  public:
    ChildRecord(ChildKind kind_of_child, int number, Supervisor &supervisor);

    // Records a newly forked process. `control` is the supervisor's end of its channel.
    void start(EventLoop &loop, pid_t new_pid, UniqueFd control);
    // Called when the process has been reaped. Delivers its unread messages, and then clears the record.
    void end();
    // Calls Supervisor::on_child_timer() after the interval, to replace a child that has exited or to kill one that
    // does not exit.
    void arm_timer(EventLoop &loop, std::chrono::milliseconds after);

    bool running() const { return pid_ != 0; }
    pid_t pid() const { return pid_; }
    ChildLink *link() { return link_.get(); }
    std::string name() const;
    bool take_answer(const AnswerBody &answer, int text) override;

    const ChildKind kind;
    const int index; // index among the children of this kind
    bool ready = false;
    bool wanted = true;      // false = not started, because there is no work for this child yet
    bool abandoned = false;  // the child is no longer replaced
    int early_exits = 0;     // consecutive exits soon after the fork
    int reloads_awaited = 0; // configurations sent to the child and not answered yet
    bool outdated = false;   // the child refused the latest configuration, or it could not be sent
    bool drained = false;    // the worker has no more of what the shutdown waits for
    std::chrono::nanoseconds forked_at{0};

  private:
    void on_message(ControlMessage message) override;
    void on_link_lost(const Error &why) override;
    void on_timer();

    Supervisor &supervisor_;
    pid_t pid_ = 0;
    std::unique_ptr<ChildLink> link_;
    TimerEvent timer_;
};

class ProcessTable {
  public:
    struct Counts {
        int workers;
        bool watchdog;
        bool restapi;
    };
    ProcessTable(const Counts &counts, Supervisor &supervisor);

    // In start order. Health and the watchdog come first: workers need to know the primary, and whether they may write.
    const std::vector<std::unique_ptr<ChildRecord>> &all() const { return children_; }
    ChildRecord *find(pid_t pid) const;
    ChildRecord &worker(int index) const {
        return *children_[static_cast<size_t>(first_worker_) + static_cast<size_t>(index)];
    }
    ChildRecord &health() const { return *children_[0]; }
    ChildRecord &authenticator() const { return *children_.back(); }
    ChildRecord *restapi() const; // null if there is none
    // Null without use_watchdog.
    ChildRecord *watchdog() const { return first_worker_ > 1 ? children_[1].get() : nullptr; }

    int running(ChildKind kind) const;
    int others_running() const; // counts all children except workers
    int ready(ChildKind kind) const;
    int worker_count() const { return workers_; }
    // Returns true if every wanted child is ready. A child that clients do not need is ignored after an early exit.
    bool all_ready() const;
    // Returns true if another worker is running, or will be restarted.
    bool other_worker_left(const ChildRecord &child) const;

  private:
    const int workers_;
    const int first_worker_;
    std::vector<std::unique_ptr<ChildRecord>> children_;
};

} // namespace pgbalancer
