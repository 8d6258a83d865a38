// The parts that the APIs are made of: JSON, metrics, rates, routes, and the files of the dashboard.
#include "common/json.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/http/metrics_text.h"
#include "restapi/native/native_api.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <set>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

TEST(json_holds_any_text) {
    const std::string text = Json::object({{"text", "a\"\n\xe4\xc3\xa4"},
                                           {"nul", std::string_view("a\0b", 3)},
                                           {"real", 35.16},
                                           {"nan", std::nan("")},
                                           {"whole", uint64_t{9007199254740993}},
                                           {"yes", true},
                                           {"none", std::optional<int>()}})
                                 .dump();
    assert_string_equal(text.c_str(), "{\"text\":\"a\\\"\\n\xef\xbf\xbd\xc3\xa4\",\"nul\":\"a\\u0000b\",\"real\":35.16,"
                                      "\"nan\":null,\"whole\":9007199254740993,\"yes\":true,\"none\":null}");
}

TEST(invalid_utf8_is_replaced) {
    const std::pair<const char *, const char *> cases[] = {
        {"\xf0\x9f\x98\x80", "\xf0\x9f\x98\x80"},
        {"\xc0\x80", "\xef\xbf\xbd\xef\xbf\xbd"},                 // overlong
        {"\xed\xa0\x80", "\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd"}, // a surrogate
        {"\xe2\x82", "\xef\xbf\xbd\xef\xbf\xbd"},                 // cut off
        {"\xf4\x90\x80\x80", "\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd\xef\xbf\xbd"},
    };
    for (const auto &[text, valid] : cases) {
        assert_true(valid_utf8(text) == valid);
    }
}

TEST(a_json_error_gives_its_position) {
    const auto broken = parse_body("{\"a\": }");
    assert_true(!broken && broken.error().message.contains("line 1, column 7"));
    assert_false(parse_body("{\"a\":1,\"a\":2}") || parse_body(std::string(100000, '[')) || parse_body("1"));
}

std::string metrics(MetricsFormat format) {
    MetricsText text(format);
    text.single("up", MetricType::gauge, "Up", 1);
    text.family("queries", MetricType::counter, "Queries");
    text.sample({{"type", "a\"\\\nb"}, {"x", "y"}}, 12345678901);
    text.family("seconds", MetricType::histogram, "Seconds");
    text.sample("_bucket", {{"le", "0.5"}}, 0.25);
    return text.finish();
}

TEST(the_accept_header_selects_openmetrics) {
    using enum MetricsFormat;
    constexpr std::pair<const char *, MetricsFormat> cases[] = {
        {"", prometheus},
        {"*/*", prometheus},
        {"text/plain", prometheus},
        {"application/openmetrics-text", openmetrics},
        {"Application/OpenMetrics-Text ; version=1.0.0; charset=utf-8", openmetrics},
        {"application/openmetrics-text;q=0", prometheus},
        {"application/openmetrics-text; version=1.0.0; q=0.000, */*", prometheus},
        {"application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1", openmetrics},
        {"text/plain, application/openmetrics-text;q=0.9", prometheus},
        {"text/html, ,;, application/openmetrics-text;q", openmetrics},
        {"application/openmetrics-text-2", prometheus},
    };
    for (const auto &[accept, format] : cases) {
        if (wanted_format(accept) != format) {
            fail_msg("%s", accept);
        }
    }
}

TEST(metrics_have_both_forms) {
    const std::string prometheus = metrics(MetricsFormat::prometheus);
    const std::string open = metrics(MetricsFormat::openmetrics);
    const std::string samples = "pgbalancer_queries_total{type=\"a\\\"\\\\\\nb\",x=\"y\"} 12345678901\n"
                                "# HELP pgbalancer_seconds Seconds\n# TYPE pgbalancer_seconds histogram\n"
                                "pgbalancer_seconds_bucket{le=\"0.5\"} 0.25\n";
    const std::string up = "# HELP pgbalancer_up Up\n# TYPE pgbalancer_up gauge\npgbalancer_up 1\n";
    const std::string expected =
        up + "# HELP pgbalancer_queries_total Queries\n# TYPE pgbalancer_queries_total counter\n" + samples;
    const std::string expected_open =
        up + "# HELP pgbalancer_queries Queries\n# TYPE pgbalancer_queries counter\n" + samples + "# EOF\n";
    assert_string_equal(prometheus.c_str(), expected.c_str());
    assert_string_equal(open.c_str(), expected_open.c_str());
}

TEST(rates_are_those_of_the_last_seconds) {
    RateSampler sampler;
    const LoadRates none = sampler.rates();
    sampler.add(0, {.queries = 1000000, .errors = 1000000});
    for (int second = 1; second <= 20; second++) {
        const auto n = static_cast<uint64_t>(second);
        sampler.add(
            second * 1000000,
            {.queries = 1000000 + 100 * n, .errors = 1000000 + 25 * n, .timed = 100 * n, .time_us = 200000 * n});
    }
    const LoadRates rates = sampler.rates();
    assert_true(none.queries_per_second == 0 && none.error_rate == 0);
    assert_true(rates.queries_per_second == 100);
    assert_true(rates.avg_response_time_ms == 2);
    assert_true(rates.error_rate == 0.25);
}

