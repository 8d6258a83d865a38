// How bctl parses its command line.
#include "bctl/command_line.h"

#include <cstring>
#include <set>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer::bctl;
using namespace std::chrono_literals;

CommandResult<CommandLine> parse(std::vector<const char *> arguments) {
    arguments.insert(arguments.begin(), "bctl");
    return parse_command_line(arguments);
}

bool is(const CommandResult<CommandLine> &line, std::string_view group, std::string_view name) {
    return line && line->command != nullptr && line->command->group == group && line->command->name == name;
}

TEST(every_command_is_found_by_its_name) {
    std::set<std::string> seen;
    for (const Command &command : all_commands()) {
        std::vector<const char *> words;
        if (!command.group.empty()) {
            words.push_back(command.group.data());
        }
        words.push_back(command.name.data());
        words.insert(words.end(), command.min_arguments, "1");
        const auto line = parse(words);
        const bool new_name = seen.insert(std::string(command.group) + " " + std::string(command.name)).second;
        if (!is(line, command.group, command.name) || line->arguments.size() != command.min_arguments || !new_name) {
            fail_msg("%s %s", command.group.data(), command.name.data());
        }
    }
}

TEST(a_group_alone_is_its_first_command) {
    const auto nodes = parse({"nodes"}), pool = parse({"pool"}), config = parse({"config"}), keys = parse({"apikey"});
    assert_true(is(nodes, "nodes", "list") && is(pool, "pool", "processes"));
    assert_true(is(config, "config", "show") && is(keys, "apikey", "list"));
}

TEST(options_may_stand_anywhere) {
    const auto line =
        parse({"-H", "db1", "nodes", "--format=json", "promote", "2", "--force", "-p9090", "--wait", "5"});
    assert_true(is(line, "nodes", "promote"));
    assert_true(line->host == "db1" && line->port == 9090 && line->format == Format::json);
    assert_true(line->force && line->wait == 5s && line->arguments == std::vector<std::string>{"2"});
    const auto recover = parse({"recover", "2"});
    assert_true(is(recover, "nodes", "recover"));
    const auto plain = parse({"-F", "plain", "config", "set", "log_min_messages", "--", "-x"});
    assert_true(is(plain, "config", "set") && plain->format == Format::plain && plain->arguments[1] == "-x");
}

std::string help_about(const std::vector<const char *> &words) {
    const auto line = parse(words);
    return line && line->help ? help_text(line->arguments) : "";
}

TEST(help_is_limited_to_its_topic) {
    const std::string nodes = help_about({"help", "nodes"}), promote = help_about({"help", "nodes", "promote"});
    const std::string option = help_about({"nodes", "promote", "2", "--help"});
    const auto has = [](const std::string &text, const char *part) { return text.contains(part); };
    assert_true(has(nodes, "nodes weight ID") && has(nodes, "--wait") && !has(nodes, "pool") &&
                !has(nodes, "--follow"));
    assert_true(has(promote, "nodes promote ID") && !has(promote, "nodes weight") && !has(promote, "--seconds"));
    assert_true(option == promote);
    const auto unknown = parse({"help", "node"});
    assert_true(!unknown && unknown.error().code == ExitCode::usage);
}

TEST(help_lists_every_command) {
    const auto option = parse({"nodes", "-h"}), word = parse({"help"}), version = parse({"--version"});
    const std::string help = help_text();
    assert_true(option && option->help && word && word->help && version && version->version);
    for (const Command &command : all_commands()) {
        assert_non_null(strstr(help.c_str(), command.about));
    }
}

TEST(every_example_is_a_valid_command_line) {
    for (const Command &command : all_commands()) {
        std::string text = fmt::format("{} {} {}", command.group, command.name, command.help.example);
        std::vector<const char *> words;
        for (char *rest = text.data(); const char *word = strtok_r(rest, " ", &rest);) {
            words.push_back(word);
        }
        assert_true(is(parse(words), command.group, command.name));
    }
}

TEST(invalid_command_lines_are_refused) {
    const std::vector<const char *> cases[] = {
        {},
        {"start"},
        {"nodes", "destroy"},
        {"nodes", "info"},
        {"nodes", "promote"},
        {"nodes", "info", "1", "2"},
        {"nodes", "weight", "1"},
        {"status", "now"},
        {"list"},
        {"status", "--force"},
        {"nodes", "info", "1", "--force"},
        {"events", "--role", "admin"},
        {"--format", "xml", "status"},
        {"--format", "", "status"},
        {"-p", "0", "status"},
        {"-p", "65536", "status"},
        {"-p", "80x", "status"},
        {"nodes", "promote", "1", "--wait", "-1"},
        {"nodes", "promote", "1", "--wait", "99999999"},
        {"nodes", "promote", "1", "--wait"},
        {"--no-such", "status"},
        {"-x", "status"},
    };
    for (const auto &arguments : cases) {
        const auto line = parse(arguments);
        if (line || line.error().message.empty() || line.error().code != ExitCode::usage) {
            fail_msg("%s %s", arguments.empty() ? "" : arguments[0], arguments.size() > 1 ? arguments[1] : "");
        }
    }
}
