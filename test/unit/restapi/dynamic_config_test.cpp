// Patroni's dynamic configuration: what a patch makes of a document, what of it is pgbalancer's own; and the texts that
// come with changes.
#include "restapi/patroni/dynamic_config.h"
#include "restapi/patroni/patroni_api.h"

#include "unit/test.h"

#include <string>

using namespace pgbalancer;
using namespace std::chrono_literals;

Json json(const char *text) { return *Json::parse(text); }

TEST(patches_go_into_the_depth) {
    const struct {
        const char *document, *patch, *expected;
    } cases[] = {
        {R"({"ttl":30})", R"({"loop_wait":5})", R"({"ttl":30,"loop_wait":5})"},
        {R"({"ttl":30,"a":1})", R"({"ttl":null,"b":null})", R"({"a":1})"},
        {R"({"p":{"q":{"x":1,"y":2}}})", R"({"p":{"q":{"x":null,"z":3}}})", R"({"p":{"q":{"y":2,"z":3}}})"},
        {R"({"p":1})", R"({"p":{"q":null,"r":[null]}})", R"({"p":{"r":[null]}})"},
        {R"({"p":{"q":1}})", R"({"p":[]})", R"({"p":[]})"},
    };
    for (const auto &c : cases) {
        const Json document = json(c.document);
        const std::string result = patched(document, json(c.patch)).dump();
        if (result != c.expected || document.dump() != c.document) {
            fail_msg("%s with %s: %s", c.document, c.patch, result.c_str());
        }
    }
}

TEST(own_parameters_are_shown_as_they_are) {
    const Config plain;
    Config changed;
    changed.failover_require_lag_below = 1 << 20;
    changed.startup_grace = 0ms;
    const struct {
        const char *document;
        const Config &config;
        bool in_maintenance;
        const char *expected;
    } cases[] = {
        {"{}", plain, false, "{}"},
        {"{}", plain, true, R"({"pause":true})"},
        {R"({"pause":true})", plain, false, "{}"},
        {R"({"pause":false})", plain, false, R"({"pause":false})"},
        {"{}", changed, false, R"({"maximum_lag_on_failover":1048576,"primary_start_timeout":0})"},
        {R"({"maximum_lag_on_failover":"1MB","master_start_timeout":"0"})", changed, false,
         R"({"maximum_lag_on_failover":"1MB","master_start_timeout":"0"})"},
        {R"({"maximum_lag_on_failover":5,"master_start_timeout":300})", plain, false, "{}"},
        {R"({"primary_start_timeout":"1min"})", plain, false, R"({"primary_start_timeout":"1min"})"},
    };
    for (const auto &c : cases) {
        const std::string result = with_values_in_force(json(c.document), c.config, c.in_maintenance).dump();
        if (result != c.expected) {
            fail_msg("%s: %s", c.document, result.c_str());
        }
    }
}

TEST(the_supervisor_is_asked_for_what_is_new) {
    const Config plain;
    Config changed;
    changed.failover_require_lag_below = 1 << 20;
    const struct {
        const char *document;
        const Config &config;
        const char *lines;
        std::optional<bool> maintenance;
    } cases[] = {
        {R"({"ttl":20})", plain, "", {}},
        {R"({"maximum_lag_on_failover":"1MB"})", changed, "", {}},
        {R"({"maximum_lag_on_failover":2})", changed, "failover_require_lag_below = '2'\n", {}},
        {R"({"maximum_lag_on_failover":0})", plain, "failover_require_lag_below = '1'\n", {}},
        {"{}", changed, "failover_require_lag_below\n", {}},
        {R"({"master_start_timeout":300,"pause":"on"})", plain, "startup_grace = '300s'\n", true},
    };
    for (const auto &c : cases) {
        const auto changes = changes_for(json(c.document), c.config, false);
        if (!changes || changes->lines != c.lines || changes->maintenance != c.maintenance) {
            fail_msg("%s: %s", c.document, changes ? changes->lines.c_str() : changes.error().message.c_str());
        }
    }
    const bool bad = !changes_for(json(R"({"maximum_lag_on_failover":"much"})"), plain, false) &&
                     !changes_for(json(R"({"primary_start_timeout":-1})"), plain, false);
    assert_true(bad);
}

TEST(times_to_come) {
    constexpr int64_t kNow = 1569321360000000; // 2019-09-24T10:36:00Z
    const struct {
        const char *text;
        int status;
    } cases[] = {
        {"2019-09-24T12:00+00", 0},
        {"2019-09-24T12:37:00+02:00", 0},
        {"2019-09-24T12:36:00+02:00", 422},
        {"2019-09-24T10:36:00Z", 422},
        {"2019-09-24T12:00", 400},
        {"tomorrow", 422},
        {"", 422},
    };
    for (const auto &c : cases) {
        if (read_schedule(c.text, "restart", kNow).status != c.status) {
            fail_msg("%s", c.text);
        }
    }
}

TEST(seconds_with_and_without_a_unit) {
    const struct {
        const char *text;
        std::optional<uint32_t> expected;
    } cases[] = {
        {"30", 30}, {"30s", 30}, {"5 min", 300}, {"1h", 3600},  {"0", {}},
        {"-1", {}}, {"x", {}},   {"", {}},       {"9999d", {}},
    };
    for (const auto &c : cases) {
        if (read_seconds(c.text) != c.expected) {
            fail_msg("%s", c.text);
        }
    }
}
