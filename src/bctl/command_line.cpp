#include "bctl/command_line.h"

#include "common/number_text.h"

#include <algorithm>
#include <getopt.h>

namespace pgbalancer::bctl {

namespace {

enum LongOnly {
    kUrl = 256,
    kCaFile,
    kCertificateFile,
    kKeyFile,
    kInsecure,
    kFirstOfCommands, // the options from here on apply only to some commands
    kForceOption = kFirstOfCommands,
    kWaitOption,
    kSecondsOption,
    kModeOption,
    kFollowOption,
    kRoleOption,
    kResetOption,
    kNodeOption,
    kAtOption,
    kIfPendingOption,
    kIfRoleOption,
    kIfOlderThanOption,
};

constexpr option kOptions[] = {
    {"host", required_argument, nullptr, 'H'},
    {"port", required_argument, nullptr, 'p'},
    {"url", required_argument, nullptr, kUrl},
    {"format", required_argument, nullptr, 'F'},
    {"cacert", required_argument, nullptr, kCaFile},
    {"cert", required_argument, nullptr, kCertificateFile},
    {"key", required_argument, nullptr, kKeyFile},
    {"insecure", no_argument, nullptr, kInsecure},
    {"help", no_argument, nullptr, 'h'},
    {"version", no_argument, nullptr, 'V'},
    {"force", no_argument, nullptr, kForceOption},
    {"wait", required_argument, nullptr, kWaitOption},
    {"seconds", required_argument, nullptr, kSecondsOption},
    {"mode", required_argument, nullptr, kModeOption},
    {"follow", no_argument, nullptr, kFollowOption},
    {"role", required_argument, nullptr, kRoleOption},
    {"reset", no_argument, nullptr, kResetOption},
    {"node", required_argument, nullptr, kNodeOption},
    {"at", required_argument, nullptr, kAtOption},
    {"if-pending", no_argument, nullptr, kIfPendingOption},
    {"if-role", required_argument, nullptr, kIfRoleOption},
    {"if-older-than", required_argument, nullptr, kIfOlderThanOption},
    {nullptr, 0, nullptr, 0},
};

constexpr char kOptionsHelp[] = R"(
Connection options:
  -H, --host=HOST, -p, --port=PORT   address of the REST API (default: 127.0.0.1, 8080)
      --url=URL                      URL of the REST API, such as https://db.example.com:8443
      --cacert=FILE                  CA certificates for verifying the API's certificate
      --cert=FILE, --key=FILE        client certificate and its private key
      --insecure                     do not verify the API's certificate
  Without a URL, a TLS option selects https. The token is read from BCTL_TOKEN or ~/.config/bctl/config.yaml.

Output options:
  -F, --format=table|json|plain      default: table on a terminal, plain elsewhere
  -V, --version, -h, --help
)";

struct OptionHelp {
    CommandOption option;
    const char *text;
};
constexpr OptionHelp kCommandOptions[] = {
    {kForce, "--force            attach: attach the node even if it does not answer\n"
             "                         detach: end the node's transactions at once; required for the primary\n"
             "                         promote: accept that writes may be lost\n"
             "                         recover: rebuild the node even if it is in use\n"
             "                         restart: end transactions that take too long"},
    {kSeconds, "--seconds=N        detach, drain: time limit for open transactions (drain: 60; detach: none)\n"
               "                         restart: time limit for the server to come back (default: startup_grace)"},
    {kAt, "--at=TIME          promote, restart: schedule for this time, such as 2026-12-24T03:00:00+01:00"},
    {kIfPending, "--if-pending       restart: only if a parameter change is waiting for a restart"},
    {kIfRole, "--if-role=ROLE     restart: only if the node has this role (primary or standby)"},
    {kIfOlderThan, "--if-older-than=V  restart: only if the node's PostgreSQL is older than version V"},
    {kWait,
     "--wait=N           promote, recover, restart, drain: wait up to N seconds (default: 3600; 0: do not wait)"},
    {kMode, "--mode=MODE        stop: smart, fast or immediate (default: smart)"},
    {kFollow, "--follow           events: print new events until interrupted"},
    {kNode, "--node=ID          reconnect: replace only the connections to this node"},
    {kReset, "--reset            config set: return to the value in the configuration file"},
    {kRole, "--role=ROLE        apikey create, user add: viewer, operator or admin (default: viewer)"},
};

constexpr char kCodesHelp[] = R"(
Exit codes: 0 done, 1 failed, 2 usage, 3 no answer, 4 not allowed, 5 not found, 6 not possible now,
7 unexpected response; health only: 8 degraded, 9 down.
)";

