#include "main/operations/cluster_operations.h"

#include "config/discovery.h"
#include "config/other_site.h"
#include "failover/commands.h"
#include "failover/commit_holders.h"
#include "failover/successor.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/lost_commits.h"
#include "main/process/subprocess.h"
#include "pgclient/logins.h"

#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

std::string command_hint(const std::string &command, std::string_view action) {
    return fmt::format(
        ". Run \"pgbalancer init\", or set {}_command = '{}' and each backend_data_directoryN, and reload", command,
        server_command(server_program_path(), action));
}

// An earlier release ignores standby_cluster, and would promote a standby as the leader.
std::string why_members_cannot_follow(const SharedState &shared) {
    for (const PeerReport &peer : read_watchdog(shared, true).peers) {
        if (!peer.view.version.view().empty() && !peer.view.knows_standby_cluster) {
            return fmt::format("pgbalancer {} runs a version without standby_cluster; update it first", peer.number);
        }
    }
    return {};
}

} // namespace

ClusterOperations::ClusterOperations(const CurrentOperation::Parts &parts)
    : shared_(parts.shared), nodes_(parts.nodes), config_(parts.config),
      current_(parts, std::bind_front(&AutomaticOperations::note_end, &automatic_)),
      automatic_(shared_, nodes_, config_, current_,
                 [this](int node, int64_t given_up_us) { return begin_recovery(node, {}, given_up_us); }) {}

std::string ClusterOperations::forecast() const { return report_forecast(shared_, config_); }

std::string ClusterOperations::why_mode_is_refused(const Config &next) const {
    if (insists_on_synchronous_mode(config_) || !insists_on_synchronous_mode(next) ||
        commit_holders(shared_).needs_proof) {
        return {};
    }
    return why_no_synchronous_mode(last_answers(shared_, next));
}

std::string ClusterOperations::missing_settings(OperationKind kind, bool force) const {
    const Config &config = config_;
    if (!config.backend_discovery.empty() && kind != OperationKind::restart) {
        return managed_elsewhere(config);
    }
    const bool has_primary_to_stop =
        !is_standby_cluster(config) && (kind != OperationKind::follow || nodes_.primary() >= 0);
    switch (kind) {
    case OperationKind::failover:
    case OperationKind::takeover: return {};
    case OperationKind::follow:
    case OperationKind::switchover:
        return config.demote_command.empty() && !config.switchover_via_sql && !force && has_primary_to_stop
                   ? fmt::format("pgbalancer cannot stop the primary: set demote_command or switchover_via_sql{}",
                                 command_hint("demote", "%a"))
                   : "";
    case OperationKind::recovery:
        return config.recovery_command.empty()
                   ? fmt::format("recovery_command is not set{}", command_hint("recovery", "recover"))
                   : "";
    case OperationKind::restart:
        return config.restart_command.empty()
                   ? fmt::format("restart_command is not set{}", command_hint("restart", "restart"))
                   : "";
    }
    return {};
}

// ---- Requests ----

Operations::StartResult ClusterOperations::promote(int node, Consent consent) {
    const bool force = consent.force;
    const int primary = shared_.primary_node();
    if (std::string missing = missing_settings(OperationKind::failover, force); !missing.empty()) {
        return refused_start(std::move(missing));
    }
    if (node >= 0) {
        if (node == primary) {
            return refused_start(
                fmt::format("the node is already the {}", shared_.has_standby_leader() ? "standby leader" : "primary"));
        }
        const NodeSnapshot wanted = node_snapshots(shared_)[node];
        const NodeFacts facts = node_facts(node, wanted, config_.backends[node]);
        const std::string bar =
            why_not_promotable(facts, {.is_switchover = primary >= 0, .wanted = node, .force = force});
        if (!bar.empty()) {
            const std::string cause(wanted.is_used() ? std::string_view() : wanted.last_error.view());
            return refused_start(
                fmt::format("the node cannot be promoted: {}{}", bar, cause.empty() ? "" : ": " + cause));
        }
    }
    if (primary < 0) {
        if (current_.former_primary() >= 0 && is_taken_out(node_snapshots(shared_)[current_.former_primary()].status) &&
            !force) {
            return refused_start(
                "the primary was detached, but may still be running: attach it first, then request the switchover");
        }
        if (!force && !nodes_.cluster().first_check_over) {
            return refused_start(
                "pgbalancer has just started, and is still looking for the primary: try again in a moment");
        }
        return current_.begin(
            OperationKind::failover, node, current_.former_primary(),
            {.force = force,
             .loss = is_standby_cluster(config_) ? "" : loss_by_promotion(shared_, nodes_, config_, node, force),
             .asks_first = consent.asks_first});
    }
    if (std::string missing = missing_settings(OperationKind::switchover, force); !missing.empty()) {
        return refused_start(std::move(missing));
    }
    return current_.begin(OperationKind::switchover, node, primary,
                          {.force = force, .terminate = consent.terminate, .asks_first = consent.asks_first});
}

