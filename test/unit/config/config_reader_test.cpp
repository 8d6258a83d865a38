// The readers of YAML and of `key = value`: what they read, what they refuse, and that both syntaxes mean the same.
#include "config/config_reader.h"
#include "unit/config/test_configs.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

struct Reading {
    std::string settings; // "line name=<value>" each
    std::string problems; // "line message" each
    bool complete;
};

Reading read_with(Settings (*reader)(std::string_view, ProblemList &), std::string_view text) {
    ProblemList list("f");
    const Settings settings = reader(text, list);
    Reading reading{.settings = {}, .problems = {}, .complete = settings.complete};
    for (const Setting &setting : settings.list) {
        reading.settings += std::to_string(setting.line) + " " + setting.name;
        switch (setting.shape) {
        case ValueShape::single: reading.settings += "=<" + setting.value + ">\n"; break;
        case ValueShape::list: reading.settings += "=[" + setting.value + "]\n"; break;
        case ValueShape::named_words: reading.settings += "={" + setting.value + "}\n"; break;
        case ValueShape::unreadable:
            reading.settings += " unreadable" + (reader == read_conf ? setting.value : "") + "\n";
            break;
        }
    }
    for (const ConfigProblem &problem : list.take()) {
        reading.problems += std::to_string(problem.line) + " " + problem.message + "\n";
    }
    return reading;
}

TEST(yaml_settings_are_read) {
    const std::pair<std::string_view, const char *> cases[] = {
        {"", ""},
        {"# nothing\n", ""},
        {"---\n", ""},
        {"--- ~\n", ""},
        {"{}", ""},
        {"port: 9999", "1 port=<9999>\n"},
        {"---\nport: 9999\n...\n", "2 port=<9999>\n"},
        {"{port: 9999, max_pool: 3}", "1 port=<9999>\n1 max_pool=<3>\n"},
        {"port: '1'\r\nmax_pool: \"2\"\r\n", "1 port=<1>\n2 max_pool=<2>\n"},
        {"unix_socket_permissions: 0770", "1 unix_socket_permissions=<0770>\n"},
        {"a: ''", "1 a=<>\n"},
        {"a: 'null'", "1 a=<null>\n"},
        {"a: yes", "1 a=<yes>\n"},
        {"a: it's # comment", "1 a=<it's>\n"},
        {"a: \"x\\ty\"", "1 a=<x\ty>\n"},
        {"a: |\n  text\n", "1 a=<text>\n"},
        {"a: |+\n  one\n  two\n\n", "1 a=<one\ntwo>\n"},
        {"a: >\n  one\n  two\n", "1 a=<one two>\n"},
        {"a: |\nb: 1\n", "1 a=<>\n2 b=<1>\n"},
        {"a: 1\na: 2", "1 a=<1>\n2 a=<2>\n"},
        {"a: [x, 'y,z', '*']", "1 a=[x, \"y,z\", *]\n"},
        {"a:\n  - x\n  - y\n", "1 a=[x, y]\n"},
        {"a: []", "1 a=[]\n"},
        {"a: {x: session, 'y,z': transaction}", "1 a={x:session, \"y,z\":transaction}\n"},
        {"a: {}", "1 a={}\n"},
        {"backends: []", ""},
        {"backends:\n  - hostname: a\n    port: 1\n  - {hostname: b}\n",
         "2 backend_hostname0=<a>\n3 backend_port0=<1>\n4 backend_hostname1=<b>\n"},
        {"backends:\n  - hostname: a\n    id: 7\n  - {id: 0, hostname: b}\n",
         "2 backend_hostname7=<a>\n4 backend_hostname0=<b>\n"},
        {"Backends:\n  - {hostname: a}\nport: 1\n", "2 backend_hostname0=<a>\n3 port=<1>\n"},
    };
    for (const auto &[input, expected] : cases) {
        const Reading reading = read_with(read_yaml, input);
        assert_string_equal(reading.settings.c_str(), expected);
        assert_string_equal(reading.problems.c_str(), "");
        assert_true(reading.complete);
    }
}

