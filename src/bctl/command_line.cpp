#include "bctl/command_line.h"

#include "common/options.h"
#include "common/spelling.h"
#include "common/text.h"
#include "common/text_table.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer::bctl {

namespace {

// The commands that the short help explains. It only names the others.
constexpr char kCommonCommands[] = R"(
  health                 show whether all is well
  why                    say why clients wait or fail, and which command helps
  nodes                  list the servers
  sessions               list the clients
  top                    list the statements that took most time
  forecast               show what would happen if the primary failed now
  switchover [ID]        make a standby the primary
  nodes drain ID         take a node out of service; "nodes attach" returns it
  nodes recover ID       make a node a standby again; OVERWRITES its data
  config set NAME VALUE  change a parameter
  reload                 reload the configuration file
)";

constexpr char kOptionsHelp[] = R"(
Connection options:
  -f, --config-file=FILE             use the pgbalancer on this machine that runs with this configuration file
  -H, --host=HOST, -p, --port=PORT   address of the REST API (default: 127.0.0.1, 8080)
      --url=URL                      URL of the REST API, such as https://db.example.com:8443
      --cacert=FILE                  CA certificates for verifying the API's certificate
      --cert=FILE, --key=FILE        client certificate and its private key
      --insecure                     do not verify the API's certificate
  On pgbalancer's machine, root and the account that runs pgbalancer need neither these options nor a login.
  Without a URL, a TLS option selects https. The token is read from BCTL_TOKEN or ~/.config/bctl/config.yaml.

Output options:
  -F, --format=table|json|plain      default: table on a terminal, plain elsewhere
  -V, --version, -h, --help
)";

// The options that apply only to the commands that list them.
struct OptionHelp {
    std::string_view name;
    const char *text;
};
constexpr OptionHelp kCommandOptions[] = {
    {"force", "--force            attach: attach the node even if it does not answer\n"
              "                         detach: end the node's transactions at once; required for the primary\n"
              "                         promote: accept that writes may be lost\n"
              "                         recover: rebuild the node even if it is in use\n"
              "                         restart, upgrade: end transactions that take too long\n"
              "                         site take-over: even if the other site's primary still answers\n"
              "                         site follow: even if the other site fails the checks"},
    {"renew", "--renew            upgrade: keep the program, and apply the parameters that need a restart"},
    {"check", "--check            upgrade: only say what would happen"},
    {"yes", "--yes              attach, promote, recover, site: accept a loss of commits or other data"},
    {"terminate",
     "--terminate        promote, restart, follow: end transactions that outlast switchover_drain_timeout"},
    {"all", "--all              restart, instead of ID: restart the standbys one by one, then switch over"},
    {"seconds", "--seconds=N        detach, drain: time limit for open transactions (drain: 60; detach: none)\n"
                "                         restart: time limit for the server to come back (default: startup_grace)"},
    {"drain", "--drain=N          detach: like --seconds, and wait until the node is detached"},
    {"timeout", "--timeout=N        restart: same as --seconds\n"
                "                         upgrade: how long to wait for long transactions (default: 60)"},
    {"at", "--at=TIME          promote, restart: schedule for this time, such as 2026-12-24T03:00:00+01:00"},
    {"if-pending", "--if-pending       restart: only if a parameter change is waiting for a restart"},
    {"if-role", "--if-role=ROLE     restart: only if the node has this role (primary or standby)"},
    {"if-older-than", "--if-older-than=V  restart: only if the node's PostgreSQL is older than version V"},
    {"wait", "--wait=N           promote, recover, restart, drain, site: wait up to N seconds\n"
             "                         (default: 3600; 0: do not wait)\n"
             "                         pause: fail if transactions still run after N seconds; the pause continues"},
    {"mode", "--mode=MODE        stop: smart, fast or immediate (default: smart)"},
    {"follow", "--follow           events: print new events until interrupted"},
    {"node", "--node=ID          reconnect: replace only the connections to this node\n"
             "                         sessions: list only the sessions that use this node"},
    {"state", "--state=STATE,...  sessions: idle, waiting, active, idle_in_transaction or pinned"},
    {"user", "--user=NAME        sessions, top: list only those of this user"},
    {"database", "--database=NAME    sessions, top: list only those of this database"},
    {"application", "--application=NAME sessions, top: list only those with this application_name"},
    {"sort",
     "--sort=[-]FIELD    sessions: sort by this field, descending with - (default: -seconds)\n"
     "                         top: total (default), calls, executed, waited, p95, errors, primary, probes, pins"},
    {"limit", "--limit=N          sessions, top: list only the first N (default for top: 20)"},
    {"reset", "--reset            config set: return to the value in the configuration file\n"
              "                         top: forget the statements counted so far"},
    {"role", "--role=ROLE        apikey create, user add: viewer, operator or admin (default: viewer)"},
};

