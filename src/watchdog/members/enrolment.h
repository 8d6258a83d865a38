// enrolment.h: makes this pgbalancer found, join or rejoin a cluster, and starts its consensus engine. Runs in the
// watchdog process.
//
// The watchdog directory records the cluster. If the directory is empty, this pgbalancer joins the cluster of a leader
// that it reaches. If no peer knows a cluster, a majority of the configured peers chooses a founder. A cluster starts
// operating (`founded` in the agreed state) when a majority of the configured peers votes in it. Each peer belongs to
// one cluster, so two clusters never operate at once. A cluster that is not yet operating gives way to a better one.
#pragma once

#include "common/log.h"
#include "watchdog/agreed/accord.h"
#include "watchdog/leases/peer_table.h"
#include "watchdog/members/surroundings.h"

#include <memory>
#include <optional>
#include <string>

namespace pgbalancer {

class Enrolment {
  public:
    struct Parts {
        Surroundings &outside;
        Consensus::Observer &observer;
        const PeerTable &peers;
        const Accord &accord;
    };
    // `promise_us` is the duration of the longest promise that this process will make.
    Enrolment(const Parts &parts, const std::optional<MemberRecord> &record, int64_t promise_us);

    void turn(int64_t now_us);

    Consensus *engine() const { return engine_.get(); } // null until the engine has been opened
    // Returns the time at which all promises of an earlier process have ended.
    int64_t unbound_from_us() const { return unbound_from_us_; }
    const std::string &cluster() const { return record_.cluster; }
    uint64_t member() const { return engine_ ? record_.member : 0; }
    bool has_left() const { return record_.left; }
    // Returns true if this pgbalancer has state with which it could continue alone; see outlive().
    bool can_outlive() const { return engine_ || record_.left; }
    int founder() const { return founder_; } // the peer that this pgbalancer wants as founder; -1 = none
    // Returns a message that explains why this pgbalancer does not take part yet, or an empty string if it does.
    const std::string &obstacle() const { return obstacle_; }

    // The engine could not be started on this disk; obstacle() says why.
    bool has_failed() const { return failed_us_ != 0; }

    // Records on disk that this pgbalancer no longer votes and is shutting down.
    void note_left();
    // Records on disk that this pgbalancer votes again, as reported by the leader.
    void note_back();
    // Restarts the process to continue without the other voters, which are lost permanently.
    void outlive();

  private:
    void form(int64_t now_us);
    void resume(int64_t now_us);
    void begin(MemberRecord record, bool founds, int64_t now_us);
    void fail(const Error &why, int64_t now_us);
    void look_for_others(int64_t now_us);
    void remember();

    Parts parts_;
    MemberRecord record_;
    int64_t started_us_;
    int64_t unbound_from_us_;
    int64_t promise_us_;
    std::unique_ptr<Consensus> engine_;
    int64_t engine_since_us_ = 0;
    int64_t failed_us_ = 0; // 0 if starting the engine has not failed
    int founder_ = -1;
    int64_t chosen_us_ = 0;
    std::string obstacle_;
    LogThrottle strangers_{60'000};
};

} // namespace pgbalancer
