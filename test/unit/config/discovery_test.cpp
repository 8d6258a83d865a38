// Discovered nodes: which numbers they get, and which configured parameters apply to them.
#include "config/config_loader.h"
#include "config/discovery.h"
#include "unit/config/test_configs.h"

#include <algorithm>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr std::string_view kDiscovers =
    "health_check_user = h\npool_passwd = p\nbackend_discovery = 'patroni:http://a'\n";

ConfigLoad load(std::string_view file, const std::vector<DiscoveredNode> &members) {
    return load_config_layers(
        {{{Layer::file, std::string(kDiscovers) + std::string(file)}, {Layer::discovery, members_text(members)}}},
        kConfPath);
}

// "0:db1=10.0.0.1:5432/1 ...": number, name, address and weight.
std::string nodes_of(const ConfigLoad &load) {
    std::string text = load.config ? "" : problems_of(load);
    for (size_t i = 0; load.config && i < load.config->backends.size(); i++) {
        const BackendConfig &backend = load.config->backends[i];
        text += (i == 0 ? "" : " ") + to_text(backend.id) + ":" + backend.application_name + "=" + backend.hostname +
                ":" + std::to_string(backend.port) + "/" + std::to_string(static_cast<int>(backend.weight));
    }
    return text;
}

DiscoveredNode member(const char *name, const char *host, int number = -1) {
    return {.number = NodeNumber{number}, .name = name, .host = host, .port = 5432, .tags = {}};
}

TEST(members_are_matched_with_configured_nodes) {
    const struct {
        const char *what;
        const char *file;
        std::vector<DiscoveredNode> members;
        const char *nodes;
    } cases[] = {
        {"nobody has answered yet", "", {}, ""},
        {"nothing is said of them", "", {member("a", "h1"), member("b", "h2")}, "0:a=h1:5432/1 1:b=h2:5432/1"},
        {"by name",
         "backend_application_name3 = b\nbackend_weight3 = 7\nbackend_weight0 = 5\n",
         {member("a", "h1"), member("b", "h2")},
         "1:a=h1:5432/1 3:b=h2:5432/7"},
        {"by the name that a node has without one",
         "backend_weight2 = 7\n",
         {member("server2", "h1"), member("b", "h2")},
         "0:b=h2:5432/1 2:server2=h1:5432/7"},
        {"by address",
         "backend_hostname4 = h2\nbackend_weight4 = 7\n",
         {member("a", "h1"), member("b", "h2")},
         "0:a=h1:5432/1 4:b=h2:5432/7"},
        {"a named one has moved",
         "backend_hostname0 = old\nbackend_port0 = 1\nbackend_application_name0 = a\n",
         {member("a", "new")},
         "0:a=new:5432/1"},
        {"a node that is configured stays one",
         "backend_hostname0 = own\n",
         {member("a", "h1")},
         "0:server0=own:5432/1 1:a=h1:5432/1"},
        {"numbers are kept", "", {member("a", "h1", 6), member("b", "h2")}, "0:b=h2:5432/1 6:a=h1:5432/1"},
        {"also by those who are gone", "", {member("a", "", 0), member("b", "h2")}, "1:b=h2:5432/1"},
        {"but not if the configuration gives the number to another",
         "backend_application_name6 = b\n",
         {member("a", "h1", 6), member("b", "h2", 7)},
         "0:a=h1:5432/1 6:b=h2:5432/1"},
    };
    for (const auto &c : cases) {
        const ConfigLoad first = load(c.file, c.members);
        const std::string nodes = nodes_of(first);
        const std::string again = first.config ? nodes_of(load(c.file, first.config->members)) : "";
        if (nodes != c.nodes || again != c.nodes) {
            fail_msg("%s: %s, then %s", c.what, nodes.c_str(), again.c_str());
        }
    }
}

