// Patroni's keys postgresql.parameters and standby_cluster, and the warnings about keys without effect.
#include "restapi/patroni/dynamic_config.h"
#include "restapi/patroni/patroni_api.h"
#include "restapi/patroni/server_keys.h"

#include <fmt/format.h>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

Json with_parameters(const char *parameters) {
    return Json::object({{"postgresql", Json::object({{"parameters", *Json::parse(parameters)}})}});
}

Json with_site(const char *site) { return Json::object({{"standby_cluster", *Json::parse(site)}}); }

Config with_values() {
    Config config;
    config.server_parameters = R"({"timezone":"UTC","max_connections":"90","jit":"off","work_mem":null})";
    return config;
}

} // namespace

TEST(a_patch_sets_only_the_parameters_that_it_names) {
    const Json before = with_parameters(R"({"TimeZone":"UTC","max_connections":90,"jit":false,"only_stored":1})");
    const struct {
        const char *patch, *changes;
    } cases[] = {
        {R"({"ttl":5})", "{}"},
        {R"({"postgresql":{"parameters":{"only_stored":1,"DateStyle":"ISO"}}})",
         R"({"datestyle":"ISO","only_stored":1})"},
        {R"({"postgresql":{"parameters":{"only_stored":null,"work_mem":null}}})", "{}"},
        {R"({"postgresql":{"parameters":{"timezone":null}}})", R"({"timezone":null})"},
        {R"({"postgresql":null})", R"({"jit":null,"max_connections":null,"timezone":null})"},
    };
    for (const auto &c : cases) {
        const Json patch = *Json::parse(c.patch);
        const Json changes = parameter_changes(patched(before, patch), patch, with_values());
        assert_string_equal(changes.dump(JsonStyle::canonical).c_str(), c.changes);
    }
}

TEST(parameters_show_the_values_in_force_in_their_stored_notation) {
    const Json stored = with_parameters(R"({"TimeZone":"CET","max_connections":90,"only_stored":1})");
    assert_string_equal(with_values_in_force(stored, with_values(), false).at(kParametersKey).dump().c_str(),
                        R"({"TimeZone":"UTC","max_connections":90,"only_stored":1,"jit":"off"})");
}

TEST(hosts_and_ports_become_a_list_of_servers) {
    const struct {
        const char *site, *servers;
    } cases[] = {
        {R"({"host":"a"})", "a:5432"},
        {R"({"host":"a, fd00::1","port":5433})", "a:5433,[fd00::1]:5433"},
        {R"({"host":"a,b","port":"1,2"})", "a:1,b:2"},
        {R"({"restore_command":"cp"})", ""},
        {R"({"host":"a","port":"1,2"})", "error"},
        {R"({"host":"a","port":65536})", "error"},
        {R"({"host":"a sslmode=disable"})", "error"},
        {R"({"host":["a"]})", "error"},
    };
    for (const auto &c : cases) {
        const auto servers = site_servers_in(with_site(c.site));
        assert_string_equal(servers ? servers->c_str() : "error", c.servers);
    }
}

TEST(standby_cluster_shows_the_site_that_is_followed) {
    const struct {
        const char *stored, *servers, *slot, *shown;
    } cases[] = {
        {R"({"host":"a"})", "", "", "null"},
        {R"({"restore_command":"cp"})", "", "", R"({"restore_command":"cp"})"},
        {R"({"host":"a","primary_slot_name":"s"})", "a", "", R"({"host":"a"})"},
        {"{}", "a,b", "s", R"({"host":"a,b","port":5432,"primary_slot_name":"s"})"},
        {R"({"host":"a"})", "a:1,b", "", R"({"host":"a,b","port":"1,5432"})"},
    };
    for (const auto &c : cases) {
        Config config;
        config.standby_cluster = c.servers;
        config.standby_cluster_slot = c.slot;
        const Json shown = with_values_in_force(with_site(c.stored), config, false).member("standby_cluster");
        assert_string_equal(shown.dump().c_str(), c.shown);
    }
}

TEST(each_changed_key_without_effect_gets_a_warning) {
    const Json before = *Json::parse(R"({"ttl":30,"postgresql":{"use_pg_rewind":true,"use_slots":true}})");
    const struct {
        const char *patch, *warnings;
    } cases[] = {
        {R"({"ttl":30,"pause":true,"master_start_timeout":0,"postgresql":{"parameters":{"a":1}}})", ""},
        {R"({"ttl":20,"loop_wait":5})", "ttl has no effect; loop_wait has no effect"},
        {R"({"postgresql":null})", "postgresql.use_pg_rewind has no effect"},
        {R"({"postgresql":{"parameters":"a=1"}})", "postgresql.parameters has no effect"},
        {R"({"standby_cluster":{"host":"a","restore_command":"cp"}})", "standby_cluster.restore_command has no effect"},
    };
    for (const auto &c : cases) {
        const auto warnings = warnings_about_change(before, patched(before, *Json::parse(c.patch)));
        assert_string_equal(fmt::format("{}", fmt::join(warnings, "; ")).c_str(), c.warnings);
    }
}

TEST(warnings_stay_within_their_headers) {
    const HttpResponse one = with_warnings({}, {"a\r\n\"b\""});
    assert_string_equal(one.headers[0].second.c_str(), R"(299 - "a\r\n\"b\"")");
    const HttpResponse many = with_warnings({}, std::vector<std::string>(1000, std::string(1000, 'x')));
    assert_in_range(format_head(many, false, 0).size(), 2000, 4096);
    assert_true(many.headers.back().second.contains("more warnings"));
}
