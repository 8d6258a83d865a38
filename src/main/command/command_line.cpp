#include "main/command/command_line.h"

#include "common/number_text.h"

#include <getopt.h>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

const char *const kHelpText =
    R"(pgbalancer: PostgreSQL connection pooler and load balancer

Usage:
  pgbalancer [-f FILE] init CONNECTION            set it up for an existing cluster; "init --help" says more
  pgbalancer [-f FILE] [-n]                       serve
  pgbalancer [-f FILE] stop [-m MODE] [-t SECS]   stop the running one
  pgbalancer [-f FILE] reload                     make it read its configuration again
  pgbalancer [-f FILE] status                     tell whether it runs (exit code 0 or 3)
  pgbalancer [-f FILE] check [--online]           validate the configuration; try what it needs at the servers, too
  pgbalancer [-f FILE] hba-test USER DATABASE ADDRESS [ssl]
                                                  tell which line of pool_hba_file decides about such a client
  pgbalancer [-f FILE] passwd USER                make the user's line in pool_passwd; "passwd --help" says more
  pgbalancer import FILE > pgbalancer.conf        make a configuration from a pgpool.conf or a pgbouncer.ini
  pgbalancer [-f FILE] ctl REQUEST                make the running one do something; "ctl help" lists the requests

Options:
  -f, --config-file=FILE  default: )" PGBALANCER_CONFIGURATION_DIRECTORY R"(/pgbalancer.conf
  -n, --foreground        do not become a daemon; messages go to standard error
  -m, --mode=MODE         smart: sessions end at the end of their transactions (default)
                          fast: sessions are ended at once
                          immediate: everything is killed
  -t, --timeout=SECS      how long stop waits (default: 60)
      --print-sample-config, --print-config-manual, --print-config-man-page
  -V, --version, -h, --help

Signals: SIGHUP reload; SIGTERM, SIGINT, SIGQUIT stop smart, fast, immediate; SIGUSR1 reopen the log file.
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

// `ctl`, `passwd` and the like where a command stands, and not an option's value.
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

Error usage_error(const std::string &message) { return Error{.message = message, .sqlstate = {}}; }

// `words`: what is no option. `with_words`: the command that follows them with words of its own, if there is one.
Result<Command> read_command(std::span<char *const> words, const std::string &with_words) {
    if (words.empty()) {
        return with_words.empty() ? Command::serve : *command_with_words(with_words);
    }
    const std::string word = words[0];
    if (words.size() > 1 || !with_words.empty()) {
        return usage_error("one command at a time: \"" + word + "\" or \"" +
                           (with_words.empty() ? words[1] : with_words) + "\"");
    }
    const auto found = command(word);
    return found ? Result<Command>(*found) : usage_error("unknown command \"" + word + "\"");
}

} // namespace

Result<CommandLine> parse_command_line(std::span<const char *const> arguments) {
    CommandLine result;
    bool stop_option = false;
    // getopt permutes its array and keeps its place in globals.
    std::vector<char *> argv;
    for (const char *argument : arguments) {
        argv.push_back(const_cast<char *>(argument));
    }
    // What follows such a command is its own.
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
            return usage_error("unknown stop mode \"" + std::string(optarg) + "\": smart, fast or immediate");
        case 't':
            if (const auto timeout = seconds(optarg)) {
                result.stop_timeout = *timeout;
                stop_option = true;
                break;
            }
            return usage_error("not a number of seconds: \"" + std::string(optarg) + "\"");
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
        return usage_error("-m and -t belong to stop");
    }
    if (result.online && result.command != Command::check) {
        return usage_error("--online belongs to check");
    }
    if (result.foreground && result.command != Command::serve) {
        return usage_error("-n is about serving");
    }
    return result;
}

} // namespace pgbalancer
