// Every row of the parameter table: its default, the ends of its range, values it refuses, what it shows.
#include "config/config_reader.h"
#include "config/foreign_parameters.h"
#include "config/parameters.h"
#include "config/value_text.h"
#include "unit/config/test_configs.h"

#include <algorithm>
#include <set>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr const char *kBase = "/base";

// One parameter of a configuration of its own.
struct OneParameter {
    const Parameter &parameter;
    Config config = {};
    BackendConfig backend = {};
    PeerConfig peer = {};
    DatabaseConfig database = {};
    UserConfig user = {};
    CancelPeerConfig cancel_peer = {};

    ConstConfigPart part() const { return {config, &backend, &peer, &database, &user, &cancel_peer}; }

    std::optional<std::string> assign(std::string_view text) {
        const Status status =
            assign_parameter(parameter, {text, kBase}, {config, &backend, &peer, &database, &user, &cancel_peer});
        return status ? std::nullopt : std::optional(status.error().message);
    }
    std::string shown(Secrets secrets = Secrets::plain) const { return parameter_text(parameter, part(), secrets); }
};

const Parameter &row(std::string_view name) {
    const auto found = std::ranges::find(parameter_table(), name, &Parameter::name);
    if (found == parameter_table().end()) {
        fail_msg("no parameter %.*s", static_cast<int>(name.size()), name.data());
    }
    return *found;
}

// Returns "" if the text is accepted, else the error.
std::string error_of(std::string_view name, std::string_view text) {
    return OneParameter{row(name)}.assign(text).value_or("");
}

// What is shown after assigning the text, or "refused".
std::string becomes(std::string_view name, std::string_view text) {
    OneParameter tested{row(name)};
    return tested.assign(text) ? "refused" : tested.shown();
}

TEST(rows_are_well_formed) {
    std::set<std::pair<std::string_view, bool>> names; // a node's own may be named like the one for all
    std::set<Section> sections;
    const Parameter *previous = nullptr;
    for (const Parameter &parameter : parameter_table()) {
        const bool new_name = names.emplace(parameter.name, parameter.numbered() != Numbered::no).second;
        const bool section_in_one_piece = (previous != nullptr && previous->section == parameter.section) ||
                                          sections.insert(parameter.section).second;
        const bool numbered = parameter.numbered() != Numbered::no;
        const auto found = find_parameter(std::string(parameter.name) + (numbered ? "3" : ""));
        const bool is_found = found && found->parameter == &parameter && found->number == (numbered ? 3 : kNoNumber);
        const bool help_is_a_sentence =
            parameter.help.ends_with('.') && (parameter.note.empty() || parameter.note.ends_with('.'));
        const bool has_title = !section_title(parameter.section).empty();
        assert_true(new_name);
        assert_true(section_in_one_piece);
        assert_true(is_found);
        assert_true(help_is_a_sentence);
        assert_true(has_title);
        previous = &parameter;
    }
}

// A Config made in a test of another folder is like one that was loaded, and a node's defaults are the global ones.
TEST(defaults_are_those_of_the_struct) {
    const std::set<std::string_view> only_in_table = {"listen_addresses", "unix_socket_directories",
                                                      "num_init_children", "pid_file_name", "work_dir"};
    for (const Parameter &parameter : parameter_table()) {
        OneParameter tested{parameter};
        const std::string initial = tested.shown();
        const auto refusal = tested.assign(default_text(parameter));
        const std::string assigned = tested.shown();
        const Parameter *global = global_parameter(parameter);
        assert_true(global == nullptr || default_text(*global) == default_text(parameter));
        assert_false(refusal.has_value());
        if (!only_in_table.contains(parameter.name)) {
            assert_string_equal(assigned.c_str(), initial.c_str());
        }
    }
    const ConfigLoad load = load_conf(kMinimalConf);
    assert_true(load.config.has_value());
    const Config &config = *load.config;
    const bool lists = config.listen_addresses == std::vector<std::string>{"localhost"} &&
                       config.unix_socket_directories == std::vector<std::string>{"/tmp"};
    assert_true(lists);
    assert_in_range(config.num_init_children, 1, 1024);
    assert_string_equal(config.pid_file_name.c_str(), "/var/run/pgbalancer/pgbalancer.pid");
    assert_string_equal(config.work_dir.c_str(), "/var/lib/pgbalancer");
    assert_string_equal(config.backends.at(0).application_name.c_str(), "server0");
    assert_string_equal(config.source_path.c_str(), kConfPath);
}

