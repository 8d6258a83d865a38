// Applications' names with their client's host: what servers see, and what is known of those who differ in nothing
// else.
#include "child/session/settings.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::literals;

PeerSocket socket_of(const char *address) { return {.address = *PeerAddress::from_text(address), .port = 50123}; }

TEST(names_say_where_the_client_is) {
    const std::string longest(63, 'x');
    const struct {
        std::string name;
        PeerSocket client;
        std::string expected;
    } cases[] = {
        {"psql", socket_of("192.0.2.7"), "psql - 192.0.2.7:50123"},
        {"", socket_of("192.0.2.7"), " - 192.0.2.7:50123"},
        {"psql", socket_of("2001:db8::1"), "psql - [2001:db8::1]:50123"},
        {"psql", PeerSocket(), "psql - [local]"},
        {longest, socket_of("192.0.2.7"), std::string(45, 'x') + " - 192.0.2.7:50123"},
        {longest, socket_of("2001:db8:ffff:ffff:ffff:ffff:ffff:ffff"),
         std::string(14, 'x') + " - [2001:db8:ffff:ffff:ffff:ffff:ffff:ffff]:50123"},
        {"K\xc3\xa4se\n", socket_of("192.0.2.7"), "K??se? - 192.0.2.7:50123"},
    };
    for (const auto &c : cases) {
        const std::string got = name_with_host(c.name, c.client);
        assert_string_equal(got.c_str(), c.expected.c_str());
        assert_true(got.size() <= 63);
    }
}

std::string named(ParameterSetTable &table, ParameterSet::Entries settings) {
    add_host(settings, socket_of("192.0.2.7"));
    return setting_in_statement(*table.intern(std::move(settings))->find("application_name")).value;
}

TEST(the_last_name_counts) {
    ParameterSetTable table;
    const auto entry = [](const char *value) {
        return ParameterSet::Entry{"application_name", setting_statement("application_name", value)};
    };
    const std::string none = named(table, {});
    const std::string two = named(table, {entry("one"), entry("it's")});
    assert_string_equal(none.c_str(), "app - 192.0.2.7:50123");
    assert_string_equal(two.c_str(), "it's - 192.0.2.7:50123");
}

TEST(who_differs_in_the_name_only_is_told_the_same) {
    ParameterSetTable table;
    const auto start = [&](const char *name, const char *zone) {
        return table.intern({{"application_name", setting_statement("application_name", name)},
                             {"timezone", setting_statement("timezone", zone)}});
    };
    const bool same = without_application_name(start("a", "UTC")) == without_application_name(start("b", "UTC"));
    const bool other = without_application_name(start("a", "UTC")) == without_application_name(start("a", "CET"));
    const ParameterSetRef told = table.intern({{"application_name", "a"}, {"server_version", "15"}});
    const ParameterSetRef known = with_name_of(told, start("b - 192.0.2.7:1", "UTC"));
    const std::string name = *known->find("application_name") + " " + *known->find("server_version");
    const bool unclear = static_cast<bool>(with_name_of(told, start("\xc3\xa4", "UTC"))) ||
                         static_cast<bool>(with_name_of(told, table.empty())) ||
                         static_cast<bool>(with_name_of({}, start("b", "UTC")));
    assert_true(same);
    assert_false(other);
    assert_string_equal(name.c_str(), "b - 192.0.2.7:1 15");
    assert_false(unclear);
}
