// raft_fixture.h: C-Raft's simulated clusters, for C++ (see watchdog/engine/raft_headers.h).
#pragma once

#include "watchdog/raft_engine.h"

#define static_assert(...)
extern "C" {
#include <raft/fixture.h>
}
#undef static_assert
