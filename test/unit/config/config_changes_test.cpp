// Reloads: which parameters differ, which changes apply, and how values are shown.
#include "config/config_loader.h"
#include "config/packed_config.h"
#include "config/parameters.h"
#include "unit/config/test_configs.h"

#include <algorithm>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// "name: from -> to (reload)" each
std::string changes(const Config &running, const Config &next) {
    std::string text;
    for (const ParameterChange &change : changed_parameters(running, next)) {
        text += change.name + ": " + change.from + " -> " + change.to +
                (change.reloadable ? " (reload)\n" : " (restart)\n");
    }
    return text;
}

std::string joined(const std::vector<std::string> &names) {
    std::string text;
    for (const std::string &name : names) {
        text += (text.empty() ? "" : " ") + name;
    }
    return text;
}

// "number:hostname" each, and a minus for those that are gone.
std::string slots(const Config &config) {
    std::vector<std::string> texts;
    for (const BackendConfig &backend : config.backends) {
        texts.push_back(to_text(backend.id) + ":" + backend.hostname + (backend.removed ? "-" : ""));
    }
    return joined(texts);
}

TEST(a_config_equals_itself) {
    const Config config = config_of("backend_hostname5 = x\nhealth_check_password = y\n");
    assert_string_equal(changes(config, config).c_str(), "");
    assert_true(changes_needing_restart(config, config).empty());
}

TEST(changes_are_named) {
    const Config running = config_of("port = 1000\nhealth_check_password = old\nclient_idle_limit = 5\n"
                                     "backend_hostname1 = b\nbackend_weight1 = 2\nbackend_hostname2 = c\n");
    const Config next = config_of("port = 1001\nhealth_check_password = new\nclient_idle_limit = 5000ms\n"
                                  "listen_addresses = 'localhost, ::1'\n"
                                  "backend_hostname1 = b\nbackend_weight1 = 3\nbackend_port1 = 5433\n"
                                  "backend_flag1 = ALWAYS_PRIMARY\nbackend_hostname3 = d\n"
                                  "user_pool_mode = 'u:session'\nlog_min_messages = debug\n");
    assert_string_equal(changes(running, next).c_str(),
                        "listen_addresses: localhost -> localhost, ::1 (restart)\n"
                        "port: 1000 -> 1001 (restart)\n"
                        "user_pool_mode:  -> u:session (reload)\n"
                        "backend_port1: 5432 -> 5433 (reload)\n"
                        "backend_weight1: 2 -> 3 (reload)\n"
                        "backend_flag1: ALLOW_TO_FAILOVER -> ALLOW_TO_FAILOVER|ALWAYS_PRIMARY (reload)\n"
                        "backend_hostname2: c ->  (reload)\n"
                        "backend_hostname3:  -> d (reload)\n"
                        "health_check_password: ******** -> ******** (reload)\n"
                        "log_min_messages: notice -> debug (reload)\n");
    assert_string_equal(joined(changes_needing_restart(running, next)).c_str(), "listen_addresses port");
}

TEST(a_reload_applies_only_reloadable_parameters) {
    const Config running = config_of("port = 1000\nbackend_hostname1 = b\nbackend_weight1 = 2\nbackend_hostname2 = c\n"
                                     "backend_weight2 = 7\n");
    const Config next = config_of("port = 1001\nbackend_hostname1 = B\nbackend_weight1 = 3\nbackend_hostname3 = d\n"
                                  "client_idle_limit = 5\n");
    const Config merged = config_after_reload(running, next);
    assert_int_equal(merged.port, 1000);
    assert_int_equal(merged.client_idle_limit.count(), 5000);
    assert_string_equal(slots(merged).c_str(), "0:db 1:b- 2:c- 1:B 3:d");
    assert_true(merged.backends[3].weight == 3);
    assert_string_equal(joined(changes_needing_restart(merged, next)).c_str(),
                        joined(changes_needing_restart(running, next)).c_str());
}