// Valid settings before and after the error are still read.
TEST(bad_yaml_values_are_reported_and_the_rest_is_read) {
    struct Case {
        const char *text;
        const char *problems;
        const char *settings;
    };
    const Case cases[] = {
        {"- port\n- 1\n", "1 expected a mapping of parameter names to values\n", ""},
        {"port", "1 expected a mapping of parameter names to values\n", ""},
        {"a:\nb: ~\nc: null\nd: 1\n",
         "1 parameter \"a\" has no value; write '' for an empty value\n"
         "2 parameter \"b\" has no value; write '' for an empty value\n"
         "3 parameter \"c\" has no value; write '' for an empty value\n",
         "1 a unreadable\n2 b unreadable\n3 c unreadable\n4 d=<1>\n"},
        {"a: [x, [y, {z: 1}], {q: r}]\nb: 1\n",
         "1 the value of \"a\" is nested too deeply\n1 the value of \"a\" is nested too deeply\n",
         "1 a unreadable\n2 b=<1>\n"},
        {"a: {x: [y]}\nb: 1\n", "1 the value of \"a\" is nested too deeply\n", "1 a unreadable\n2 b=<1>\n"},
        {"a: {x: 'session, y:session'}\nb: 1\n", "1 \"a\" is not a mapping of names to words\n",
         "1 a unreadable\n2 b=<1>\n"},
        {"a: {[x]: session}\nb: 1\n", "1 expected a name\n", "1 a={}\n2 b=<1>\n"},
        {"[a, b]: {c: [d]}\nb: 1\n", "1 expected a name\n", "2 b=<1>\n"},
        {"a: &anchor 1\nb: *anchor\nc: 1\n",
         "1 anchors and aliases are not supported\n2 anchors and aliases are not supported\n",
         "1 a=<1>\n2 b unreadable\n3 c=<1>\n"},
        {"a: [x, *y]\n", "1 anchors and aliases are not supported\n", "1 a unreadable\n"},
        {"port: 1\n---\nport: 2\n", "2 the file must contain only one YAML document\n", "1 port=<1>\n"},
        {"backends: 3\nb: 1\n", "1 backends must be a sequence of mappings\n", "2 b=<1>\n"},
        {"backends: {hostname: a}\nb: 1\n", "1 backends must be a sequence of mappings\n", "2 b=<1>\n"},
        {"backends: [a, {hostname: b}, [c]]\n",
         "1 backends must be a sequence of mappings\n"
         "1 backends must be a sequence of mappings\n",
         "1 backend_hostname1=<b>\n"},
        {"backends:\n  - {id: 1, hostname: a}\n  - {hostname: b}\n", "3 backend 1 appears twice in backends\n",
         "2 backend_hostname1=<a>\n"},
        {"backends:\n  - {id: 128, hostname: a}\n  - {id: x}\n  - {id: [1]}\n  - {id: }\n",
         "2 the id of a backend must be a number from 0 to 127\n"
         "3 the id of a backend must be a number from 0 to 127\n"
         "4 the value of \"id\" is nested too deeply\n"
         "4 the id of a backend must be a number from 0 to 127\n"
         "5 parameter \"id\" has no value; write '' for an empty value\n"
         "5 the id of a backend must be a number from 0 to 127\n",
         ""},
        {"backends:\n  - {hostname1: a, port: 1}\n", "2 in backends, names must not end in a number\n",
         "2 backend_port0=<1>\n"},
    };
    for (const Case &c : cases) {
        const Reading reading = read_with(read_yaml, c.text);
        assert_string_equal(reading.problems.c_str(), c.problems);
        assert_string_equal(reading.settings.c_str(), c.settings);
        assert_true(reading.complete);
    }
}