TEST(numbers_of_departed_members_are_reused_last) {
    std::vector<DiscoveredNode> members;
    for (int i = 0; i < kMaxNodes; i++) {
        members.push_back(member(("m" + std::to_string(i)).c_str(), i == 5 ? "" : "h", i));
    }
    members.push_back(member("new", "h"));
    members.push_back(member("one too many", "h"));
    number_members(members, {});
    const auto taken = std::ranges::find(members, "new", &DiscoveredNode::name);
    assert_int_equal(members.size(), kMaxNodes);
    assert_true(taken != members.end() && taken->number == NodeNumber{5});
}

TEST(configured_tags_override_discovered_ones) {
    std::vector<DiscoveredNode> members{member("a", "h1"), member("b", "h2")};
    members[0].tags = members[1].tags = "nofailover, rack=7";
    const ConfigLoad loaded = load("backend_application_name3 = b\nbackend_tags3 = 'noloadbalance'\n", members);
    assert_true(loaded.config && loaded.config->backends.size() == 2);
    assert_string_equal(loaded.config->backends[0].tags.text().c_str(), "nofailover, rack=7");
    assert_string_equal(loaded.config->backends[1].tags.text().c_str(), "noloadbalance");
}

TEST(only_a_complete_answer_removes_members) {
    const std::vector<DiscoveredNode> known{member("a", "h1", 0), member("b", "h2", 1)};
    const std::vector<DiscoveredNode> one{member("a", "h9"), member("c", "h3"), member("d", "")};
    const auto partial = update_members(known, one, false);
    const auto complete = update_members(known, one, true);
    const auto nobody = update_members(known, {}, true);
    const auto no_addresses = update_members(known, std::vector{member("a", "")}, true);
    const auto back = update_members(complete, std::vector{member("b", "h7")}, false);
    assert_true(partial == (std::vector{member("a", "h9", 0), member("b", "h2", 1), member("c", "h3")}));
    assert_true(complete == (std::vector{member("a", "h9", 0), member("b", "", 1), member("c", "h3")}));
    assert_true(nobody == known && no_addresses == known);
    assert_true(back[1] == member("b", "h7", 1));
}

TEST(stored_members_are_read_back) {
    const std::vector<DiscoveredNode> members{member("a b", "h1", 0), member("b", "", 1), member("c", "h", -1)};
    const auto read = parse_members(members_text(members));
    const auto flawed =
        parse_members("1\t5432\th\ta\nx\t1\th\tb\n1\n\n999\t1\th\tc\n2\t0\th\td\n3\t1\th\ta\n4\t1\th\t");
    assert_true(read == members);
    assert_true(flawed == std::vector{member("a", "h", 1)});
}

DiscoveredNode address(const char *text, const char *name = "db.test") {
    return DiscoveryName{.host = name}.member_at(text);
}

ConfigLoad load_dns(std::string_view file, const std::vector<DiscoveredNode> &members) {
    return load("backend_discovery = 'dns:db.test'\n" + std::string(file), members);
}

TEST(addresses_are_matched_with_configured_nodes) {
    const std::vector members{address("10.0.0.1"), address("fd00::2"), address("10.0.0.3", "other"), member("a", "h")};
    const std::pair<const char *, const char *> cases[] = {
        {"", "0:10.0.0.1=10.0.0.1:5432/1 1:fd00::2=fd00::2:5432/1"},
        {"backend_application_name4 = '10.0.0.1'\nbackend_weight4 = 7\n",
         "0:fd00::2=fd00::2:5432/1 4:10.0.0.1=10.0.0.1:5432/7"},
        {"backend_hostname4 = '10.0.0.1'\nbackend_application_name4 = db1\n",
         "0:fd00::2=fd00::2:5432/1 4:db1=10.0.0.1:5432/1"},
    };
    for (const auto &[file, expected] : cases) {
        const std::string nodes = nodes_of(load_dns(file, members));
        assert_string_equal(nodes.c_str(), expected);
    }
    const std::string with_patroni = nodes_of(load("", members));
    assert_string_equal(with_patroni.c_str(), "0:a=h:5432/1");
}

