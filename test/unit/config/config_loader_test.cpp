// Loading a whole configuration: the problems and their lines, the checks between parameters, files, environment
// variables, and values with typing or pasting mistakes.
#include "config/config_loader.h"
#include "config/config_reader.h"
#include "unit/config/test_configs.h"

#include <algorithm>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <span>
#include <sys/stat.h>
#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

std::string without(std::string text, const std::string &part) {
    for (size_t at = text.find(part); !part.empty() && at != std::string::npos; at = text.find(part)) {
        text.erase(at, part.size());
    }
    return text;
}

TEST(all_errors_are_reported_at_once) {
    const ConfigLoad load = load_conf("prot = 1\n"
                                      "port = 99999\n"
                                      "max_pool = 'many'\n"
                                      "pool_mode = query\n"
                                      "max_client_conn\n"
                                      "health_check_password = 'top\tsecret'\n"
                                      "?\n"
                                      "backend_port1 = 5433\n"
                                      "client_idle_limits = 3 weeks\n"
                                      "log_destination = file\n"
                                      "enable_pool_hba = on\n"
                                      "health_check_user = h\n");
    const std::string problems = problems_of(load);
    assert_false(load.config.has_value());
    assert_string_equal(problems.c_str(),
                        "1: error: unknown parameter \"prot\", did you mean \"port\"?\n"
                        "2: error: port: \"99999\" is outside the range 1 .. 65535\n"
                        "3: error: max_pool: \"many\" is not an integer\n"
                        "4: error: pool_mode: \"query\" is not one of transaction, session, statement\n"
                        "5: error: parameter \"max_client_conn\" has no value; write '' for an empty value\n"
                        "6: error: health_check_password: the value contains a control character\n"
                        "7: error: \"?\" is not a parameter name\n"
                        "8: error: backend_port1 is set but backend_hostname1 is not\n"
                        "9: error: unexpected text after the value of \"client_idle_limits\"; put a value with spaces, "
                        "quotes or # in single quotes\n"
                        "9: error: unknown parameter \"client_idle_limits\", did you mean \"client_idle_limit\"?\n"
                        "10: error: log_destination is file but log_file is not set\n"
                        "11: error: enable_pool_hba is on but pool_hba_file is not set\n"
                        "0: error: no node is configured: set backend_hostname0\n");
}

TEST(a_value_that_was_refused_is_not_also_missing) {
    const ConfigLoad load = load_conf("backend_hostname0 = 'a b'\n"
                                      "backend_port0 = 1\n"
                                      "backend_hostname1\n"
                                      "pool_passwd = 'x\\n'\n"
                                      "health_check_user = 'h\n");
    assert_string_equal(problems_of(load).c_str(),
                        "1: error: backend_hostname0: \"a b\" is neither a host name nor an address\n"
                        "3: error: parameter \"backend_hostname1\" has no value; write '' for an empty value\n"
                        "4: error: pool_passwd: \"x?\" contains a control character\n"
                        "5: error: the quoted value of \"health_check_user\" has no closing quote on this line\n");
    const ConfigLoad only = load_conf("backend_hostname0 = 'db\nhealth_check_user = h\npool_passwd = p\n");
    assert_string_equal(problems_of(only).c_str(),
                        "1: error: the quoted value of \"backend_hostname0\" has no closing quote on this line\n");
}

TEST(a_message_has_file_line_and_severity) {
    const std::string at_line =
        to_string(ConfigProblem{.file = "f.conf", .line = 7, .message = "text", .severity = ConfigSeverity::error});
    const std::string whole_file =
        to_string(ConfigProblem{.file = "f.conf", .line = 0, .message = "text", .severity = ConfigSeverity::warning});
    assert_string_equal(at_line.c_str(), "f.conf:7: error: text");
    assert_string_equal(whole_file.c_str(), "f.conf: warning: text");
}

