// checked_node.h: what the rows of kConditions (conditions.cpp) judge, and the rows' functions in other files. Such a
// function returns the problem's message, or an empty text if the answers show no problem.
#pragma once

#include "common/text.h"
#include "config/other_site.h"
#include "failover/conditions.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The node that is being checked, with access to its answers and to the other nodes.
class CheckedNode {
  public:
    CheckedNode(const ClusterAnswers &asked, int index) : cluster(asked), node(index) {}

    const ClusterAnswers &cluster;
    const int node;

    const BackendConfig &backend() const { return cluster.config.backends[static_cast<size_t>(node)]; }
    bool has_answer(std::string_view condition) const { return asked().answers.contains(condition); }
    // Returns the server's answer for the condition, or an empty text if there is no answer.
    std::string_view answer(std::string_view condition) const {
        const auto found = asked().answers.find(condition);
        return found == asked().answers.end() ? std::string_view() : found->second;
    }
    // These return true if the node is present, has this role, and did not report the other role in its answers.
    bool is_standby() const {
        return asked().present && asked().role == NodeRole::standby &&
               reported_role(asked().answers) != NodeRole::primary;
    }
    bool is_primary() const {
        return asked().present && node == cluster.primary && asked().role == NodeRole::primary &&
               reported_role(asked().answers) != NodeRole::standby;
    }
    // A site that is about to follow another one still has its primary.
    bool in_standby_cluster() const { return is_standby_cluster(cluster.config) && !primary().is_primary(); }
    bool is_standby_leader() const { return node == cluster.primary && is_standby() && in_standby_cluster(); }
    // Returns the current or the lost primary, with its last answers. If no primary is known, the result has no
    // answers.
    CheckedNode primary() const { return {cluster, cluster.primary}; }
    // All nodes that have not been removed, including this one.
    std::vector<CheckedNode> all_nodes() const {
        std::vector<CheckedNode> all;
        for (int index = 0; index < static_cast<int>(cluster.nodes.size()); index++) {
            if (!CheckedNode(cluster, index).backend().removed) {
                all.emplace_back(cluster, index);
            }
        }
        return all;
    }
    // The other nodes that are present as standbys.
    std::vector<CheckedNode> other_standbys() const {
        std::vector<CheckedNode> others;
        for (int other = 0; other < static_cast<int>(cluster.nodes.size()); other++) {
            if (other != node && CheckedNode(cluster, other).is_standby()) {
                others.emplace_back(cluster, other);
            }
        }
        return others;
    }
    const ServerAnswers &asked() const {
        static const ServerAnswers unknown;
        return node < 0 ? unknown : cluster.nodes[static_cast<size_t>(node)];
    }
};

inline std::vector<std::string> lines_of_answer(std::string_view answer) {
    std::vector<std::string> lines;
    while (!answer.empty()) {
        lines.emplace_back(take_until(answer, '\n'));
    }
    return lines;
}

// The beginning of the message of the condition unlogged_tables. The databases' names follow.
inline constexpr std::string_view kUnloggedWouldBeEmptied =
    "a switchover or failover empties the unlogged tables in these databases: ";
// The beginning of the message of the condition logical_slots. The slots' names follow.
inline constexpr std::string_view kSlotsWouldBeMissing =
    "after a promotion of this node, these logical replication slots would be missing: ";

// ---- replication_conditions.cpp ----

std::string alter_system_is_off(const CheckedNode &subject);
std::string cannot_be_redirected(const CheckedNode &subject);
std::string stays_on_timeline(const CheckedNode &subject);
std::string commits_wait(const CheckedNode &subject);
std::string commits_wait_after_failover(const CheckedNode &subject);
std::string commits_wait_after_switchover(const CheckedNode &subject);
std::string becomes_asynchronous(const CheckedNode &subject);
std::string omits_primary(const CheckedNode &subject);
std::string has_unlisted_name(const CheckedNode &subject);
std::string shares_listed_name(const CheckedNode &subject);
std::string cannot_be_managed(const CheckedNode &subject);
std::string lacks_synchronous_standby(const CheckedNode &subject);
std::string shares_streaming_name(const CheckedNode &subject);
std::string commits_bypass_standbys(const CheckedNode &subject);
std::string hides_operators_list(const CheckedNode &subject);
std::string list_was_changed(const CheckedNode &subject);
std::string standby_would_lose_wal(const CheckedNode &subject);
std::string rewind_would_lack_wal(const CheckedNode &subject);
std::string has_unused_slots(const CheckedNode &subject);
std::string cannot_keep_node_slots(const CheckedNode &subject);
std::string slots_lose_wal(const CheckedNode &subject);

} // namespace pgbalancer
