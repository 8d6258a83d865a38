// acceptor.h: accepts clients from the listening sockets that all workers share.
//
// The kernel wakes every process that polls a listener, so a worker polls only while keeps_door() (workload_policy.h)
// selects it. A worker that is short of descriptors pauses for a moment instead of spinning. Runs in a worker.
#pragma once

#include "common/event_loop.h"

#include <chrono>
#include <memory>
#include <vector>

namespace pgbalancer {

class DescriptorWatch;
class Handover;
class ServingWorker;

class Acceptor {
  public:
    Acceptor(ServingWorker &worker, Handover &handover, DescriptorWatch &descriptors,
             const std::vector<int> &listeners);
    void start();
    void stop(); // stops accepting permanently
    // Sets whether this worker polls the listeners. Called at every tick.
    void keep_door(bool keeps);

  private:
    struct Listener {
        Acceptor *acceptor;
        int fd;
        IoEvent io;
        void on_ready(short what);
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
    bool keeps_door_ = true;
};

} // namespace pgbalancer
