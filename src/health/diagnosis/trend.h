// trend.h: the last hour of one statement, or of one user's logins, and how to find a rise in it. Pure.
//
// The share of errors, the time of a run and the rate of runs are all ratios, so one search serves them all. The usual
// level is taken from before the rise. So an incident does not become usual while it lasts, and a past of a few seconds
// is enough. Times are monotonic seconds.
#pragma once

#include "shm/layout.h"

#include <array>
#include <cstdint>
#include <vector>

namespace pgbalancer {

// The present level of a ratio, since when it has held, and what came before.
struct Rise {
    double level = 0;
    double usual = 0;     // 0 without a past
    double past_runs = 0; // before `since`
    int64_t since = 0;
    double amount = 0;      // the errors, milliseconds or runs from then on
    double runs = 0;        // likewise
    int64_t high_spans = 0; // how many of the latest spans in a row are well above `usual`; a span is at least a second
    // Only for errors: those shortly before the last one. Occasional mistakes do not add up here.
    double recent_errors = 0;

    bool has_past() const { return past_runs >= 5; }
    bool is_times(double factor) const { return has_past() && level >= factor * usual; }
};

class Trend {
  public:
    static constexpr int64_t kPastSeconds = 3600;
    static constexpr size_t kErrorKinds = 4; // a further SQLSTATE replaces the one that was seen longest ago

    struct ErrorKind {
        FixedText<6> sqlstate;
        int64_t last = 0;      // the end of the last second with such an error
        double runs_after = 0; // in later seconds
    };

    // Adds runs of the second that ends at `now`.
    void add(const TrendFigures &figures, int64_t now);

    bool has_runs() const { return !spans_.empty(); }
    // The functions below need has_runs().
    int64_t first() const { return spans_.front().begin; }
    int64_t last() const { return spans_.back().end; }
    bool has_succeeded() const { return has_succeeded_; }
    const std::array<ErrorKind, kErrorKinds> &error_kinds() const { return kinds_; }

    Rise error_share(size_t kind) const; // `high_spans` counts the spans that have `recent_errors`
    // All errors since the last pause of `pause` seconds, however small their share. `high_spans` is not set.
    Rise unbroken_errors(size_t kind, int64_t pause) const;
    Rise run_ms() const;
    Rise runs_per_second() const;

    TrendName name; // its key is 0 until a worker has sent it

  private:
    // Seconds without a run have no span. Old spans are merged.
    struct Span {
        int64_t begin = 0, end = 0;
        double runs = 0, ms = 0;
        std::array<double, kErrorKinds> errors{};
    };
    struct Ratio {
        double amount = 0, per = 0;
        double events = 0; // the runs or errors on which the ratio rests
    };

    void merge_two_spans(int64_t now);
    Rise find_rise(const auto &ratio_at, bool uses_median) const;

    std::vector<Span> spans_; // the oldest first
    std::array<ErrorKind, kErrorKinds> kinds_{};
    bool has_succeeded_ = false;
};

} // namespace pgbalancer