TEST(documented_defaults) {
    const Config config = load_conf(kMinimalConf).config.value();
    assert_int_equal(config.port, 9999);
    assert_int_equal(config.unix_socket_permissions, 0777);
    assert_int_equal(config.max_pool, 32);
    assert_int_equal(config.max_client_conn, 10000);
    assert_int_equal(config.health_check_period.count(), 2000);
    assert_int_equal(config.sr_check_period.count(), 200);
    assert_int_equal(config.connect_timeout.count(), 10000);
    assert_true(config.pool_mode == PoolMode::transaction);
    assert_true(config.client_auth_method == ClientAuthMethod::scram_sha_256);
    assert_false(config.enable_pool_hba);
    assert_false(config.allow_trust_remote);
    assert_true(config.lazy_begin);
    assert_true(config.sequence_pin == SequencePin::on);
    assert_true(config.load_balance_mode);
    assert_false(config.statement_level_load_balance);
    assert_true(config.disable_load_balance_on_write == DisableOnWrite::transaction);
    assert_true(config.read_your_writes == ReadYourWrites::table);
}

TEST(only_these_parameters_need_a_restart) {
    std::set<std::string_view> names;
    for (const Parameter &parameter : parameter_table()) {
        if (!parameter.change.reloadable) {
            names.insert(parameter.name);
        }
    }
    const std::set<std::string_view> expected = {
        "listen_addresses",
        "port",
        "unix_socket_directories",
        "unix_socket_permissions",
        "unix_socket_group",
        "so_reuseport",
        "disable_pqexec",
        "ssl_passphrase_command",
        "num_init_children",
        "resolv_conf",
        "statement_cache_size",
        "pgbouncer_pools",
        "pgbouncer_process",
        "enable_rest_api",
        "rest_api_port",
        "rest_api_hostname",
        "metrics_max_pools",
        "pid_file_name",
        "pgbalancer_user",
        "work_dir",
        "use_watchdog",
        "pgbalancer_node_id",
        "wd_election_timeout",
        "wd_witness",
        "delegate_ip",
        "delegate_device",
        "pgbalancer_port",
    };
    assert_true(names == expected);
}

// An unauthenticated caller must not gain control through a parameter. The type or name reveals most such parameters.
TEST(dangerous_parameters_are_guarded) {
    for (const Parameter &parameter : parameter_table()) {
        const std::string_view name = parameter.name;
        const auto *text = std::get_if<TextType>(&parameter.type);
        const bool has_power = (text != nullptr && text->kind != TextKind::plain) || name.ends_with("_command") ||
                               name.ends_with("_user") || name.ends_with("_file") || name.ends_with("_database") ||
                               name.starts_with("rest_api_ssl");
        if (has_power && !parameter.change.guarded) {
            fail_msg("%.*s", static_cast<int>(name.size()), name.data());
        }
    }
    for (const std::string_view name : {"rest_api_auth", "client_auth_method", "enable_pool_hba", "allow_trust_remote",
                                        "backend_port", "rest_api_allow_unauthenticated_changes", "rest_api_allowlist",
                                        "rest_api_cors_origins", "rest_api_local_changes", "listen_addresses"}) {
        assert_true(row(name).change.guarded);
    }
    assert_false(row("pool_mode").change.guarded);
}

