// Values as people type, paste and save them: read as they were meant, or with a message that names the cause.
#include "unit/config/test_configs.h"

#include "unit/test.h"

#include <span>

using namespace pgbalancer;
using namespace pgbalancer::test;

struct Case {
    std::string text; // from line 4 on
    std::string problem;
};

void check_all(std::span<const Case> cases) {
    for (const Case &c : cases) {
        const std::string problems = problems_of(load_after_least(c.text));
        const bool as_expected = c.problem.empty() ? problems.empty() : problems.starts_with(c.problem);
        if (!as_expected) {
            print_error("%s gives\n%s", c.text.c_str(), problems.c_str());
        }
        assert_true(as_expected);
    }
}

TEST(forms_that_mean_something_else) {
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

TEST(unseen_spaces_are_spaces) {
    const ConfigLoad load = load_after_least("port\xc2\xa0=\xe2\x80\xaf"
                                             "5433\xc2\xa0\ncluster_admin_user = 'a\xc2\xa0"
                                             "b'");
    assert_true(load.config.has_value());
    assert_int_equal(load.config->port, 5433);
    assert_string_equal(load.config->cluster_admin_user.c_str(), "a\xc2\xa0"
                                                                 "b");
    const ConfigLoad in_list = load_after_least("listen_addresses = 'a,\xc2\xa0"
                                                "b'");
    assert_true(in_list.config.has_value());
    assert_string_equal(in_list.config->listen_addresses[1].c_str(), "b");
}

TEST(habits_from_pgpool) {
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

TEST(yaml_says_what_nobody_sees) {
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
    const std::string pgpool = problems_of(load_after_least("child_life_time = 300"));
    assert_string_equal(
        pgbouncer.c_str(),
        "0: error: this looks like a configuration file of pgbouncer: convert it with \"pgbalancer import FILE\"\n");
    assert_true(pgpool.starts_with("0: error: this looks like a configuration file of pgpool-II"));
}