constexpr char kCodesHelp[] = R"(
Exit codes: 0 done, 1 failed, 2 usage, 3 no answer, 4 not allowed, 5 not found, 6 not possible now,
7 unexpected response; health only: 8 degraded, 9 down.
)";

// Returns the handler of an option whose value is a number from `min` to `max`.
template <class Target>
OptionHandler store_number(std::optional<Target> &target, uint32_t min, uint32_t max, const char *what) {
    return [&target, min, max, what](const std::string &value) -> Status {
        const auto number = parse_number<uint32_t>(value);
        if (!number || *number < min || *number > max) {
            return make_error("invalid {}: \"{}\"", what, value);
        }
        target = static_cast<Target>(*number);
        return Ok{};
    };
}

Result<ParsedOptions> read_bctl_options(std::span<const char *const> arguments, CommandLine &line) {
    const auto store_seconds = [&](std::optional<std::chrono::seconds> &target) {
        return store_number(target, 0, line.tool == Tool::ctl ? UINT32_MAX : 7 * 24 * 3600, "number of seconds");
    };
    const auto store_format = [&](const std::string &value) -> Status {
        line.format = value == "table"   ? Format::table
                      : value == "json"  ? Format::json
                      : value == "plain" ? Format::plain
                                         : Format::automatic;
        return line.format != Format::automatic ? Status(Ok{}) : make_error("unknown format \"{}\"", value);
    };
    const OptionSpec options[] = {
        {"config-file", 'f', OptionValue::required, store_value(line.config_file)},
        {"host", 'H', OptionValue::required, store_value(line.host)},
        {"port", 'p', OptionValue::required, store_number(line.port, 1, UINT16_MAX, "port")},
        {"url", 0, OptionValue::required, store_value(line.url)},
        {"format", 'F', OptionValue::required, store_format},
        {"cacert", 0, OptionValue::required, store_value(line.ca_file)},
        {"cert", 0, OptionValue::required, store_value(line.certificate_file)},
        {"key", 0, OptionValue::required, store_value(line.key_file)},
        {"insecure", 0, OptionValue::none, store_constant(line.insecure, true)},
        {"help", 'h', OptionValue::none, store_constant(line.help, true)},
        {"version", 'V', OptionValue::none, store_constant(line.version, true)},
        {"force", 0, OptionValue::none, store_constant(line.force, true)},
        {"renew", 0, OptionValue::none, store_constant(line.renew, true)},
        {"check", 0, OptionValue::none, store_constant(line.check, true)},
        {"yes", 0, OptionValue::none, store_constant(line.yes, true)},
        {"terminate", 0, OptionValue::none, store_constant(line.terminate, true)},
        {"all", 0, OptionValue::none, store_constant(line.all, true)},
        {"wait", 0, OptionValue::required, store_seconds(line.wait)},
        {"seconds", 0, OptionValue::required, store_seconds(line.seconds)},
        {"timeout", 0, OptionValue::required, store_seconds(line.seconds)},
        {"drain", 0, OptionValue::required, store_seconds(line.drain)},
        {"mode", 0, OptionValue::required, store_value(line.mode)},
        {"follow", 0, OptionValue::none, store_constant(line.follow, true)},
        {"role", 0, OptionValue::required, store_value(line.role)},
        {"reset", 0, OptionValue::none, store_constant(line.reset, true)},
        {"node", 0, OptionValue::required, store_number(line.node, 0, INT32_MAX, "node number")},
        {"state", 0, OptionValue::required, store_value(line.state)},
        {"user", 0, OptionValue::required, store_value(line.user)},
        {"database", 0, OptionValue::required, store_value(line.database)},
        {"application", 0, OptionValue::required, store_value(line.application)},
        {"sort", 0, OptionValue::required, store_value(line.sort)},
        {"limit", 0, OptionValue::required, store_value(line.limit)},
        {"at", 0, OptionValue::required, store_value(line.at)},
        {"if-pending", 0, OptionValue::none, store_constant(line.if_pending, true)},
        {"if-role", 0, OptionValue::required, store_value(line.if_role)},
        {"if-older-than", 0, OptionValue::required, store_value(line.if_older_than)},
    };
    return read_options(arguments, options);
}

