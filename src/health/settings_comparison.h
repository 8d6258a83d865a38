// settings_comparison.h: compares each standby's settings (settings_question.h) with the primary's.
//
// Workers get a digest for each node, and send no reads to a standby whose digest differs from the primary's. Operators
// see a remark on that standby, and a log line when the difference begins and when it ends. Health process only.
#pragma once

#include "config/config.h"
#include "health/settings_question.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// A node is given by its index in Config::backends.
class SettingsComparison {
  public:
    // Clears the remarks that an earlier comparison has left in `shared`.
    SettingsComparison(SharedState &shared, const Config &config);

    // Stores the node's settings. `asked_us` is the monotonic time just before the query was sent.
    void take(int node, ServerSettings settings, int64_t asked_us);
    // Forgets a disconnected standby's settings. The primary's are kept, so that standbys serve reads during a
    // failover.
    void lose(int node);
    // Call this when the primary has changed, or when the same primary has returned after an outage.
    void follow(int primary);

    bool hides_any(int node) const;
    // Sets the members of `position` that are about settings.
    void describe(int node, NodePosition &position) const;

  private:
    struct Node {
        int id = 0;
        std::optional<ServerSettings> settings = {};
        int64_t asked_us = 0;
        uint64_t digest = 0;
        bool lost = false;
        std::string logged_remark = {};
        std::vector<std::string> logged_hidden = {};
    };

    void compare();
    std::vector<std::string> comparable_names() const;
    void report(int index, const std::vector<std::string> &names);

    SharedState &shared_;
    std::vector<Node> nodes_;
    int primary_ = -1;
};

} // namespace pgbalancer
