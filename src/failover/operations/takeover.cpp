// takeover.cpp: gives a standby cluster a primary. The standby leader first fetches the WAL that other servers of
// either site still have, so a planned swap loses no commit.
//
// The operation can be repeated at any point. After an interruption, standby_cluster may already be empty, and the
// leader may already be a primary.
#include "common/text.h"
#include "failover/commit_holders.h"
#include "failover/node_slots.h"
#include "failover/operations/citus_coordinator.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"
#include "pgclient/server_queries.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <optional>
#include <set>
#include <tuple>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kFetchStallTime = 10000ms; // the fetch is given up after this time without progress
constexpr auto kFetchPoll = 20ms;
constexpr int kFetchPollsPerWake = 10;

// A server that has WAL for the leader.
struct WalDonor {
    ServerAddress address;
    ServerHistory history;
    bool is_source = false; // the leader already streams from it
};

class Takeover {
  public:
    explicit Takeover(RunningOperation &op) : op_(op), own_(survey_own_site(op)) {}

    int run() {
        const auto leader = find_leader();
        if (leader == own_.end() || !leader->answers) {
            return op_.reporter.fail(leader == own_.end() ? "no node answers"
                                                          : op_.name(leader->node) + " does not answer");
        }
        node_ = leader->node;
        reached_ = leader->history;
        op_.reporter.progress(10, "asking the other site's servers");
        site_ = survey_other_site(op_);
        std::erase_if(site_, [this](const OtherServer &server) {
            return server.answers() && server.history.system_identifier != reached_.system_identifier;
        });
        if (const std::string obstacle = op_.force ? "" : find_obstacle(); !obstacle.empty()) {
            return op_.reporter.fail(obstacle);
        }
        Status fetched = reached_.is_primary ? Ok{} : fetch_wal();
        fetched = fetched ? check_end_of_wal() : fetched;
        if (!fetched || op_.reporter.must_stop() || !op_.reporter.await_permission(node_)) {
            if (was_redirected_ && is_standby_cluster(op_.config)) {
                (void)point_at_other_site(op_, node_);
            }
            return op_.reporter.fail(fetched ? kStoppedEarly : fetched.error().message);
        }
        op_.reporter.progress(50, "promoting " + op_.name(node_));
        const std::string of_slot = keep_wal_for_other_site();
        const std::string of_lists = clear_foreign_standby_names();
        const Status left = leave_other_site();
        const auto timeout = op_.config.failover_command_timeout;
        if (Status promoted = left && !reached_.is_primary ? promote_over_sql(op_, node_, timeout) : left; !promoted) {
            return op_.reporter.fail(promoted.error().message);
        }
        return finish(of_lists + of_slot);
    }

  private:
    // Without a leader in use, this is a node that already runs as a primary, or else the most advanced standby.
    std::vector<OwnServer>::const_iterator find_leader() const {
        if (op_.operation.node >= 0) {
            return std::ranges::find(own_, op_.operation.node, &OwnServer::node);
        }
        const auto best = std::ranges::max_element(own_, {}, [](const OwnServer &server) {
            return std::tuple(server.answers, server.history.timeline, server.history.is_primary, server.history.lsn);
        });
        return best != own_.end() && best->answers ? best : own_.end();
    }

    // Returns the server outside this site from which the leader streams.
    std::optional<SiteServer> find_sender() const {
        const auto row = op_.query_row(
            node_, "SELECT sender_host, sender_port FROM pg_catalog.pg_stat_wal_receiver WHERE status = 'streaming'",
            2);
        const ServerAddress sender{.host = row ? row->front() : "",
                                   .port = row ? number_or_zero<uint16_t>(row->back()) : uint16_t{0}};
        const auto is_sender = [&](const OwnServer &server) { return op_.address(server.node) == sender; };
        if (!row || std::ranges::any_of(own_, is_sender)) {
            return std::nullopt;
        }
        return SiteServer{.host = sender.host, .port = sender.port};
    }

    std::string find_obstacle() const {
        const std::optional<SiteServer> sender = find_sender();
        const uint32_t timeline = std::max(reached_.timeline, op_.shared.other_site_state().timeline);
        if (const std::string why = why_not_taken_over(site_, sender ? &*sender : nullptr, timeline); !why.empty()) {
            return why + "; run \"bctl site follow\" at the other site first, or use --force to have two primaries";
        }
        const std::vector<Problem> problems = survey_conditions(op_, std::span(&node_, 1));
        const std::string obstacle = obstacle_of(problems, node_, kHindersFailoverTo);
        return obstacle.empty() ? "" : fmt::format("{} cannot be promoted: {}", op_.name(node_), obstacle);
    }

