#include "cli/command_line.h"

#include "common/number_text.h"

#include <getopt.h>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

const char *const kHelpText =
    R"(pgbalancer: PostgreSQL connection pooler and load balancer

Usage:
  pgbalancer [-f FILE] init CONNECTION            set up pgbalancer for an existing cluster; see "init --help"
  pgbalancer [-f FILE] [-n]                       start pgbalancer
  pgbalancer [-f FILE] stop [-m MODE] [-t SECS]   stop pgbalancer
  pgbalancer [-f FILE] reload                     reload the configuration
  pgbalancer [-f FILE] status                     show the status (exit code 0: running, 3: not running)
  pgbalancer [-f FILE] check [--online]           check the configuration; with --online, check the servers too
  pgbalancer [-f FILE] hba-test USER DATABASE ADDRESS [ssl]
                                                  show which line of pool_hba_file matches a client
  pgbalancer [-f FILE] passwd USER                set a user's password in pool_passwd; see "passwd --help"
  pgbalancer import FILE > pgbalancer.conf        convert a pgpool.conf or a pgbouncer.ini
  pgbalancer [-f FILE] ctl REQUEST                send a request to the running pgbalancer; see "ctl help"

Options:
  -f, --config-file=FILE  configuration file; default: )" PGBALANCER_CONFIGURATION_DIRECTORY R"(/pgbalancer.conf
  -n, --foreground        run in the foreground, and log to standard error
  -m, --mode=MODE         smart: close each session when its transaction ends (default)
                          fast: close all sessions at once
                          immediate: kill all pgbalancer processes
  -t, --timeout=SECS      how long "stop" waits (default: 60)
      --print-sample-config, --print-config-manual, --print-config-man-page
                          print all parameters as a sample file, as Markdown, or as a man page
  -V, --version           show the version
  -h, --help              show this help

Signals: SIGHUP reloads the configuration. SIGUSR1 reopens the log file.
SIGTERM, SIGINT and SIGQUIT stop pgbalancer in smart, fast and immediate mode.
)";

namespace {

enum LongOnly { kPrintSample = 256, kPrintManual, kPrintManPage, kOnline };

constexpr option kOptions[] = {
    {"config-file", required_argument, nullptr, 'f'},
    {"foreground", no_argument, nullptr, 'n'},
    {"mode", required_argument, nullptr, 'm'},
    {"timeout", required_argument, nullptr, 't'},
    {"version", no_argument, nullptr, 'V'},
    {"help", no_argument, nullptr, 'h'},
    {"online", no_argument, nullptr, kOnline},
    {"print-sample-config", no_argument, nullptr, kPrintSample},
    {"print-config-manual", no_argument, nullptr, kPrintManual},
    {"print-config-man-page", no_argument, nullptr, kPrintManPage},
    {nullptr, 0, nullptr, 0},
};

std::optional<ShutDownMode> stop_mode(std::string_view text) {
    if (text == "smart" || text == "s") {
        return ShutDownMode::smart;
    }
    if (text == "fast" || text == "f") {
        return ShutDownMode::fast;
    }
    if (text == "immediate" || text == "i") {
        return ShutDownMode::immediate;
    }
    return std::nullopt;
}

std::optional<std::chrono::seconds> seconds(std::string_view text) {
    constexpr int kMax = 1000000;
    const auto value = parse_number<int>(text);
    return value && *value >= 0 && *value <= kMax ? std::optional(std::chrono::seconds(*value)) : std::nullopt;
}

std::optional<Command> command(std::string_view word) {
    if (word == "stop") {
        return Command::stop;
    }
    if (word == "reload") {
        return Command::reload;
    }
    if (word == "status") {
        return Command::status;
    }
    if (word == "check") {
        return Command::check;
    }
    if (word == "run-command") {
        return Command::run_command;
    }
    return std::nullopt;
}

std::optional<Command> command_with_words(std::string_view word) {
    return word == "ctl"        ? std::optional(Command::ctl)
           : word == "passwd"   ? std::optional(Command::passwd)
           : word == "hba-test" ? std::optional(Command::hba_test)
           : word == "import"   ? std::optional(Command::import)
           : word == "init"     ? std::optional(Command::init)
                                : std::nullopt;
}

// Finds a command that takes its own arguments, such as `ctl` or `passwd`. Skips words that are the value of an option.
std::span<const char *const>::iterator find_command_with_words(std::span<const char *const> arguments) {
    for (auto it = arguments.begin(); it != arguments.end(); ++it) {
        const std::string_view word = *it;
        if (command_with_words(word) && it != arguments.begin()) {
            return it;
        }
        const bool takes_next =
            word == "--config-file" || word == "--mode" || word == "--timeout" ||
            (word.size() >= 2 && word[0] == '-' && word[1] != '-' && word.find_first_of("fmt") == word.size() - 1);
        if (takes_next && it + 1 != arguments.end()) {
            ++it;
        }
    }
    return arguments.end();
}

Error usage_error(const std::string &message) { return Error{message}; }

// `words` are the arguments that are not options. `with_words` is a following command that takes its own, or empty.
Result<Command> read_command(std::span<char *const> words, const std::string &with_words) {
    if (words.empty()) {
        return with_words.empty() ? Command::serve : *command_with_words(with_words);
    }
    const std::string word = words[0];
    if (words.size() > 1 || !with_words.empty()) {
        return usage_error("only one command is allowed: \"" + word + "\" or \"" +
                           (with_words.empty() ? words[1] : with_words) + "\"");
    }
    const auto found = command(word);
    return found ? Result<Command>(*found) : usage_error("unknown command \"" + word + "\"");
}

} // namespace

