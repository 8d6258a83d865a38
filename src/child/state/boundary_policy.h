// boundary_policy.h: what a session must do after a transaction has ended, before it sends ReadyForQuery. Pure.
//
// Statements may have left state on the server connection. The session then stays pinned to the connection, probes the
// server for that state, or restores settings.
#pragma once

#include "child/state/lease.h"
#include "child/state/probe.h"

#include <cstdint>

namespace pgbalancer {

struct BoundaryView {
    uint16_t pins = kNotPinned; // the session's pins before this boundary
    uint32_t effects = 0;       // of the statements since the last boundary
    bool failed = false;        // the last statement or batch has failed
    bool loaded = false;        // LOAD succeeded
    bool sequences_tie = false; // using a sequence pins the session; see Session::sequences_tie()
    bool hidden_reset = false;  // a setting may have been reset although no statement text shows it
    bool restores = false;      // on this connection, RESET restores the client's startup values
    bool began_with_role = false;
    const PendingSetting *setting = nullptr; // null if no statement text showed a SET or RESET
};

struct Boundary {
    enum class Next : uint8_t {
        nothing,
        unchanged,    // a SET or RESET that was sent alone has failed, so nothing has changed
        take_setting, // record the SET for the client and the connection; no probe is needed
        take_reset,   // record the RESET in the same way, and restore the client's startup value
        restore,      // set the settings that were reset to the client's startup values again
        probe,        // ask the server for the session state
        compare,      // probe, but comparing a digest of the settings may be enough
    };
    Next next = Next::nothing;
    uint16_t pins = kNotPinned;        // the session's pins until a probe updates them
    bool may_have_chosen_role = false; // if the startup role is gone now, the client itself has left that role
};

[[nodiscard]] Boundary decide_boundary(const BoundaryView &view);

} // namespace pgbalancer