// Low and high are accepted and come back; what lies next to them outside is refused and changes nothing.
void expect_range(const Parameter &parameter, std::string_view below, std::string_view low, std::string_view high,
                  std::string_view above) {
    OneParameter tested{parameter};
    for (const std::string_view text : {low, high}) {
        assert_false(tested.assign(text).has_value());
        assert_true(tested.shown() == text);
    }
    const std::string expected = "is outside the range " + parameter.info().range;
    for (const std::string_view text : {below, above}) {
        assert_string_equal(tested.assign(text).value_or("accepted").c_str(), expected.c_str());
        assert_true(tested.shown() == high);
    }
}

void expect_refused(const Parameter &parameter, std::initializer_list<std::string_view> texts) {
    for (const std::string_view text : texts) {
        OneParameter tested{parameter};
        const std::string before = tested.shown();
        const bool refused = tested.assign(text).has_value();
        const std::string after = tested.shown();
        if (!refused) {
            fail_msg("%s accepts \"%s\"", std::string(parameter.name).c_str(), std::string(text).c_str());
        }
        assert_string_equal(after.c_str(), before.c_str());
    }
}

// Each pair is a text, and the value that is shown after assigning it.
void expect_shown(const Parameter &parameter, std::initializer_list<std::pair<std::string_view, std::string>> cases) {
    for (const auto &[text, expected] : cases) {
        assert_string_equal(becomes(parameter.name, text).c_str(), expected.c_str());
    }
}

void expect_unchanged(const Parameter &parameter, std::initializer_list<const char *> texts) {
    for (const char *text : texts) {
        expect_shown(parameter, {{text, text}});
    }
}

struct CheckRow {
    const Parameter &parameter;

