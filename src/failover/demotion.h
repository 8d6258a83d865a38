// demotion.h: the old primary's part of a switchover. The server is stopped, so that it writes nothing more and all its
// WAL reaches the successor. Then it is started again as a standby.
//
// This uses demote_command, or else SQL (switchover_via_sql). With SQL the server restarts itself at once and follows
// the successor even before the promotion, which does not wait for that restart. With neither, the server keeps
// running, and only pgbalancer's hold on its clients prevents writes.
#pragma once

#include "failover/wal_end.h"
#include "failover/workbench.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <string>

namespace pgbalancer {

class Demotion {
  public:
    Demotion(Workbench &bench, int primary, int successor);

    // Points the old primary's primary_conninfo to the successor, and clears its recovery targets. Neither change has
    // an effect until the server is a standby.
    Status prepare();
    // Starts the restart script in advance (with SQL), so that clients need not wait for that. Call it after a
    // checkpoint that the successor has received. Then call either stop() or call_off().
    Status get_ready();
    void call_off();
    // Stops the old primary and waits until it writes no more WAL. Returns the LSN, as text, that the successor must
    // receive past. The text is empty if the successor already has all WAL, or if the LSN is unknown. demote_command
    // may run long after the server's last WAL, mostly because of the archiver. If the command has run for a second and
    // the successor has all WAL, `successor_is_ready` is called once, while the command still runs.
    Result<std::string> stop(const std::function<void()> &successor_is_ready);
    // Starts the old primary as a standby, after the promotion. Waits until it receives WAL from the successor.
    Status start();
    // Returns true if start() failed because the server came back as a primary.
    bool came_back_as_primary() const { return came_back_as_primary_; }
    // Makes the old primary the primary again, from any state. For use before the promotion, or after it has failed.
    Status resume();

    bool leaves_it_running() const { return means_ == Means::none; }

  private:
    enum class Means { none, command, sql };
    enum class Role { unknown, primary, standby };

    Result<std::vector<std::string>> run(std::string_view action, std::function<void()> meanwhile = {});
    Status ask_wal_layout();
    Result<std::string> flushed_position();
    Result<std::string> stop_by_command(const std::function<void()> &successor_is_ready);
    Error stop_second_primary();
    Result<Rows> give_order(const std::string &text);
    Result<std::string> restart_as_standby();
    bool successor_has_all();
    Role ask_role();

    Workbench &bench_;
    int primary_;
    int successor_;
    Means means_;

    std::string order_; // with SQL: path of the file in which the restart script expects "stop" or "stay"
    WalLayout wal_;
    uint64_t looked_up_to_ = 0; // the successor's receive position that successor_has_all() examined last

    std::string checkpoint_; // LSN of the last checkpoint, as the old primary reported it
    std::chrono::nanoseconds asked_since_{0};
    bool came_back_as_primary_ = false;
};

} // namespace pgbalancer
