// Parameters that the environment sets.
#include "config/config_loader.h"
#include "config/config_reader.h"
#include "unit/config/test_configs.h"

#include <cstdio>
#include <cstring>
#include <fstream>
#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

ConfigLoad load_with(std::vector<const char *> environment, std::string_view overrides = "") {
    std::vector<ConfigProblem> problems;
    environment.push_back(nullptr);
    const auto variables = find_config_variables(environment.data(), problems);
    const ConfigText text{.file = std::string(kLeast) + "port = 1111\n",
                          .overrides = std::string(overrides),
                          .members = {},
                          .places = {},
                          .variables = config_variables_text(variables)};
    ConfigLoad load = load_conf(text.joined());
    load.problems.insert(load.problems.end(), problems.begin(), problems.end());
    return load;
}

std::string first_problem(const ConfigLoad &load) {
    return load.problems.empty() ? "" : to_string(load.problems.front());
}

TEST(a_variable_wins_over_the_file_and_a_request_over_both) {
    // What Kubernetes sets for a service called pgbalancer is none of ours.
    const ConfigLoad load =
        load_with({"PGBALANCER_PORT=tcp://10.0.0.1:9999", "PGBALANCER_CONF_PORT=2222",
                   "PGBALANCER_CONF_BACKEND_HOSTNAME3=db3", "PGBALANCER_CONF_HEALTH_CHECK_PASSWORD=it's = a\\b #"});
    assert_true(load.config.has_value());
    assert_int_equal(load.config->port, 2222);
    assert_string_equal(load.config->backends.back().hostname.c_str(), "db3");
    assert_string_equal(load.config->health_check_password.c_str(), "it's = a\\b #");
    assert_string_equal(load.sources.find("port")->second.c_str(), "PGBALANCER_CONF_PORT");
    const ConfigLoad changed = load_with({"PGBALANCER_CONF_PORT=2222"}, "port = 3333\n");
    assert_int_equal(changed.config->port, 3333);
    assert_string_equal(changed.sources.find("port")->second.c_str(), "API");
}

TEST(what_is_wrong_is_said_of_the_variable) {
    const auto said = [](const char *variable) {
        const ConfigLoad load = load_with({variable});
        return first_problem(load);
    };
    assert_string_equal(said("PGBALANCER_CONF_PORT=tcp://10.0.0.1:9999").c_str(),
                        "PGBALANCER_CONF_PORT: error: port: \"tcp://10.0.0.1:9999\" is not an integer");
    assert_non_null(strstr(said("PGBALANCER_CONF_PROT=1").c_str(), "PGBALANCER_CONF_PROT: error: unknown parameter"));
    assert_string_equal(
        said("PGBALANCER_CONF_AUTH_PASSWORD=a\nb").c_str(),
        "PGBALANCER_CONF_AUTH_PASSWORD: error: the value contains a control character or more than one line");
    assert_string_equal(
        said("PGBALANCER_CONF_AUTH_PASSWORD_FILE=/nowhere").c_str(),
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