Operations::StartResult ClusterOperations::hand_over(int node) {
    if (node != shared_.primary_node()) {
        return refused_start("the node is not the primary");
    }
    const BackendConfig &primary = config_.backends[node];
    if (!promotes_standbys(config_) || !primary.allow_to_failover || primary.always_primary) {
        return refused_start("pgbalancer does not manage the failover of this node");
    }
    if (shared_.in_maintenance()) {
        return refused_start("maintenance mode is on");
    }
    return current_.begin(OperationKind::switchover, -1, node,
                          {.terminate = true, .asks_first = true, .hands_over = true});
}

Operations::StartResult ClusterOperations::begin_recovery(int node, Consent consent, int64_t given_up_us) {
    const bool force = consent.force;
    const int primary = shared_.primary_node();
    if (std::string missing = missing_settings(OperationKind::recovery, force); !missing.empty()) {
        return refused_start(std::move(missing));
    }
    // In a standby cluster, the other site is then the source.
    if ((primary < 0 || node == primary) && !is_standby_cluster(config_)) {
        return refused_start(primary < 0 ? "there is no primary to recover from"
                                         : "cannot recover the node: it is the primary");
    }
    NodeObservation seen;
    const bool in_use = node_snapshots(shared_)[node].status == NodeStatus::up;
    if (in_use && !force && shared_.read_observation(node, seen) && seen.receiving) {
        return refused_start("the node is in use and is receiving WAL: detach it first, or use --force");
    }
    return current_.begin(OperationKind::recovery, node, primary,
                          {.force = true,
                           .given_up_us = given_up_us,
                           .loss = loss_by_recovery(shared_, nodes_, node),
                           .asks_first = consent.asks_first});
}

Operations::StartResult ClusterOperations::restart(const Restart &asked) {
    if (std::string missing = missing_settings(OperationKind::restart, asked.force); !missing.empty()) {
        return refused_start(std::move(missing));
    }
    int primary = shared_.primary_node();
    if (primary < 0) {
        // A lost primary is restarted as the primary, with a hold. So is a first primary that is not agreed yet.
        const int expected = current_.former_primary() >= 0 ? current_.former_primary() : nodes_.cluster().nominee();
        primary = expected >= 0 && !is_taken_out(node_snapshots(shared_)[expected].status) ? expected : -1;
    }
    const auto timeout = asked.timeout > 0s ? asked.timeout : config_.startup_grace;
    return current_.begin(OperationKind::restart, asked.node, primary,
                          {.force = asked.force,
                           .terminate = asked.terminate,
                           .restart = {.conditions = asked.conditions, .timeout = timeout}});
}

Operations::StartResult ClusterOperations::take_over_site(Consent consent) {
    const AcceptedHistory &history = nodes_.lineage().history;
    const int leader = shared_.primary_node();
    if (std::string missing = missing_settings(OperationKind::takeover, consent.force); !missing.empty()) {
        return refused_start(std::move(missing));
    }
    if (!is_standby_cluster(config_)) {
        if (leader >= 0) {
            return {.code = AnswerCode::done,
                    .message = fmt::format("this site already has the primary, node {}", nodes_.id(leader))};
        }
        if (!history.is_standby_site) {
            return refused_start(
                "this site is not a standby cluster; to promote a standby, run \"bctl nodes promote\"");
        }
        // An interrupted takeover has chosen its node after it has checked the other site.
        if (!consent.force && nodes_.promotion().time_us == 0) {
            return refused_start("standby_cluster is not set, so pgbalancer cannot ask whether the other site's "
                                 "primary is running: set it again, or use --force");
        }
    }
    if (!nodes_.cluster().first_check_over && leader < 0 && !consent.force) {
        return refused_start("pgbalancer has just started, and is still checking the nodes: try again in a moment");
    }
    const std::string loss = loss_by_takeover(shared_);
    if (consent.asks_first) {
        return {.code = AnswerCode::loses_commits, .message = loss};
    }
    StartResult begun = current_.begin(OperationKind::takeover, leader, leader, {.force = consent.force});
    begun.message += begun.code == AnswerCode::begun ? "; " + loss : "";
    return begun;
}

Operations::StartResult ClusterOperations::follow_site(std::string_view servers, Consent consent) {
    if (const auto parsed = parse_site_servers(servers); !parsed || parsed->empty()) {
        return {.code = AnswerCode::invalid,
                .message = parsed ? "name at least one server of the other site" : parsed.error().message};
    }
    std::string obstacle = missing_settings(OperationKind::follow, consent.force);
    if (obstacle.empty() && !current_.group().is_alone()) {
        obstacle = why_members_cannot_follow(shared_);
    }
    if (!obstacle.empty()) {
        return refused_start(std::move(obstacle));
    }
    if (consent.asks_first && !is_standby_cluster(config_)) {
        return {.code = AnswerCode::loses_commits, .message = loss_by_following(shared_)};
    }
    return current_.begin(OperationKind::follow, -1, nodes_.lineage().last_primary,
                          {.force = consent.force, .terminate = consent.terminate, .other_site = std::string(servers)});
}

} // namespace pgbalancer
