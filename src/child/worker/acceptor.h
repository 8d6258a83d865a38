// acceptor.h: takes clients off the listeners that all workers share.
//
// A worker polls them only while it keeps the door (workload_policy.h), since the kernel wakes everybody who does. When
// the process is short of descriptors it stops for a moment instead of spinning. Worker process.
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
    void stop(); // for good
    // Every tick.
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
