#include "health/diagnosis/trend.h"

#include <algorithm>
#include <functional>
#include <limits>
#include <numeric>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMostSpans = 40;
constexpr size_t kUnmergedSpans = 10;
// The present is the latest spans with enough events, but reaches back only so far.
constexpr int kPresentSpans = 3;
constexpr double kPresentEvents = 8;
constexpr int64_t kPresentSeconds = 60;
constexpr int64_t kRecentSeconds = 45;
constexpr double kStepFactor = 3; // a rise reaches back while the ratio stays within this factor of the present

double factor_between(double a, double b) { return std::max(a, b) / std::min(a, b); }

// Takes pairs of a value and its weight.
double weighted_median(std::vector<std::pair<double, double>> values, double total_weight) {
    std::ranges::sort(values);
    double weight = 0;
    for (const auto &[value, own] : values) {
        weight += own;
        if (2 * weight >= total_weight) {
            return value;
        }
    }
    return 0;
}

} // namespace

void Trend::add(const TrendFigures &figures, int64_t now) {
    if (spans_.empty() || last() != now) {
        if (figures.runs == 0) {
            return;
        }
        std::erase_if(spans_, [now](const Span &span) { return span.end < now - kPastSeconds; });
        if (spans_.size() == kMostSpans) {
            merge_two_spans(now);
        }
        spans_.push_back({.begin = now - 1, .end = now});
    }
    spans_.back().runs += figures.runs;
    spans_.back().ms += static_cast<double>(figures.executed_ns) / 1e6;
    for (ErrorKind &kind : kinds_) {
        kind.runs_after += kind.last != now ? figures.runs : 0;
    }
    if (figures.sqlstate.view().empty()) {
        has_succeeded_ = has_succeeded_ || figures.runs > 0;
        return;
    }
    const auto rank = [&](const ErrorKind &kind) { return std::pair(kind.sqlstate != figures.sqlstate, kind.last); };
    const auto kind = static_cast<size_t>(std::ranges::min_element(kinds_, {}, rank) - kinds_.begin());
    if (kinds_[kind].sqlstate != figures.sqlstate) {
        for (Span &span : spans_) {
            span.errors[kind] = 0;
        }
    }
    kinds_[kind] = {.sqlstate = figures.sqlstate, .last = now};
    spans_.back().errors[kind] += figures.runs;
}

// Prefers neighbors that are short for their age and look alike, so the moment of a change stays sharp.
void Trend::merge_two_spans(int64_t now) {
    const auto time = [](const Span &span) { return span.ms / span.runs + 1; };
    const auto rate = [](const Span &span) { return span.runs / static_cast<double>(span.end - span.begin); };
    const auto share = [](const Span &span) {
        return std::reduce(span.errors.begin(), span.errors.end()) / span.runs + 0.02;
    };
    std::pair<double, size_t> best{std::numeric_limits<double>::max(), 0};
    for (size_t i = 0; i + 1 < spans_.size() - kUnmergedSpans; i++) {
        const Span &a = spans_[i];
        const Span &b = spans_[i + 1];
        const double unlike = std::max(
            {factor_between(time(a), time(b)), factor_between(rate(a), rate(b)), factor_between(share(a), share(b))});
        best = std::min(best,
                        {unlike * unlike * static_cast<double>(b.end - a.begin) / static_cast<double>(now - b.end), i});
    }
    const auto next = spans_.begin() + static_cast<ptrdiff_t>(best.second) + 1;
    Span &kept = spans_[best.second];
    kept.end = next->end;
    kept.runs += next->runs;
    kept.ms += next->ms;
    std::ranges::transform(kept.errors, next->errors, kept.errors.begin(), std::plus());
    spans_.erase(next);
}

