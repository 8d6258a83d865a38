// Several pgbalancers: which of them this one is, what does not fit together, what a reload changes.
#include "common/network.h"
#include "config/config_reader.h"
#include "unit/config/test_configs.h"

#include "config.h"

#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr std::string_view kKey = "wd_authkey = '0123456789abcdef0123456789abcdef'\n";
// Line 4 and so on of what is loaded.
const std::string kThree = "use_watchdog = on\n"
                           "hostname0 = 'a'\n"
                           "hostname1 = 'b'\n"
                           "hostname2 = 'c'\n"
                           "pgbalancer_node_id = 1\n"
                           "wd_authkey = '0123456789abcdef0123456789abcdef'\n";

TEST(three_peers_are_loaded) {
    const ConfigLoad load = load_after_minimal(kThree + "port = 7000\nwd_priority = 5\nwd_priority2 = 7\n"
                                                        "wd_port0 = 9001\npgbalancer_port2 = 7002\n"
                                                        "wd_witness0 = yes\n");
    assert_string_equal(problems_of(load).c_str(), "");
    const std::vector<PeerConfig> expected = {
        {.id = 0, .hostname = "a", .wd_port = 9001, .pgbalancer_port = 7000, .priority = 5, .witness = true},
        {.id = 1, .hostname = "b", .wd_port = 9000, .pgbalancer_port = 7000, .priority = 5, .witness = false},
        {.id = 2, .hostname = "c", .wd_port = 9000, .pgbalancer_port = 7002, .priority = 7, .witness = false}};
    assert_true(load.config->peers == expected);
    assert_int_equal(load.config->pgbalancer_node_id, 1);
}

// Reads without a quorum can be stale, so with read_your_writes = global they must be enabled explicitly.
TEST(global_read_your_writes_turns_no_quorum_reads_off) {
    const std::string global = "read_your_writes = global\n";
    const bool by_default = config_of(kThree).no_quorum_reads;
    const bool with_global = config_of(kThree + global).no_quorum_reads;
    const bool as_set = config_of(kThree + global + "no_quorum_reads = on\n").no_quorum_reads;
    assert_true(by_default && !with_global && as_set);
}

TEST(yaml_has_a_sequence_of_peers) {
    const ConfigLoad load = load_yaml("backends: [{hostname: db}]\nhealth_check_user: h\npool_passwd: p\n"
                                      "peers:\n"
                                      "  - {hostname: a, port: 9001}\n"
                                      "  - {id: 4, hostname: b, wd_priority: 3, witness: on, pgbalancer_port: 7}\n"
                                      "  - {id: 16, hostname: c}\n"
                                      "  - {id: 4, hostname: d}\n"
                                      "  - {hostname4: e}\n");
    assert_string_equal(problems_of(load).c_str(), "7: error: the id of a peer must be a number from 0 to 15\n"
                                                   "8: error: peer 4 appears twice in peers\n"
                                                   "9: error: in peers, names must not end in a number\n"
                                                   "9: error: peer 4 appears twice in peers\n");
    const ConfigLoad good = load_yaml("backends: [{hostname: db}]\nhealth_check_user: h\npool_passwd: p\n"
                                      "peers:\n"
                                      "  - {hostname: a, port: 9001}\n"
                                      "  - {id: 4, hostname: b, wd_priority: 3, witness: on, pgbalancer_port: 7}\n");
    assert_string_equal(problems_of(good).c_str(), "");
    const std::vector<PeerConfig> expected = {
        {.id = 0, .hostname = "a", .wd_port = 9001},
        {.id = 4, .hostname = "b", .pgbalancer_port = 7, .priority = 3, .witness = true}};
    assert_true(good.config->peers == expected);
}