TEST(a_syntax_error_ends_reading) {
    for (const char *text : {"port: 1\nmax_pool: [1\n", "port: 1\nmax_pool: 2\n\tb: 3\n",
                             "port: 1\nlisten_addresses: *\n", "port: 1\nb: \"x\n", "port: 1\nb: %x\n"}) {
        const Reading reading = read_with(read_yaml, text);
        const bool reported = reading.problems.contains("not valid YAML: ");
        const bool before_is_kept = reading.settings.starts_with("1 port=<1>\n");
        assert_false(reading.complete);
        assert_true(reported);
        assert_true(before_is_kept);
    }
    const Reading not_utf8 = read_with(read_yaml, "port: \xff\xfe");
    assert_false(not_utf8.complete);
    // Nothing is said to be missing when it may only not have been reached.
    const ConfigLoad load = load_yaml("port: 99999\nmax_pool: 3\n\tbackend_hostname0: db\n");
    assert_int_equal(load.problems.size(), 2);
    assert_string_equal(load.problems[0].message.c_str(), "port: \"99999\" is outside the range 1 .. 65535");
    assert_int_equal(load.problems[1].line, 3);
}

// libyaml alone takes minutes for a file of brackets.
TEST(deep_nesting_ends_reading) {
    std::string block = "a:\n";
    for (size_t depth = 1; depth < 500; depth++) {
        block += std::string(depth, ' ') + "- \n";
    }
    for (const std::string &text : {"a: " + std::string(200'000, '['), "a: " + std::string(100'000, '{'), block}) {
        const Reading reading = read_with(read_yaml, text);
        const bool reported = reading.problems.contains(" nested too deeply\n");
        assert_false(reading.complete);
        assert_true(reported);
    }
    const Reading skipped = read_with(read_yaml, "a: [[[[[[b]]]]]]\nb: 1\n");
    assert_string_equal(skipped.settings.c_str(), "1 a unreadable\n2 b=<1>\n");
}

constexpr std::string_view kConf = R"(
listen_addresses = '*, ::1'
port = 6432
unix_socket_directories = '/tmp, run'
unix_socket_permissions = 0770
num_init_children = 3
pool_mode = session
database_pool_mode = 'shop:transaction, "a,b":session'
user_pool_mode = 'batch:session'
backend_hostname0 = '/var/run/postgresql'
backend_flag0 = 'ALWAYS_PRIMARY|DISALLOW_TO_FAILOVER'
backend_hostname7 = 'db7.example.com'
backend_port7 = 5433
backend_weight7 = 0.5
pool_passwd = 'pool_passwd'
health_check_user = 'checker'
health_check_password = 'it''s: a # secret'
health_check_period = 500ms
query_wait_timeout = 30
lazy_begin = off
log_min_messages = debug1
)";

constexpr std::string_view kFlatYaml = R"(
listen_addresses: '*, ::1'
port: 6432
unix_socket_directories: /tmp, run
unix_socket_permissions: 0770
num_init_children: 3
pool_mode: session
database_pool_mode: 'shop:transaction, "a,b":session'
user_pool_mode: batch:session
backend_hostname0: /var/run/postgresql
backend_flag0: ALWAYS_PRIMARY|DISALLOW_TO_FAILOVER
backend_hostname7: db7.example.com
backend_port7: 5433
backend_weight7: 0.5
pool_passwd: pool_passwd
health_check_user: checker
health_check_password: "it's: a # secret"
health_check_period: 500ms
query_wait_timeout: 30
lazy_begin: off
log_min_messages: debug1
)";

constexpr std::string_view kNestedYaml = R"(
listen_addresses: ['*', '::1']
port: 6432
unix_socket_directories:
  - /tmp
  - run
unix_socket_permissions: 0770
num_init_children: 3
pool_mode: session
database_pool_mode: {shop: transaction, 'a,b': session}
user_pool_mode:
  batch: session
backends:
  - hostname: /var/run/postgresql
    flag: ALWAYS_PRIMARY|DISALLOW_TO_FAILOVER
  - {id: 7, hostname: db7.example.com, port: 5433, weight: 0.5}