    // Returns the server with the latest WAL. A node of this site can have it after the leader was replaced.
    WalDonor find_donor() const {
        WalDonor best{.address = {}, .history = reached_};
        for (const OwnServer &server : own_) {
            const NodeFacts facts = facts_of(op_.shared, op_.config, server.node);
            const auto address = op_.address_for(node_, server.node);
            if (address && !server.history.is_primary && !facts.diverged &&
                has_later_wal(server.history, best.history)) {
                best = {.address = *address, .history = server.history};
            }
        }
        for (const OtherServer &server : site_) {
            if (has_later_wal(server.history, best.history)) {
                best = {.address = {.host = server.address.host, .port = server.address.port},
                        .history = server.history,
                        .is_source = server.history.is_primary};
            }
        }
        return best;
    }

    // Updates `reached_`, and returns the replay position. The leader connects anew only when its replay has caught up.
    uint64_t poll_leader() {
        const auto rows = op_.query(node_, kServerStatusQuery);
        const auto status = rows && rows->size() == 1 ? parse_server_status(rows->front()) : std::nullopt;
        if (status) {
            reached_.timeline = status->timeline;
            reached_.lsn = status->received_lsn;
        }
        return status ? status->replayed_lsn : 0;
    }

    Status fetch_wal() {
        uint64_t replayed = poll_leader();
        const WalDonor donor = find_donor();
        if (!has_later_wal(donor.history, reached_)) {
            return Ok{};
        }
        const std::string name = fmt::format("{}:{}", donor.address.host, donor.address.port);
        op_.reporter.progress(20, "fetching the remaining WAL from " + name);
        was_redirected_ = !donor.is_source;
        if (Status pointed = was_redirected_ ? point_at_server(op_, node_, donor.address) : Ok{}; !pointed) {
            return pointed;
        }
        int polls = 0;
        const auto advances = [&] {
            const uint64_t received = reached_.lsn;
            const uint64_t now_replayed = poll_leader();
            if (++polls % kFetchPollsPerWake == 0) { // a reload wakes a standby before its next attempt
                (void)reload_server(op_, node_);
            }
            const bool has_advanced = reached_.lsn > received || now_replayed > replayed;
            replayed = std::max(replayed, now_replayed);
            return has_advanced || !has_later_wal(donor.history, reached_) || op_.reporter.must_stop();
        };
        while (has_later_wal(donor.history, reached_) && !op_.reporter.must_stop()) {
            op_.pause(kFetchPoll);
            if (!op_.await(advances, kFetchStallTime, kFetchPoll)) {
                return op_.force ? Status(Ok{})
                                 : make_error("{} has WAL that {} could not fetch; see that node's log, or use --force "
                                              "to give up that WAL",
                                              name, op_.name(node_));
            }
        }
        return Ok{};
    }

    // If all listed servers are standbys, either the primary was demoted, or it is not listed. A replication connection
    // cannot ask a standby for its source, but a demoted primary's last record is a shutdown checkpoint.
    Status check_end_of_wal() {
        const auto is_standby = [](const OtherServer &server) { return server.state == OtherServer::State::standby; };
        if (reached_.is_primary || site_.empty() || !std::ranges::all_of(site_, is_standby)) {
            return Ok{};
        }
        const auto sizes =
            op_.query_row(node_, "SELECT wal_block_size, bytes_per_wal_segment FROM pg_catalog.pg_control_init()", 2);
        has_all_wal_ = sizes && wal_ends_with_shutdown(op_, node_, reached_.lsn,
                                                       {.timeline = reached_.timeline,
                                                        .segment_bytes = number_or_zero<uint64_t>(sizes->back()),
                                                        .page_bytes = number_or_zero<uint64_t>(sizes->front())});
        if (has_all_wal_ || op_.force) {
            return Ok{};
        }
        return Error{"standby_cluster lists only standbys, and their primary has not shut down cleanly, so it may be "
                     "running; list it too with \"bctl site follow\", or use --force if it is stopped"};
    }

