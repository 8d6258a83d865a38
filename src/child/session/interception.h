// interception.h: a statement about other clients, which pgbalancer may have to answer itself.
//
// Such a statement stays at the front of the session's intake while it waits, and is handled again after each wait.
// Interception is what the session remembers from one time to the next.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"

#include <cstdint>
#include <optional>
#include <string>

namespace pgbalancer {

struct Interception {
    uint64_t subject = 0; // tells one statement from another
    int64_t since_ms = 0;
    TimerEvent timer;

    // The server's answer to the check: 't' or 'f' for each column. Nothing: it has not answered.
    std::optional<std::string> checked;
    std::optional<Error> failure; // of the check

    // -- Of pg_cancel_backend() and pg_terminate_backend().
    enum class Signal : uint8_t { unsent, sent, done };
    Signal signal = Signal::unsent;
    bool terminates = false;
    bool looked_twice = false; // for the session, which may be on its way to another worker
    uint64_t cancel_key = 0;
};

} // namespace pgbalancer