TEST(inconsistent_watchdog_parameters_are_reported) {
    const std::string path = "/etc/pgbalancer/pgbalancer_node_id";
    const std::string three(kThree), key(kKey);
    const std::pair<std::string, std::string> cases[] = {
        {"use_watchdog = on\n" + key, "4: error: use_watchdog needs the list of pgbalancers, including this one: set "
                                      "hostname0, hostname1 and so on\n"},
        {"use_watchdog = on\nhostname0 = a\n" + key,
         "4: error: could not determine which hostnameN is this machine: write the number into \"" + path + "\"\n"},
        {"use_watchdog = on\nhostname0 = a\npgbalancer_node_id = 3\n" + key,
         "6: error: this machine is pgbalancer 3, but there is no hostname3\n"},
        {"use_watchdog = on\nhostname0 = a\npgbalancer_node_id = 0\n",
         "4: error: use_watchdog needs wd_authkey (the same on all machines) or wd_ssl\n"},
        {"use_watchdog = on\nhostname0 = a\npgbalancer_node_id = 0\nwd_authkey = short\n",
         "7: error: wd_authkey is shorter than 16 bytes\n"},
        {three + "wd_former_authkey = short\n", "10: error: wd_former_authkey is shorter than 16 bytes\n"},
        {"use_watchdog = on\nhostname0 = a\npgbalancer_node_id = 0\nwd_ssl = on\nwd_ssl_key = k\n",
         "7: error: wd_ssl is on but wd_ssl_cert is not set\n"
         "7: error: wd_ssl is on but wd_ssl_ca_cert is not set\n"},
        {three + "wd_ssl_key = k\n", "10: warning: wd_ssl_key is not used unless wd_ssl is on\n"},
        {three + "hostname4 = A\nhostname5 = a\nwd_port5 = 9001\n",
         "10: error: pgbalancers 0 and 4 have the same host name and wd_port\n"},
        {three + "hostname3 = d\n",
         "4: warning: with 4 pgbalancers, the loss of 2 leaves no majority, and stops writes: "
         "add another pgbalancer or a witness (wd_witnessN)\n"},
        {three + "wd_port7 = 1\n", "10: error: wd_port7 is set but hostname7 is not\n"},
        {three + "pgbalancer_port1 = 1\n",
         "10: warning: pgbalancer_port1 is 1, but this pgbalancer serves clients on port 9999\n"},
        {three + "pgbalancer_port2 = 1\n", ""},
        {"use_watchdog = on\nhostname0 = 127.0.0.9\nhostname1 = 192.0.2.1\nhostname2 = c\npgbalancer_node_id = 1\n" +
             key,
         "8: warning: this machine is pgbalancer 1 (192.0.2.1), but it has the address of pgbalancer 0 (127.0.0.9): "
         "check pgbalancer_node_id\n"},
        {three + "failover_when_quorum_exists = off\n",
         "10: warning: failover_when_quorum_exists = off has no effect: a minority never promotes a standby\n"},
        {three + "delegate_ip = pgsql\n", "10: error: delegate_ip: \"pgsql\" is not an IPv4 or IPv6 address\n"},
        {three + "delegate_ip = 203.0.113.9\n",
         "10: warning: no client can connect to delegate_ip: listen_addresses is not '*'\n"},
        {three + "delegate_ip = 203.0.113.9\nlisten_addresses = '*'\n", ""},
        {three + "delegate_ip = 203.0.113.9\nlisten_addresses = '*'\nhostname2 = 203.0.113.9\n",
         "10: error: delegate_ip moves between machines, so it must differ from hostname2\n"
         "12: warning: hostname2 is set again; line 7 has no effect\n"},
        {three + "backend_hostname0 = /run\n",
         "10: warning: backend_hostname0 is set again; line 1 has no effect\n"
         "10: warning: backend_hostname0 is a local address, so it means a different server on each machine: use an "
         "address that all pgbalancers can reach\n"},
        {three + "if_up_cmd = 'x'\n", "10: error: if_up_cmd and if_down_cmd must be set together\n"},
        {"delegate_ip = 203.0.113.9\nhostname0 = a\n",
         "4: warning: delegate_ip is not used unless use_watchdog is on\n"},
        {three + "wd_port1 = 9999\n", "10: error: port and wd_port1 are the same port, 9999\n"},
    };
    for (const auto &[input, expected] : cases) {
        assert_string_equal(problems_of(load_after_minimal(input)).c_str(), expected.c_str());
    }
}

TEST(a_key_that_cannot_be_read_is_not_also_missing) {
    const ConfigLoad load =
        load_after_minimal("use_watchdog = on\nhostname0 = a\npgbalancer_node_id = 0\nwd_authkey = 'a\tb'\n");
    assert_string_equal(problems_of(load).c_str(), "7: error: wd_authkey: the value contains a control character\n");
}

TEST(a_reload_adds_and_removes_other_peers) {
    const Config running = config_of(kThree);
    const Config next = config_of("use_watchdog = on\n"
                                  "hostname0 = 'moved'\n"
                                  "hostname1 = 'b'\nwd_port1 = 9009\nwd_priority1 = 9\n"
                                  "hostname3 = 'd'\n"
                                  "pgbalancer_node_id = 1\n"
                                  "wd_authkey = 'another, 0123456789abcdef01234567'\n");
    const Config merged = config_after_reload(running, next);
    const std::vector<PeerConfig> expected = {
        {.id = 0, .hostname = "moved"}, {.id = 1, .hostname = "b", .priority = 9}, {.id = 3, .hostname = "d"}};
    const bool same = merged.peers == expected;
    std::string changes;
    for (const ParameterChange &change : changed_parameters(running, next)) {
        changes += change.name + ":" + change.from + ">" + change.to + (change.reloadable ? " " : "! ");
    }
    assert_string_equal(changes.c_str(), "wd_authkey:********>******** hostname0:a>moved wd_port1:9000>9009! "
                                         "wd_priority1:1>9 hostname2:c> hostname3:>d ");
    assert_true(same);
}