    // A copy of the other site's primary has that primary's synchronous_standby_names, and commits would wait for ever.
    // synchronous_mode = on replaces the list by itself.
    std::string clear_foreign_standby_names() {
        if (insists_on_synchronous_mode(op_.config)) {
            return {};
        }
        std::set<std::string> known;
        for (const OwnServer &server : own_) {
            known.insert(op_.backend(server.node).application_name);
        }
        const auto senders = op_.query(node_, "SELECT application_name FROM pg_catalog.pg_stat_replication WHERE state "
                                              "<> 'startup'");
        for (const auto &row : senders ? *senders : Rows()) {
            known.insert(row.front());
        }
        std::string remark;
        for (const OwnServer &server : own_) {
            std::vector<std::string> others(known.begin(), known.end());
            std::erase(others, op_.backend(server.node).application_name);
            const auto list = server.answers ? op_.query_row(server.node, "SHOW synchronous_standby_names") : Error{};
            const SynchronousNames names = parse_synchronous_names(list ? list->front() : "");
            if ((names.is_managed() || !names.is_met_by(others)) &&
                op_.execute(server.node, "ALTER SYSTEM SET synchronous_standby_names = ''") &&
                reload_server(op_, server.node)) {
                remark = "; synchronous_standby_names was meant for the other site, and was cleared";
            }
        }
        return remark;
    }

    // The slot begins at the leader's last restartpoint, from which the other site streams or is rewound.
    std::string keep_wal_for_other_site() {
        const auto limit = op_.query_row(node_, "SELECT pg_catalog.current_setting('max_slot_wal_keep_size')");
        const bool has_limit = limit && limit->front() != "-1";
        return keeps_node_slots(op_.config) && has_limit &&
                       !provide_slot(op_, node_, node_, std::string(kSiteSlotName), HoldWal::now).empty()
                   ? fmt::format("; the slot {} keeps WAL for the other site", kSiteSlotName)
                   : "";
    }

    // Gives the leader the settings of any promoted standby, because it uses them when it next becomes a standby.
    Status leave_other_site() {
        const auto other = std::ranges::find_if(own_, [this](const OwnServer &one) { return one.node != node_; });
        const Result<std::string> login = replication_login(op_, node_, node_);
        if (!login) {
            return Ok{}; // the leader has no primary_conninfo
        }
        const ServerAddress address = op_.address(other == own_.end() ? node_ : other->node);
        const Result<std::string> conninfo = redirect_conninfo(*login, address, op_.backend(node_).application_name);
        return conninfo ? set_primary(op_, node_, *conninfo, "") : conninfo.error();
    }

    std::string describe_loss() const {
        uint64_t known_lsn = op_.shared.other_site_state().lsn;
        for (const OtherServer &server : site_) {
            known_lsn = std::max(known_lsn, server.history.lsn);
        }
        if (has_all_wal_ && known_lsn <= reached_.lsn) {
            return "no WAL is missing";
        }
        const std::string missing = known_lsn > reached_.lsn
                                        ? fmt::format("{} bytes of WAL are missing", known_lsn - reached_.lsn)
                                        : "no WAL is missing up to the last contact with the other site";
        return missing + ", but later commits may be; keep clients away from the other site, and run \"bctl site "
                         "follow\" there";
    }

    int finish(const std::string &remarks) {
        const std::string of_citus = update_citus_coordinator(op_, node_);
        const std::vector<int> others = followers(op_, node_);
        op_.reporter.promoted(node_);
        op_.reporter.progress(70, fmt::format("pointing the other standbys to {}", op_.name(node_)));
        std::string problems = follow(op_, others, node_, Cascading::kept);
        if (!insists_on_synchronous_mode(op_.config) && lacks_standbys(op_, node_)) {
            problems += fmt::format("{}commits wait for the standbys in synchronous_standby_names: change that setting",
                                    problems.empty() ? "" : "; ");
        }
        return op_.reporter.succeed(fmt::format("{} is the primary; {}{}{}{}", op_.name(node_), describe_loss(),
                                                problems.empty() ? "" : "; " + problems, of_citus, remarks));
    }

    RunningOperation &op_;
    const std::vector<OwnServer> own_;
    std::vector<OtherServer> site_; // without servers of another cluster
    int node_ = -1;
    ServerHistory reached_; // the WAL that the leader has
    bool was_redirected_ = false;
    bool has_all_wal_ = false; // up to the shutdown of the other site's primary
};

} // namespace

int run_takeover(RunningOperation &op) { return Takeover(op).run(); }

} // namespace pgbalancer