    void operator()(const BoolType &) const {
        for (const char *yes : {"on", "ON", "true", "yes", "1", "t", "y"}) {
            assert_string_equal(becomes(parameter.name, yes).c_str(), "on");
        }
        for (const char *no : {"off", "False", "no", "0", "f", "n"}) {
            assert_string_equal(becomes(parameter.name, no).c_str(), "off");
        }
        expect_refused(parameter, {"", "2", "o", "onn", "enable"});
    }
    void operator()(const IntType &type) const {
        const std::string below = std::to_string(type.min - 1L), above = std::to_string(type.max + 1L);
        expect_range(parameter, below, std::to_string(type.min), std::to_string(type.max), above);
        expect_range(parameter, "-99999999999999999999", std::to_string(type.min), std::to_string(type.max),
                     "99999999999999999999");
        expect_refused(parameter, {"", "abc", "1.5", "1 2", "0x10", "12kB", "+1", "1e3"});
        if (type.automatic == nullptr) {
            expect_refused(parameter, {"auto"});
        }
    }
    void operator()(const PortType &) const {
        expect_range(parameter, "0", "1", "65535", "65536");
        expect_range(parameter, "-1", "1", "65535", "4294967297");
        expect_refused(parameter, {"", "abc", "54.32", "5432s"});
    }
    void operator()(const PermissionsType &) const {
        expect_range(parameter, "-1", "00", "0777", "01000");
        expect_shown(parameter, {{"640", "0640"}});
        expect_refused(parameter, {"", "0778", "rw-r--r--", "0x1ff"});
    }
    void operator()(const RealType &type) const {
        const std::string highest = std::to_string(static_cast<long>(type.max));
        expect_range(parameter, "-0.001", "0", highest, "1e300");
        expect_range(parameter, "-1e999", "0.5", "1.25", "inf");
        expect_shown(parameter, {{"1e-3", "0.001"}, {"-0", "0"}});
        expect_refused(parameter, {"", "nan", "half", "1,5", "1s"});
    }
    void operator()(const BytesType &) const {
        const std::string most = std::to_string(BytesType::kMax);
        expect_range(parameter, std::to_string(BytesType::kMax + 1), "0", most, "99999999999999999999");
        expect_range(parameter, "2097152TB", "1", most, "1048577TB");
        expect_shown(parameter,
                     {{"10kB", "10240"}, {"3 mb", "3145728"}, {"7B", "7"}, {"1.5MB", "1572864"}, {"0.1 kB", "102"}});
        expect_refused(parameter, {"", "kB", "-1", "1.MB", "1.5.5MB", "1e3", "1 2", "1s", "1kBB", "ten"});
    }
    void operator()(const DurationType &type) const {
        using namespace std::chrono_literals;
        expect_range(parameter, std::to_string(type.min.count() - 1) + "ms", duration_text(type.min),
                     duration_text(type.max), std::to_string(type.max.count() + 1) + "ms");
        const std::string number = type.min > 10ms ? "500" : "10";
        if (type.unit == DurationUnit::seconds) {
            expect_shown(parameter, {{"10", "10s"}});
        } else {
            assert_string_equal(becomes(parameter.name, number).c_str(), (number + "ms").c_str());
        }
        const std::string long_enough = type.max < 90s ? "9s" : "90s"; // not in minutes
        assert_string_equal(becomes(parameter.name, long_enough).c_str(), long_enough.c_str());
        expect_refused(parameter, {"", "soon", "10 sec", "1e1", "10us", "s"});
    }
    void operator()(const TextType &type) const {
        switch (type.kind) {
        case TextKind::plain:
        case TextKind::items:
        case TextKind::command:
        case TextKind::secret: expect_shown(parameter, {{"it's 1, x", "it's 1, x"}}); break;
        case TextKind::authorities: expect_shown(parameter, {{"system", "system"}}); [[fallthrough]];
        case TextKind::path: expect_shown(parameter, {{"a/../b", "/base/b"}, {"/abs/x", "/abs/x"}, {"", ""}}); break;
        case TextKind::host:
            expect_unchanged(parameter, {"db1.example.com", "192.0.2.1", "fe80::1%eth0", "/var/run/postgresql"});
            expect_refused(parameter, {"db1,db2", "a b", "run/postgresql", "host=x", std::string(300, 'x'),
                                       "/" + std::string(100, 'x')});
            break;
        case TextKind::machine:
            expect_unchanged(parameter, {"pg1.example.com", "192.0.2.1", "fe80::1%eth0"});
            expect_refused(parameter, {"a,b", "a b", "/tmp", "host=x", std::string(300, 'x')});
            break;
        case TextKind::address:
            expect_unchanged(parameter, {"192.0.2.1", "2001:db8::1", ""});
            expect_refused(parameter, {"localhost", "192.0.2", "192.0.2.1/24", "192.0.2.256", "*", " 192.0.2.1"});
            break;
        }
        expect_refused(parameter, {"a\rb", "\x7f", {"nul\0", 4}});
        if (!parameter.name.ends_with("_query") && !parameter.name.ends_with("_command") &&
            !parameter.name.ends_with("_cmd")) {
            expect_refused(parameter, {"a\nb", "tab\t"});
        }
    }
    void operator()(const ListType &type) const {
        if (type.kind == ListKind::addresses) {
            expect_shown(parameter, {{"a,::1 , *", "a, ::1, *"}});
            expect_refused(parameter, {"/tmp", "a b", "a,/x"});
        } else if (type.kind == ListKind::networks) {
            expect_shown(parameter, {{"10.0.0.0/8, ::1,fe80::/64", "10.0.0.0/8, ::1, fe80::/64"}});
            expect_refused(parameter, {"localhost", "10.0.0.0/33", "10.0.0.0/", "::1/129", "10.0.0.0/8/8", "a"});
        } else if (type.kind == ListKind::hosts) {
            expect_shown(parameter, {{"a,::1 , /run, @b", "a, ::1, /run, @b"}});
            expect_refused(parameter, {"a b", "a:5432", "run/x"});
        } else if (type.kind == ListKind::names) {
            expect_shown(parameter, {{"a,b c , \"d,e\"", "a, b c, \"d,e\""}});
        } else {
            expect_shown(parameter, {{"/tmp, run", "/tmp, /base/run"}});
            expect_refused(parameter, {"/" + std::string(100, 'x')});
        }
        expect_shown(parameter, {{"", ""}});
        expect_refused(parameter, {"a,,b", ",", "\"", "\"\"", "a\nb"});
    }
    void operator()(const ChoiceType &type) const {
        for (const EnumWord &word : type.words) {
            OneParameter tested{parameter};
            const bool refused = tested.assign(word.text).has_value();
            const ConstConfigPart part = tested.part();
            const int value = type.field.get(part);
            const bool comes_back = !tested.assign(tested.shown()) && type.field.get(part) == value;
            assert_false(refused);
            assert_int_equal(value, word.value);
            assert_true(comes_back);
        }
        expect_refused(parameter, {"x", "77"});
        assert_int_equal(becomes(parameter.name, "") == "refused", !default_text(parameter).empty());
    }
    void operator()(const OptionalIntType &) const {
        expect_range(parameter, "-1", "0", "1000000", "1000001");
        expect_shown(parameter, {{"", ""}});
    }
    void operator()(const OptionalDurationType &) const {
        expect_shown(parameter, {{"", ""}, {"0", "0"}, {"1.5", "1500ms"}});
        expect_refused(parameter, {"-1", "soon", "31d"});
    }
    void operator()(const CheckQueryType &) const { expect_unchanged(parameter, {"", "<empty>", "SELECT 1"}); }
    void operator()(const SettingsType &) const {
        expect_shown(parameter, {{"", ""}, {"TimeZone = UTC,a.b=\"x, y=\"", "timezone=UTC, a.b=\"x, y=\""}});
        expect_refused(parameter, {"a", "=b", "a=", "a=b,", "user=postgres", "database=other"});
    }
    void operator()(const PoolModesType &) const {
        expect_shown(parameter, {{"a:session, \"b,c\":Transaction", "a:session, \"b,c\":transaction"}, {"", ""}});
        expect_refused(parameter, {"a", "a:", ":session", "a:query", "a:session,a:session", "a:session,"});
    }
    void operator()(const PatternsType &type) const {
        if (type.kind == PatternKind::names) {
            expect_shown(parameter, {{"get_.*,\"f{1,2}\", s\\.f", "get_.*, \"f{1,2}\", s\\.f"}});
            expect_refused(parameter, {"a,,b", "\"a", "a,(b", "a)b(", "[a", "a\nb"});
        } else {
            expect_shown(parameter, {{"SELECT \\* FROM a\\; ;; .*b, c.*", "SELECT \\* FROM a\\;;.*b, c.*"},
                                     {"SELECT \\'a\\'", "SELECT 'a'"},
                                     {"\\\\;b", "\\\\;b"}});
            expect_refused(parameter, {"a;(b", "a;b)c(", "[", "a\nb"});
        }
        expect_shown(parameter, {{"", ""}});
    }
    void operator()(const RedirectsType &) const {
        expect_shown(parameter, {{"a:primary,b[0-4]:1 , \"c,d\":Standby(0.5), e:2( 0.25 ), :3", "refused"},
                                 {"a:primary,b[0-4]:1 , \"c,d\":Standby(0.5), e:2( 0.25 )",
                                  "a:primary, b[0-4]:1, \"c,d\":standby(0.5), e:2(0.25)"},
                                 {"[[:alpha:]]+:0(1.0), b:127(0)", "[[:alpha:]]+:0, b:127(0)"},
                                 {"", ""}});
        expect_refused(parameter, {"a", "a:", "a:128", "a:-1", "a:1(2)", "a:1(-0.1)", "a:1(x)", "a:1(0.5", "a:1()",
                                   "a:secondary", "(a:1", "a:1,", "a:primary standby", "a:1(0.5)x"});
    }
    void operator()(const ServerUsersType &) const {
        const std::pair<const char *, const char *> cases[] = {
            {"", ""},
            {"alice:reports,shop : all:shop_app", "alice:reports, shop:all:shop_app"},
            {"all:app, all:bob:x", "all:app, bob:x"},
            {"\"all\":\"all\", \"all\":all:\"a:b\"", "\"all\":\"all\", \"all\":all:\"a:b\""},
            {"\"a,b\":\"say \"\"x\"\"\", alice@corp.example:svc", "\"a,b\":\"say \"\"x\"\"\", alice@corp.example:svc"},
        };
        for (const auto &[input, expected] : cases) {
            assert_string_equal(becomes(parameter.name, input).c_str(), expected);
            assert_string_equal(becomes(parameter.name, expected).c_str(), expected);
        }
        expect_refused(parameter, {"a", "a:", ":a", "a:b:c:d", "a:b,", "a::b", "a:all", "\"a:b", "a:\"\"", "a:b\"c\""});
    }
    void operator()(const TagsType &) const {
        expect_shown(parameter, {{"", ""},
                                 {"nofailover", "nofailover"},
                                 {"NoFailover=TRUE , nosync = false", "nofailover, nosync=false"},
                                 {"region=eu,rack=7", "region=eu, rack=7"},
                                 {"region:eu, url=http://a:1/?b=c", "region=eu, url=http://a:1/?b=c"},
                                 {"\"note=a, b\", empty=", "\"note=a, b\", empty="}});
        expect_refused(parameter, {",", "a,", "=b", "a b", "a, a", "nosync, NOSYNC=false", "nofailover=maybe",
                                   "clonefrom=1", "\"a"});
    }
    void operator()(const BackendFlagsType &) const {
        expect_shown(parameter, {{"", "ALLOW_TO_FAILOVER"},
                                 {"allow_to_failover", "ALLOW_TO_FAILOVER"},
                                 {"DISALLOW_TO_FAILOVER", "DISALLOW_TO_FAILOVER"},
                                 {"ALWAYS_PRIMARY", "ALLOW_TO_FAILOVER|ALWAYS_PRIMARY"},
                                 {"ALWAYS_PRIMARY | DISALLOW_TO_FAILOVER", "DISALLOW_TO_FAILOVER|ALWAYS_PRIMARY"},
                                 {"ALWAYS_PRIMARY|ALWAYS_PRIMARY", "ALLOW_TO_FAILOVER|ALWAYS_PRIMARY"}});
        expect_refused(parameter, {"|", "ALWAYS_PRIMARY|", "PRIMARY", "ALLOW_TO_FAILOVER,ALWAYS_PRIMARY",
                                   "ALLOW_TO_FAILOVER|DISALLOW_TO_FAILOVER"});
    }
};

