// follow_site.cpp: makes this site a standby cluster of the servers in standby_cluster.
//
// In a planned swap those servers are standbys of this site. The primary then restarts as the standby leader, and keeps
// all its WAL for the other site's takeover. If the other site already has a primary, the nodes that cannot follow it
// are recovered, which saves the WAL that only they have.
//
// All checks come before the parameter is stored. After that the operation never goes back, and can be repeated.
#include "common/log.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"

#include <algorithm>
#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kSiteCatchUpTime = 10000ms;
constexpr auto kSiteCatchUpPoll = 100ms;

class SiteFollowing {
  public:
    explicit SiteFollowing(RunningOperation &op) : op_(op), own_(survey_own_site(op)) {}

    int run() {
        op_.reporter.progress(5, "asking the other site's servers");
        site_ = survey_other_site(op_);
        if (const OtherServer *primary = find_other_primary(site_)) {
            source_ = primary->history;
        }
        std::ranges::stable_sort(own_, [this](const OwnServer &one, const OwnServer &other) {
            return rank(one) != rank(other) ? rank(one) < rank(other) : has_later_wal(one.history, other.history);
        });
        if (const std::string obstacle = find_obstacle(); !obstacle.empty()) {
            return op_.reporter.fail(obstacle);
        }
        const bool is_planned = own_.front().history.is_primary && !source_;
        const Result<int> leader = is_planned ? demote(own_.front().node) : set_up_leader();
        if (!leader) {
            const char *advice = is_stored_ ? "; this site takes no writes: repeat the command" : "";
            return op_.reporter.fail(leader.error().message + advice + remarks_ + saved_wal_);
        }
        op_.reporter.promoted(*leader);
        if (source_ && !await_streaming(op_, *leader, kSiteCatchUpTime)) {
            note(fmt::format("{} is not streaming from the other site: see that node's log", op_.name(*leader)));
        }
        set_up_followers(*leader);
        return op_.reporter.succeed(fmt::format("{} is the standby leader{}{}", op_.name(*leader),
                                                is_planned ? "; now run \"bctl site take-over\" at the other site" : "",
                                                remarks_ + saved_wal_));
    }

  private:
    // The order in which nodes are tried as the leader. A primary comes first, because it must stop in any case.
    enum class Rank { primary, leader, standby, diverged, silent };

    // Only a comparison of the WAL shows that both sites have begun the same timeline at the same position.
    bool has_diverged(const OwnServer &server) const {
        return source_ &&
               (needs_rewind(server.history, *source_) || facts_of(op_.shared, op_.config, server.node).diverged);
    }

    Rank rank(const OwnServer &server) const {
        return !server.answers                            ? Rank::silent
               : server.history.is_primary                ? Rank::primary
               : has_diverged(server)                     ? Rank::diverged
               : server.node == op_.operation.old_primary ? Rank::leader
                                                          : Rank::standby;
    }

    bool can_follow(const OwnServer &server) const {
        return rank(server) == Rank::leader || rank(server) == Rank::standby;
    }

    // A node that is detached and stopped is probably being worked on.
    bool may_recover(const OwnServer &server) const {
        return !op_.is_automatic && source_ && !op_.config.recovery_command.empty() &&
               (server.answers || !is_taken_out(op_.snapshot(server.node).status));
    }

    void note(const std::string &remark) { remarks_ += remark.empty() ? "" : "; " + remark; }

    // ---- The checks ----

    // These mistakes are refused even with force.
    std::string find_wrong_server(uint64_t system_identifier) const {
        for (const OtherServer &server : site_) {
            if (server.answers() && system_identifier != 0 && server.history.system_identifier != system_identifier) {
                return fmt::format("{} belongs to another cluster", server.name());
            }
            const ServerAddress address{.host = server.address.host, .port = server.address.port};
            for (const OwnServer &own : own_) {
                const BackendConfig &node = op_.backend(own.node);
                if (address == op_.address(own.node) || address == ServerAddress{node.hostname, node.port}) {
                    return fmt::format("{} is node {} of this site", server.name(), node.id);
                }
            }
        }
        return {};
    }

    std::string find_obstacle() const {
        if (own_.empty() || site_.empty()) {
            return own_.empty() ? "this site has no node of the cluster" : "the other site has no servers";
        }
        const AcceptedHistory accepted = op_.shared.accepted_history();
        const OwnServer &first = own_.front();
        const ServerHistory own = first.answers ? first.history
                                                : ServerHistory{.system_identifier = accepted.system_identifier,
                                                                .timeline = accepted.timeline,
                                                                .forks = accepted.forks};
        if (std::string wrong = find_wrong_server(own.system_identifier); !wrong.empty()) {
            return wrong;
        }
        if (const std::string why = op_.force || op_.is_automatic ? "" : why_not_followed(own, site_); !why.empty()) {
            return why + "; to follow that site nevertheless, use --force";
        }
        const std::string name = op_.name(first.node);
        if (own.is_primary && op_.is_automatic) {
            return name + " runs as a primary: run \"bctl site follow\" or \"bctl site take-over\"";
        }
        if (own.is_primary && !source_) {
            const bool can_stop = !op_.config.demote_command.empty() || op_.config.switchover_via_sql;
            return can_stop ? "" : "pgbalancer cannot stop the primary: set demote_command or switchover_via_sql";
        }
        if (can_follow(first) || may_recover(first)) {
            return {};
        }
        return !source_ ? "no node answers"
               : op_.config.recovery_command.empty()
                   ? name + " must be rewound to follow the other site, but recovery_command is not set"
                   : name + " must be rewound to follow the other site: run \"bctl site follow\"";
    }

