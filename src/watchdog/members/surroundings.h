// surroundings.h: the watchdog's interface to the clock, the disk, the engine and the supervisor. The process
// implements it in watchdog.cpp; tests use their own implementation with simulated time.
#pragma once

#include "common/result.h"
#include "ipc/control_message.h"
#include "watchdog/engine/consensus.h"
#include "watchdog/members/member_record.h"

#include <cstddef>
#include <memory>
#include <optional>
#include <span>
#include <string_view>

namespace pgbalancer {

class Surroundings {
  public:
    virtual int64_t now_us() const = 0; // CLOCK_MONOTONIC
    virtual int64_t wall_us() const = 0;

    // Called once per process. The returned engine is not started yet.
    virtual Result<std::unique_ptr<Consensus>> open_engine(uint64_t member, Consensus::Observer &observer) = 0;

    virtual Status remember(const MemberRecord &record) = 0;
    // Saves the current agreed state, for use after a restart in which no peer can be reached.
    virtual Status remember_agreed(std::string_view text) = 0;

    // Sends a message to the supervisor. Returns false if the supervisor cannot take it now.
    virtual bool tell(ControlType type, std::span<const std::byte> body, std::optional<std::string_view> text) = 0;
    template <class Body>
    bool tell_body(ControlType type, const Body &body, std::optional<std::string_view> text = std::nullopt) {
        return tell(type, std::as_bytes(std::span(&body, 1)), text);
    }

    // end() makes the process exit after this turn, cleanly (`ordered`) or to be restarted (`anew`). `forget` is like
    // `anew`, but also deletes this pgbalancer's saved state of the cluster.
    enum class End : uint8_t { ordered, anew, forget };
    virtual void end(End how) = 0;

    // Wakes the workers, which may be waiting for permission to acknowledge writes.
    virtual void ring() {}

  protected:
    ~Surroundings() = default;
};

} // namespace pgbalancer
