#include "watchdog/transport/refusal_log.h"

namespace pgbalancer {

std::string RefusalLog::note(uint64_t now_ms, const std::string &whom, const std::string &why) {
    std::string text = whom + ": " + why;
    auto found = kinds_.find(text);
    if (found == kinds_.end() && kinds_.size() >= kMostKinds) {
        text = "further watchdog connections were refused for other reasons";
        found = kinds_.find(text);
    }
    if (found != kinds_.end()) {
        found->second.since++;
        return {};
    }
    kinds_.emplace(text, Kind{.said_ms = now_ms});
    return text;
}

std::string RefusalLog::due(uint64_t now_ms) {
    for (auto at = kinds_.begin(); at != kinds_.end();) {
        auto &[text, kind] = *at;
        if (now_ms - kind.said_ms < kIntervalMs) {
            ++at;
        } else if (kind.since == 0) {
            at = kinds_.erase(at);
        } else {
            std::string again = text + " (" + std::to_string(kind.since) + " more times)";
            kind = Kind{.said_ms = now_ms};
            return again;
        }
    }
    return {};
}

void RefusalLog::forget(const std::string &whom) {
    std::erase_if(kinds_, [&whom](const auto &kind) { return kind.first.starts_with(whom + ": "); });
}

} // namespace pgbalancer
