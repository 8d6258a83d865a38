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

std::vector<std::string> single_row(const PGresult &answer) {
    std::vector<std::string> row;
    for (int column = 0; PQntuples(&answer) == 1 && column < PQnfields(&answer); column++) {
        row.emplace_back(PQgetvalue(&answer, 0, column));
    }
    return row;
}

bool is_reached_at(const BackendConfig &backend, const ServerAddress &address) {
    const int port = backend.replication_port != 0 ? backend.replication_port : backend.port;
    return !backend.removed && address.port == port &&
           address.host == (backend.replication_hostname.empty() ? backend.hostname : backend.replication_hostname);
}

} // namespace

HistoryChecker::HistoryChecker(EventLoop &loop, const SharedState &shared, const AddressBook &addresses,
                               const Config &config, int index, NodeChecker &checker)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), index_(index), checker_(checker),
      connection_(loop, "pgbalancer history", static_cast<NodeConnection::Owner &>(*this), kWalComparisonOptions) {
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
        stop_comparison();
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
    if (may_compare && !comparing_ && comparison_is_due(seen)) {
        comparing_ = true;
        compared_timeline_ = seen.timeline;
        compared_receiving_ = seen.receiving;
        timeout_.arm<&HistoryChecker::end_comparison>(
            loop_, config_.backends[static_cast<size_t>(index_)].health_check_timeout, this);
        connect(index_);
    }
    // Equal positions may be a coincidence, so the verdict stays unknown until the first WAL comparison has ended.
    history_.verdict = may_compare && compared_us_ == 0 ? HistoryVerdict::unknown : evidence_.verdict();
    checker_.note_history(history_);
}

void HistoryChecker::begin_anew(int primary, uint32_t timeline) {
    stop_comparison();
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

void HistoryChecker::connect(int node) {
    connection_.close();
    connection_.open(addresses_.target(node, config_.backends[static_cast<size_t>(node)], admin_login(config_)));
}

void HistoryChecker::on_connection_open() {
    if (!standby_) {
        connection_.ask(standby_wal_question().c_str());
        return;
    }
    const std::vector<std::string> values = primary_wal_values(*standby_);
    std::vector<const char *> texts(values.size());
    std::ranges::transform(values, texts.begin(), [](const std::string &value) { return value.c_str(); });
    connection_.ask(primary_wal_question().c_str(), texts);
}

void HistoryChecker::on_connection_answer(const PGresult &answer) {
    // Stop comparing after a permission error, because the server logs each one.
    const char *sqlstate = PQresultErrorField(&answer, PG_DIAG_SQLSTATE);
    forbidden_ = sqlstate != nullptr && std::string_view(sqlstate) == "42501";
    if (!standby_) {
        standby_ = read_standby_wal(single_row(answer));
        if (standby_) {
            connect(history_.primary);
            return;
        }
    } else if (const auto comparison = compare_wal(*standby_, single_row(answer))) {
        evidence_.take_comparison(*standby_, *comparison, monotonic_now_us());
        note_hindrance(*standby_, *comparison);
    }
    end_comparison();
}

void HistoryChecker::end_comparison() {
    stop_comparison();
    compared_us_ = monotonic_now_us();
    hurry();
}

void HistoryChecker::stop_comparison() {
    timeout_.disarm();
    connection_.close();
    standby_.reset();
    comparing_ = false;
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
