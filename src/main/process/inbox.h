// inbox.h: the socket pair through which a worker receives clients from other workers (child/worker/handover.h).
//
// The supervisor creates one inbox per worker and keeps it open, so the replacement of a dead worker gets the queued
// clients. If the worker is not replaced, the supervisor reads the inbox itself and closes those client connections.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "ipc/control_channel.h"

namespace pgbalancer {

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

} // namespace pgbalancer
