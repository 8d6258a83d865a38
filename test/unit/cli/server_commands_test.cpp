// Which commands `init` and `check --online` may run with the action "check".
#include "failover/server_commands.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(only_the_installed_command_is_tried) {
    const struct {
        const char *command;
        const char *check;
    } cases[] = {
        {"/usr/bin/pgbalancer-server recover", "/usr/bin/pgbalancer-server check"},
        {"pgbalancer-server  '%a'\n", "pgbalancer-server  check"},
        {"A=1 B='x; y' \"/my tools/pgbalancer-server\" restart", "A=1 B='x; y' \"/my tools/pgbalancer-server\" check"},
        {"", ""},
        {"/usr/bin/pgbalancer-server", ""},
        {"/etc/pgbalancer/recovery_command %h %D", ""},
        {"/opt/my-pgbalancer-server recover", ""},
        {"fence %h; pgbalancer-server recover", ""},
        {"A=1\npgbalancer-server recover", ""},
        {"wrapper pgbalancer-server recover", ""},
        {"A=\"$(fence)\" pgbalancer-server recover", ""},
        {"A=/pgbalancer-server recover", ""},
        {"pgbalancer-server recover && notify", ""},
    };
    for (const auto &c : cases) {
        assert_string_equal(checking_command(c.command).c_str(), c.check);
    }
}

TEST(a_path_is_quoted_where_it_must_be) {
    assert_string_equal(server_command("/usr/bin/pgbalancer-server", "%a").c_str(), "/usr/bin/pgbalancer-server %a");
    assert_string_equal(checking_command(server_command("/o'b 5%d/pgbalancer-server", "%a")).c_str(),
                        R"('/o'"'"'b 5%%d/pgbalancer-server' check)");
}
