// local_answers.h: the state of a statement about other clients, which pgbalancer may have to answer itself.
//
// Such a statement (pg_cancel_backend(), DROP DATABASE) stays first in the session's input while it waits, and is
// handled again after each wait. Interception holds what the session remembers between these attempts.
#pragma once

#include "common/event_loop.h"
#include "common/result.h"

#include <cstdint>
#include <optional>
#include <string>

namespace pgbalancer {

struct Interception {
    uint64_t subject = 0; // hash of the statement's text and parameter, to recognize the statement
    int64_t since_ms = 0;
    TimerEvent timer;

    // The server's answer to the privilege check: 't' or 'f' for each column. Unset until the server has answered.
    std::optional<std::string> checked;
    std::optional<Error> failure; // set if the check's query failed

    // -- Only for pg_cancel_backend() and pg_terminate_backend().
    enum class Signal : uint8_t { unsent, sent, done };
    Signal signal = Signal::unsent;
    bool terminates = false;
    bool looked_twice = false; // the target session is looked up twice, because it may be moving to another worker
    uint64_t cancel_key = 0;
};

} // namespace pgbalancer