Rise Trend::find_rise(const auto &ratio_at, bool uses_median) const {
    const auto sum = [&](size_t begin, size_t end) {
        Ratio all;
        for (size_t i = begin; i < end; i++) {
            const Ratio one = ratio_at(i);
            all.amount += one.amount;
            all.per += one.per;
        }
        return all;
    };
    const size_t size = spans_.size();
    size_t present = size;
    double events = 0;
    for (int spans = 0; present > 0 && (spans < kPresentSpans || events < kPresentEvents) &&
                        spans_[present - 1].end > last() - kPresentSeconds;
         spans++) {
        events += ratio_at(--present).events;
    }
    // The rise begins where the excess over a threshold, added up backwards, is greatest (Page's CUSUM). The search
    // ends after a calm stretch, so that it does not reach an earlier incident.
    Ratio now = sum(present, size);
    size_t onset = size - 1;
    double excess = 0;
    double greatest = 0;
    for (size_t i = size; i > 0 && excess >= greatest - now.amount; i--) {
        const Ratio one = ratio_at(i - 1);
        excess += one.amount - one.per * now.amount / now.per / kStepFactor;
        if (excess > greatest) {
            greatest = excess;
            onset = i - 1;
        }
    }
    now = sum(std::max(present, onset), size);
    Rise rise{.level = now.amount / now.per, .since = spans_[onset].begin, .amount = sum(onset, size).amount};
    std::vector<std::pair<double, double>> levels;
    for (size_t i = 0; i < size; i++) {
        (i < onset ? rise.past_runs : rise.runs) += spans_[i].runs;
        if (i < onset && uses_median) {
            const Ratio one = ratio_at(i);
            levels.emplace_back(one.amount / one.per, one.per);
        }
    }
    if (const Ratio past = sum(0, onset); onset > 0) {
        rise.usual = uses_median ? weighted_median(std::move(levels), past.per) : past.amount / past.per;
    }
    for (size_t i = size; i > onset && ratio_at(i - 1).amount > 2 * rise.usual * ratio_at(i - 1).per; i--) {
        rise.high_spans++;
    }
    return rise;
}

Rise Trend::error_share(size_t kind) const {
    Rise rise = find_rise(
        [&](size_t i) { return Ratio{spans_[i].errors[kind], spans_[i].runs, spans_[i].errors[kind]}; }, false);
    rise.high_spans = 0;
    for (const Span &span : spans_) {
        if (span.begin >= std::max(rise.since, kinds_[kind].last - kRecentSeconds) && span.errors[kind] > 0) {
            rise.high_spans++;
            rise.recent_errors += span.errors[kind];
        }
    }
    return rise;
}

Rise Trend::unbroken_errors(size_t kind, int64_t pause) const {
    Rise rise{.since = kinds_[kind].last};
    for (auto span = spans_.rbegin(); span != spans_.rend() && rise.since - span->end < pause; ++span) {
        rise.since = span->errors[kind] > 0 ? span->begin : rise.since;
    }
    double past_errors = 0;
    for (const Span &span : spans_) {
        const bool is_past = span.begin < rise.since;
        (is_past ? rise.past_runs : rise.runs) += span.runs;
        (is_past ? past_errors : rise.amount) += span.errors[kind];
        rise.recent_errors += span.end > kinds_[kind].last - kRecentSeconds ? span.errors[kind] : 0;
    }
    rise.level = rise.amount / std::max(rise.runs, 1.0);
    rise.usual = past_errors / std::max(rise.past_runs, 1.0);
    return rise;
}

// The median ignores an earlier incident, in which a few runs took very long.
Rise Trend::run_ms() const {
    return find_rise([this](size_t i) { return Ratio{spans_[i].ms, spans_[i].runs, spans_[i].runs}; }, true);
}

Rise Trend::runs_per_second() const {
    const auto ratio_at = [this](size_t i) {
        return Ratio{spans_[i].runs, static_cast<double>(spans_[i].end - (i > 0 ? spans_[i - 1].end : first())),
                     spans_[i].runs};
    };
    return find_rise(ratio_at, false);
}

} // namespace pgbalancer