template <class Number> std::optional<Number> number(std::string_view text, Number max) {
    const auto value = parse_number<Number>(text);
    return value && *value <= max ? value : std::nullopt;
}

std::optional<Format> format(std::string_view text) {
    if (text == "table") {
        return Format::table;
    }
    if (text == "json") {
        return Format::json;
    }
    return text == "plain" ? std::optional(Format::plain) : std::nullopt;
}

// Stores one option in `line`. Returns an error message if its value is invalid, otherwise an empty string.
std::string take_option(CommandLine &line, int which, const char *value) {
    const auto take_seconds = [&](std::optional<std::chrono::seconds> &into) -> std::string {
        constexpr uint32_t kMax = 7 * 24 * 3600;
        const auto given = number<uint32_t>(value, kMax);
        if (!given) {
            return "invalid number of seconds: \"" + std::string(value) + "\"";
        }
        into = std::chrono::seconds(*given);
        return {};
    };
    switch (which) {
    case 'H': line.host = value; break;
    case 'p':
        line.port = number<uint16_t>(value, UINT16_MAX);
        return line.port.value_or(0) != 0 ? "" : "invalid port: \"" + std::string(value) + "\"";
    case 'F':
        line.format = format(value).value_or(Format::automatic);
        return line.format != Format::automatic ? "" : "unknown format \"" + std::string(value) + "\"";
    case 'h': line.help = true; break;
    case 'V': line.version = true; break;
    case kUrl: line.url = value; break;
    case kCaFile: line.ca_file = value; break;
    case kCertificateFile: line.certificate_file = value; break;
    case kKeyFile: line.key_file = value; break;
    case kInsecure: line.insecure = true; break;
    case kForceOption: line.force = true; break;
    case kFollowOption: line.follow = true; break;
    case kResetOption: line.reset = true; break;
    case kWaitOption: return take_seconds(line.wait);
    case kSecondsOption: return take_seconds(line.seconds);
    case kNodeOption:
        line.node = number<uint32_t>(value, INT32_MAX);
        return line.node ? "" : "invalid node number: \"" + std::string(value) + "\"";
    case kAtOption: line.at = value; break;
    case kIfPendingOption: line.if_pending = true; break;
    case kIfRoleOption: line.if_role = value; break;
    case kIfOlderThanOption: line.if_older_than = value; break;
    case kModeOption: line.mode = value; break;
    default: line.role = value; break;
    }
    return {};
}

// Returns the command that the first words name, or null, and removes those words.
const Command *choose(std::vector<std::string> &words, std::span<const Command> commands) {
    const auto single = std::ranges::find_if(
        commands, [&](const Command &command) { return command.group.empty() && command.name == words[0]; });
    if (single != commands.end()) {
        words.erase(words.begin());
        return &*single;
    }
    const auto group = std::ranges::find(commands, words[0], &Command::group);
    if (group == commands.end()) {
        // "nodes" may be omitted before a command that takes a node number, as in "pgbalancer ctl".
        const auto of_node = std::ranges::find_if(commands, [&](const Command &command) {
            return command.group == "nodes" && command.min_arguments > 0 && command.name == words[0];
        });
        words.erase(words.begin());
        return of_node != commands.end() ? &*of_node : nullptr;
    }
    words.erase(words.begin());
    if (words.empty()) {
        return &*group;
    }
    const auto found = std::ranges::find_if(
        commands, [&](const Command &command) { return command.group == group->group && command.name == words[0]; });
    if (found == commands.end()) {
        return nullptr;
    }
    words.erase(words.begin());
    return &*found;
}

