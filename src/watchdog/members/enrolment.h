// enrolment.h: how this pgbalancer comes to belong to a cluster, and begins its consensus engine. In the watchdog
// process.
//
// Its directory says which cluster that is. If it is empty, the peer joins the cluster of a leader it hears; if
// nobody knows of one, a majority of the configured peers agrees on who founds it. A cluster begins its work (`founded`
// in the agreed state) when a majority of the configured peers votes in it: each peer belongs to one cluster, so there
// are never two that work. One that has not begun is given up where it meets a better one.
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
    // `promise_us`: of the longest promise that this process will make.
    Enrolment(const Parts &parts, const std::optional<MemberRecord> &record, int64_t promise_us);

    void turn(int64_t now_us);

    Consensus *engine() const { return engine_.get(); } // null: it has not begun
    // Nothing of an earlier process binds this one from then on.
    int64_t unbound_from_us() const { return unbound_from_us_; }
    const std::string &cluster() const { return record_.cluster; }
    uint64_t member() const { return engine_ ? record_.member : 0; }
    bool has_left() const { return record_.left; }
    // There is something to go on with.
    bool can_outlive() const { return engine_ || record_.left; }
    int founder() const { return founder_; } // that this one wants; -1 = none
    // For people: why it does not take part yet; empty: it does.
    const std::string &obstacle() const { return obstacle_; }

    // The engine could not be started on this disk; obstacle() says why.
    bool has_failed() const { return failed_us_ != 0; }

    // This one does not vote any more, and ends.
    void note_left();
    // It votes: the leader has said so.
    void note_back();
    // The other voters are gone for ever: the process begins anew, and goes on without them.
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
    int64_t failed_us_ = 0; // 0 = it has not
    int founder_ = -1;
    int64_t chosen_us_ = 0;
    std::string obstacle_;
    LogThrottle strangers_{60'000};
};

} // namespace pgbalancer