pool_passwd: pool_passwd
health_check_user: checker
health_check_password: 'it''s: a # secret'
health_check_period: 500ms
query_wait_timeout: 30
lazy_begin: false
log_min_messages: debug
)";

TEST(conf_and_yaml_give_the_same_config) {
    const ConfigLoad conf = load_conf(kConf), flat = load_yaml(kFlatYaml), nested = load_yaml(kNestedYaml);
    assert_string_equal(problems_of(conf).c_str(), "");
    assert_string_equal(problems_of(flat).c_str(), "");
    assert_string_equal(problems_of(nested).c_str(), "");
    const size_t flat_changes = changed_parameters(*conf.config, *flat.config).size();
    const size_t nested_changes = changed_parameters(*conf.config, *nested.config).size();
    assert_int_equal(flat_changes, 0);
    assert_int_equal(nested_changes, 0);
    assert_string_equal(nested.config->health_check_password.c_str(), "it's: a # secret");
}

TEST(problems_have_the_line_of_their_name) {
    const ConfigLoad load = load_yaml("backends:\n"
                                      "  - hostname: db\n"
                                      "    prot: 1\n"
                                      "    weight: -1\n"
                                      "health_check_user: [h]\n"
                                      "pool_passwd: {p: q}\n"
                                      "listen_addresses: {a: b}\n"
                                      "backend_hostname0: other\n");
    assert_string_equal(problems_of(load).c_str(),
                        "3: error: unknown parameter \"backend_prot0\", did you mean \"backend_port0\"?\n"
                        "4: error: backend_weight0: \"-1\" is outside the range 0 .. 1000000\n"
                        "5: error: health_check_user takes a single value\n"
                        "6: error: pool_passwd takes a single value\n"
                        "7: error: listen_addresses takes a single value\n"
                        "8: warning: backend_hostname0 is set again; line 2 has no effect\n");
}

TEST(conf_settings_are_read) {
    const std::pair<std::string_view, const char *> cases[] = {
        {"", ""},
        {"\n\n  \n\t# port = 1\n", ""},
        {"port = 9999", "1 port=<9999>\n"},
        {"port=9999\n", "1 port=<9999>\n"},
        {"port 9999\n", "1 port=<9999>\n"},
        {"  port\t=\t9999  \t# comment", "1 port=<9999>\n"},
        {"port = 9999#comment", "1 port=<9999>\n"},
        {"\r\nport = 9999\r\nmax_pool = 3\r\n", "2 port=<9999>\n3 max_pool=<3>\n"},
        {"port = 1\nport = 2", "1 port=<1>\n2 port=<2>\n"},
        {"a = ''", "1 a=<>\n"},
        {"a = 'it''s # here' # there", "1 a=<it's # here>\n"},
        {"a = 'it\\'s'", "1 a=<it's>\n"},
        {"a = '\\\\'", "1 a=<\\>\n"},
        {"a = 'x\\q'", "1 a=<xq>\n"},
        {"a = '\\t\\101\\0601'", "1 a=<\tA01>\n"},
        {"a = '\\7'", "1 a=<\a>\n"},
        {"a = /tmp,*:1", "1 a=</tmp,*:1>\n"},
        {"_A9 = -1.5e3", "1 _A9=<-1.5e3>\n"},
        {"a = 'caf\xc3\xa9'", "1 a=<caf\xc3\xa9>\n"},
        {"a = '=' ", "1 a=<=>\n"},
        {"a '=='", "1 a=<==>\n"},
        {"a'x'", "1 a=<x>\n"},
        {"a = \"x\"", "1 a=<\"x\">\n"},
    };
    for (const auto &[input, expected] : cases) {
        const Reading reading = read_with(read_conf, input);
        assert_string_equal(reading.settings.c_str(), expected);
        assert_string_equal(reading.problems.c_str(), "");
    }
}

