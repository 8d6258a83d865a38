// catalog_waits.h: the sessions whose probe needs a newer snapshot of the catalog, because of another session's DDL.
//
// A probe finds only the state that it knows to ask for. After DDL that brings other state, a session that may have run
// the new code is pinned (kPinnedByCatalog) and goes on. It is probed and unpinned when the snapshot has come. A
// session waits for the snapshot itself only after its own DDL, or if the pin has lasted long and is in the way.
// Other sessions are probed at once: the marks of the DDL show that their statements cannot reach the new code.
// So are all sessions if the catalog stays locked. Their connections are then reset or closed after the lease.
//
// One object per worker; nothing blocks.
#pragma once

#include "child/admission/client_login.h"
#include "common/event_loop.h"

#include <cstdint>
#include <vector>

namespace pgbalancer {

class ServingWorker;
class Session;

// What a probe of the session's server connection needs first. A `commit` of DDL is under way, and may have happened.
enum class Awaited : uint8_t { nothing, commit, snapshot };
Awaited awaited_for_probe(Session &session);

class CatalogWaits {
  public:
    explicit CatalogWaits(ServingWorker &worker) : worker_(worker) {}

    // Pins or unpins a session whose transaction has ended with these effects. Returns the effects to settle.
    uint32_t at_boundary(Session &session, uint32_t effects);

  private:
    struct Pinned {
        SessionId session;
        int64_t since_ms;
    };

    bool unpin_if_due(Session &session);
    void on_timer();

    ServingWorker &worker_;
    std::vector<Pinned> pinned_;
    TimerEvent timer_;
};

} // namespace pgbalancer
