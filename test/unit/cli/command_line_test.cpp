// How pgbalancer parses its command line, including the requests of `pgbalancer ctl`.
#include "bctl/command_line.h"
#include "cli/command_line.h"
#include "cli/commands.h"
#include "cli/setup/init_options.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

Result<CommandLine> parse(std::vector<const char *> arguments) {
    arguments.insert(arguments.begin(), "pgbalancer");
    return parse_command_line(arguments);
}

TEST(no_arguments_start_a_daemon) {
    const auto line = parse({});
    assert_true(static_cast<bool>(line));
    assert_true(line->command == Command::serve && !line->foreground);
    assert_string_equal(line->config_file.c_str(), PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf");
}

TEST(options_and_commands_in_any_order) {
    const auto first = parse({"-f", "a.conf", "stop", "-m", "fast", "-t", "5"});
    const auto second = parse({"stop", "-mi", "--config-file=b.conf"});
    const auto third = parse({"-nf", "c.conf"});
    assert_true(first && second && third);
    assert_true(first->command == Command::stop && first->stop_mode == ShutDownMode::fast && first->stop_timeout == 5s);
    assert_string_equal(first->config_file.c_str(), "a.conf");
    assert_true(second->command == Command::stop && second->stop_mode == ShutDownMode::immediate);
    assert_string_equal(second->config_file.c_str(), "b.conf");
    assert_true(third->command == Command::serve && third->foreground);
}

TEST(every_command_is_found_by_its_name) {
    const std::pair<const char *, Command> words[] = {
        {"stop", Command::stop},
        {"reload", Command::reload},
        {"status", Command::status},
        {"check", Command::check},
        {"--version", Command::version},
        {"--help", Command::help},
        {"-V", Command::version},
        {"-h", Command::help},
        {"--print-sample-config", Command::print_sample},
        {"--print-config-manual", Command::print_manual},
    };
    for (const auto &[word, command] : words) {
        const auto line = parse({word});
        if (!line || line->command != command) {
            fail_msg("%s", word);
        }
    }
}

TEST(some_commands_parse_their_own_arguments) {
    for (const auto &[word, command] : {std::pair("ctl", Command::ctl), std::pair("passwd", Command::passwd),
                                        std::pair("hba-test", Command::hba_test)}) {
        const auto line = parse({"-f", "ctl", word, "--md5", "stop", "-f", "x"});
        assert_true(line && line->command == command && line->config_file == "ctl");
        assert_int_equal(line->arguments.size(), 4);
        assert_false(static_cast<bool>(parse({"stop", word})));
    }
}

TEST(invalid_command_lines_are_refused) {
    const std::vector<const char *> cases[] = {
        {"start"},
        {"-x"},
        {"--no-such"},
        {"-f"},
        {"stop", "-m", "slow"},
        {"stop", "reload"},
        {"-m", "fast"},
        {"reload", "-t", "3"},
        {"stop", "-t", "-1"},
        {"stop", "-t", "1x"},
        {"stop", "-t", ""},
        {"status", "-n"},
    };
    for (const auto &arguments : cases) {
        const auto line = parse(arguments);
        if (line || line.error().message.empty()) {
            fail_msg("%s %s", arguments[0], arguments.size() > 1 ? arguments[1] : "");
        }
    }
}

Result<CtlRequest> parse_ctl(const std::vector<std::string> &words) {
    std::vector<const char *> arguments{"ctl"};
    for (const std::string &word : words) {
        arguments.push_back(word.c_str());
    }
    const auto line = bctl::parse_command_line(arguments, bctl::Tool::ctl);
    const std::optional<RequestKind> kind = line && line->is_one_word ? line->command->request : std::nullopt;
    return kind ? make_ctl_request(*kind, *line) : Error{"no request for the supervisor"};
}

TEST(ctl_requests_get_their_operands_and_options) {
    const auto detach = parse_ctl({"detach", "3", "--drain", "20"});
    const auto forced = parse_ctl({"detach", "--force", "3"});
    const auto weight = parse_ctl({"weight", "0", "2.5"});
    const auto any = parse_ctl({"promote"});
    const auto that_one = parse_ctl({"promote", "7", "--force"});
    const auto pause = parse_ctl({"pause", "--wait", "9"});
    const auto stop = parse_ctl({"stop", "fast"});
    assert_true(detach && forced && weight && any && that_one && pause && stop);
    assert_true(detach->body.kind == RequestKind::detach && detach->body.node == 3 && detach->body.seconds == 20);
    assert_true(detach->body.wait_until_detached && !forced->body.wait_until_detached);
    assert_false(detach->body.force);
    assert_true(forced->body.force && forced->body.node == 3);
    assert_true(weight->body.kind == RequestKind::set_weight && weight->body.weight == 2.5);
    assert_true(any->body.node == -1 && that_one->body.node == 7 && that_one->body.force);
    assert_true(pause->body.seconds == 9);
    assert_true(stop->body.mode == ShutDownMode::fast);
    assert_true(parse_ctl({"maintenance"})->body.kind == RequestKind::show_maintenance);
    assert_true(parse_ctl({"maintenance", "on"})->body.kind == RequestKind::begin_maintenance);
    assert_true(parse_ctl({"maintenance", "off"})->body.kind == RequestKind::end_maintenance);
}

TEST(ctl_requests_can_be_scheduled_or_conditional) {
    const auto switchover = parse_ctl({"promote", "--at", "2026-12-24T03:00:00+01:00"});
    const auto restart = parse_ctl({"restart", "2", "--if-pending", "--if-role", "standby", "--if-older-than", "16.4",
                                    "--timeout", "30", "--at", "2026-12-24T02:00Z"});
    const auto now = parse_ctl({"restart", "0"});
    const auto unschedule = parse_ctl({"unschedule", "77"});
    assert_true(switchover && restart && now && unschedule);
    assert_true(switchover->body.at_us == 1798077600000000 && switchover->body.node == -1 &&
                switchover->body.leader == -1);
    assert_true(restart->body.node == 2 && restart->body.seconds == 30 && restart->body.at_us == 1798077600000000);
    const RestartConditions &conditions = restart->body.conditions;
    assert_true(conditions.pending == 1 && conditions.role == NodeRole::standby && conditions.older_than == 160004);
    assert_true(now->body.at_us == 0 && now->body.conditions == RestartConditions());
    assert_true(unschedule->body.schedule == 77);
}

TEST(ctl_cancels_the_running_operation_or_a_named_one) {
    const auto running = parse_ctl({"cancel"});
    const auto named = parse_ctl({"cancel", "7", "--force"});
    assert_true(running && running->body.kind == RequestKind::cancel_operation && running->body.schedule == 0);
    assert_true(named && named->body.schedule == 7 && named->body.force);
    assert_false(parse_ctl({"cancel", "0"}) || parse_ctl({"cancel", "x"}) || parse_ctl({"cancel", "1", "2"}));
}

TEST(init_joins_the_options_of_psql_to_a_connection_string) {
    const struct {
        std::vector<std::string> words;
        const char *conninfo;
    } cases[] = {
        {{"db1"}, "postgresql://db1"},
        {{"-h", "db1,db2", "-p5433", "-U", "it's"}, "host='db1,db2' port='5433' user='it\\'s'"},
        {{"shop", "-h", "db1"}, "dbname='shop' host='db1'"},
        {{"-d", "user=a", "-U", "b"}, "user='a' user='b'"},
        {{"-d", "user=a", "db1"}, "refused"},
        {{"-U"}, "refused"},
        {{"-h", "postgresql://db1"}, "help"},
    };
    for (const auto &c : cases) {
        const auto options = parse_init(c.words);
        const std::string found = !options ? "refused" : options->help ? "help" : options->conninfo;
        if (found != c.conninfo) {
            fail_msg("%s: %s", c.conninfo, found.c_str());
        }
    }
}

TEST(ctl_quotes_parameter_values) {
    const auto set = parse_ctl({"set", "a=1", "b=it's \\d # = x", "c="});
    const auto reset = parse_ctl({"reset", "a", "b"});
    assert_true(set && reset);
    assert_string_equal(set->text.c_str(), "a = '1'\nb = 'it''s \\d # = x'\nc = ''\n");
    assert_string_equal(reset->text.c_str(), "a\nb\n");
}

TEST(invalid_ctl_requests_are_refused) {
    const std::vector<std::string> cases[] = {
        // clang-format off
        {"dance"}, {"nodes", "1"}, {"unschedule"}, {"stop", "now"}, {"maintenance", "ON"}, {"maintenance", "on", "off"},
        {"attach"}, {"attach", "x"}, {"attach", "-1"}, {"attach", "1", "2"}, {"attach", "99999999999"},
        {"attach", "1", "--for"}, {"detach", "1", "--drain"}, {"detach", "1", "--drain", "-3"},
        {"weight", "1"}, {"weight", "1", "nan"}, {"weight", "1", "1", "--force"},
        {"restart"}, {"restart", "1", "--if-role", "replica"}, {"restart", "1", "--if-older-than"},
        {"restart", "1", "--at"}, {"restart", "1", "--at", "2026-12-24T03:00:00"},
        {"promote", "1", "--if-pending"}, {"recover", "1", "--at", "2026-12-24T03:00Z"},
        {"set"}, {"set", "a"}, {"set", "=1"}, {"set", "a=1\nb=2"}, {"reset", "a=1"},
        // clang-format on
    };
    for (const auto &words : cases) {
        if (parse_ctl(words)) {
            fail_msg("accepted: %s …", words.front().c_str());
        }
    }
}
