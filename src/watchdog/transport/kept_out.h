// kept_out.h: tracks repeatedly refused connections between this pgbalancer and its peers, with the reasons. Pure.
//
// A refusal is reported only after it has recurred for kPassingUs. Brief refusals are normal: a peer may have restarted
// before the others noticed that it had stopped.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

namespace pgbalancer {

class KeptOut {
  public:
    static constexpr int64_t kPassingUs = 2'000'000;
    // A refusal is forgotten if it does not recur within this time. A refused peer retries sooner.
    static constexpr int64_t kOverUs = 5'000'000;
    static constexpr size_t kMost = 4; // different refusals tracked at a time

    void note(std::string_view refusal, int64_t now_us);
    // Returns all persistent refusals, or an empty string if there are none.
    std::string text(int64_t now_us) const;

  private:
    struct Period {
        int64_t since_us;
        int64_t last_us;
    };
    std::map<std::string, Period, std::less<>> refusals_;
};

} // namespace pgbalancer
