// demotion.h: the old primary's part of a switchover: stopped, so that it writes nothing more and everything it wrote
// has been received, and started again as a standby.
//
// By demote_command, or over SQL: then the server restarts itself at once, as a standby of a standby until that one is
// promoted; nobody waits for its return. With neither it is left as it is, and nothing but our own hold keeps it from
// being written to.
#pragma once

#include "cluster/wal_end.h"
#include "cluster/workbench.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <string>

namespace pgbalancer {

class Demotion {
  public:
    Demotion(Workbench &bench, int primary, int successor);

    // Tells the server what it will follow, once it is a standby, and clears its recovery targets. Neither has an
    // effect on a primary.
    Status prepare();
    // Starts what will restart it, so that nobody has to wait for that. After a checkpoint that the successor has
    // received. Either stop() or call_off() follows.
    Status get_ready();
    void call_off();
    // Returns when it writes nothing more: what the successor must have received beyond, as PostgreSQL writes
    // positions; empty: it has received all there is, or nobody can tell.
    // demote_command may wait long after the server's last WAL, for its archiver mostly. If the successor has all WAL
    // by then, `successor_is_ready` is called once, while the command runs on.
    Result<std::string> stop(const std::function<void()> &successor_is_ready);
    // After the promotion. Returns when it receives from the successor.
    Status start();
    // After start() has failed: the server has come back as a primary.
    bool came_back_as_primary() const { return came_back_as_primary_; }
    // Before the promotion, or when that has failed: makes it the primary again, from whatever state it is in.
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

    std::string order_; // over SQL: the file that what restarts the server waits for
    WalLayout wal_;
    uint64_t looked_up_to_ = 0; // in the successor's log

    std::string checkpoint_; // the last one, by the old primary's own account
    std::chrono::nanoseconds asked_since_{0};
    bool came_back_as_primary_ = false;
};

} // namespace pgbalancer
