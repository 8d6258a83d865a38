#include "common/heartbeat.h"

namespace pgbalancer {

namespace {

std::atomic<uint32_t> *heartbeat_word = nullptr;

// This process is the only writer.
void write_heartbeat(uint32_t blocks) {
    if (heartbeat_word != nullptr) {
        const uint32_t next = (heartbeat_word->load(std::memory_order_relaxed) | kHeartbeatBlocks) + 1;
        heartbeat_word->store(next | blocks, std::memory_order_relaxed);
    }
}

} // namespace

void use_heartbeat(std::atomic<uint32_t> *word) { heartbeat_word = word; }

void heartbeat() { write_heartbeat(0); }

BlockingCall::BlockingCall() { write_heartbeat(kHeartbeatBlocks); }

BlockingCall::~BlockingCall() { write_heartbeat(0); }

} // namespace pgbalancer