TEST(a_node_keeps_its_slot) {
    const Config first = config_of("backend_hostname1 = b\nbackend_weight1 = 2\nbackend_hostname2 = c\n");
    const Config without = config_of("backend_hostname2 = c\n");
    const Config again = config_of("backend_hostname1 = b\nbackend_weight1 = 5\nbackend_hostname2 = c\n");
    const Config gone = config_after_reload(first, without);
    const Config back = config_after_reload(gone, again);
    assert_string_equal(slots(gone).c_str(), "0:db 1:b- 2:c");
    assert_string_equal(slots(back).c_str(), "0:db 1:b 2:c");
    assert_true(back.backends[1].weight == 5);
    assert_true(parameter_value(gone, "backend_weight1") == std::nullopt);
}

TEST(a_vacant_slot_is_reused) {
    const Config first = config_of("backend_hostname1 = b\nbackend_hostname2 = c\n");
    Config gone = config_after_reload(first, config_of("backend_hostname2 = c\n"));
    gone.backends[1].vacant = true;
    const Config other = config_of("backend_hostname2 = c\nbackend_hostname5 = e\nbackend_hostname6 = f\n");
    const Config taken = config_after_reload(gone, other);
    const Config back = config_after_reload(gone, first);
    assert_string_equal(slots(taken).c_str(), "0:db 5:e 2:c 6:f");
    assert_string_equal(slots(back).c_str(), "0:db 1:b 2:c");
    assert_false(taken.backends[1].vacant || back.backends[1].vacant);
}

// This also holds for a process that has missed the reloads in between.
TEST(a_child_uses_the_supervisors_slots) {
    const char *const path = "/etc/test.conf";
    const Config first = config_of("backend_hostname1 = b\nbackend_hostname2 = c\n");
    ConfigLoad load =
        load_config_layers({{{Layer::file, "backend_hostname0 = db\nbackend_hostname2 = c\nbackend_hostname5 = e\n"},
                             {Layer::override, "backend_weight5 = 7\n"}}},
                           path);
    assert_true(load.config.has_value());
    load.config->slots = {NodeNumber{0}, NodeNumber{5}, NodeNumber{2}, kNoNodeNumber, NodeNumber{9}};
    Config running = first;
    running.backends[1].removed = true;
    const Config found = config_after_reload(running, *load.config);
    assert_string_equal(slots(found).c_str(), "0:db 5:e 2:c 0:- 0:-");
    assert_true(found.backends[1].weight == 7);
    assert_true(slots_of(found) ==
                (std::vector{NodeNumber{0}, NodeNumber{5}, NodeNumber{2}, kNoNodeNumber, kNoNodeNumber}));
}

TEST(the_number_of_slots_is_limited) {
    Config running = config_of("backend_hostname1 = b\n");
    for (int i = 0; i < 16; i++) {
        running = config_after_reload(running, config_of("backend_hostname1 = b" + std::to_string(i) + "\n"));
    }
    const Config next = config_of("backend_hostname1 = last\nbackend_weight1 = 7\n");
    const Config full = config_after_reload(running, next);
    assert_int_equal(running.backends.size(), 18);
    assert_string_equal(running.backends[17].hostname.c_str(), "b15");
    assert_string_equal(joined(changes_needing_restart(running, next)).c_str(), "backend_hostname1");
    assert_true(slots(full) == slots(running));
    assert_true(full.backends[17].weight == 7);
}

