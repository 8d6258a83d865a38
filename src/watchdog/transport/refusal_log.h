// refusal_log.h: logs a repeated refusal once, and later logs how often it has occurred since.
//
// Memory is bounded: beyond kMostKinds different refusals, the rest are counted together.
#pragma once

#include <cstdint>
#include <map>
#include <string>

namespace pgbalancer {

class RefusalLog {
  public:
    static constexpr uint64_t kIntervalMs = 600000;
    static constexpr size_t kMostKinds = 64;

    // Records a refusal. Returns the text to log now, or an empty string if the refusal is only counted.
    std::string note(uint64_t now_ms, const std::string &whom, const std::string &why);
    // Call periodically. Returns a line with a count that is due for logging, or an empty string.
    std::string due(uint64_t now_ms);
    // Call after a successful connection to `whom`, so that its next refusal is logged again.
    void forget(const std::string &whom);

  private:
    struct Kind {
        uint64_t said_ms = 0;
        uint64_t since = 0; // occurrences since said_ms
    };
    std::map<std::string, Kind, std::less<>> kinds_; // by "WHOM: WHY"
};

} // namespace pgbalancer
