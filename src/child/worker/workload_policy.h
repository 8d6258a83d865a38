// workload_policy.h: which workers take new clients, and when one hands clients over to another, to whom, and how many.
//
// Waking a worker costs as much as much of what it is woken for. So as few as can do it take clients off the listeners,
// and a few clients all stay with one worker. Many are spread evenly when they connect, but nobody knows then how much
// each will ask for. Three reasons to move some later, the first that applies:
// - Clients wait here for server connections, of which another worker has some to spare, or for whose they would wait
//   clearly less long.
// - This worker is busy all the time, and another is not.
// - All processors are taken, and two workers have so little to do that one can do it: that costs less, since it is
//   woken less often, and finds more to do each time.
// Where the servers share these processors, more connections get nothing done sooner once all are taken: then clients
// stay together although some wait a moment for one.
// Pure; each worker asks for itself, every tick.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

namespace pgbalancer {

// Of one worker, since the tick before. Shares of time are in thousandths.
struct Workload {
    bool serves = false;            // and has said so a moment ago
    bool lacks_descriptors = false; // then it does not count as serving
    uint32_t busy = 0;              // on a processor
    uint32_t queued = 0;            // ready to run, while others had the processors
    uint32_t active_clients = 0;    // that have sent or been told something, or wait for an answer
    uint32_t waiting_clients = 0;
    uint32_t wait_ms = 0;          // of the first of them
    uint32_t connections = 0;      // to servers, that it may have and no client keeps for itself
    uint32_t free_connections = 0; // of these, not in use; none if the primary takes no more
    uint32_t open_connections = 0;
    uint32_t enough_connections = UINT32_MAX; // to keep the processors busy, if the servers are on this machine
    bool relieved = false;                    // it has handed clients over lately because there were too many
};

struct HandoverPlan {
    int to = -1; // nobody
    uint32_t clients = 0;
    bool relief = false; // there are too many here
};

HandoverPlan plan_handover(std::span<const Workload> workers, int self);

// Whether this one takes clients off the listeners: the first that serves does, and each next one as long as all before
// it are busy. A worker that lacks descriptors does only if no worker serves.
bool keeps_door(std::span<const Workload> workers, int self);

// Which worker takes a client that `self` has let in: another that has clearly fewer, if that many more than those are
// `too_many`. `clients`: by worker; kNotServing for who takes none.
inline constexpr uint64_t kNotServing = UINT64_MAX;
inline constexpr uint64_t kTooMany = 8;
inline constexpr uint64_t kTooManyEncrypted = 1; // they cannot leave later, so these are spread from the beginning
int choose_for_newcomer(std::span<const uint64_t> clients, int self, uint64_t too_many);
// Which worker lets in somebody for whom one who is logging in has to go: who has most of them.
int choose_to_make_room(std::span<const uint64_t> logging_in, int self);
struct RoomForEncrypted {
    int processors = 1; // on more workers they would only be woken more often
    int first = 1;      // so many workers do, as long as each client can have a server connection of its own there
    uint64_t connections = 0; // of one worker
    bool at_door = true;      // it has let the client in, since those before it are busy
};
// As for a newcomer, for one who wants TLS. `clients` are those with TLS.
int choose_for_encrypted(std::vector<uint64_t> clients, int self, const RoomForEncrypted &room);

} // namespace pgbalancer