TEST(the_history_keeps_one_hour_with_the_longest_queue_of_each_interval) {
    LoadHistory history;
    for (int64_t second = 0; second < 7200; second++) {
        LoadSample sample;
        sample.time_us = second * 1000000;
        sample.rates.queries_per_second = static_cast<double>(second);
        sample.waiting = second == 7191 ? 17 : 0;
        sample.longest_wait_us = second == 7192 ? 900 : 0;
        history.add(sample);
    }
    const auto &samples = history.samples();
    assert_int_equal(samples.size(), 721);
    assert_int_equal(samples.front().time_us, 3599000000);
    assert_true(samples[719].rates.queries_per_second == 7194);
    assert_true(samples[719].waiting == 17 && samples[719].longest_wait_us == 900);
    assert_true(samples[720].waiting == 0 && samples[720].longest_wait_us == 0);
}

TEST(a_path_selects_its_route) {
    const RouteMatch node = find_route(native_api().routes, HttpMethod::head, "/api/v1/nodes/7");
    const std::string argument = node.arguments.empty() ? "" : node.arguments[0];
    const RouteMatch wrong_method = find_route(native_api().routes, HttpMethod::put, "/api/v1/nodes/7");
    assert_true(node.route != nullptr && node.route->pattern == "/api/v1/nodes/:id");
    assert_string_equal(argument.c_str(), "7");
    assert_null(wrong_method.route);
    assert_string_equal(wrong_method.allowed.c_str(), "GET, HEAD, OPTIONS");
    for (const char *path :
         {"", "*", "/api/v1/nodes/", "/api/v1/nodes/7/", "/api/v1/nodes//weight", "/api/v1", "//", "x"}) {
        assert_true(find_route(native_api().routes, HttpMethod::get, path).allowed.empty());
    }
}

// If two routes had the same method and path, the second would never be reached.
TEST(routes_are_unique) {
    std::set<std::string> seen;
    for (const ApiRoute &route : native_api().routes) {
        const std::string name = std::string(method_text(route.method)) + " " + std::string(route.pattern);
        const bool fresh = seen.insert(name).second;
        if (!fresh || route.handler == nullptr || route.summary.empty() || route.response.empty()) {
            fail_msg("%s", name.c_str());
        }
    }
}

// A node's address may be a path itself.
TEST(some_arguments_have_several_parts) {
    struct {
        HttpMethod method;
        const char *path;
        const char *argument; // null: no such route
    } const cases[] = {
        {HttpMethod::get, "/nodes/db1:5432", "db1:5432"},
        {HttpMethod::get, "/nodes//run/postgresql:5432", "/run/postgresql:5432"},
        {HttpMethod::post, "/nodes/db1:5432/enable", "db1:5432"},
        {HttpMethod::post, "/nodes//run/enable:5432/disable", "/run/enable:5432"},
        {HttpMethod::post, "/nodes/db1:5432", nullptr},
        {HttpMethod::post, "/nodes/enable", nullptr},
        {HttpMethod::get, "/nodes/", nullptr},
    };
    for (const auto &[method, path, argument] : cases) {
        const RouteMatch match = find_route(helios_api().routes, method, path);
        const std::string got = match.route != nullptr ? match.arguments.at(0) : "none";
        assert_string_equal(got.c_str(), argument == nullptr ? "none" : argument);
    }
}

// The first header is Prometheus' own. The last but one is what browsers' libraries send.
TEST(the_accept_header_selects_metrics_text) {
    const std::pair<const char *, bool> cases[] = {
        {"application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2", true},
        {"text/plain", true},
        {"*/*", false},
        {"application/json, text/plain, */*", false},
        {"", false},
    };
    for (const auto &[accept, text] : cases) {
        assert_int_equal(wants_metrics_text(accept), text);
    }
}

// ---- The dashboard as compiled into the program: it is complete, and loads nothing from elsewhere ----

// Returns each text between `before` and the next `after`.
std::vector<std::string> between(std::string_view text, std::string_view before, char after) {
    std::vector<std::string> found;
    for (size_t at = text.find(before); at != std::string_view::npos; at = text.find(before, at + 1)) {
        const size_t start = at + before.size();
        found.emplace_back(text.substr(start, text.find(after, start) - start));
    }
    return found;
}

TEST(the_dashboard_has_all_files_it_names) {
    const std::string_view page = find_static_file("index.html")->content;
    size_t named = 0;
    for (const char *attribute : {"href=\"ui/", "src=\"ui/"}) {
        for (const std::string &name : between(page, attribute, '"')) {
            named++;
            if (find_static_file(name) == nullptr) {
                fail_msg("%s", name.c_str());
            }
        }
    }
    assert_true(named >= 4);
    // Follow the imports, starting at the first module.
    std::vector<std::string> modules = {"main.mjs"};
    for (size_t i = 0; i < modules.size(); i++) {
        const StaticFile *file = find_static_file(modules[i]);
        if (file == nullptr) {
            fail_msg("%s", modules[i].c_str());
        }
        for (const std::string &name : between(file->content, "from './", '\'')) {
            if (!std::ranges::contains(modules, name)) {
                modules.push_back(name);
            }
        }
        // Data becomes text, never markup, and nothing is loaded from outside.
        for (const char *word : {"innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "https:"}) {
            if (file->content.contains(word)) {
                fail_msg("%s in %s", word, modules[i].c_str());
            }
        }
    }
    assert_true(modules.size() > 5);
}