TEST(bad_lines_are_reported_and_the_rest_is_read) {
    const Reading reading = read_with(read_conf, "= 1\n"
                                                 "9port = 1\n"
                                                 "port\n"
                                                 "port =   # nothing\n"
                                                 "port = 1 2\n"
                                                 "port = '1' '2'\n"
                                                 "port = 1'2'\n"
                                                 "password = 'secret\n"
                                                 "password = 'secret\\\n"
                                                 "password = sec'ret'\n"
                                                 "pool-mode = session\n"
                                                 "max_pool = 3\n");
    const char *problems =
        "1 \"\" is not a parameter name\n"
        "2 \"9port\" is not a parameter name\n"
        "3 parameter \"port\" has no value; write '' for an empty value\n"
        "4 parameter \"port\" has no value; write '' for an empty value\n"
        "5 unexpected text after the value of \"port\"; put a value with spaces, quotes or # in single quotes\n"
        "6 unexpected text after the value of \"port\"; put a value with spaces, quotes or # in single quotes\n"
        "7 unexpected text after the value of \"port\"; put a value with spaces, quotes or # in single quotes\n"
        "8 the quoted value of \"password\" has no closing quote on this line\n"
        "9 the quoted value of \"password\" has no closing quote on this line\n"
        "10 unexpected text after the value of \"password\"; put a value with spaces, quotes or # in single quotes\n"
        "11 \"pool-mode\" is not a parameter name\n";
    assert_string_equal(reading.problems.c_str(), problems);
    assert_string_equal(reading.settings.c_str(), "3 port unreadable\n"
                                                  "4 port unreadable\n"
                                                  "5 port unreadable\n"
                                                  "6 port unreadable\n"
                                                  "7 port unreadable\n"
                                                  "8 password unreadable\n"
                                                  "9 password unreadable\n"
                                                  "10 password unreadable\n"
                                                  "12 max_pool=<3>\n");
}

TEST(messages_hide_control_characters) {
    const Reading reading = read_with(read_conf, "\x1b[2J\x07");
    assert_string_equal(reading.problems.c_str(), "1 \"?[2J?\" is not a parameter name\n");
}

TEST(problems_are_bounded) {
    std::string text;
    for (int i = 0; i < 5000; i++) {
        text += "?\n";
    }
    ProblemList list("f");
    (void)read_conf(text, list);
    const std::vector<ConfigProblem> problems = list.take();
    assert_int_equal(problems.size(), 201);
    assert_string_equal(problems.back().message.c_str(), "4800 further problems are not shown");
}

TEST(quoted_values_come_back) {
    for (const std::string_view value :
         {"", "plain", "it's", "'", "''", "\\", "\\'", "a\\nb", "a\n\tb", "# no comment", "  "}) {
        const Reading reading = read_with(read_conf, "a = " + conf_quoted(value) + " # comment");
        const std::string expected = "1 a=<" + std::string(value) + ">\n";
        assert_string_equal(reading.settings.c_str(), expected.c_str());
    }
}

// The expected text is Setting::verbatim, or "-" if that is not set.
TEST(quoted_values_are_also_kept_verbatim) {
    const std::pair<const char *, const char *> cases[] = {
        {"a = plain", "-"},
        {"a = ''", ""},
        {"a = 'a\\.b\\;c\\'d''e'", "a\\.b\\;c\\'d'e"},
        {"a = '\\101\\n\\\\'", "\\101\\n\\\\"},
    };
    for (const auto &[input, expected] : cases) {
        ProblemList problems("f");
        const Settings settings = read_conf(input, problems);
        assert_string_equal(settings.list.at(0).verbatim.value_or("-").c_str(), expected);
    }
    for (const std::string_view value : {"", "a\\.b", "it's", "\\\\"}) {
        ProblemList problems("f");
        const Settings settings = read_conf("a = " + conf_quoted(value, Backslashes::keep), problems);
        assert_string_equal(settings.list.at(0).verbatim.value_or("-").c_str(), std::string(value).c_str());
    }
}