// Returns the command that the first words name, or null, and removes those words.
const Command *take_command(std::vector<std::string> &words) {
    const auto take = [&](ptrdiff_t count, auto matches) -> const Command * {
        const std::span<const Command> commands = all_commands();
        const auto found = std::ranges::find_if(commands, matches);
        words.erase(words.begin(), words.begin() + (found != commands.end() ? count : 0));
        return found != commands.end() ? &*found : nullptr;
    };
    const std::string first = words[0];
    if (const Command *single = take(1, [&](const Command &c) { return c.group.empty() && c.name == first; })) {
        return single;
    }
    if (const Command *in_group = take(words.size() == 1 ? 1 : 2, [&](const Command &c) {
            return c.group == first && (words.size() == 1 || c.name == words[1]);
        })) {
        return in_group;
    }
    // "nodes" may be omitted before a command that takes a node number.
    return take(1, [&](const Command &c) { return c.group == "nodes" && c.min_arguments > 0 && c.name == first; });
}

const char *tool_name(Tool tool) { return tool == Tool::ctl ? "pgbalancer ctl" : "bctl"; }

std::string full_name(const Command &command) {
    return fmt::format("{}{}{}", command.group, command.group.empty() ? "" : " ", command.name);
}

bool begins_with(const Command &command, std::span<const std::string> words) {
    std::string text;
    for (const std::string &word : words) {
        text += word + " ";
    }
    return (full_name(command) + " ").starts_with(text);
}

bool is_help_topic(std::span<const std::string> words) {
    return std::ranges::any_of(all_commands(), [words](const Command &command) { return begins_with(command, words); });
}

// Words that are no typing errors, and the commands that users mean by them.
constexpr std::pair<std::string_view, std::string_view> kOtherWords[] = {
    {"pools", "pool list"},  {"servers", "nodes"},        {"backends", "nodes"},
    {"clients", "sessions"}, {"kill", "sessions end"},    {"failover", "switchover"},
    {"list", "nodes list"},  {"reinit", "nodes recover"}, {"shutdown", "stop"},
};

std::string_view first_word(const Command &command) { return command.group.empty() ? command.name : command.group; }

// Returns the second words of the commands in `group`.
std::vector<std::string_view> names_in(std::string_view group) {
    std::vector<std::string_view> names;
    for (const Command &command : all_commands()) {
        if (!group.empty() && command.group == group) {
            names.push_back(command.name);
        }
    }
    return names;
}

Failure unknown_command(std::span<const std::string> words, Tool tool) {
    const std::string unknown =
        fmt::format("unknown command \"{}{}\"", words[0], words.size() > 1 ? " " + words[1] : "");
    if (lists_option("init check import passwd hba-test start", words[0])) {
        return usage_failure("{}{}", unknown,
                             did_you_mean(words[0] == "start" ? "pgbalancer" : "pgbalancer " + words[0]));
    }
    if (const std::string meant = nearest_command(words); !meant.empty()) {
        return usage_failure("{}{}", unknown, did_you_mean(fmt::format("{} {}", tool_name(tool), meant)));
    }
    const std::vector<std::string_view> names = names_in(words[0]);
    return names.empty() ? usage_failure("{}", unknown)
                         : usage_failure("{}; after \"{}\", use one of: {}", unknown, words[0], fmt::join(names, ", "));
}

