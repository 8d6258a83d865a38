// What `pgbalancer init` writes, and where it looks for standbys.
#include "cli/setup/cluster_search.h"
#include "cli/setup/config_files.h"
#include "cli/setup/failover_settings.h"
#include "cli/setup/roles.h"
#include "pgclient/server_text.h"

#include "unit/test.h"

#include <string>
#include <vector>

using namespace pgbalancer;

constexpr const char *kPath = "/etc/pgbalancer/pgbalancer.conf";

ServerInfo server(const char *host, uint16_t port, const char *name = "") {
    ServerInfo info;
    info.address = {.host = host, .port = port};
    info.application_name = name;
    info.in_recovery = name[0] != '\0';
    return info;
}

std::string drafted(const std::string &text, const std::vector<ServerInfo> &members, const std::string &manager = {}) {
    const auto present = parse_existing_config(kPath, text);
    assert_true(static_cast<bool>(present));
    const auto result = append_sections(*present, {draft_nodes(*present, {.members = members, .manager = manager})});
    return result ? *result : result.error().message;
}

bool has(const std::string &text, const char *part) { return text.contains(part); }

TEST(existing_settings_stay_in_place) {
    const std::string by_hand = "# mine\nbackend_hostname1 = db2 # the second\nbackend_weight1=0.5\nport = 6432";
    const std::string text =
        drafted(by_hand, {server("db1", 5432), server("db2", 5432, "s2"), server("db3", 5433, "s3")});
    assert_true(text.starts_with(by_hand + "\n"));
    assert_true(has(text, "backend_hostname0 = 'db1'") && has(text, "backend_hostname2 = 'db3'"));
    assert_true(has(text, "backend_port2 = 5433") && has(text, "backend_application_name2 = 's3'"));
    assert_false(has(text, "'db2'"));
    assert_string_equal(drafted(text, {server("db1", 5432), server("db2", 5432), server("db3", 5433)}).c_str(),
                        text.c_str());
}

TEST(only_lines_that_name_the_primary_become_comments) {
    const std::string first = "# mine\ndatabase_name0 = shop\n";
    const std::string host = "database_hostname0 = 192.0.2.1 # the old way\n";
    const std::string port = "database_port0 = 5433\n";
    const std::string others = "database_name1 = other_port\ndatabase_hostname1 = 192.0.2.1\n\n"
                               "database_name2 = other_host\ndatabase_hostname2 = 192.0.2.2\ndatabase_port2 = 5433\n"
                               "database_name3 = two_hosts\ndatabase_hostname3 = '192.0.2.1,192.0.2.2'\n"
                               "database_port3 = 5433\n";
    const auto rewritten = [](const std::string &text, uint16_t primary_port) {
        const auto present = parse_existing_config(kPath, text);
        return present ? without_plain_server(*present, {.host = "192.0.2.1", .port = primary_port})
                       : present.error().message;
    };
    const std::string text = first + host + port + others;
    const std::string mark = "# The nodes serve this database instead of: ";
    assert_string_equal(rewritten(text, 5433).c_str(), (first + mark + host + mark + port + others).c_str());
    assert_string_equal(rewritten(text, 5434).c_str(), text.c_str());
    const std::string with_node = text + "backend_hostname0 = 192.0.2.1";
    assert_string_equal(rewritten(with_node, 5433).c_str(), with_node.c_str());
}

TEST(errors_are_reported_with_their_lines) {
    const auto present = parse_existing_config(kPath, "port = 6432\nporrt = 1\n");
    assert_false(static_cast<bool>(present));
    assert_true(has(present.error().message, "pgbalancer.conf:2: error: "));
}

TEST(a_shared_application_name_is_not_written) {
    const std::string text =
        drafted("", {server("db1", 5432), server("db2", 5432, "walreceiver"), server("db3", 5432, "walreceiver")});
    assert_false(has(text, "application_name"));
}

TEST(nodes_of_another_manager_are_never_promoted) {
    const std::string text = drafted("", {server("db1", 5432), server("db2", 5432, "s2")}, "repmgr");
    assert_true(has(text, "repmgr") && has(text, "backend_flag0 = 'DISALLOW_TO_FAILOVER'") &&
                has(text, "backend_flag1 = 'DISALLOW_TO_FAILOVER'"));
}

