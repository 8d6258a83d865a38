#include "health/diagnosis/trend_watch.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kFeedDelayMs = 300; // so long after a full second, all workers have had a tick
constexpr size_t kMostStatementTrends = 2000;
constexpr size_t kMostUserTrends = 1000;
constexpr size_t kMostTrendNames = 8000;

// Removes the entries of the lowest rank.
template <class Map> void keep_highest(Map &entries, size_t most, const auto &rank_of) {
    if (entries.size() <= most) {
        return;
    }
    std::vector<std::pair<int64_t, uint64_t>> ranks;
    ranks.reserve(entries.size());
    for (const auto &[key, entry] : entries) {
        ranks.emplace_back(rank_of(entry), key);
    }
    std::ranges::sort(ranks);
    for (size_t i = 0; entries.size() > most; i++) {
        entries.erase(ranks[i].second);
    }
}

} // namespace

TrendWatch::TrendWatch(const SharedState &shared) : shared_(shared) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        positions_.push_back({.figures = shared.trends(worker).figures.end()});
    }
}

void TrendWatch::check(int64_t now_ms) {
    if (const int64_t second = (now_ms - kFeedDelayMs) / 1000; std::exchange(second_, second) == second) {
        return;
    }
    read_feeds();
    // A subject with a past outlasts a flood of statements or user names that occur once.
    const auto rank_of = [this](const Trend &trend) {
        return trend.has_runs() ? trend.last() + std::min<int64_t>(trend.last() - trend.first(), 300) : second_;
    };
    keep_highest(statements_, kMostStatementTrends, rank_of);
    keep_highest(users_, kMostUserTrends, rank_of);
    keep_highest(names_, kMostTrendNames, [](const KnownName &known) { return known.second; });
    changes_ = find_changes(statements_, second_);
    failing_statements_ = explain_failing_statements(statements_, second_);
    logins_ = explain_logins(users_, second_);
    has_changed_load_ = explain_changed_load(changes_, {}).has_value();
}

void TrendWatch::read_feeds() {
    // Of the applications or addresses that share a subject, the one with the most errors, or else time, names it.
    std::map<Trend *, std::pair<uint32_t, uint64_t>> heaviest;
    for (size_t worker = 0; worker < positions_.size(); worker++) {
        const TrendsShm &feeds = shared_.trends(static_cast<int>(worker));
        feeds.names.read(positions_[worker].names,
                         [this](const TrendName &name) { names_[name.key] = {name, second_}; });
        feeds.figures.read(positions_[worker].figures, [&](const TrendFigures &figures) {
            Trend &trend = (figures.is_login ? users_ : statements_)[figures.subject];
            trend.add(figures, second_);
            const std::pair weight(figures.sqlstate.view().empty() ? 0 : figures.runs, figures.executed_ns);
            const auto known = names_.find(figures.name);
            if (known != names_.end() && weight >= heaviest[&trend] &&
                (weight.first > 0 || trend.name.key == 0 || !has_recent_errors(trend, second_))) {
                heaviest[&trend] = weight;
                trend.name = known->second.name;
            }
        });
    }
}

void TrendWatch::describe(HeldConnection &held, uint64_t subject) const {
    const auto found = statements_.find(subject);
    if (found == statements_.end()) {
        return;
    }
    const Trend &trend = found->second;
    held.statement = trend.name.text.view();
    held.is_query = trend.name.is_query;
    held.usual_ms = held.state_ms >= kStuckMs ? usual_run_ms(trend, second_) : 0;
}

} // namespace pgbalancer