TEST(a_reload_leaves_the_own_number) {
    const Config running = config_of(kThree);
    Config next = running;
    next.pgbalancer_node_id = 2;
    const Config merged = config_after_reload(running, next);
    assert_int_equal(merged.pgbalancer_node_id, 1);
}

// ---- The same file on all machines ----

std::string shared_text(const std::string &more) {
    return "backend_hostname0 = db\nhealth_check_user = h\nwork_dir = .\nclient_auth_method = trust\n"
           "use_watchdog = on\nhostname0 = 203.0.113.1\nhostname1 = 203.0.113.2\nhostname2 = 203.0.113.3\n" +
           std::string(kKey) + more;
}

void skip_without_engine() {
    if (PGBALANCER_HAS_WATCHDOG == 0) {
        skip();
    }
}

// configure --without-watchdog
TEST(a_build_without_watchdog_refuses_use_watchdog) {
    if (PGBALANCER_HAS_WATCHDOG != 0) {
        skip();
    }
    const TempDirectory directory;
    const ConfigLoad load =
        load_config_file(directory.write("pgbalancer.conf", shared_text("pgbalancer_node_id = 1\n")));
    assert_true(problems_of(load).contains("this build has no watchdog"));
    assert_false(load.config.has_value());
}

TEST(a_file_gives_the_own_number) {
    skip_without_engine();
    // number: -1 = refused
    const std::pair<std::string_view, int> cases[] = {{"2", 2},
                                                      {"2\n", 2},
                                                      {"\xef\xbb\xbf"
                                                       "2\r\n",
                                                       2},
                                                      {"", -1},
                                                      {"02\n", -1},
                                                      {"two\n", -1},
                                                      {"3", -1},
                                                      {"16\n", -1},
                                                      {"1 2\n", -1},
                                                      {"-1", -1},
                                                      {"2\n2\n", -1}};
    for (const auto &[input, expected] : cases) {
        const TempDirectory directory;
        directory.write("pgbalancer_node_id", input);
        const ConfigLoad load = load_config_file(directory.write("pgbalancer.conf", shared_text("")));
        const int found = load.config ? load.config->pgbalancer_node_id : -1;
        assert_int_equal(found, expected);
        // A process that receives the text knows the number without reading that file.
        const ConfigLoad handed = load_config_layers(load.layers, "/nowhere/pgbalancer.conf");
        const int received = handed.config ? handed.config->pgbalancer_node_id : -1;
        assert_int_equal(received, expected);
    }
}

TEST(two_numbers_are_an_error) {
    skip_without_engine();
    const TempDirectory directory;
    const std::string readable =
        "0: warning: this file contains a password and is readable by all users: restrict its permissions\n";
    const std::string own = directory.write("pgbalancer_node_id", "2\n");
    const ConfigLoad load =
        load_config_file(directory.write("pgbalancer.conf", shared_text("pgbalancer_node_id = 1\n"), 0644));
    const std::string expected = "10: error: pgbalancer_node_id is 1 here, but 2 in \"" + own + "\"\n" + readable;
    assert_string_equal(problems_of(load).c_str(), expected.c_str());
    const ConfigLoad same =
        load_config_file(directory.write("pgbalancer.conf", shared_text("pgbalancer_node_id = 2\n"), 0644));
    assert_string_equal(problems_of(same).c_str(), readable.c_str());
}

TEST(overrides_cannot_set_the_own_number) {
    const TempDirectory directory;
    directory.write("pgbalancer.auto.conf", "pgbalancer_node_id = 1\n");
    directory.write("pgbalancer_node_id", "2\n");
    const ConfigLoad load = load_config_file(directory.write("pgbalancer.conf", shared_text("")));
    const std::string problems = problems_of(load);
    const bool found = problems.contains("pgbalancer_node_id can only be changed in the configuration file");
    assert_true(found);
    assert_false(load.config.has_value());
}

TEST(the_only_address_of_this_machine_is_recognised) {
    char name[256]{};
    gethostname(name, sizeof name - 1);
    const auto peers = [](std::initializer_list<std::string> names) {
        std::vector<PeerConfig> all;
        for (const std::string &hostname : names) {
            all.push_back({.id = static_cast<int>(all.size()), .hostname = hostname});
        }
        return all;
    };
    assert_int_equal(detect_own_number(peers({"203.0.113.1", "127.0.0.1", "203.0.113.3"})), 1);
    assert_int_equal(detect_own_number(peers({"203.0.113.1", "elsewhere.example", std::string(name)})), 2);
    assert_int_equal(detect_own_number(peers({"127.0.0.1", "127.0.0.2", "203.0.113.3"})), -1);
    assert_int_equal(detect_own_number(peers({"203.0.113.1", "203.0.113.2"})), -1);
    assert_int_equal(detect_own_number({}), -1);
    assert_false(is_own_name(""));
    assert_false(is_own_name(std::string(name) + "x"));
}
