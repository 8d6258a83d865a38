// commit_waits.h: keeps a cancel request from turning a synchronous commit into an asynchronous one.
//
// PostgreSQL lets a cancel request end a commit's wait for the standbys. It then shows the commit to all sessions and
// reports success, although a failover may lose the commit. A worker does two things against that:
//
// 1. Before it sends a cancel request to the primary, it asks whether that process waits so. If it does, the request is
//    put off, and tried again while the client's batch runs.
// 2. The wait can begin right after the answer, and a request can bypass pgbalancer. So after a cancel request, or the
//    server's warning about one, a reply that reports a commit is withheld until the standbys have confirmed. The
//    warning alone is not enough, because client_min_messages can hide it.
//
// The health process answers both questions (health/replication/commit_wait_sampler.h). Pools owns one CommitWaits.
// Nothing blocks.
#pragma once

#include "common/event_loop.h"

#include <cstdint>
#include <vector>

namespace pgbalancer {

class Pools;
class ServerConnection;

// What a server connection remembers from a cancel request until the client's batches have ended. Monotonic times.
struct CommitDoubt {
    enum class Cause : uint8_t { none, request, warning };
    Cause cause = Cause::none;
    bool has_failed = false; // the last statement has failed or rolled back, so no commit ends its batch
    int64_t input_us = 0;    // the replies at hand were read before this time
    int64_t withheld_us = 0; // since when the first of them is withheld; 0 if it is not
};

class CommitWaits {
  public:
    explicit CommitWaits(Pools &pools) : pools_(pools) {}

    // Returns true if the node is the primary, and its commits may wait for standbys.
    bool may_wait(int node) const;

    enum class Process : uint8_t { not_known_yet, waits, may_be_cancelled };
    // Tells what the server process was doing at some time after `since_us`. Call it again after `not_known_yet`.
    Process find(int node, uint32_t pid, int64_t since_us);

    enum class Verdict : uint8_t { forward, withhold, unknown_outcome };
    // Judges a reply that reports a commit. After `withhold`, server.resume() is called to try again.
    Verdict judge(const ServerConnection &server, CommitDoubt &doubt);

    // How often a caller should ask again.
    static constexpr std::chrono::milliseconds kPoll{2};

  private:
    bool can_ask() const;
    void ask();
    void resume();

    Pools &pools_;
    std::vector<int> withheld_; // slots of server connections
    TimerEvent timer_;
};

} // namespace pgbalancer