// A standby elsewhere would receive from itself.
TEST(a_loopback_address_is_for_this_machine_alone) {
    ServerInfo primary = server("localhost", 5432);
    primary.is_on_this_machine = true;
    ServerInfo standby = server("192.0.2.2", 5432, "s2");
    assert_false(has(drafted("", {primary}), "backend_replication"));
    standby.source = {.host = "db1.example.com", .port = 5434};
    const std::string text = drafted("", {primary, standby});
    assert_true(has(text, "backend_replication_hostname0 = 'db1.example.com'") &&
                has(text, "backend_replication_port0 = 5434"));
    standby.is_on_this_machine = true;
    assert_false(has(drafted("", {primary, standby}), "backend_replication"));
}

// A primary sees where a standby comes from, and not where it listens.
TEST(standbys_are_looked_for_where_they_may_be) {
    ServerInfo primary = server("db1", 5434);
    const std::vector<ServerAddress> elsewhere = candidate_addresses(primary, {.host = "192.0.2.2", .name = "s2"});
    assert_true(elsewhere == std::vector<ServerAddress>({{"192.0.2.2", 5434}, {"192.0.2.2", 5432}}));
    // On the primary's own machine, which is another than this one.
    assert_true(candidate_addresses(primary, {.host = "127.0.0.1", .name = "s2"}).empty());
    assert_true(candidate_addresses(primary, {.host = "", .name = "s2"}).empty());
}

TEST(the_role_script_creates_only_the_needed_roles) {
    const std::string all = role_script({.user = "u",
                                         .user_verifier = "SCRAM-1",
                                         .admin = "a",
                                         .admin_verifier = "SCRAM-2",
                                         .replicator = {},
                                         .replicator_verifier = {},
                                         .uses_auth_query = true});
    assert_true(has(all, "ALTER ROLE \"u\" LOGIN PASSWORD 'SCRAM-1'") && has(all, "ALTER ROLE \"a\" LOGIN SUPERUSER") &&
                has(all, "GRANT EXECUTE ON FUNCTION pgbalancer.login(name) TO \"u\""));
    const std::string least = role_script({.user = "u",
                                           .user_verifier = "SCRAM-1",
                                           .admin = {},
                                           .admin_verifier = {},
                                           .replicator = {},
                                           .replicator_verifier = {}});
    assert_false(has(least, "SUPERUSER") || has(least, "FUNCTION"));
    assert_string_equal(sql_identifier("a\"b").c_str(), "\"a\"\"b\"");
}

TEST(the_primary_gets_a_name_only_if_the_servers_show_one) {
    const struct {
        const char *listed, *in_conninfo, *cluster_name, *standby_cluster_name;
        bool is_complete;
        const char *expected;
    } cases[] = {
        {"ANY 1 (n0, N1)", "", "17/main", "17/main", true, "n0"},
        {"ANY 1 (n0, n1)", "", "", "", false, ""}, // n0 may be the server that does not answer
        {"ANY 1 (n0, n1, n2)", "", "", "", true, ""},
        {"ANY 1 (n0, n1, n2)", "n1", "n2", "", true, "n2"},
        {"ANY 1 (n1, barman)", "", "", "", true, ""},
        {"*", "n0", "", "", true, "n0"},
        {"", "n1", "17/main", "17/main", true, ""},
        {"", "", "n0", "n1", true, "n0"},
        {"", "", "n1", "n1", true, ""},
    };
    for (const auto &one : cases) {
        std::vector<ServerInfo> members{server("db1", 5432), server("db2", 5432, "n1")};
        members[0].replicas = {{.host = "backup", .name = "barman"}};
        members[0].synchronous_standby_names = one.listed;
        members[0].name_in_conninfo = one.in_conninfo;
        members[0].cluster_name = one.cluster_name;
        members[1].cluster_name = one.standby_cluster_name;
        assert_string_equal(choose_primary_name(members, one.is_complete).c_str(), one.expected);
    }
}
