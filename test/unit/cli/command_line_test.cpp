// What the program understands of its arguments.
#include "cli/command_line.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

Result<CommandLine> parse(std::vector<const char *> arguments) {
    arguments.insert(arguments.begin(), "pgbalancer");
    return parse_command_line(arguments);
}

TEST(nothing_said_means_serve_as_a_daemon) {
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

TEST(every_command_has_its_word) {
    const std::pair<const char *, Command> words[] = {{"stop", Command::stop},
                                                      {"reload", Command::reload},
                                                      {"status", Command::status},
                                                      {"check", Command::check},
                                                      {"--version", Command::version},
                                                      {"--help", Command::help},
                                                      {"-V", Command::version},
                                                      {"-h", Command::help},
                                                      {"--print-sample-config", Command::print_sample},
                                                      {"--print-config-manual", Command::print_manual}};
    for (const auto &[word, command] : words) {
        const auto line = parse({word});
        if (!line || line->command != command) {
            fail_msg("%s", word);
        }
    }
}

TEST(some_commands_have_words_of_their_own) {
    for (const auto &[word, command] : {std::pair("ctl", Command::ctl), std::pair("passwd", Command::passwd),
                                        std::pair("hba-test", Command::hba_test)}) {
        const auto line = parse({"-f", "ctl", word, "--md5", "stop", "-f", "x"});
        assert_true(line && line->command == command && line->config_file == "ctl");
        assert_int_equal(line->arguments.size(), 4);
        assert_false(static_cast<bool>(parse({"stop", word})));
    }
}

TEST(what_makes_no_sense_is_refused) {
    const std::vector<const char *> cases[] = {{"start"},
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
                                               {"status", "-n"}};
    for (const auto &arguments : cases) {
        const auto line = parse(arguments);
        if (line || line.error().message.empty()) {
            fail_msg("%s %s", arguments[0], arguments.size() > 1 ? arguments[1] : "");
        }
    }
}
