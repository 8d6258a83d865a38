#include "cli/command_line.h"

#include "bctl/command_line.h"
#include "common/options.h"
#include "common/spelling.h"
#include "common/text.h"
#include "main/upgrade.h"

#include <algorithm>
#include <climits>
#include <cstdio>
#include <cstdlib>
#include <string_view>
#include <vector>

namespace pgbalancer {

const char *const kHelpText =
    R"(pgbalancer: PostgreSQL connection pooler and load balancer

Usage:
  pgbalancer [-f FILE] init CONNECTION            set up pgbalancer for an existing cluster; see "init --help"
  pgbalancer init --cluster                       make this machine and its server the first of a site
  pgbalancer join HOST TOKEN                      add this machine to a site; see "join --help"
  pgbalancer token [list | revoke ID]             make, list or revoke tokens for "join"
  pgbalancer remove NAME                          remove a machine from the site; see "remove --help"
  pgbalancer [-f FILE] [-n]                       start pgbalancer
  pgbalancer [-f FILE] stop [-m MODE] [-t SECS]   stop pgbalancer
  pgbalancer [-f FILE] reload                     reload the configuration
  pgbalancer [-f FILE] upgrade [--renew] [--check] [--force] [-t SECS]
                                                  replace the running program with the installed one; clients stay
  pgbalancer [-f FILE] status                     show the status (exit code 0: running, 3: not running)
  pgbalancer [-f FILE] check [--online]           check the configuration; with --online, check the servers too
  pgbalancer [-f FILE] hba-test USER DATABASE ADDRESS [ssl]
                                                  show which line of pool_hba_file matches a client
  pgbalancer [-f FILE] passwd USER                set a user's password in pool_passwd; see "passwd --help"
  pgbalancer import FILE > pgbalancer.conf        convert a pgpool.conf or a pgbouncer.ini
  pgbalancer [-f FILE] ctl COMMAND                run a command of bctl on the running pgbalancer; see "ctl help"

Options:
  -f, --config-file=FILE  configuration file; default: )" PGBALANCER_CONFIGURATION_DIRECTORY R"(/pgbalancer.conf
  -n, --foreground        run in the foreground, and log to standard error
  -m, --mode=MODE         smart: close each session when its transaction ends (default)
                          fast: close all sessions at once
                          immediate: kill all pgbalancer processes
  -t, --timeout=SECS      how long "stop" waits, or "upgrade" waits for long transactions (default: 60)
      --renew             upgrade: keep the program, and apply the parameters that need a restart
      --check             upgrade: only say what would happen
      --force             upgrade: after the timeout, disconnect the sessions that are still in the way
      --print-sample-config, --print-config-manual, --print-config-man-page
                          print all parameters as a sample file, as Markdown, or as a man page
  -V, --version           show the version
  -h, --help              show this help

Signals: SIGHUP reloads the configuration. SIGUSR1 reopens the log file.
SIGTERM, SIGINT and SIGQUIT stop pgbalancer in smart, fast and immediate mode.
)";