// A value of each parameter that differs from its default and passes every check.
std::string other_value(const Parameter &parameter) {
    struct Other {
        std::string operator()(const BoolType &) const { return default_text == "on" ? "off" : "on"; }
        std::string operator()(const IntType &type) const {
            return std::to_string(std::to_string(type.max) == default_text ? type.min : type.max);
        }
        std::string operator()(const PortType &) const { return "7777"; }
        std::string operator()(const PermissionsType &) const { return "0700"; }
        std::string operator()(const RealType &) const { return "0.5"; }
        std::string operator()(const DurationType &type) const {
            return type.max < std::chrono::seconds(77) ? "7s" : "77s";
        }
        std::string operator()(const TextType &type) const {
            return type.kind == TextKind::address ? "'10.0.0.1'" : "'other'";
        }
        std::string operator()(const ListType &) const { return "'/other'"; }
        std::string operator()(const ChoiceType &type) const {
            return std::string(type.words[type.words[1].text == default_text ? 0 : 1].text);
        }
        std::string operator()(const BytesType &) const { return "77kB"; }
        std::string operator()(const PatternsType &) const { return "'x.*'"; }
        std::string operator()(const RedirectsType &) const { return "'x:standby(0.5)'"; }
        std::string operator()(const PoolModesType &) const { return "'x:session'"; }
        std::string operator()(const BackendFlagsType &) const { return "'ALWAYS_PRIMARY'"; }
        std::string operator()(const TagsType &) const { return "'nosync'"; }
        std::string operator()(const ServerUsersType &) const { return "'x:y'"; }
        std::string operator()(const OptionalIntType &) const { return "0"; }
        std::string operator()(const OptionalDurationType &) const { return "0"; }
        std::string operator()(const CheckQueryType &) const { return "'<empty>'"; }
        std::string operator()(const SettingsType &) const { return "'timezone=UTC'"; }
        std::string default_text;
    };
    if (const auto *list = std::get_if<ListType>(&parameter.type); list && list->kind == ListKind::addresses) {
        return "'::1'";
    }
    if (const auto *list = std::get_if<ListType>(&parameter.type); list && list->kind == ListKind::networks) {
        return "'10.0.0.0/8'";
    }
    if (parameter.name == "database_auth_query") {
        return "'SELECT $1'";
    }
    if (parameter.name == "max_pool" || parameter.name == "max_client_conn") {
        return "100"; // within the room that the start provides
    }
    if (parameter.name == "server_parameters") {
        return R"('{"work_mem":"8MB"}')";
    }
    if (parameter.name == "backend_discovery") {
        return "'patroni:http://other'";
    }
    return std::visit(Other{.default_text = default_text(parameter)}, parameter.type);
}

// Each parameter by itself: it is the one change reported, and the merge has it exactly if it is reloadable.
TEST(each_parameter_is_compared_and_merged) {
    const std::string base = "backend_hostname0 = 'db'\npool_hba_file = h\nlog_file = l\nrest_api_ssl_cert = c\n"
                             "rest_api_ssl_key = k\nhostname0 = 'a'\nhostname1 = 'b'\npgbalancer_node_id = "
                             "1\nwd_authkey = k123456789012345\nssl_cert = c\nssl_key = k\nssl_ca_cert = a\n"
                             "backend_ssl_cert = c\nbackend_ssl_key = k\nbackend_ssl_ca_cert = a\n"
                             "database_name0 = d\nuser_name0 = u\ncancel_peer_hostname1 = p\n"
                             "num_init_children = 3\n";
    const ConfigLoad running = load_conf(base);
    assert_true(running.config.has_value());
    for (const Parameter &parameter : parameter_table()) {
        if (parameter.name == kDatabaseName || parameter.name == kUserName) { // another name is another entry
            continue;
        }
        const std::string name = ParameterRef{&parameter, parameter.numbered() == Numbered::cancel_peer ? 1 : 0}.name();
        const std::string line = name + " = " + other_value(parameter) + "\n";
        const ConfigLoad next = name == "server_parameters" // no file may set it
                                    ? load_config_layers({{{Layer::file, base}, {Layer::override, line}}}, kConfPath)
                                    : load_conf(base + line);
        if (!next.config) {
            fail_msg("%s", problems_of(next).c_str());
        }
        const std::vector<ParameterChange> found = changed_parameters(*running.config, *next.config);
        const Config received = unpack_config(pack_config(*next.config, "")).value().load.config.value();
        const Config merged = config_after_reload(*running.config, received);
        const size_t left = changed_parameters(merged, *next.config).size();
        const size_t taken = changed_parameters(*running.config, merged).size();
        assert_true(changed_parameters(received, *next.config).empty());
        assert_int_equal(found.size(), 1);
        assert_string_equal(found[0].name.c_str(), name.c_str());
        assert_int_equal(found[0].reloadable, parameter.change.reloadable);
        assert_int_equal(left, parameter.change.reloadable ? 0 : 1);
        assert_int_equal(taken, parameter.change.reloadable ? 1 : 0);
    }
}