TEST(every_row_keeps_to_its_type_and_range) {
    for (const Parameter &parameter : parameter_table()) {
        std::visit(CheckRow{parameter}, parameter.type);
    }
}

TEST(workers_may_be_automatic) {
    const std::string shown = becomes("num_init_children", "Auto");
    const int workers = std::atoi(shown.c_str());
    const std::string wrong = error_of("num_init_children", "many");
    assert_in_range(workers, 1, 1024);
    assert_string_equal(wrong.c_str(), "is neither an integer nor auto");
}

TEST(log_levels_of_pgpool_are_understood) {
    assert_string_equal(becomes("log_min_messages", "debug3").c_str(), "debug");
    assert_string_equal(becomes("log_min_messages", "LOG").c_str(), "log");
    assert_string_equal(becomes("log_min_messages", "panic").c_str(), "fatal");
    assert_string_equal(error_of("log_min_messages", "debug6").c_str(),
                        "is not one of debug, info, notice, warning, error, log, fatal");
}

TEST(secrets_are_masked_when_shown) {
    OneParameter tested{row("health_check_password")};
    const std::string unset = tested.shown(Secrets::masked);
    (void)tested.assign("s3cret");
    const std::string masked = tested.shown(Secrets::masked), plain = tested.shown();
    assert_string_equal(unset.c_str(), "");
    assert_string_equal(masked.c_str(), "********");
    assert_string_equal(plain.c_str(), "s3cret");
}