std::string spelled(const Command &command) {
    std::string text(command.group);
    return text.append(text.empty() ? "" : " ").append(command.name);
}

// Whether the command begins with these words.
bool is_about(const Command &command, std::span<const std::string> words) {
    std::string text;
    for (const std::string &word : words) {
        text += word + " ";
    }
    return (spelled(command) + " ").starts_with(text);
}

bool any_about(std::span<const Command> commands, std::span<const std::string> words) {
    return std::ranges::any_of(commands, [words](const Command &command) { return is_about(command, words); });
}

} // namespace

Attempt<CommandLine> parse_command_line(std::span<const char *const> arguments, std::span<const Command> commands) {
    CommandLine line;
    uint32_t command_options = 0;
    // getopt permutes its array and keeps its position in globals, so copy the array and reset the globals.
    std::vector<char *> argv;
    for (const char *argument : arguments) {
        argv.push_back(const_cast<char *>(argument));
    }
    argv.push_back(nullptr);
    const int argc = static_cast<int>(arguments.size());
    optind = 0;
    opterr = 0;
    for (int c = 0; (c = getopt_long(argc, argv.data(), ":H:p:F:hV", kOptions, nullptr)) != -1;) {
        if (c == ':' || c == '?') {
            const std::string word = argv[static_cast<size_t>(optind) - 1];
            return usage_failure(c == ':' ? "option " + word + " needs a value" : "unknown option " + word);
        }
        if (const std::string problem = take_option(line, c, optarg); !problem.empty()) {
            return usage_failure(problem);
        }
        command_options |= c >= kFirstOfCommands ? 1U << (c - kFirstOfCommands) : 0;
    }
    std::vector<std::string> words(argv.begin() + optind, argv.begin() + argc);
    const bool asks_help = !words.empty() && words[0] == "help";
    if (line.help || line.version || asks_help) {
        line.help = !line.version;
        words.erase(words.begin(), words.begin() + (asks_help ? 1 : 0));
        // Drop the command's arguments from the help topic, as in "nodes weight 2 --help".
        while (!words.empty() && !asks_help && !any_about(commands, words)) {
            words.pop_back();
        }
        if (!words.empty() && !any_about(commands, words)) {
            return usage_failure("unknown command \"" + words[0] + "\"");
        }
        line.arguments = std::move(words);
        return line;
    }
    if (words.empty()) {
        return usage_failure("no command given");
    }
    const std::string asked = words[0] + (words.size() > 1 ? " " + words[1] : "");
    line.command = choose(words, commands);
    if (line.command == nullptr) {
        return usage_failure("unknown command \"" + asked + "\"");
    }
    if (words.size() < line.command->min_arguments || words.size() > line.command->max_arguments) {
        return usage_failure("usage: bctl " + spelled(*line.command) + " " + line.command->arguments);
    }
    if ((command_options & ~line.command->options) != 0) {
        return usage_failure("one of the given options is not valid for \"" + spelled(*line.command) + "\"");
    }
    line.arguments = std::move(words);
    return line;
}

std::string help_text(std::span<const Command> commands, std::span<const std::string> topic) {
    constexpr size_t kColumn = 34;
    std::string text = "bctl manages pgbalancer through its REST API\n\nUsage: bctl [OPTION...] COMMAND\n\n";
    uint32_t options = 0;
    for (const Command &command : commands) {
        if (!is_about(command, topic)) {
            continue;
        }
        options |= command.options;
        std::string line = "  " + spelled(command) + " " + command.arguments;
        line.append(line.size() < kColumn ? kColumn - line.size() : 1, ' ');
        text += line + command.about + "\n";
    }
    text += topic.empty() ? kOptionsHelp : "";
    if (options != 0) {
        text += topic.empty() ? "\nCommand options:\n" : "\n";
    }
    for (const OptionHelp &help : kCommandOptions) {
        if ((options & help.option) != 0) {
            text.append("      ").append(help.text).append("\n");
        }
    }
    return text + (topic.empty() ? kCodesHelp : "\nRun \"bctl --help\" for the options that apply to all commands.\n");
}

} // namespace pgbalancer::bctl