namespace {

struct CommandName {
    std::string_view name;
    Command command;
    bool has_own_arguments; // the command parses the words after its name itself
};

constexpr CommandName kCommandNames[] = {
    {"stop", Command::stop, false},
    {"reload", Command::reload, false},
    {"status", Command::status, false},
    {"check", Command::check, false},
    {"run-command", Command::run_command, false},
    {"ctl", Command::ctl, true},
    {"passwd", Command::passwd, true},
    {"hba-test", Command::hba_test, true},
    {"import", Command::import, true},
    {"init", Command::init, true},
    {"join", Command::join, true},
    {"token", Command::token, true},
    {"remove", Command::remove, true},
    {"server-service", Command::server_service, true},
    {"server-request", Command::server_request, true},
    {"member-service", Command::member_service, true},
    {"member-request", Command::member_request, true},
    {"may-start", Command::may_start, true},
    {"hand-over", Command::hand_over, true},
    {"upgrade", Command::upgrade, false},
    {kCheckUpgradeCommand, Command::check_upgrade, false},
};

const CommandName *find_command(std::string_view word) {
    const auto *const found = std::ranges::find(kCommandNames, word, &CommandName::name);
    return found == std::end(kCommandNames) ? nullptr : found;
}

// Words that other services have as commands, and what to run instead.
constexpr std::pair<std::string_view, const char *> kMissingCommands[] = {
    {"start", "to start pgbalancer, run it without a command, or run \"systemctl start pgbalancer\""},
    {"restart", "\"pgbalancer upgrade --renew\" restarts pgbalancer and keeps its clients, and \"bctl nodes restart\" "
                "restarts a server"},
    {"help", "use \"pgbalancer --help\""},
    {"version", "use \"pgbalancer --version\""},
};

Error unknown_command(std::span<const std::string> words) {
    const std::string unknown = fmt::format("unknown command \"{}\"", words[0]);
    std::vector<std::string_view> names;
    for (const CommandName &command : kCommandNames) {
        names.push_back(command.name);
    }
    for (const auto &missing : kMissingCommands) {
        names.push_back(missing.first);
    }
    const std::string_view own = nearest_word(words[0], names);
    // A word that bctl knows is no typing error, even if it resembles one.
    const std::string of_bctl = bctl::nearest_command(words);
    if (!of_bctl.empty() && (own.empty() || (own != words[0] && of_bctl == words[0]))) {
        return Error{unknown + did_you_mean("bctl " + of_bctl)};
    }
    for (const auto &[name, advice] : kMissingCommands) {
        if (name == own) {
            return make_error("{}; {}", unknown, advice);
        }
    }
    return Error{unknown + did_you_mean(own.empty() ? "" : fmt::format("pgbalancer {}", own))};
}

// Returns the position of the first command that has its own arguments, or else the end. Skips the values of options.
size_t find_command_with_arguments(std::span<const char *const> arguments) {
    for (size_t i = 1; i < arguments.size(); i++) {
        const std::string_view word = arguments[i];
        if (const CommandName *command = find_command(word); command != nullptr && command->has_own_arguments) {
            return i;
        }
        const bool takes_next =
            word == "--config-file" || word == "--mode" || word == "--timeout" ||
            (word.size() >= 2 && word[0] == '-' && word[1] != '-' && word.find_first_of("fmt") == word.size() - 1);
        i += takes_next ? 1 : 0;
    }
    return arguments.size();
}

Result<ParsedOptions> read_program_options(std::span<const char *const> arguments, CommandLine &line) {
    const auto store_mode = [&](const std::string &value) -> Status {
        const auto mode = parse_stop_mode(value, true);
        line.stop_mode = mode ? *mode : line.stop_mode;
        return mode ? Status(Ok{}) : mode.error();
    };
    const auto store_timeout = [&](const std::string &value) -> Status {
        constexpr int kMaxSeconds = 1000000;
        const int seconds = parse_number<int>(value).value_or(-1);
        if (seconds < 0 || seconds > kMaxSeconds) {
            return make_error("invalid number of seconds: \"{}\"", value);
        }
        line.stop_timeout = std::chrono::seconds(seconds);
        return Ok{};
    };
    const OptionSpec options[] = {
        {"config-file", 'f', OptionValue::required, store_value(line.config_file)},
        {"foreground", 'n', OptionValue::none, store_constant(line.foreground, true)},
        {"mode", 'm', OptionValue::required, store_mode},
        {"timeout", 't', OptionValue::required, store_timeout},
        {"online", 0, OptionValue::none, store_constant(line.online, true)},
        {"renew", 0, OptionValue::none, store_constant(line.renew, true)},
        {"check", 0, OptionValue::none, store_constant(line.only_check, true)},
        {"force", 0, OptionValue::none, store_constant(line.force, true)},
        {"version", 'V', OptionValue::none, store_constant(line.command, Command::version), true},
        {"help", 'h', OptionValue::none, store_constant(line.command, Command::help), true},
        {"print-sample-config", 0, OptionValue::none, store_constant(line.command, Command::print_sample), true},
        {"print-config-manual", 0, OptionValue::none, store_constant(line.command, Command::print_manual), true},
        {"print-config-man-page", 0, OptionValue::none, store_constant(line.command, Command::print_man_page), true},
    };
    return read_options(arguments, options);
}

} // namespace

