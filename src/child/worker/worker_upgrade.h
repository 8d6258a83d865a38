// worker_upgrade.h: a worker's part in an upgrade. It carries out the supervisor's orders (UpgradeStep).
//
// The orders come over a channel of their own, because a worker that has saved its sessions blocks: the saved state
// must stay true until the supervisor has decided. If that channel closes, the worker serves on as before.
#pragma once

#include "child/protocol/relay.h"
#include "common/event_loop.h"
#include "ipc/control_channel.h"

#include <optional>
#include <vector>

namespace pgbalancer {

class Acceptor;
class AdminConsole;
class Handover;
class SavedSessions;
class ServingWorker;
class StallWatch;

class WorkerUpgrade {
  public:
    WorkerUpgrade(ServingWorker &worker, Handover &handover, Acceptor &acceptor, AdminConsole &console,
                  const StallWatch &stall)
        : worker_(worker), handover_(handover), acceptor_(acceptor), console_(console), stall_(stall) {}

    void begin(UniqueFd channel);
    void call_off();
    void follow_stall(); // call after StallWatch::advance()

    // Call advance() between two turns of the loop, when all output is sent. It returns true if the next program has
    // the sessions; the worker must then exit, or go on as the relay for take_relayed().
    bool is_due() const { return is_due_; }
    [[nodiscard]] bool advance();
    std::vector<RelayedSocket> take_relayed() { return std::move(relayed_); }

  private:
    void on_readable(short);
    void on_timer() { is_due_ = true; }
    bool take_order();
    void set_held(bool is_held);
    UpgradeReportBody survey(int64_t shortest_ms);
    void end_obstacles();
    const char *settle(int64_t waited_ms);
    bool save(UpgradeReportBody report);
    Status send_sessions(SavedSessions &saved, std::vector<UniqueFd> &relay_ends);
    bool send(ControlType type, std::span<const std::byte> body, int fd = -1);
    void leave(const SavedSessions &saved, std::vector<UniqueFd> relay_ends);

    ServingWorker &worker_;
    Handover &handover_;
    Acceptor &acceptor_;
    AdminConsole &console_;
    const StallWatch &stall_;
    std::optional<ControlChannel> channel_;
    IoEvent readable_;
    TimerEvent timer_;
    UpgradeOrderBody order_{};
    int64_t began_ms_ = 0;
    int64_t ordered_ms_ = 0;
    uint32_t ended_ = 0; // sessions, by force, since the order
    bool is_held_ = false;
    bool accepts_ = true;
    bool lets_pass_ = true; // false for the attempt after one that passing transactions may have spoilt
    bool is_due_ = false;
    std::vector<RelayedSocket> relayed_;
};

// Blocks until the descriptor is ready for `events`, or its other end is closed. Keeps up the heartbeat.
void await_descriptor(int fd, short events);

} // namespace pgbalancer
