// survival.h: SurvivalCheck finds out whether a server is still running after one of its processes was terminated.
//
// pg_terminate_backend() and a shutdown send the same error (57P01). But a server that shuts down refuses new logins
// before it signals its processes (postmaster.c). So a test connection opened after the error shows the difference.
// At most one test runs per node, asynchronously in the worker. No answer within kPatienceMs counts as a shutdown.
#pragma once

#include "child/server/resolver.h"
#include "common/event_loop.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <list>
#include <string>
#include <vector>

namespace pgbalancer {

class ServerConnection;
class Worker;

class SurvivalCheck {
  public:
    explicit SurvivalCheck(Worker &worker) : worker_(worker) {}
    SurvivalCheck(const SurvivalCheck &) = delete;
    SurvivalCheck &operator=(const SurvivalCheck &) = delete;

    // Calls server.on_survival() later. If the connection closes before that, forget() must be called.
    void ask(ServerConnection &server);
    void forget(const ServerConnection &server);
    void tick(int64_t now_ms);
    void reap();

  private:
    static constexpr int64_t kPatienceMs = 1000;

    struct Visit {
        SurvivalCheck *check;
        int node;
        std::vector<ServerConnection *> asking;
        std::vector<ServerConnection *> late; // asked during this test, so they need another if this one succeeds
        UniqueFd fd;
        IoEvent io;
        int64_t deadline_ms = 0;
        std::string heard;
        bool sent = false;
        bool done = false;
        void on_io(short what);
    };
    void begin(std::vector<ServerConnection *> asking);
    void finish(Visit &visit, bool goes_on);
    void on_unreachable();

    Worker &worker_;
    std::list<Visit> visits_;
    TimerEvent unreachable_;
};

} // namespace pgbalancer
