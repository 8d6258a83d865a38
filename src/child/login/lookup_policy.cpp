#include "child/login/lookup_policy.h"

#include <algorithm>
#include <tuple>

namespace pgbalancer {

int choose_lookup_node(std::span<const LookupNode> nodes) {
    const auto rank = [](const LookupNode &node) { return std::tuple(node.tried, node.doubtful, !node.primary); };
    const auto best = std::ranges::min_element(nodes, {}, rank);
    return best == nodes.end() || best->tried ? -1 : best->index;
}

bool may_pass(std::string_view sqlstate) {
    return sqlstate.empty() || sqlstate.starts_with("08") || sqlstate.starts_with("53") ||
           sqlstate.starts_with("57P") || sqlstate == "40001";
}

int64_t lookup_patience_ms(const Config &config, bool any_node) {
    constexpr int64_t kMost = 60'000;
    const auto limit = [](std::chrono::milliseconds time) { return time.count() == 0 ? kMost : time.count(); };
    return std::min(limit(any_node ? config.connect_timeout : config.failover_hold_timeout),
                    limit(config.authentication_timeout) * 9 / 10);
}

} // namespace pgbalancer
