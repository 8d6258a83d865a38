// departures.h: Departures tracks server connections that were closed while their server process was still busy.
//
// A server process notices a closed connection only after it has finished its work. Until the process exits, it counts
// as one of the worker's connections and keeps its slot. The worker shuts down the sending side, discards all input and
// waits for end of file: PostgreSQL leaves the socket open until the process exits. Work that would not be committed is
// cancelled. Runs in the worker; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <memory>
#include <vector>

namespace pgbalancer {

class Pools;

class Departures {
  public:
    Departures(Pools &pools, int slots) : pools_(pools), places_(static_cast<size_t>(slots)) {}
    Departures(const Departures &) = delete;
    Departures &operator=(const Departures &) = delete;

    struct Process {
        int node;
        uint32_t pid;
        uint32_t secret;
        bool cancelled; // the process's work must be cancelled
        bool encrypted = false;
    };
    void add(int slot, const Process &process, UniqueFd fd);
    bool holds(int slot) const { return places_[static_cast<size_t>(slot)] != nullptr; }
    int count() const { return count_; }
    // Frees the slots of a lost node, whose processes may never be seen to exit.
    void forget_node(int node);
    void tick(int64_t now_ms);

  private:
    struct Departure {
        Departures *all;
        int slot;
        Process process;
        int64_t cancelled_ms;
        UniqueFd fd;
        IoEvent io;
        void on_io(short what);
    };
    void cancel(Departure &departure);
    void finish(int slot);

    Pools &pools_;
    std::vector<std::unique_ptr<Departure>> places_; // indexed by slot
    std::vector<std::unique_ptr<Departure>> over_;   // finished entries, kept until the next tick()
    int count_ = 0;
};

} // namespace pgbalancer
