#include "restapi/http/metrics_text.h"

#include "common/text.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

std::string_view type_name(MetricType type) {
    switch (type) {
    case MetricType::gauge: return "gauge";
    case MetricType::counter:
    case MetricType::bare_counter: return "counter";
    case MetricType::histogram: return "histogram";
    case MetricType::summary: return "summary";
    }
    return "";
}

void append_escaped(std::string &text, std::string_view value) {
    for (const char c : value) {
        switch (c) {
        case '\n': text += "\\n"; break;
        case '\\': text += "\\\\"; break;
        case '"': text += "\\\""; break;
        default: text += c; break;
        }
    }
}

// Returns the weight (q, 0 to 1) that an Accept header gives this media type, or 0 if it does not name the type.
double weight_of(std::string_view accept, std::string_view type) {
    while (!accept.empty()) {
        std::string_view item = take_until(accept, ',');
        if (!equals_ignoring_case(trimmed(take_until(item, ';')), type)) {
            continue;
        }
        double weight = 1;
        while (!item.empty()) {
            const std::string_view parameter = trimmed(take_until(item, ';'));
            if (parameter.starts_with("q=") || parameter.starts_with("Q=")) {
                std::from_chars(parameter.data() + 2, parameter.data() + parameter.size(), weight);
            }
        }
        return weight;
    }
    return 0;
}

} // namespace

MetricsFormat wanted_format(std::string_view accept) {
    const double open = weight_of(accept, "application/openmetrics-text");
    return open > 0 && open >= weight_of(accept, "text/plain") ? MetricsFormat::openmetrics : MetricsFormat::prometheus;
}

bool wants_metrics_text(std::string_view accept) {
    return std::max(weight_of(accept, "application/openmetrics-text"), weight_of(accept, "text/plain")) >
           weight_of(accept, "application/json");
}

void MetricsText::family(std::string_view name, MetricType type, std::string_view help) {
    name_ = std::string(prefix_) + std::string(name);
    counter_ = type == MetricType::counter;
    // OpenMetrics names a counter's family without `_total`.
    const std::string family = counter_ && format_ == MetricsFormat::prometheus ? name_ + "_total" : name_;
    text_ += fmt::format("# HELP {0} {1}\n# TYPE {0} {2}\n", family, help, type_name(type));
}

void MetricsText::sample(std::string_view ending, MetricLabels labels, double value) {
    text_.append(name_).append(counter_ ? "_total" : ending);
    char before = '{';
    for (const auto &[name, label] : labels) {
        if (name.empty()) {
            continue;
        }
        text_ += before;
        text_.append(name).append("=\"");
        append_escaped(text_, label);
        text_ += '"';
        before = ',';
    }
    text_ += before == ',' ? "} " : " ";
    append_number(value);
    text_ += '\n';
}

void MetricsText::append_number(double value) {
    if (!std::isfinite(value)) {
        text_ += std::isnan(value) ? "NaN" : value > 0 ? "+Inf" : "-Inf";
        return;
    }
    char digits[40];
    const auto [end, code] = std::to_chars(digits, digits + sizeof digits, value);
    text_.append(digits, code == std::errc() ? end : digits);
}

std::string MetricsText::finish() {
    if (format_ == MetricsFormat::openmetrics) {
        text_ += "# EOF\n";
    }
    return std::move(text_);
}

} // namespace pgbalancer