Result<CommandLine> parse_command_line(std::span<const char *const> arguments) {
    CommandLine line;
    // Hide the words after a command such as `ctl` from read_options(): that command parses them itself.
    const size_t end = find_command_with_arguments(arguments);
    auto parsed = read_program_options(arguments.first(end), line);
    if (!parsed) {
        return parsed.error();
    }
    if (const std::string_view host = word_after_h(arguments.first(end));
        line.command == Command::help && !host.empty() && find_command(host) == nullptr) {
        return Error{"-h shows the help; only init takes a host, as in \"pgbalancer init -h HOST\""};
    }
    if (line.command != Command::serve) { // an option such as --help was given
        return line;
    }
    std::vector<std::string> &words = parsed->operands;
    if (end < arguments.size()) {
        const auto own_arguments = arguments.subspan(end + 1);
        words.emplace_back(arguments[end]);
        line.arguments.assign(own_arguments.begin(), own_arguments.end());
    }
    const CommandName *command = words.empty() ? nullptr : find_command(words[0]);
    if (!words.empty() && command == nullptr) {
        return unknown_command(words);
    }
    if (words.size() > 1) {
        return make_error("only one command is allowed: \"{}\" or \"{}\"", words[0],
                          end < arguments.size() ? words.back() : words[1]);
    }
    line.command = command != nullptr ? command->command : Command::serve;
    const bool is_upgrade = line.command == Command::upgrade;
    const auto is_stop_option = [&](std::string_view name) {
        return lists_option(is_upgrade ? "mode" : "mode timeout", name);
    };
    if (line.command != Command::stop && std::ranges::any_of(parsed->given, is_stop_option)) {
        return Error{"-m and -t are valid only with \"stop\"; \"upgrade\" takes -t too"};
    }
    if ((line.renew || line.only_check || line.force) && !is_upgrade) {
        return Error{"--renew, --check and --force are valid only with \"upgrade\""};
    }
    if (line.online && line.command != Command::check) {
        return Error{"--online is valid only with \"check\""};
    }
    if (line.foreground && line.command != Command::serve) {
        return Error{"-n cannot be combined with a command"};
    }
    return line;
}

Result<ShutDownMode> parse_stop_mode(std::string_view text, bool allow_initial) {
    constexpr std::pair<std::string_view, ShutDownMode> kModes[] = {
        {"smart", ShutDownMode::smart}, {"fast", ShutDownMode::fast}, {"immediate", ShutDownMode::immediate}};
    for (const auto &[name, mode] : kModes) {
        if (text == name || (allow_initial && text == name.substr(0, 1))) {
            return mode;
        }
    }
    return make_error("unknown stop mode \"{}\": use smart, fast or immediate", text);
}

ConfigLoad load_configuration(const CommandLine &line) {
    char absolute[PATH_MAX]; // a daemon changes its directory, so the path is made absolute first
    ConfigLoad load =
        load_config_file(realpath(line.config_file.c_str(), absolute) != nullptr ? absolute : line.config_file);
    const bool print_warnings = line.command == Command::check || (line.command == Command::serve && !line.foreground);
    for (const ConfigProblem &problem : load.problems) {
        // An upgrade prints the first error that the new program finds.
        if (print_warnings ||
            (problem.severity == ConfigSeverity::error && (line.command != Command::upgrade || !load.partial_config))) {
            fprintf(stderr, "%s\n", to_string(problem).c_str());
        }
    }
    // These commands work even if the configuration file has errors, so that the running instance stays controllable.
    const bool tolerates_errors = line.command == Command::stop || line.command == Command::status ||
                                  line.command == Command::ctl || line.command == Command::passwd ||
                                  line.command == Command::upgrade || line.command == Command::hand_over;
    if (!load.config && tolerates_errors) {
        load.config = std::move(load.partial_config);
    }
    return load;
}

int report_error(const Error &error, int exit_code) {
    fprintf(stderr, "pgbalancer: %s\n", error.message.c_str());
    return exit_code;
}

int report_usage_error(const Error &error, const char *help_arguments) {
    return report_error(make_error("{}\nTry \"pgbalancer {}\".", error.message, help_arguments), kExitUsage);
}

bool succeeded(const Status &status) {
    if (!status) {
        fprintf(stderr, "%s\n", status.error().message.c_str());
    }
    return static_cast<bool>(status);
}

} // namespace pgbalancer
