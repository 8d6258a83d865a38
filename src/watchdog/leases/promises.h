// promises.h: until when this pgbalancer's promises bind it to the current leader and to earlier leaders
// (lease_policy.h). Runs in the watchdog process.
#pragma once

#include <algorithm>
#include <cstdint>

namespace pgbalancer {

class Promises {
  public:
    // `bound_until_us` is the end of any promise that the previous process may have made.
    explicit Promises(int64_t bound_until_us) : others_until_us_(bound_until_us) {}

    // Records a promise to `leader`, which may be this pgbalancer, to support no other leader before `until_us`.
    void make(uint64_t leader, int64_t until_us) {
        if (leader != leader_) {
            others_until_us_ = bound_until_us();
            until_us_ = 0;
            leader_ = leader;
        }
        until_us_ = std::max(until_us_, until_us);
    }

    int64_t bound_until_us() const { return std::max(until_us_, others_until_us_); }
    // Returns the end of the last promise to any leader other than `leader`.
    int64_t others_until_us(uint64_t leader) const { return leader == leader_ ? others_until_us_ : bound_until_us(); }

  private:
    uint64_t leader_ = 0;
    int64_t until_us_ = 0;
    int64_t others_until_us_;
};

} // namespace pgbalancer