// Returns the end of `pgbalancer ctl help`.
std::string direct_commands_help() {
    constexpr size_t kNamesPerLine = 12;
    std::string text = "\nSpelled as one word and without --format, these commands go straight to the supervisor:";
    size_t count = 0;
    for (const Command &command : all_commands()) {
        if (command.request) {
            text += count++ % kNamesPerLine == 0 ? "\n   " : "";
            text += fmt::format(" {}", command.name == "list" ? command.group : command.name);
        }
    }
    return text + R"(
They work even if the REST API process hangs. They print tables of their own, and wait for an operation only with --wait.
Their exit codes: 0 success, 1 refused or failed, 2 invalid request, 3 pgbalancer is not running.
)";
}

} // namespace

std::string nearest_command(std::span<const std::string> words) {
    std::vector<std::string_view> first_words;
    std::vector<std::string_view> second_words;
    for (const Command &command : all_commands()) {
        first_words.push_back(first_word(command));
        second_words.push_back(command.name);
    }
    const std::string_view first = nearest_word(words[0], first_words);
    if (const std::string_view second = words.size() > 1 ? nearest_word(words[1], names_in(first)) : "";
        !second.empty()) {
        return fmt::format("{} {}", first, second);
    }
    for (const auto &[word, meant] : kOtherWords) {
        if (word == words[0]) {
            return std::string(meant);
        }
    }
    if (!first.empty()) {
        const bool has_wrong_second = first == words[0] && words.size() > 1 && !names_in(first).empty();
        return std::string(has_wrong_second ? "" : first);
    }
    // The group may be missing, as in "bctl members".
    const auto found = std::ranges::find(all_commands(), nearest_word(words[0], second_words), &Command::name);
    return found == all_commands().end() ? "" : full_name(*found);
}

CommandResult<CommandLine> parse_command_line(std::span<const char *const> arguments, Tool tool) {
    CommandLine line;
    line.tool = tool;
    const auto parsed = read_bctl_options(arguments, line);
    if (!parsed) {
        return Failure{ExitCode::usage, parsed.error().message};
    }
    std::vector<std::string> &words = line.arguments;
    words = parsed->operands;
    const bool asks_help = !words.empty() && words[0] == "help";
    if (line.help || line.version || asks_help || (words.empty() && tool == Tool::ctl)) {
        line.help = !line.version;
        line.full_help = asks_help;
        words.erase(words.begin(), words.begin() + (asks_help ? 1 : 0));
        if (std::vector<std::string> rest = words;
            !words.empty() && !is_help_topic({words.data(), 1}) && take_command(rest) != nullptr) {
            words.insert(words.begin(), "nodes"); // as in "help recover"
        }
        if (!words.empty() && !is_help_topic({words.data(), 1}) && word_after_h(arguments) == words[0]) {
            return usage_failure("-h shows the help; for a host, use \"bctl -H {}\"", words[0]);
        }
        // Drop the command's arguments from the help topic, as in "nodes weight 2 --help".
        while (!asks_help && !is_help_topic(words)) {
            words.pop_back();
        }
        return is_help_topic(words) ? CommandResult<CommandLine>(line) : unknown_command(words, tool);
    }
    if (words.empty()) {
        return usage_failure("no command given");
    }
    line.command = take_command(words);
    line.is_one_word = words.size() + 1 == parsed->operands.size();
    if (line.command == nullptr) {
        return unknown_command(words, tool);
    }
    const size_t count = words.size() + (line.all && lists_option(line.command->options, "all") ? 1 : 0);
    if (count < line.command->min_arguments || count > line.command->max_arguments) {
        return usage_failure("usage: {} {} {}", tool_name(tool), full_name(*line.command), line.command->arguments);
    }
    if ((line.config_file || tool == Tool::ctl) && (line.url || line.host || line.port)) {
        return usage_failure("cannot use {} together with --url, -H or -p", tool == Tool::ctl ? "ctl" : "-f");
    }
    for (const OptionHelp &option : kCommandOptions) {
        if (std::ranges::count(parsed->given, option.name) > 0 && !lists_option(line.command->options, option.name)) {
            return usage_failure("option --{} is not valid for \"{}\"", option.name, full_name(*line.command));
        }
    }
    return line;
}

