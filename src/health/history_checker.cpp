#include "health/history_checker.h"

#include "common/clock.h"
#include "pgclient/conninfo.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <string_view>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kHistoryPeriod{200};
constexpr int64_t kLongestComparisonPauseUs = 10'000'000;

bool is_reached_at(const BackendConfig &backend, const ServerAddress &address) {
    const int port = backend.replication_port != 0 ? backend.replication_port : backend.port;
    return !backend.removed && address.port == port &&
           address.host == (backend.replication_hostname.empty() ? backend.hostname : backend.replication_hostname);
}

} // namespace

HistoryChecker::HistoryChecker(EventLoop &loop, const SharedState &shared, const AddressBook &addresses,
                               const Config &config, int index, NodeChecker &checker)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), index_(index), checker_(checker),
      connection_(
          loop, "pgbalancer history", [this](const auto &) { end_comparison(); }, kWalComparisonOptions) {
    period_.arm<&HistoryChecker::look>(loop_, kHistoryPeriod, this, true);
}

void HistoryChecker::hurry() { soon_.arm<&HistoryChecker::look>(loop_, std::chrono::microseconds(0), this); }

void HistoryChecker::look() {
    const int primary = shared_.primary_node();
    const NodeObservation &seen = checker_.observation();
    NodeObservation source;
    // Without a primary to compare with, the last result stays.
    if (primary < 0 || primary >= static_cast<int>(config_.backends.size()) || !checker_.concluded() ||
        seen.outcome != ProbeOutcome::answered || !seen.in_recovery || !shared_.read_observation(primary, source) ||
        source.outcome != ProbeOutcome::answered || source.in_recovery) {
        connection_.close();
        return;
    }
    // NodeChecker clears seen.history when the standby may have been restarted, which also causes a new start here.
    if (seen.history.primary != primary || seen.history.timeline != source.timeline) {
        begin_anew(primary, source.timeline);
    }
    evidence_.take_checks(seen, source);
    NodePosition own;
    NodePosition of_primary;
    if (shared_.read_position(index_, own) && shared_.read_position(primary, of_primary)) {
        evidence_.take_positions(own, of_primary, monotonic_now_us());
    }
    const bool may_compare = !config_.cluster_admin_user.empty() && !forbidden_;
    if (may_compare && !connection_.is_busy() && comparison_is_due(seen)) {
        compared_timeline_ = seen.timeline;
        compared_receiving_ = seen.receiving;
        deadline_ = monotonic_now() + config_.backends[static_cast<size_t>(index_)].health_check_timeout;
        query(index_, standby_wal_question(), {}, [this](const auto &row) { on_standby_row(row); });
    }
    // Equal positions may be a coincidence, so the verdict stays unknown until the first WAL comparison has ended.
    history_.verdict = may_compare && compared_us_ == 0 ? HistoryVerdict::unknown : evidence_.verdict();
    checker_.note_history(history_);
}

void HistoryChecker::begin_anew(int primary, uint32_t timeline) {
    connection_.close();
    history_ = {.primary = primary, .timeline = timeline};
    evidence_ = HistoryEvidence(timeline, monotonic_now_us());
    compared_us_ = 0;
}

bool HistoryChecker::comparison_is_due(const NodeObservation &seen) const {
    const HistoryVerdict verdict = evidence_.verdict();
    if (compared_us_ == 0 || verdict == HistoryVerdict::diverged) {
        return compared_us_ == 0;
    }
    if (seen.timeline != compared_timeline_ || seen.receiving != compared_receiving_) {
        return true;
    }
    const int64_t now_us = monotonic_now_us();
    if (verdict == HistoryVerdict::follows) {
        return now_us - std::max(compared_us_, evidence_.level_us()) >= kLongestComparisonPauseUs;
    }
    // Compare often at first and then less often, because a standby usually follows a new primary within a moment.
    return now_us - compared_us_ >= std::min((compared_us_ - evidence_.began_us()) / 4, kLongestComparisonPauseUs);
}

// Runs one query over a new connection to `node`. The row is empty if the query has failed.
void HistoryChecker::query(int node, const std::string &text, const std::vector<std::string> &values,
                           const OnRow &on_row) {
    const auto on_result = [this, on_row](const PGresult &result) {
        // Stop comparing after a permission error, because the server logs each one.
        forbidden_ = result_sqlstate(result) == "42501";
        on_row(result_single_row(result));
    };
    connection_.close();
    connection_.open(addresses_.target(node, config_.backends[static_cast<size_t>(node)], admin_login(config_)),
                     deadline_,
                     [this, text, values, on_result] { connection_.query(text, deadline_, on_result, values); });
}

void HistoryChecker::on_standby_row(const std::vector<std::string> &row) {
    const std::optional<StandbyWal> standby = read_standby_wal(row);
    if (!standby) {
        end_comparison();
        return;
    }
    query(history_.primary, primary_wal_question(), primary_wal_values(*standby),
          [this, wal = *standby](const auto &primary_row) {
              if (const auto comparison = compare_wal(wal, primary_row)) {
                  evidence_.take_comparison(wal, *comparison, monotonic_now_us());
                  note_hindrance(wal, *comparison);
              }
              end_comparison();
          });
}

void HistoryChecker::end_comparison() {
    connection_.close();
    compared_us_ = monotonic_now_us();
    hurry();
}

void HistoryChecker::note_hindrance(const StandbyWal &standby, const WalComparison &comparison) {
    const auto address = address_in(standby.conninfo);
    const auto leads_to = [&address](const BackendConfig &backend) {
        return address && is_reached_at(backend, *address);
    };
    const bool from_primary = leads_to(config_.backends[static_cast<size_t>(history_.primary)]);
    const bool from_other = !from_primary && std::ranges::any_of(config_.backends, leads_to);
    history_.hindrance = from_other                                                     ? StandbyHindrance::other_source
                         : comparison.wal_gone && !standby.has_archive                  ? StandbyHindrance::wal_gone
                         : standby.conninfo.empty()                                     ? StandbyHindrance::no_source
                         : from_primary && comparison.slot_missing                      ? StandbyHindrance::slot_missing
                         : standby.replay_waits && standby.timeline < history_.timeline ? StandbyHindrance::replay_waits
                                                                                        : StandbyHindrance::unknown;
}

} // namespace pgbalancer
