// guard_policy.h: the decisions of guard_primary, which keeps two servers from accepting writes, even from direct
// connections. Pure. Times are microseconds of this machine's CLOCK_MONOTONIC.
//
// If backend_memberN names a member, node N is that member's *own server*. The *named* node is the one that the
// members have agreed to promote in a failover, or else their primary. To *fence* is to stop the own server at once,
// unless it is a standby. A fence also stops a server that has been permitted to start, and does not run yet.
//
// Starting. A server starts as a primary only while it is named, no failover holds writes, and its member has the right
// to write (watchdog/mandate/leader_mandate.h). That right shows that the member's knowledge is at most 2 s old.
// A new site has named no node yet, and lets its server start. In maintenance mode, an administrator may also start
// another server while the primary is down, as a restore needs. That server is fenced if the primary returns.
//
// Fencing. Once the own server has been named, its member fences it
// a) as soon as another node is named. During a failover, the member reports no further revision of the agreed state as
//    applied until the fence has succeeded; and
// b) kFenceGraceUs after its right to write has ended, if the others could fail over without it.
//
// Promoting. A failover promotes only after the promise is agreed, and only when each other member that has a server
// a) has applied the promise. That member has fenced its server, and permits no start; or
// b) has had no grant of the right to write for kFencedAfterUs. A member that has not applied the promise gets no grant
//    after the promise, and a silent member gets none after its last heartbeat. An earlier leader gave none after this
//    leader took over.
//
// A switchover needs neither rule. It stops the primary itself, after it has created standby.signal.
//
// The argument assumes that the member runs, and that a fence takes at most kFenceTimeUs. A leader that stalls without
// being replaced takes about one election timeout from that margin. A member that is cut off in maintenance mode does
// not fence, and cannot learn that the mode has ended.
#pragma once

#include "config/config.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

// The right to write ends at most this long after its last grant, as the leader counts it.
inline constexpr int64_t kRightEndsUs = 2'300'000;
// An election, an upgrade or a restart interrupts the right to write for less than this time.
inline constexpr int64_t kFenceGraceUs = 4'000'000;
inline constexpr int64_t kFenceTimeUs = 2'000'000;
// With the default settings, a failover needs about as long to find a silent primary lost.
inline constexpr int64_t kFencedAfterUs = kRightEndsUs + kFenceGraceUs + kFenceTimeUs;

// Returns the index of this member's own server in Config::backends; -1 if there is none, or guard_primary is off.
int guarded_node(const Config &config);

// This file exists while the guard keeps the own server stopped; see main/server_guard.h.
inline std::string pending_start_path(const std::string &work_dir) { return work_dir + "/pgbalancer.pending-start"; }

// ---- The member ----

enum class NamedNode : uint8_t { none, own, other };

struct GuardView {
    int64_t now_us = 0;
    int64_t writes_until_us = 0;
    NamedNode named = NamedNode::none;
    bool is_promised = false;      // the named node's promotion is unfinished
    bool failover_holds = false;   // a failover holds writes
    bool switchover_holds = false; // a switchover holds writes
    bool has_primary = false;      // the agreed primary is up, as far as this member sees
    bool is_worked_on = false;     // a running operation may stop or start the own server
    bool in_maintenance = false;
    // At least three members are configured, a standby may be promoted, and maintenance mode is off.
    bool others_can_fail_over = false;
    bool is_voter = false;
    int64_t seen_as_primary_us = 0; // when the last health check began, if it found the own server a primary; else 0
};

enum class FenceReason : uint8_t { none, cut_off, replaced };
enum class StartRole : uint8_t { none, primary, standby };

// GuardPolicy remembers whether the own server may run as a primary. Call observe() before the other functions.
class GuardPolicy {
  public:
    void observe(const GuardView &view);

    FenceReason decide_fence(const GuardView &view) const;
    void begin_fence();
    void end_fence(bool succeeded, int64_t now_us);
    // Returns true while this member must not report the agreed state as applied. Needs no observe().
    bool owes_fence(const GuardView &view) const;

    // Returns why the own server may not start as a primary now, or an empty text if it may.
    std::string_view why_no_primary(const GuardView &view) const;
    // Returns the role in which to start a server that the guard has declined or fenced; `none` means not yet.
    StartRole decide_start(const GuardView &view) const;

  private:
    int64_t right_until_us_ = 0; // the latest end of the right to write; a joining member gets time to obtain it
    bool has_joined_ = false;    // this member has voted or had that right since pgbalancer's start
    NamedNode named_ = NamedNode::none;
    bool was_named_ = false; // the server has been named since the last fence
    bool is_fencing_ = false;
    int64_t fenced_us_ = 0; // when the last successful fence ended
};

// ---- The leader ----

struct GuardedMember {
    bool has_applied = false; // the member has applied the promise
    int64_t heard_us = 0;     // its last heartbeat; 0 = none since this pgbalancer's start
};

// Returns the time from which the member's server accepts no writes. `led_since_us` is when this pgbalancer became the
// leader, and `promised_us` is a time at which the promise was agreed.
int64_t fenced_from(const GuardedMember &member, int64_t led_since_us, int64_t promised_us);

} // namespace pgbalancer