TEST(names_are_found) {
    const auto node_of = [](std::string_view name) {
        const auto ref = find_parameter(name);
        return ref ? ref->number : -2;
    };
    assert_int_equal(node_of("port"), kNoNumber);
    assert_int_equal(node_of("PORT"), kNoNumber);
    assert_int_equal(node_of("backend_port0"), 0);
    assert_int_equal(node_of("Backend_Port127"), 127);
    for (const char *unknown : {"", "port0", "backend_port", "backend_port128", "backend_port00", "backend_port01",
                                "backend_port-1", "backend_port99999999999999999999", "backend_port0x", "0"}) {
        assert_int_equal(node_of(unknown), -2);
    }
}

TEST(unknown_names_get_a_suggestion) {
    const std::pair<std::string, const char *> cases[] = {
        {"prot", ", did you mean \"port\"?"},
        {"max_pools", ", did you mean \"max_pool\"?"},
        {"pkt_buf", " of pgbouncer: pgbalancer does not need this setting"},
        {"database_name", ": the name must end in the number of a database, as in database_name0"},
        {"server_lifetime", ", did you mean \"connection_max_age\"?"},
        {"server_idle_timeout", ", did you mean \"connection_life_time\"?"},
        {"socket_dir", ", did you mean \"unix_socket_directories\"?"},
        {"num_init_childen", ", did you mean \"num_init_children\"?"},
        {"health_chek_perod", ", did you mean \"health_check_period\"?"},
        {"POOLMODE", ", did you mean \"pool_mode\"?"},
        {"backend_hostnam1", ", did you mean \"backend_hostname1\"?"},
        {"backend_wieght12", ", did you mean \"backend_weight12\"?"},
        {"backend_hostname", ": the name must end in a node number, as in backend_hostname0"},
        {"backend_hostname128", ": node numbers range from 0 to 127, as in backend_hostname0"},
        {"backend_hostname01", ": node numbers range from 0 to 127, as in backend_hostname0"},
        {"hostname", ": the name must end in the number of a pgbalancer, as in hostname0"},
        {"wd_port16", ": pgbalancer numbers range from 0 to 15, as in wd_port0"},
        {"pgpool_port2", ", did you mean \"pgbalancer_port2\"?"},
        {"wd_hostname", ", did you mean \"hostname0\"?"},
        {"enable_query_cache", " of pgpool-II: pgbalancer has no query cache"},
        {"server_tls_sslmode", ", did you mean \"backend_sslmode\"?"},
        {"other_wd_port1", ", did you mean \"wd_port1\"?"},
        // Near a name that does something else.
        {"failback_command",
         " of pgpool-II: pgbalancer runs no command when a node comes back; the REST API reports an event instead"},
        {"pcp_listen_addresses", " of pgpool-II: the REST API and bctl replace PCP: set rest_api_hostname instead"},
        {"white_function_list", ", did you mean \"read_only_function_list\"?"},
        {"x", ""},
    };
    for (const auto &[name, rest] : cases) {
        const std::string message = unknown_parameter_message(name);
        const std::string expected = "unknown parameter \"" + name + "\"" + rest;
        assert_string_equal(message.c_str(), expected.c_str());
    }
    const std::string long_name = unknown_parameter_message(std::string(100000, 'x'));
    assert_in_range(long_name.size(), 80, 200);
}

TEST(a_foreign_parameter_has_a_translation_or_a_reason) {
    for (const ForeignParameter &row : foreign_parameters()) {
        const std::string local_name(row.local_name);
        const bool leads =
            local_name.empty() ? !row.reason.empty() : find_parameter(local_name) || find_parameter(local_name + "0");
        if (!leads) {
            fail_msg("%s", std::string(row.name).c_str());
        }
    }
}
