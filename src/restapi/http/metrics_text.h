// metrics_text.h: writes Prometheus' text format 0.0.4, and OpenMetrics 1.0, which differs in a few details. Pure.
//
// Write the samples of a family directly after family(). Pass names without suffixes: this class adds `_total` to
// counters.
#pragma once

#include <concepts>
#include <cstdint>
#include <initializer_list>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

enum class MetricsFormat : uint8_t { prometheus, openmetrics };
// Chooses OpenMetrics if the Accept header (RFC 9110, section 12.5.1) names it and does not prefer plain text.
MetricsFormat wanted_format(std::string_view accept);
// Whether the Accept header names one of the two formats and prefers it to JSON, as Prometheus does.
bool wants_metrics_text(std::string_view accept);

// A bare_counter is a counter without the `_total` suffix, for names that are older than that convention.
enum class MetricType : uint8_t { gauge, counter, histogram, summary, bare_counter };

inline constexpr const char *kPrometheusContentType = "text/plain; version=0.0.4; charset=utf-8";

using MetricLabel = std::pair<std::string_view, std::string_view>; // a label with an empty name is omitted
using MetricLabels = std::initializer_list<MetricLabel>;

class MetricsText {
  public:
    explicit MetricsText(MetricsFormat format, std::string_view prefix = "pgbalancer_")
        : format_(format), prefix_(prefix) {
        text_.reserve(32768);
    }

    void family(std::string_view name, MetricType type, std::string_view help);
    void sample(MetricLabels labels, std::convertible_to<double> auto value) {
        sample({}, labels, static_cast<double>(value));
    }
    // `ending` is a suffix of the name, such as a histogram's "_bucket", "_sum" or "_count".
    void sample(std::string_view ending, MetricLabels labels, double value);

    // Writes a family that has a single sample without labels.
    void single(std::string_view name, MetricType type, std::string_view help, std::convertible_to<double> auto value) {
        family(name, type, help);
        sample({}, value);
    }

    // Returns the complete text. Call once, at the end.
    std::string finish();

  private:
    void append_number(double value);

    MetricsFormat format_;
    std::string_view prefix_;
    std::string text_;
    std::string name_;
    bool counter_ = false;
};

} // namespace pgbalancer