TEST(the_number_of_an_address_is_reused_but_not_at_once) {
    std::vector<DiscoveredNode> members;
    std::string numbers;
    for (const char *text : {"10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"}) {
        members = update_dns_members(members, std::vector{address(text)}, 1);
        number_members(members, {});
        numbers += to_text(members.back().number);
    }
    assert_string_equal(numbers.c_str(), "0101");
    assert_int_equal(members.size(), 2);
}

TEST(discovery_names_are_parsed) {
    // names: or the complaint
    const std::pair<const char *, const char *> cases[] = {
        {"dns:db", "db:5432 "},
        {"dns:a.example.:5433, b_1,dns:c", "a.example.:5433 b_1:5432 c:5432 "},
        {"dns:", "a list of host names must follow \"dns:\""},
        {"dns:a,,b", "a list of host names must follow \"dns:\""},
        {"dns:a b", "\"a b\" is not a host name"},
        {"dns:a..b", "\"a..b\" is not a host name"},
        {"dns::5432", "\":5432\" is not a host name"},
        {"dns:a:", "the port in \"a:\" must be a number from 1 to 65535"},
        {"dns:a:65536", "the port in \"a:65536\" must be a number from 1 to 65535"},
        {"dns:postgres://u:secret@a", "\"dns:\" takes NAME or NAME:PORT, not a URL"},
    };
    for (const auto &[input, expected] : cases) {
        const auto names = discovery_names(input);
        std::string text = names ? "" : names.error().message;
        for (size_t i = 0; names && i < names->size(); i++) {
            text += (*names)[i].host + ":" + std::to_string((*names)[i].port) + " ";
        }
        assert_string_equal(text.c_str(), expected);
    }
}

TEST(discovery_urls_are_parsed) {
    // urls: or the complaint
    const std::pair<const char *, const char *> cases[] = {
        {"patroni:http://db1:8008", "http://db1:8008 "},
        {"patroni:http://db1:8008/, https://[::1]:8008/a/", "http://db1:8008 https://[::1]:8008/a "},
        {"consul:http://db1", "the value must begin with \"patroni:\" or \"dns:\""},
        {"patroni:", "a list of URLs must follow \"patroni:\""},
        {"patroni:http://a,,http://b", "a list of URLs must follow \"patroni:\""},
        {"patroni:db1:8008", "\"db1:8008\" is not a valid URL: it must begin with http:// or https:// and a host name"},
        {"patroni:file:///etc/passwd",
         "\"file:///etc/passwd\" is not a valid URL: it must begin with http:// or https:// and a host name"},
        {"patroni:http://", "\"http://\" is not a valid URL: it must begin with http:// or https:// and a host name"},
        {"patroni:http://u:secret@db1",
         "a URL must not contain a login: use backend_discovery_user and backend_discovery_password"},
        {"patroni:http://db1?x", "\"http://db1?x\" must contain only a host name, a port and a path"},
    };
    for (const auto &[input, expected] : cases) {
        const auto urls = discovery_urls(input);
        std::string text = urls ? "" : urls.error().message;
        for (size_t i = 0; urls && i < urls->size(); i++) {
            text += (*urls)[i] + " ";
        }
        if (text != expected) {
            fail_msg("%s: %s", input, text.c_str());
        }
    }
}

TEST(the_address_of_a_member_comes_from_the_layer_discovery) {
    const ConfigLoad loaded =
        load("backend_hostname0 = old\nbackend_application_name0 = db1\n",
             {{.number = NodeNumber{0}, .name = "db1", .host = "10.0.0.1", .port = 5432, .tags = ""}});
    assert_true(loaded.sources.of("backend_hostname0").layer == Layer::discovery);
    assert_true(loaded.sources.of("backend_application_name0").layer == Layer::file);
}
