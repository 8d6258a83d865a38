#include "main/nodes/lost_commits.h"

#include "common/log.h"
#include "common/text.h"
#include "failover/conditions.h"
#include "failover/forecast.h"
#include "shm/node_report.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

std::string nodes_text(const SharedState &shared, std::span<const int> nodes) {
    std::string text;
    for (const int index : nodes) {
        const NodeSnapshot node = read_node_report(shared, index).snapshot;
        text += fmt::format("{}node {} ({}:{})", text.empty() ? "" : " and ", node.id, node.hostname.view(), node.port);
    }
    return text;
}

// Returns since when the node's server and the cluster's primary may have different commits. After a restart of
// pgbalancer, the history shows when the node was replaced as the primary, or else when it went out of use.
std::string parting_time(const SharedState &shared, const NodeTable &table, int node) {
    int64_t time_us = table.cluster().at(node).complete_until_us;
    if (time_us == 0) {
        time_us = read_node_report(shared, node).details.replayed_commit_us;
    }
    if (time_us == 0) {
        shared.for_each_event([&](const Event &event) {
            const bool has_parted = table.cluster().at(node).published.former_primary
                                        ? event.type == EventType::primary_changed && event.old_primary == node
                                        : event.type == EventType::node_status && event.node == node &&
                                              event.text.view().starts_with("up ");
            time_us = has_parted ? event.time_us : time_us;
        });
    }
    return time_us == 0 ? "an unknown time" : "about " + utc_time(time_us);
}

} // namespace

std::string loss_by_attach(const SharedState &shared, const NodeTable &table, int node, std::span<const int> holders) {
    if (holders.empty()) {
        return {};
    }
    std::vector<int> others(holders.begin(), holders.end());
    const bool was_set_back = std::erase(others, node) > 0;
    return fmt::format("this gives up the commits that node {} lacks, made since {}; {}", id_of_node(shared, node),
                       was_set_back ? "the backup from which it was restored" : parting_time(shared, table, node),
                       others.empty() ? "no node is known to have them" : "they are on " + nodes_text(shared, others));
}

std::string loss_by_promotion(const SharedState &shared, const NodeTable &table, const Config &config, int node,
                              bool force) {
    const std::vector<NodeReport> nodes = read_node_reports(shared);
    const int primary = shared.former_primary();
    const auto wal_of = [](const NodeReport &one) { return std::max(one.position.received_lsn, one.seen.lsn); };
    const auto chosen = std::ranges::max_element(nodes, {}, [&](const NodeReport &one) {
        return std::tuple(one.index == node, one.index != primary && one.is_up(), wal_of(one));
    });
    if (primary < 0 || chosen == nodes.end() || chosen->index == primary) {
        return {};
    }
    const Forecast forecast = forecast_failover(shared, config);
    const Assessment *assessed = forecast.succession.find(chosen->index);
    if (!force && (assessed == nullptr || assessed->lost_bytes == 0 || assessed->has_every_commit)) {
        return {};
    }
    std::vector<int> holders{primary};
    for (const NodeReport &other : nodes) {
        if (other.index != primary && other.index != chosen->index &&
            (other.snapshot.former_lsn > wal_of(*chosen) || (assessed != nullptr && assessed->ahead[other.index]))) {
            holders.push_back(other.index);
        }
    }
    return fmt::format("this gives up any commits that node {} lacks, made since {}; they are on {}",
                       chosen->snapshot.id, parting_time(shared, table, chosen->index), nodes_text(shared, holders));
}

std::string loss_by_recovery(const SharedState &shared, const NodeTable &table, int node) {
    const NodeSnapshot known = read_node_report(shared, node).snapshot;
    const bool may_have_commits = known.former_primary || known.role == NodeRole::primary ||
                                  known.fault == NodeFault::diverged || known.fault == NodeFault::once_diverged;
    return may_have_commits
               ? fmt::format("this gives up any commits that are only on {}, which has had its own history since {}",
                             nodes_text(shared, std::span(&node, 1)), parting_time(shared, table, node))
               : "";
}

std::string loss_by_takeover(const SharedState &shared) {
    const OtherSiteState site = shared.other_site_state();
    if (site.contact == OtherSiteState::Contact::standbys) {
        return "the other site has only standbys, whose WAL is fetched first; any commits that they lack are given up";
    }
    uint64_t received = 0;
    for (const NodeReport &node : read_node_reports(shared)) {
        received = std::max(received, node.is_up() ? std::max(node.position.received_lsn, node.seen.lsn) : 0);
    }
    if (site.lsn == 0 || received == 0) {
        return "how much WAL is missing is not known, because pgbalancer has not seen the position of the other site's "
               "primary; any commits that this site lacks are given up";
    }
    return fmt::format("this site lacks {} bytes of the WAL that the other site's primary had {} s ago; any commits in "
                       "that WAL or after it are given up{}",
                       site.lsn - std::min(site.lsn, received),
                       (monotonic_now_us() - site.answered_monotonic_us) / 1'000'000,
                       site.has_primary() ? "; that primary still answers" : "");
}

std::string loss_by_following(const SharedState &shared) {
    std::string loss = "this site will take no writes; if the other site already has a primary, this gives up the "
                       "commits that it lacks";
    Answers answers = shared.primary_node() < 0 ? Answers() : last_answers(shared, shared.primary_node());
    if (std::string &slots = answers["logical_slots"]; !slots.empty()) {
        std::ranges::replace(slots, '\n', ' ');
        loss += "; the other site lacks these logical slots: " + slots;
    }
    // The answer can be minutes old, so an empty one proves nothing.
    const std::string &databases = answers["unlogged_tables"];
    return loss + "; the rows of all unlogged tables stay behind" +
           (databases.empty() ? "" : ", as in these databases: " + databases);
}

void record_loss(SharedState &shared, int node, const std::string &loss) {
    log_at(LogLevel::warning, "{}", loss);
    Event event = new_event(EventType::commits_given_up, shortened(loss, decltype(Event::text)::kMaxBytes));
    event.node = node;
    shared.append_event(event);
}

} // namespace pgbalancer