TEST(values_are_stored_in_the_config) {
    const ConfigLoad load = load_after_minimal("listen_addresses = '*, ::1'\n"
                                               "PORT 6432\n"
                                               "backend_hostname3 = '/var/run/postgresql'\n"
                                               "backend_port3 = 5433\n"
                                               "backend_weight3 = 0.25\n"
                                               "backend_flag3 = 'DISALLOW_TO_FAILOVER|ALWAYS_PRIMARY'\n"
                                               "backend_application_name3 = 'third'\n"
                                               "backend_data_directory3 = '/data'\n"
                                               "backend_hostname1 = 'b'\n"
                                               "cluster_admin_user = 'postgres'\n"
                                               "health_check_period = 250ms\n"
                                               "connect_timeout = 300\n"
                                               "client_idle_limit = 300\n"
                                               "database_pool_mode = 'a:session'\n"
                                               "user_pool_mode = 'batch:session, web:transaction'\n"
                                               "health_check_password = 'it''s # secret'\n"
                                               "log_destination = syslog\n");
    const std::string problems = problems_of(load);
    assert_string_equal(problems.c_str(), "");
    const Config config = load.config.value_or(Config{});
    const bool addresses = config.listen_addresses == std::vector<std::string>{"*", "::1"};
    assert_true(addresses);
    assert_int_equal(config.port, 6432);
    assert_int_equal(config.backends.size(), 3);
    assert_int_equal(config.backends[1].id, 1);
    assert_string_equal(config.backends[1].application_name.c_str(), "server1");
    assert_int_equal(config.backends[1].port, 5432);
    const BackendConfig &third = config.backends[2];
    assert_int_equal(third.id, 3);
    assert_string_equal(third.hostname.c_str(), "/var/run/postgresql");
    assert_int_equal(third.port, 5433);
    assert_true(third.weight == 0.25);
    assert_false(third.allow_to_failover);
    assert_true(third.always_primary);
    assert_string_equal(third.application_name.c_str(), "third");
    assert_string_equal(third.data_directory.c_str(), "/data");
    assert_int_equal(config.health_check_period.count(), 250);
    assert_int_equal(config.connect_timeout.count(), 300);
    assert_int_equal(config.client_idle_limit.count(), 300'000);
    assert_string_equal(config.health_check_password.c_str(), "it's # secret");
    assert_true(config.log_destination == LogDestination::syslog);
    assert_true(config.pool_mode_for("a", "x") == PoolMode::session);
    assert_true(config.pool_mode_for("A", "x") == PoolMode::transaction);
    assert_true(config.pool_mode_for("b", "batch") == PoolMode::session);
    assert_true(config.pool_mode_for("a", "web") == PoolMode::transaction);
}

TEST(patterns_keep_their_backslashes) {
    const ConfigLoad load =
        load_after_minimal("primary_routing_query_pattern_list = 'SELECT \\'a\\'\\;;a\\.b\\\\;c''d'\n"
                           "read_only_function_list = 's\\.f'\n"
                           "user_redirect_preference_list = 'a\\.b:standby(0.5)'\n");
    assert_string_equal(problems_of(load).c_str(), "");
    const Config &config = load.config.value();
    const bool queries =
        config.primary_routing_query_pattern_list == std::vector<std::string>{"SELECT 'a';", "a\\.b\\\\", "c'd"};
    const bool names = config.read_only_function_list == std::vector<std::string>{"s\\.f"};
    const bool redirects =
        config.user_redirect_preference_list ==
        std::vector<RedirectEntry>{
            {.pattern = "a\\.b", .kind = RedirectEntry::Kind::standby, .node_id = ShortNodeNumber{0}, .ratio = 0.5}};
    assert_true(queries);
    assert_true(names);
    assert_true(redirects);
    const ConfigLoad yaml = load_yaml("backend_hostname0: db\nhealth_check_user: h\npool_passwd: p\n"
                                      "read_only_function_list: ['s\\.f', 'a{1,2}']\n"
                                      "app_name_redirect_preference_list: {'a\\.b': standby(0.5), c: 0}\n");
    assert_string_equal(problems_of(yaml).c_str(), "");
    const bool sequence = yaml.config->read_only_function_list == std::vector<std::string>{"s\\.f", "a{1,2}"};
    const size_t mapping = yaml.config->app_name_redirect_preference_list.size();
    assert_true(sequence);
    assert_int_equal(mapping, 2);
}

TEST(the_last_setting_wins) {
    const ConfigLoad load = load_after_minimal("port = 1000\nPort = 2000\nport = 3000\n");
    assert_string_equal(problems_of(load).c_str(), "5: warning: port is set again; line 4 has no effect\n"
                                                   "6: warning: port is set again; line 5 has no effect\n");
    assert_true(load.config.has_value());
    assert_int_equal(load.config->port, 3000);
}

TEST(relative_paths_start_from_the_file) {
    const ConfigLoad load = load_after_minimal("pid_file_name = 'run/x.pid'\n"
                                               "work_dir = '../lib/'\n"
                                               "log_file = '/var/log/x'\n"
                                               "unix_socket_directories = 'sockets, /tmp'\n");
    assert_true(load.config.has_value());
    const Config &config = *load.config;
    assert_string_equal(config.pool_passwd.c_str(), "/etc/pgbalancer/p");
    assert_string_equal(config.pid_file_name.c_str(), "/etc/pgbalancer/run/x.pid");
    assert_string_equal(config.work_dir.c_str(), "/etc/lib/");
    assert_string_equal(config.log_file.c_str(), "/var/log/x");
    const bool directories =
        config.unix_socket_directories == std::vector<std::string>{"/etc/pgbalancer/sockets", "/tmp"};
    assert_true(directories);
}

TEST(a_relative_file_is_made_absolute) {
    const ConfigLoad load = load_config_text(kMinimalConf, "conf/../x.conf");
    const std::string here = std::filesystem::current_path().string();
    assert_true(load.config.has_value());
    assert_string_equal(load.config->source_path.c_str(), (here + "/x.conf").c_str());
    assert_string_equal(load.config->pool_passwd.c_str(), (here + "/p").c_str());
}

TEST(conflicting_parameters_are_reported) {
    // text: from line 4 on
    const std::pair<const char *, const char *> cases[] = {
        {"", ""},
        {"backend_hostname1 = ''", ""},
        {"backend_hostname1 = ''\nbackend_weight1 = 2",
         "5: error: backend_weight1 is set but backend_hostname1 is not\n"},
        {"backend_hostname1 = 'db'\ncluster_admin_user = x", "4: warning: nodes 0 and 1 are the same server\n"},
        {"backend_hostname1 = 'db'\nbackend_port1 = 5433\ncluster_admin_user = x", ""},
        {"backend_flag0 = 'ALWAYS_PRIMARY'\nbackend_hostname1 = 'b'\nbackend_flag1 = 'ALWAYS_PRIMARY'",
         "6: error: node 0 already has the flag ALWAYS_PRIMARY, which only one node can have\n"},
        {"listen_addresses = ''", ""},
        {"unix_socket_directories = ''", ""},
        {"listen_addresses = ''\nunix_socket_directories = ''",
         "5: error: no client can connect: listen_addresses and unix_socket_directories are both empty\n"},
        {"client_auth_method = trust", ""},
        {"client_auth_method = trust\nlisten_addresses = '127.0.0.2, ::1, localhost'", ""},
        {"client_auth_method = trust\nlisten_addresses = '*'",
         "4: warning: client_auth_method is trust, so clients from other machines are refused unless "
         "allow_trust_remote is on\n"},
        {"client_auth_method = trust\nlisten_addresses = 'localhost, 192.0.2.1'\nallow_trust_remote = on",
         "4: warning: any client that can reach listen_addresses can log in as any user: client_auth_method is trust "
         "and allow_trust_remote is on\n"},
        {"enable_pool_hba = on\npool_hba_file = x\nclient_auth_method = trust\nlisten_addresses = '*'", ""},
        {"pool_passwd = ''", "4: warning: pool_passwd is set again; line 3 has no effect\n"
                             "0: warning: no client can log in: client_auth_method needs passwords, but neither "
                             "pool_passwd nor auth_user is set\n"},
        {"client_auth_method = md5\npool_passwd = ''", "4: warning: no client can log in: client_auth_method needs "
                                                       "passwords, but neither pool_passwd nor auth_user is set\n"
                                                       "5: warning: pool_passwd is set again; line 3 has no effect\n"},
        {"pool_passwd = ''\nauth_user = x", "4: warning: pool_passwd is set again; line 3 has no effect\n"},
        {"auth_user = x\nauth_query = 'SELECT 1'",
         "5: error: auth_query must contain $1, which stands for the user name\n"},
        {"auth_password = x", "4: warning: auth_password is not used without auth_user\n"},
        {"server_user_map = 'shop:all:a, bob:b, shop:bob:c'",
         "4: warning: server_user_map: shop:bob:c is never used, because the earlier entry shop:all:a matches first\n"},
        {"password_command_users = x", "4: warning: password_command_users is not used without password_command\n"},
        {"auth_user = x\nauth_password = 'SCRAM-SHA-256$4096:a$b:c'",
         "5: warning: auth_password looks like a hash: set it to the plain password\n"},
        {"backend_sslmode = verify-full",
         "4: error: node 0 cannot be verified: backend_sslmode needs backend_ssl_ca_cert, which is not set\n"},
        {"backend_sslmode0 = verify-ca\nbackend_ssl_ca_cert = a", ""},
        {"backend_ssl_ca_cert = a\nbackend_ssl_cert0 = x",
         "5: error: node 0: backend_ssl_cert and backend_ssl_key must be set together\n"},
        {"sr_check_password = x", "4: warning: sr_check_password is not used without sr_check_user\n"},
        {"sr_check_password = x\nsr_check_user = y", ""},
        {"log_destination = file", "4: error: log_destination is file but log_file is not set\n"},
        {"log_destination = file\nlog_file = x", ""},
        {"log_file = x", "4: warning: log_file is not used unless log_destination is file\n"},
        {"backend_hostname7 = 'b'", "0: warning: cluster_admin_user is not set: a failover will use health_check_user, "
                                    "which must then be a superuser\n"},
        {"backend_hostname7 = 'b'\nfailover_command = x", ""},
        {"backend_hostname7 = 'b'\ncluster_admin_user = x\nuser_redirect_preference_list = 'a:0, b:7'", ""},
        {"database_redirect_preference_list = 'a:0'\napp_name_redirect_preference_list = 'b:7, c:8(0.5), d:standby'",
         "5: error: app_name_redirect_preference_list: there is no node 7\n"
         "5: error: app_name_redirect_preference_list: there is no node 8\n"},
        {"write_function_list = 'f, (g'", "4: error: write_function_list: \"f, (g\" has \"(g\", which is not a valid "
                                          "regular expression: Unmatched ( or \\(\n"},
        {"primary_routing_query_pattern_list = 'SELECT \\'a\\'\\;;SELECT \\* FROM t1\\;;.*t2\\.x.*'", ""},
        {"delay_threshold = 1MB\nsr_check_period = 200ms", ""},
        {"sr_check_period = 0\ndelay_threshold = 1MB",
         "5: warning: no standby will receive reads: delay_threshold is set, but sr_check_period = 0 disables the "
         "measurement of lag\n"},
        {"delay_threshold_by_time = 10s\nsr_check_period = 0",
         "4: warning: no standby will receive reads: delay_threshold_by_time is set, but sr_check_period = 0 disables "
         "the measurement of lag\n"},
    };
    for (const auto &[input, expected] : cases) {
        const ConfigLoad load = load_after_minimal(input);
        const std::string problems = problems_of(load);
        const bool loaded = load.config.has_value();
        assert_string_equal(problems.c_str(), expected);
        assert_int_equal(loaded, !problems.contains("error"));
    }
}

TEST(listeners_need_different_ports) {
    const std::string nodes = "backend_hostname2 = b\ncluster_admin_user = x\n"; // lines 4 and 5
    // text: from line 6 on
    const std::pair<const char *, const char *> cases[] = {
        {"rest_api_patroni_port = 8008\nrest_api_helios_port = 9090", ""},
        {"rest_api_patroni_port = 8080", "6: error: rest_api_port and rest_api_patroni_port are the same port, 8080\n"},
        {"rest_api_helios_port = 9999", "6: error: port and rest_api_helios_port are the same port, 9999\n"},
        {"port = 8080", "6: error: port and rest_api_port are the same port, 8080\n"},
        {"rest_api_patroni_port = 9088\nrest_api_helios_port = 9090",
         "7: error: rest_api_helios_port and rest_api_patroni_port + 2 (of node 2) are the same port, 9090\n"},
        {"rest_api_patroni_port = 9089\nrest_api_helios_port = 9090", ""}, // there is no node 1
        {"rest_api_patroni_port = 65500",
         "6: error: rest_api_patroni_port: \"65500\" is outside the range 0 .. 65408\n"},
        {"rest_api_patroni_port = 8080\nenable_rest_api = off", ""},
        {"port = 8080\nlisten_addresses = ''", ""},
        // One port at two addresses is two ports, unless one of them has the other in it.
        {"port = 8080\nlisten_addresses = '192.0.2.1, ::1'\nrest_api_hostname = 127.0.0.1", ""},
        {"port = 8080\nlisten_addresses = '192.0.2.1'\nrest_api_hostname = '::'", ""},
        {"port = 8080\nlisten_addresses = '192.0.2.1, ::1'",
         "6: error: port and rest_api_port are the same port, 8080\n"},
        {"port = 8080\nlisten_addresses = '192.0.2.1'\nrest_api_hostname = '0.0.0.0'",
         "6: error: port and rest_api_port are the same port, 8080\n"},
        {"port = 8080\nlisten_addresses = 'db.example.com'\nrest_api_hostname = '*'",
         "6: error: port and rest_api_port are the same port, 8080\n"},
    };
    for (const auto &[input, expected] : cases) {
        assert_string_equal(problems_of(load_after_minimal(nodes + input)).c_str(), expected);
    }
}

TEST(an_empty_file_lacks_a_backend) {
    const ConfigLoad load = load_conf("");
    assert_false(load.config.has_value());
    assert_string_equal(problems_of(load).c_str(), "0: error: no node is configured: set backend_hostname0\n"
                                                   "0: warning: no client can log in: client_auth_method needs "
                                                   "passwords, but neither pool_passwd nor auth_user is set\n"
                                                   "0: warning: health_check_user is not set: health checks log in "
                                                   "with the name of pgbalancer's operating system account\n");
}

TEST(backends_may_be_many_and_in_any_order) {
    std::string text{kMinimalConf};
    for (int id = 127; id > 0; id -= 2) {
        text += "backend_hostname" + std::to_string(id) + " = 'db" + std::to_string(id) + "'\n";
    }
    const ConfigLoad load = load_conf(text);
    assert_true(load.config.has_value());
    const auto &backends = load.config->backends;
    const bool ascending = std::ranges::is_sorted(backends, {}, &BackendConfig::id);
    assert_int_equal(backends.size(), 65);
    assert_true(ascending);
    assert_int_equal(backends.back().id, 127);
}

TEST(a_text_too_large_is_refused) {
    const std::string large(16 * 1024 * 1024 + 1, '#');
    const ConfigLoad load = load_conf(large),
                     largest = load_conf(std::string(kMinimalConf) + large.substr(kMinimalConf.size() + 1));
    assert_string_equal(problems_of(load).c_str(), "0: error: the file is larger than 16777216 bytes\n");
    assert_true(largest.config.has_value());
}

TEST(files_are_read) {
    const TempDirectory directory;
    directory.write("p", "user:md5\n");
    const std::string conf = directory.write("a.conf", kMinimalConf);
    const std::string yaml = directory.write("a.YML", "backend_hostname0: db\nhealth_check_user: h\npool_passwd: p\n");
    const ConfigLoad from_conf = load_config_file(conf), from_yaml = load_config_file(yaml);
    assert_string_equal(problems_of(from_conf).c_str(), "");
    assert_string_equal(problems_of(from_yaml).c_str(), "");
    assert_true(from_conf.layers.text_of(Layer::file) == kMinimalConf);
    assert_true(from_conf.config.has_value());
    assert_string_equal(from_conf.config->source_path.c_str(), conf.c_str());
    assert_string_equal(from_conf.config->pool_passwd.c_str(), (directory.path() + "/p").c_str());
    const ConfigLoad again = load_config_layers(from_conf.layers, conf);
    assert_true(again.config && changed_parameters(*from_conf.config, *again.config).empty());
}

TEST(a_byte_order_mark_is_no_part_of_a_file) {
    const TempDirectory directory;
    directory.write("p", "");
    const std::string mark = "\xef\xbb\xbf";
    const std::string conf = directory.write("a.conf", mark + std::string(kMinimalConf));
    const std::string yaml =
        directory.write("a.yaml", mark + "backend_hostname0: db\nhealth_check_user: h\npool_passwd: p\n");
    for (const std::string &path : {conf, yaml}) {
        const ConfigLoad load = load_config_file(path);
        assert_string_equal(problems_of(load).c_str(), "");
        assert_string_equal(load.config->backends[0].hostname.c_str(), "db");
    }
}

TEST(unreadable_files_are_reported) {
    const TempDirectory directory;
    const std::string fifo = directory.path() + "/fifo";
    const int made = mkfifo(fifo.c_str(), 0600);
    const std::string conf = directory.write("a.conf", "backend_hostname0 = db\nhealth_check_user = h\n"
                                                       "pool_passwd = 'missing'\npool_hba_file = 'fifo'\n");
    const std::string in_directory = directory.path() + "/";
    const std::string problems = without(problems_of(load_config_file(conf)), in_directory);
    const std::string missing = problems_of(load_config_file(in_directory + "none.conf"));
    const std::string not_regular = problems_of(load_config_file(fifo));
    const std::string is_directory = problems_of(load_config_file(directory.path()));
    assert_int_equal(made, 0);
    assert_string_equal(problems.c_str(),
                        "3: error: pool_passwd: \"missing\" cannot be read: No such file or directory\n"
                        "4: error: pool_hba_file: \"fifo\" is not a regular file\n");
    assert_string_equal(missing.c_str(), "0: error: cannot read the file: No such file or directory\n");
    assert_string_equal(not_regular.c_str(), "0: error: cannot read the file: not a regular file\n");
    assert_string_equal(is_directory.c_str(), "0: error: cannot read the file: not a regular file\n");
    // The text alone is judged without looking at files.
    const ConfigLoad text_only =
        load_config_text("backend_hostname0 = db\nhealth_check_user = h\npool_passwd = 'missing'\n", conf);
    assert_string_equal(problems_of(text_only).c_str(), "");
}

TEST(a_password_everyone_can_read_is_mentioned) {
    const TempDirectory directory;
    directory.write("p", "");
    const std::string text = std::string(kMinimalConf) + "health_check_password = x\n";
    const std::string open = problems_of(load_config_file(directory.write("open.conf", text, 0644)));
    const std::string closed = problems_of(load_config_file(directory.write("closed.conf", text, 0640)));
    const std::string no_secret = problems_of(load_config_file(directory.write("none.conf", kMinimalConf, 0644)));
    assert_string_equal(
        open.c_str(),
        "0: warning: this file contains a password and is readable by all users: restrict its permissions\n");
    assert_string_equal(closed.c_str(), "");
    assert_string_equal(no_secret.c_str(), "");
}

TEST(tags_are_written_as_any_list_or_mapping) {
    const char *const ways[] = {"backend_tags0: 'nofailover, region=eu'\n", "backend_tags0: [nofailover, region=eu]\n",
                                "backend_tags0: {nofailover: true, region: eu}\n"};
    for (const char *way : ways) {
        const ConfigLoad load =
            load_yaml(std::string("backend_hostname0: db\nhealth_check_user: h\npool_passwd: p\n") + way);
        const std::string tags = load.config ? load.config->backends[0].tags.text() : problems_of(load);
        assert_string_equal(tags.c_str(), "nofailover, region=eu");
    }
    const ConfigLoad wrong = load_after_minimal("backend_tags0 = 'nofailover=perhaps'\n");
    assert_string_equal(
        problems_of(wrong).c_str(),
        "4: error: backend_tags0: \"nofailover=perhaps\" has a value for nofailover that is neither true "
        "nor false\n");
}

ConfigLoad load_with(std::vector<const char *> environment, std::string_view overrides = "") {
    std::vector<ConfigProblem> problems;
    environment.push_back(nullptr);
    const auto variables = find_config_variables(environment.data(), problems);
    ConfigLoad load = load_config_layers({{{Layer::file, std::string(kMinimalConf) + "port = 1111\n"},
                                           {Layer::variable, config_variables_text(variables)},
                                           {Layer::override, std::string(overrides)}}},
                                         kConfPath);
    load.problems.insert(load.problems.end(), problems.begin(), problems.end());
    return load;
}

std::string first_problem(const ConfigLoad &load) {
    return load.problems.empty() ? "" : to_string(load.problems.front());
}

TEST(a_variable_wins_over_the_file_and_a_request_over_both) {
    // Kubernetes sets PGBALANCER_PORT for a service called pgbalancer; that variable is ignored.
    const ConfigLoad load =
        load_with({"PGBALANCER_PORT=tcp://10.0.0.1:9999", "PGBALANCER_CONF_PORT=2222",
                   "PGBALANCER_CONF_BACKEND_HOSTNAME3=db3", "PGBALANCER_CONF_HEALTH_CHECK_PASSWORD=it's = a\\b #"});
    assert_true(load.config.has_value());
    assert_int_equal(load.config->port, 2222);
    assert_string_equal(load.config->backends.back().hostname.c_str(), "db3");
    assert_string_equal(load.config->health_check_password.c_str(), "it's = a\\b #");
    assert_string_equal(load.sources.of("port").place.c_str(), "PGBALANCER_CONF_PORT");
    const ConfigLoad changed = load_with({"PGBALANCER_CONF_PORT=2222"}, "port = 3333\n");
    assert_int_equal(changed.config->port, 3333);
    assert_string_equal(changed.sources.of("port").place.c_str(), "API");
}

TEST(each_layer_overrides_those_before_it) {
    const std::tuple<Layer, const char *, int> steps[] = {
        {Layer::built_in, "", 0},
        {Layer::file, "backend_hostname0 = db\nmin_pool_size = 1\n", 1},
        {Layer::variable, "PGBALANCER_CONF_MIN_POOL_SIZE=2\n", 2},
        {Layer::override, "min_pool_size = 3\n", 3},
        {Layer::console, "min_pool_size = 4\n", 4}};
    ConfigLayers layers{{{Layer::file, std::string(kMinimalConf)}}};
    for (const auto &[layer, text, value] : steps) {
        layers.texts[layer] = text;
        const ConfigLoad load = load_config_layers(layers, kConfPath);
        assert_int_equal(load.config.value().min_pool_size, value);
        assert_true(load.sources.of("min_pool_size").layer == layer);
    }
}

TEST(an_inherited_value_has_the_layer_of_the_global_parameter) {
    const ConfigLoad load = load_with({"PGBALANCER_CONF_HEALTH_CHECK_PERIOD=7"});
    assert_true(load.sources.of("health_check_period0").layer == Layer::variable);
    assert_true(load.sources.of("health_check_timeout0").layer == Layer::built_in);
}

TEST(an_error_names_the_variable) {
    const auto problem_with = [](const char *variable) { return first_problem(load_with({variable})); };
    assert_string_equal(problem_with("PGBALANCER_CONF_PORT=tcp://10.0.0.1:9999").c_str(),
                        "PGBALANCER_CONF_PORT: error: port: \"tcp://10.0.0.1:9999\" is not an integer");
    assert_non_null(
        strstr(problem_with("PGBALANCER_CONF_PROT=1").c_str(), "PGBALANCER_CONF_PROT: error: unknown parameter"));
    assert_string_equal(
        problem_with("PGBALANCER_CONF_AUTH_PASSWORD=a\nb").c_str(),
        "PGBALANCER_CONF_AUTH_PASSWORD: error: the value contains a control character or more than one line");
    assert_string_equal(
        problem_with("PGBALANCER_CONF_AUTH_PASSWORD_FILE=/nowhere").c_str(),
        "PGBALANCER_CONF_AUTH_PASSWORD_FILE: error: cannot read \"/nowhere\": No such file or directory");
}

TEST(a_file_may_hold_the_value) {
    char path[] = "/tmp/config_variables.XXXXXX";
    close(mkstemp(path));
    std::ofstream(path) << "secret\n";
    const std::string file = std::string("PGBALANCER_CONF_HEALTH_CHECK_PASSWORD_FILE=") + path;
    // That is the parameter's own name.
    const ConfigLoad load = load_with({file.c_str(), "PGBALANCER_CONF_LOG_FILE=/var/log/x"});
    const ConfigLoad twice = load_with({file.c_str(), "PGBALANCER_CONF_HEALTH_CHECK_PASSWORD=other"});
    unlink(path);
    assert_true(load.config.has_value());
    assert_string_equal(load.config->health_check_password.c_str(), "secret");
    assert_string_equal(load.config->log_file.c_str(), "/var/log/x");
    assert_string_equal(first_problem(twice).c_str(),
                        "PGBALANCER_CONF_HEALTH_CHECK_PASSWORD_FILE: error: PGBALANCER_CONF_HEALTH_CHECK_PASSWORD "
                        "already sets this parameter");
}

struct Case {
    std::string text; // from line 4 on
    std::string problem;
};

void check_all(std::span<const Case> cases) {
    for (const Case &c : cases) {
        const std::string problems = problems_of(load_after_minimal(c.text));
        if (!(c.problem.empty() ? problems.empty() : problems.starts_with(c.problem))) {
            fail_msg("%s gives\n%s", c.text.c_str(), problems.c_str());
        }
    }
}

TEST(likely_typing_mistakes_are_reported) {
    const Case cases[] = {
        {"health_check_password = \xe2\x80\x98secret\xe2\x80\x99",
         "4: error: the value of \"health_check_password\" is in typographic quotes"},
        {"cluster_admin_user = \"postgres\"", "4: error: cluster_admin_user: only single quotes can enclose a value"},
        {"port = `5432`", "4: error: port: only single quotes can enclose a value"},
        {"listen_addresses = \"localhost\"", ""},
        {"health_check_password = \"secret\"", "4: warning: health_check_password: only single quotes can enclose"},
        {"cluster_admin_user = postgres;",
         "4: warning: cluster_admin_user: the final semicolon counts as part of the value"},
        {"health_check_password = pa#ss", "4: warning: health_check_password: the value ends at the #"},
        {"health_check_password = 'pa#ss' # good", ""},
        {"port = 5432# the shop's", ""},
        {"cluster_admin_user = 'postgres '", "4: warning: cluster_admin_user: the value begins or ends with a space"},
        {"cluster_admin_user = 'postgres\xc2\xa0'",
         "4: warning: cluster_admin_user: the value begins or ends with a space"},
        {"cluster_admin_user = 'w\xe4"
         "chter'",
         "4: warning: cluster_admin_user: the value is not valid UTF-8"},
        {"cluster_admin_user = 'w\xc3\xa4"
         "chter'",
         ""},
        {"backend_hostname1 = 'db1:5432'", "4: error: backend_hostname1: \"db1:5432\" includes a port"},
        {"backend_hostname1 = '[::1]'", "4: error: backend_hostname1: \"[::1]\" is an address in brackets"},
        {"listen_addresses = 'localhost:9999'",
         "4: error: listen_addresses: \"localhost:9999\" has an item that includes a port"},
        {"listen_addresses = '::1, fe80::1%eth0'", ""},
        {"backend_hostname1 = 'db1;db2'",
         "4: error: backend_hostname1: \"db1;db2\" is neither a host name nor an address"},
        {"backend_hostname1 = 10.0.0.300", "4: error: backend_hostname1: \"10.0.0.300\" is neither"},
        {"backend_hostname1 = 010.0.0.1", "4: error: backend_hostname1: \"010.0.0.1\" is neither"},
        {"listen_addresses = '*, my_host-1.example.com., 127.1'", ""},
        {"health_check_password = '${PASSWORD}'", "4: warning: health_check_password: variables are not expanded"},
    };
    check_all(cases);
}

TEST(unicode_spaces_count_as_spaces) {
    const ConfigLoad load = load_after_minimal("port\xc2\xa0=\xe2\x80\xaf"
                                               "5433\xc2\xa0\ncluster_admin_user = 'a\xc2\xa0"
                                               "b'");
    assert_true(load.config.has_value());
    assert_int_equal(load.config->port, 5433);
    assert_string_equal(load.config->cluster_admin_user.c_str(), "a\xc2\xa0"
                                                                 "b");
    const ConfigLoad in_list = load_after_minimal("listen_addresses = 'a,\xc2\xa0"
                                                  "b'");
    assert_true(in_list.config.has_value());
    assert_string_equal(in_list.config->listen_addresses[1].c_str(), "b");
}

TEST(values_that_differ_from_pgpool_get_warnings) {
    const std::string second = "backend_hostname1 = b\ncluster_admin_user = x\n";
    const Case cases[] = {
        {"health_check_database = ''", "4: warning: health_check_database is empty"},
        {"health_check_password = ''", "4: warning: health_check_password is empty"},
        {"health_check_password = 'TEXTsecret'",
         "4: warning: health_check_password: TEXT at the start counts as part of the password"},
        {"failover_command = ''", ""},
        {second + "failover_command = ''", "6: warning: failover_command is empty"},
        {second + "backend_flag1 = DISALLOW_TO_FAILOVER\nfailover_command = ''", ""},
        {"recovery_command = x\nrecovery_timeout = 90", "5: warning: recovery_timeout may be too short"},
        {"recovery_timeout = 90", ""},
        {"sr_check_period = 10", "4: warning: sr_check_period is long"},
    };
    check_all(cases);
}

TEST(yaml_errors_name_invisible_causes) {
    const std::pair<std::string, std::string> cases[] = {
        {"port: 1\nhealth_check_user: w\xe4"
         "chter\n",
         "2: error: not valid YAML: invalid trailing UTF-8 octet: save the file in UTF-8\n"},
        {"backends:\n\t- hostname: a\n",
         "2: error: not valid YAML: found character that cannot start any token: indent with spaces, not tabs\n"},
        {"health_check_user: \xe2\x80\x9ch\xe2\x80\x9d\n",
         "1: error: the value of \"health_check_user\" is in typographic quotes: use plain single quotes (')\n"},
    };
    for (const auto &[text, expected] : cases) {
        const std::string problems = problems_of(load_yaml(text));
        assert_string_equal(problems.substr(0, expected.size()).c_str(), expected.c_str());
    }
}

TEST(files_of_other_programs_are_recognised) {
    const std::string pgbouncer = problems_of(load_conf("; ours\n[databases]\n* = host=a\n"));
    const std::string pgpool = problems_of(load_after_minimal("child_life_time = 300"));
    assert_string_equal(
        pgbouncer.c_str(),
        "0: error: this looks like a configuration file of pgbouncer: convert it with \"pgbalancer import FILE\"\n");
    assert_true(pgpool.starts_with("0: error: this looks like a configuration file of pgpool-II"));
}
