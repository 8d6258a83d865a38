// The sessions that a worker has saved in an upgrade: they are restored or refused, and leave nothing behind.
#include "child/worker/saved_sessions.h"
#include "support/worker_fuzzing.h"

#include <array>

using namespace pgbalancer;
using namespace pgbalancer::test;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    constexpr size_t kSockets = 8; // each may become a client's or a server's
    Config config = WorkerHarness::small_config();
    config.max_pool = 4;
    std::array<std::string, kSockets> heard;
    WorkerHarness harness(config, [] { return std::make_unique<ModelServer>(); });
    harness.settle();
    std::vector<UniqueFd> sockets(kSockets);
    std::vector<WorkerHarness::Client *> peers;
    for (size_t i = 0; i < kSockets; i++) {
        peers.push_back(&harness.make_client(sockets[i]));
        peers.back()->hear_bytes(heard[i]);
    }
    AdminConsole console(harness.worker(), harness.supervisor());
    SavedSessions sessions(harness.worker(), console);
    if (!sessions.restore({reinterpret_cast<const char *>(data), size}, std::move(sockets))) {
        harness.abandon();
        return 0;
    }
    sessions.resume();
    std::string words;
    append_query(words, "SELECT 1");
    for (WorkerHarness::Client *peer : peers) {
        peer->send(words);
    }
    harness.pass(WorkerHarness::kAWhile);
    return 0;
}