    // Without a standby that keeps up, neither site could take writes for a long time.
    Status await_other_standby(int primary) {
        const auto row = op_.query_row(primary, "SELECT pg_catalog.pg_current_wal_flush_lsn()");
        if (!row) {
            return row.error();
        }
        const ServerHistory wanted{.timeline = own_.front().history.timeline,
                                   .lsn = parse_lsn(row->front()).value_or(0)};
        const auto has_caught_up = [&](const OtherServer &server) {
            return server.history.timeline == wanted.timeline && server.history.lsn >= wanted.lsn;
        };
        const auto is_over = [&] {
            return std::ranges::any_of(survey_other_site(op_), has_caught_up) || op_.reporter.must_stop();
        };
        if (!op_.await(is_over, kSiteCatchUpTime, kSiteCatchUpPoll)) {
            return make_error("no server of the other site has received the WAL of {} up to {}", op_.name(primary),
                              row->front());
        }
        return Ok{};
    }

    Status check_primary(int primary) {
        const std::vector<Problem> problems = survey_conditions(op_, std::span(&primary, 1));
        if (const std::string obstacle = obstacle_of(problems, primary, kHindersSwitchoverFrom); !obstacle.empty()) {
            return make_error("{} cannot become a standby: {}", op_.name(primary), obstacle);
        }
        const Status archived = await_archiver(op_, primary);
        return archived ? await_other_standby(primary) : archived;
    }

    // ---- The standby leader ----

    // Ends the writes, and has the supervisor store the parameter.
    Status stop_writes(bool terminates) {
        const int primary = op_.shared.has_standby_leader() ? -1 : op_.shared.primary_node();
        if (primary >= 0) {
            TransactionDrain drain(op_, primary, terminates);
            if (Status ended = terminates ? Ok{} : drain.await_old(); !ended) {
                return ended;
            }
            op_.reporter.hold(30, "waiting for transactions to end");
            if (Status idle = drain.await_hold(kHoldSwitchover); !idle) {
                return idle;
            }
            remarks_ += terminated_remark(drain.terminated());
        }
        is_stored_ = !op_.reporter.must_stop() && op_.reporter.await_following();
        return is_stored_ ? Status(Ok{}) : Error{kStoppedEarly};
    }

    Result<int> demote(int primary) {
        op_.reporter.progress(10, "preparing " + op_.name(primary));
        if (const Status fits = op_.force ? Ok{} : check_primary(primary); !fits) {
            return make_error("{}; correct this, or use --force", fits.error().message);
        }
        Demotion demotion(op_, primary, Demotion::kOtherSite);
        Status done = demotion.prepare();
        done = done ? op_.execute(primary, "CHECKPOINT", op_.config.failover_command_timeout) : done;
        if (done) {
            limit_senders_at_shutdown(op_, primary);
        }
        done = done ? demotion.prepare_stop() : done;
        done = done ? stop_writes(op_.terminate) : done;
        if (!done) {
            demotion.cancel();
            return done.error();
        }
        op_.reporter.progress(50, fmt::format("restarting {} as a standby", op_.name(primary)));
        const Result<std::string> stopped = demotion.stop([] {});
        done = stopped ? demotion.start() : stopped.error();
        return done ? Result<int>(primary) : done.error();
    }

    Result<int> set_up_leader() {
        // What the primary still commits is given up anyway, so its transactions may be ended.
        Status done = stop_writes(true);
        for (size_t i = 0; is_stored_ && i < own_.size(); i++) {
            const OwnServer &server = own_[i];
            if (can_follow(server)) {
                done = point_at_other_site(op_, server.node);
            } else if (may_recover(server)) {
                done = recover_node(op_, server.node, -1, rank(server) == Rank::diverged, saved_wal_);
            } else {
                continue;
            }
            if (done || server.history.is_primary) {
                return done ? Result<int>(server.node) : done.error();
            }
            log_at(LogLevel::warning, "{}", done.error().message);
        }
        return done ? Error{"no node can follow the other site"} : done.error();
    }

    // ---- The other nodes ----

    void set_up_followers(int leader) {
        op_.reporter.progress(70, fmt::format("pointing the other nodes to {}", op_.name(leader)));
        std::vector<OwnServer> others = survey_own_site(op_); // a standby may have received more from the old primary
        std::erase_if(others, [leader](const OwnServer &server) { return server.node == leader; });
        std::vector<int> standbys;
        for (const OwnServer &server : others) {
            if (can_follow(server)) {
                standbys.push_back(server.node);
            }
        }
        note(follow(op_, standbys, leader, Cascading::ended));
        for (const OwnServer &server : others) {
            if (can_follow(server)) {
                continue;
            }
            const bool diverged = rank(server) == Rank::diverged;
            const Status made = may_recover(server) ? recover_node(op_, server.node, leader, diverged, saved_wal_)
                                                    : Error{server.answers ? "it needs recovery" : "it is down"};
            note(made ? "" : fmt::format("{} does not follow: {}", op_.name(server.node), made.error().message));
        }
    }

    RunningOperation &op_;
    std::vector<OwnServer> own_; // by rank
    std::vector<OtherServer> site_;
    std::optional<ServerHistory> source_; // the other site's primary
    bool is_stored_ = false;              // standby_cluster has its new value
    std::string remarks_;                 // for the outcome, each preceded by "; "
    std::string saved_wal_;               // likewise; these come last, because a long outcome is cut off
};

} // namespace

int run_follow_site(RunningOperation &op) { return SiteFollowing(op).run(); }

} // namespace pgbalancer