Result<CommandLine> parse_command_line(std::span<const char *const> arguments) {
    CommandLine result;
    bool stop_option = false;
    // Copy the arguments, because getopt reorders its array. getopt also keeps its position in globals, reset below.
    std::vector<char *> argv;
    for (const char *argument : arguments) {
        argv.push_back(const_cast<char *>(argument));
    }
    // Hide the words after a command such as `ctl` from getopt: that command parses them itself.
    const auto end = find_command_with_words(arguments);
    result.arguments.assign(end == arguments.end() ? end : end + 1, arguments.end());
    const int argc = static_cast<int>(end - arguments.begin());
    argv.resize(static_cast<size_t>(argc));
    argv.push_back(nullptr);
    optind = 0;
    opterr = 0;
    for (int c = 0; (c = getopt_long(argc, argv.data(), ":f:nm:t:Vh", kOptions, nullptr)) != -1;) {
        switch (c) {
        case 'f': result.config_file = optarg; break;
        case 'n': result.foreground = true; break;
        case 'm':
            if (const auto mode = stop_mode(optarg)) {
                result.stop_mode = *mode;
                stop_option = true;
                break;
            }
            return usage_error("unknown stop mode \"" + std::string(optarg) + "\": use smart, fast or immediate");
        case 't':
            if (const auto timeout = seconds(optarg)) {
                result.stop_timeout = *timeout;
                stop_option = true;
                break;
            }
            return usage_error("invalid number of seconds: \"" + std::string(optarg) + "\"");
        case 'V': result.command = Command::version; return result;
        case 'h': result.command = Command::help; return result;
        case kPrintSample: result.command = Command::print_sample; return result;
        case kOnline: result.online = true; break;
        case kPrintManual: result.command = Command::print_manual; return result;
        case kPrintManPage: result.command = Command::print_man_page; return result;
        case ':': return usage_error("option " + std::string(argv[static_cast<size_t>(optind) - 1]) + " needs a value");
        default: return usage_error("unknown option " + std::string(argv[static_cast<size_t>(optind) - 1]));
        }
    }
    const std::span words(argv.begin() + optind, argv.begin() + argc);
    const Result<Command> command = read_command(words, end != arguments.end() ? *end : std::string());
    if (!command) {
        return command.error();
    }
    result.command = *command;
    if (stop_option && result.command != Command::stop) {
        return usage_error("-m and -t are valid only with \"stop\"");
    }
    if (result.online && result.command != Command::check) {
        return usage_error("--online is valid only with \"check\"");
    }
    if (result.foreground && result.command != Command::serve) {
        return usage_error("-n cannot be combined with a command");
    }
    return result;
}

} // namespace pgbalancer
