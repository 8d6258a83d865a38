// child_process.h: forks a child, resets its signals, descriptors and rights, talks to it and watches it.
//
// Only the supervisor uses this, except that the authenticator calls fork_child() too. Once the service runs, only
// operators' commands are forked elsewhere (subprocess.h).
#pragma once

#include "common/event_loop.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"
#include "main/process/daemon.h"
#include "shm/layout.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <span>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch;

struct ChildSpec {
    std::string role;          // name in log lines and in the process title
    int number = -1;           // index among the children with this role; -1 = there is only one
    std::vector<int> keep;     // descriptors that the child inherits besides the standard streams and the log
    std::function<int()> body; // runs in the child; returns the exit code
    std::span<const LeftoverFile> leftover_files; // the child removes these files if the supervisor was killed
    bool keeps_network_capabilities = false;      // see common/privileges.h
    bool keeps_file_capabilities = false;
    ChildWatch *watch = nullptr; // kills the child if its heartbeat stops; null = not watched
};

// Forks a child. The child ignores the signals that a terminal or service manager sends to all processes, because its
// orders come over the control channel. It closes every descriptor not named in `spec`, runs `body` and exits. Returns
// only in the parent.
Result<pid_t> fork_child(ProcessTitle &title, const ChildSpec &spec);

// These three take a status from waitpid().
std::string describe_end(int status);
bool has_crashed(int status);
void log_crash(pid_t pid, int status); // logs nothing if the process has not crashed
// Calls waitpid(), and logs a crash.
pid_t reap_process(pid_t pid, int options);

// Finds children that have stopped working, and kills them. Supervisor only.
//
// fork_child() registers each child here. A killed child is reaped and replaced by its owner, as after any other death.
// Process ids are kept in this table and not in shared memory, where a child could change them.
class ChildWatch {
  public:
    // `heartbeats` must outlive this object.
    explicit ChildWatch(std::span<HeartbeatShm> heartbeats) : heartbeats_(heartbeats) {}

    // Returns an unused heartbeat slot for the next child, or null if none is left. The child is then not watched.
    HeartbeatShm *free_heartbeat() const;
    void add(pid_t pid, std::string name, HeartbeatShm &heartbeat);
    // Stops watching a process that has been reaped.
    void remove(pid_t pid);

    // Checks all children; call it every kSupervisorTick. `timeout` is child_response_timeout.
    void tick(std::chrono::milliseconds timeout);
    bool is_silent(pid_t pid) const;
    // Lists the children that do not respond, such as "health, worker 1". Empty if all respond.
    std::string silent_names() const;

  private:
    struct Child {
        pid_t pid = 0;
        std::string name;
        HeartbeatShm *heartbeat = nullptr;
        uint32_t last_beat = 0;
        std::chrono::nanoseconds processor_time{0}; // total at the last tick
        std::chrono::nanoseconds silence{0};
        bool silent = false;
        bool killed = false;
    };
    static void check_child(Child &child, std::chrono::milliseconds timeout);

    std::span<HeartbeatShm> heartbeats_;
    std::vector<Child> children_;
};

// The supervisor's end of a child's control channel, registered in its event loop.
//
// Messages that do not fit into the socket wait, in order. Supervisor only.
class ChildLink {
  public:
    class Owner {
      public:
        virtual void on_message(ControlMessage message) = 0;
        // The child closed its end or sent a malformed message. This last callback must not destroy the link.
        virtual void on_link_lost(const Error &why) = 0;

      protected:
        ~Owner() = default;
    };

    ChildLink(EventLoop &loop, UniqueFd fd, Owner &owner);

    // Returns false if the message was dropped, because the child is gone or has not read for a very long time.
    [[nodiscard]] bool send(ControlType type, std::span<const std::byte> body = {}, int fd = -1);
    template <class Body> [[nodiscard]] bool send_body(ControlType type, const Body &body) {
        return send(type, std::as_bytes(std::span(&body, 1)));
    }
    // Delivers all unread messages to the owner. A child that has exited may have sent messages just before.
    void drain();

  private:
    void on_readable(short) { drain(); }

    Owner &owner_;
    ControlChannel channel_;
    IoEvent event_;
    bool lost_ = false;
};

// The socket pair through which a worker receives clients from other workers (child/worker/handover.h).
//
// The supervisor creates one inbox per worker and keeps it open, so the replacement of a dead worker gets the queued
// clients. If the worker is not replaced, the supervisor reads the inbox itself and closes those client connections.
class Inbox {
  public:
    explicit Inbox(ControlChannel::Pair ends)
        : receiver_(std::move(ends.child_end)), sender_(std::move(ends.supervisor_end)) {}

    int receiver() const { return receiver_.fd(); }
    int sender() const { return sender_.get(); }

    // Makes the supervisor drop every client that arrives, until give_to_worker() is called.
    void discard_clients(EventLoop &loop) { readable_.arm<&Inbox::on_readable>(loop, receiver_.fd(), EV_READ, this); }
    void give_to_worker() { readable_.disarm(); }

  private:
    void on_readable(short) { (void)receiver_.receive(); } // discarding the message closes the client's socket

    ControlChannel receiver_;
    UniqueFd sender_;
    IoEvent readable_;
};

// A helper process does work that may block or take long. The process runs until the supervisor dismisses it.
//
// The dismissal is the only message, so a pipe is enough. When the pipe closes, the process finishes its current work,
// undoes what must not remain, and exits. The pipe also closes when the supervisor dies.
class HelperProcess {
  public:
    // For `watch`, see ChildSpec.
    HelperProcess(ProcessTitle &title, ChildWatch *watch) : title_(title), watch_(watch) {}

    // Forks the process. `body` runs there and returns the exit code; its argument is the pipe that closes on
    // dismissal. The process also inherits the descriptors in `keep`.
    Status start(const std::string &role, const std::function<int(int)> &body, std::vector<int> keep = {});
    void dismiss() { dismissal_.reset(); }
    // Returns true if `pid` was the helper process, which can then be started again.
    bool reap(pid_t pid);

    bool running() const { return pid_ != 0; }
    bool dismissed() const { return running() && !dismissal_; }

  private:
    ProcessTitle &title_;
    ChildWatch *watch_;
    pid_t pid_ = 0;
    UniqueFd dismissal_;
};

// Called in the helper process: returns true if it has been dismissed. Waits up to `wait_ms` (at most 1000) for the
// dismissal. Each call counts as a heartbeat.
bool is_dismissed(int dismissal, int wait_ms = 0);

} // namespace pgbalancer