CommandResult<std::vector<NamedValue>> parse_named_values(const CommandLine &line) {
    const bool with_values = line.command->name == "set";
    std::vector<NamedValue> values;
    for (const std::string &word : line.arguments) {
        const size_t equals = word.find('=');
        if ((equals != std::string::npos) != with_values || equals == 0) {
            return usage_failure("\"{}\" is not of the form {}", word, with_values ? "NAME=VALUE" : "NAME");
        }
        if (word.find_first_of("\n\r") != std::string::npos) {
            return usage_failure("a value cannot contain a line break");
        }
        values.push_back({word.substr(0, equals), with_values ? std::optional(word.substr(equals + 1)) : std::nullopt});
    }
    return values;
}

std::string help_text(std::span<const std::string> topic, Tool tool) {
    std::string text =
        fmt::format("{0} manages a running pgbalancer\n\nUsage: {0} [OPTION...] COMMAND\n", tool_name(tool));
    std::string options;
    std::string_view heading;
    for (const Command &command : all_commands()) {
        if (!begins_with(command, topic)) {
            continue;
        }
        options += fmt::format("{} ", command.options);
        const std::string line =
            fmt::format("  {:<31} {}\n", full_name(command) + " " + command.arguments, command.about);
        if (topic.empty()) {
            text += command.help.heading == heading ? line : fmt::format("\n{}:\n{}", command.help.heading, line);
            heading = command.help.heading;
        } else {
            text += fmt::format("\n{}      {}\n      Example: {} {}{}{}\n", line, command.help.data, tool_name(tool),
                                full_name(command), command.help.example.empty() ? "" : " ", command.help.example);
        }
    }
    std::string options_help;
    for (const OptionHelp &option : kCommandOptions) {
        options_help += lists_option(options, option.name) ? fmt::format("      {}\n", option.text) : "";
    }
    if (topic.empty()) {
        return fmt::format("{}\n\"{} help COMMAND\" shows an example, and says if the command overwrites data.\n"
                           "{}\nCommand options:\n{}{}{}",
                           text, tool_name(tool), kOptionsHelp, options_help, kCodesHelp,
                           tool == Tool::ctl ? direct_commands_help() : "");
    }
    return fmt::format("{}{}{}\nRun \"{} help\" for the options that apply to all commands.\n", text,
                       options_help.empty() ? "" : "\nOptions:\n", options_help, tool_name(tool));
}

std::string short_help_text(Tool tool) {
    constexpr size_t kScreenWidth = 80;
    std::vector<std::string_view> others;
    for (const Command &command : all_commands()) {
        const std::string_view word = first_word(command);
        if (!std::string_view(kCommonCommands).contains(fmt::format("\n  {} ", word)) &&
            std::ranges::count(others, word) == 0) {
            others.push_back(word);
        }
    }
    std::ranges::sort(others);
    return fmt::format("Usage: {0} [-f FILE{1}] [-F table|json|plain] COMMAND\n{2}\n{3}\n"
                       "\"{0} help COMMAND\" explains a command, with an example.\n"
                       "\"{0} help\" lists all commands and options.\n",
                       tool_name(tool), tool == Tool::ctl ? "" : " | --url=URL", kCommonCommands,
                       folded(fmt::format("Other commands: {}\n", fmt::join(others, ", ")), kScreenWidth, 2));
}

} // namespace pgbalancer::bctl
