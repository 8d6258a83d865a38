// certificate_watch.h: when to warn that the certificate which clients are shown is about to expire.
//
// The first warning comes two weeks before, or a fifth of the lifetime if that is less. It repeats daily. Pure.
#pragma once

#include <algorithm>
#include <cstdint>

namespace pgbalancer {

class CertificateWatch {
  public:
    // Whether a warning is due now. All times are seconds since the Unix epoch. Call this periodically.
    bool must_warn(int64_t begins_s, int64_t expires_s, int64_t now_s) {
        const int64_t ahead_s = std::min(kAheadS, (expires_s - begins_s) / 5);
        if (now_s < expires_s - ahead_s || (expires_s == about_s_ && now_s - warned_s_ < kDayS)) {
            return false;
        }
        about_s_ = expires_s;
        warned_s_ = now_s;
        return true;
    }

  private:
    static constexpr int64_t kDayS = 86400;
    static constexpr int64_t kAheadS = 14 * kDayS;
    int64_t about_s_ = 0;
    int64_t warned_s_ = 0;
};

} // namespace pgbalancer