TEST(a_limit_beyond_its_room_needs_a_restart) {
    const Config running = load_conf("backend_hostname0 = db\n").config.value();
    const Config next = load_conf("backend_hostname0 = db\nmax_pool = 289\nmax_client_conn = 20001\n").config.value();
    assert_int_equal(std::ranges::count(changed_parameters(running, next), false, &ParameterChange::reloadable), 2);
    assert_true(changed_parameters(running, config_after_reload(running, next)).empty());
}

TEST(a_packed_configuration_is_read_whole_or_not_at_all) {
    const ConfigLoad load =
        load_conf("backend_hostname4 = db\ndatabase_name7 = z\ndatabase_name9 = a\nuser_name2 = u\n");
    const std::string packed = pack_config(*load.config, "keys");
    const UnpackedConfig unpacked = unpack_config(packed + pack_sources(load)).value();
    size_t accepted_parts = 0;
    for (size_t size = 0; size < packed.size(); size++) {
        accepted_parts += unpack_config(packed.substr(0, size)) ? 1 : 0;
    }
    assert_true(unpacked.keys == "keys" && unpacked.load.sources.by_name == load.sources.by_name);
    assert_true(unpacked.load.config->databases == load.config->databases);
    assert_int_equal(unpacked.load.config->find_database("a")->id, 9);
    assert_int_equal(accepted_parts, 0);
}

TEST(values_are_shown) {
    const Config config = config_of("backend_hostname3 = '/run'\nhealth_check_password = 'secret'\nport = 1\n");
    const auto value = [&](std::string_view name) { return parameter_value(config, name).value_or("(none)"); };
    assert_string_equal(value("port").c_str(), "1");
    assert_string_equal(value("Port").c_str(), "1");
    assert_string_equal(value("backend_hostname3").c_str(), "/run");
    assert_string_equal(value("backend_application_name3").c_str(), "server3");
    assert_string_equal(value("health_check_password").c_str(), "********");
    assert_string_equal(value("sr_check_password").c_str(), "");
    assert_string_equal(value("backend_hostname1").c_str(), "(none)");
    assert_string_equal(value("backend_hostname").c_str(), "(none)");
    assert_string_equal(value("nonsense").c_str(), "(none)");
}

TEST(all_values_are_described) {
    const Config config = config_of("backend_hostname3 = '/run'\nhealth_check_password = 'secret'\n");
    const std::vector<ParameterStatus> statuses = describe_parameters(config);
    size_t per_node = 0, others = 0; // this configuration has no other entries
    for (const Parameter &parameter : parameter_table()) {
        per_node += parameter.numbered() == Numbered::node ? 1 : 0;
        others += parameter.numbered() > Numbered::node ? 1 : 0;
    }
    bool consistent = true, secret_shown = false;
    for (const ParameterStatus &status : statuses) {
        consistent &= parameter_value(config, status.name) == status.value && !status.help.empty();
        secret_shown |= status.value.contains("secret");
    }
    const auto first_node = std::ranges::find(statuses, "backend_hostname0", &ParameterStatus::name);
    const auto other_node = std::ranges::find(statuses, "backend_hostname3", &ParameterStatus::name);
    const auto node_size = other_node - first_node;
    assert_int_equal(statuses.size(), parameter_table().size() + per_node - others);
    assert_int_equal(node_size, per_node);
    assert_true(consistent);
    assert_false(secret_shown);
    assert_string_equal(statuses[0].name.c_str(), "listen_addresses");
    assert_string_equal(statuses[0].default_value.c_str(), "localhost");
    assert_false(statuses[0].reloadable);
}

// A shown value can be written into a file and then means the same.
TEST(shown_values_read_back) {
    const Config config = config_of("listen_addresses = '*, ::1'\nuser_pool_mode = '\"a,b\":session, c:transaction'\n"
                                    "backend_weight0 = 0.1\nbackend_flag0 = 'ALWAYS_PRIMARY|DISALLOW_TO_FAILOVER'\n"
                                    "health_check_period = 1500ms\nunix_socket_permissions = 0\n");
    std::string text;
    for (const ParameterStatus &status : describe_parameters(config)) {
        text += status.name + " = '" + status.value + "'\n";
    }
    const ConfigLoad back = load_conf(text);
    if (!back.config) {
        fail_msg("%s", problems_of(back).c_str());
    }
    assert_true(changed_parameters(config, *back.config).empty());
}
