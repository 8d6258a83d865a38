// site_operations.cpp: the part of ClusterOperations that changes the site's role: a takeover, and following another
// site.
//
// Each changes standby_cluster before it changes a server's role. After an interruption the site is therefore marked as
// a standby site, where nothing is promoted without a request, and the request can be repeated.
#include "common/clock.h"
#include "common/log.h"
#include "config/config_reader.h"
#include "config/other_site.h"
#include "main/nodes/lost_commits.h"
#include "main/operations/cluster_operations.h"
#include "pgclient/logins.h"
#include "shm/names.h"

#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::nanoseconds kRepointRetry = 30s;

Operations::StartResult site_conflict(std::string why) {
    return {.code = AnswerCode::conflict, .message = std::move(why)};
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

// ---- Requests ----

Operations::StartResult ClusterOperations::take_over_site(Consent consent) {
    const AcceptedHistory &history = parts_.nodes.lineage().history;
    const int leader = shared_.primary_node();
    if (std::string missing = missing_settings(OperationKind::takeover, consent.force); !missing.empty()) {
        return site_conflict(std::move(missing));
    }
    if (!is_standby_cluster(parts_.config)) {
        if (leader >= 0) {
            return {.code = AnswerCode::done,
                    .message = fmt::format("this site already has the primary, node {}", parts_.nodes.id(leader))};
        }
        if (!history.is_standby_site) {
            return site_conflict(
                "this site is not a standby cluster; to promote a standby, run \"bctl nodes promote\"");
        }
        // An interrupted takeover has chosen its node after it has checked the other site.
        if (!consent.force && promotion().time_us == 0) {
            return site_conflict("standby_cluster is not set, so pgbalancer cannot ask whether the other site's "
                                 "primary is running: set it again, or use --force");
        }
    }
    if (!parts_.nodes.first_check_over() && leader < 0 && !consent.force) {
        return site_conflict("pgbalancer has just started, and is still checking the nodes: try again in a moment");
    }
    const std::string loss = loss_by_takeover(shared_);
    if (consent.asks_first) {
        return {.code = AnswerCode::loses_commits, .message = loss};
    }
    StartResult begun = begin(OperationKind::takeover, leader, leader, {.force = consent.force});
    begun.message += begun.code == AnswerCode::begun ? "; " + loss : "";
    return begun;
}

Operations::StartResult ClusterOperations::follow_site(std::string_view servers, Consent consent) {
    if (const auto parsed = parse_site_servers(servers); !parsed || parsed->empty()) {
        return {.code = AnswerCode::invalid,
                .message = parsed ? "name at least one server of the other site" : parsed.error().message};
    }
    std::string obstacle = missing_settings(OperationKind::follow, consent.force);
    if (obstacle.empty() && !group_->is_alone()) {
        obstacle = why_members_cannot_follow(shared_);
    }
    if (!obstacle.empty()) {
        return site_conflict(std::move(obstacle));
    }
    if (consent.asks_first && !is_standby_cluster(parts_.config)) {
        return {.code = AnswerCode::loses_commits,
                .message = "this site will take no writes; if the other site already has a primary, this gives up the "
                           "commits that it lacks"};
    }
    return begin(OperationKind::follow, -1, parts_.nodes.lineage().last_primary,
                 {.force = consent.force, .terminate = consent.terminate, .other_site = std::string(servers)});
}

// ---- Without a request ----

// Points the standby leader at the other site again when standby_cluster or its slot has changed.
NextCheck ClusterOperations::check_leaders_source() {
    const uint64_t site = site_key(parts_.config);
    if (site == 0 || site == parts_.nodes.lineage().history.followed_site ||
        !needs_login(LoginPurpose::operations, parts_.config, parts_.config.backends[shared_.primary_node()])) {
        return std::nullopt;
    }
    if (site != operation_site_ || monotonic_now() >= repoints_at_) {
        repoints_at_ = monotonic_now() + kRepointRetry;
        begin_automatic(OperationKind::follow, -1, shared_.primary_node());
    }
    return std::max(repoints_at_, monotonic_now() + 1s);
}

// Such a recovery does not need the leader, or stops it on purpose. So no failover cancels it.
bool ClusterOperations::recovers_from_other_site() const {
    return operation_.kind == OperationKind::recovery &&
           (operation_.old_primary < 0 || operation_.old_primary == operation_.node);
}

// ---- Changing the parameter ----

// An operation that promotes must not continue in a standby cluster, and a new standby leader must not become the
// primary.
void ClusterOperations::abandon_if_site_changed() {
    if (link_ && moves_primary() && runs_in_standby_cluster_ != is_standby_cluster(parts_.config)) {
        fail_running("standby_cluster was changed meanwhile");
    }
}

// Returns false if the running operation has failed, because the parameter could not be changed.
bool ClusterOperations::set_other_site(const std::string &servers) {
    runs_in_standby_cluster_ = !servers.empty();
    const Status stored = parts_.configure(fmt::format("standby_cluster = {}\n", conf_quoted(servers)));
    if (!stored || parts_.config.standby_cluster != servers) {
        fail_running(
            fmt::format("could not change standby_cluster: {}",
                        stored ? "the environment or the console's SET overrides it" : stored.error().message));
    }
    site_change_ = group_->note_change();
    return link_ != nullptr;
}

// After a power failure, a server that has changed its role must not be found without the change that explains it.
bool ClusterOperations::is_site_change_agreed() {
    const auto status = site_change_ ? group_->status_of(*site_change_) : Agreement::ChangeStatus::in_force;
    if (status == Agreement::ChangeStatus::not_stored) {
        fail_running("could not store standby_cluster in work_dir: " + shared_.storage_error());
    }
    return status == Agreement::ChangeStatus::in_force;
}

// Returns true once the new parameter would survive a crash, and no pgbalancer sends writes any more.
bool ClusterOperations::may_follow() {
    if (!site_change_ && !other_site_.empty()) {
        if (!set_other_site(other_site_)) {
            return false;
        }
        parts_.nodes.forget_history();
        site_change_ = group_->note_change();
    }
    return is_site_change_agreed();
}

} // namespace pgbalancer
