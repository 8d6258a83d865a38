// main.cpp: the entry point. Loads the configuration and runs the command given on the command line.

#include "cli/check_command.h"
#include "cli/command_line.h"
#include "cli/commands.h"
#include "common/log.h"
#include "config.h"
#include "config/config_loader.h"
#include "main/address/held_address.h"
#include "main/process/daemon.h"
#include "main/process/named_files.h"
#include "main/process/outside_command.h"
#include "main/process/passphrase.h"
#include "main/process/process_title.h"
#include "main/process/service_account.h"
#include "main/process/spawn_policy.h"
#include "main/requests/control_socket.h"
#include "main/service.h"
#include "restapi/restapi.h"

#include <climits>
#include <cstdio>
#include <cstdlib>
#include <span>

namespace pgbalancer {

namespace {

constexpr int kExitUsage = 2;
constexpr int kExitStatusUnknown = 4;

// A daemon changes its directory, so the path is made absolute first.
ConfigLoad load(const std::string &given_path) {
    char absolute[PATH_MAX];
    return load_config_file(realpath(given_path.c_str(), absolute) != nullptr ? absolute : given_path);
}

void print_problems(const ConfigLoad &load, bool warnings) {
    for (const ConfigProblem &problem : load.problems) {
        if (warnings || problem.severity == ConfigSeverity::error) {
            fprintf(stderr, "%s\n", to_string(problem).c_str());
        }
    }
}

// Prints the reason if the change of account has failed.
bool has_become(const Status &became) {
    if (!became) {
        fprintf(stderr, "%s\n", became.error().message.c_str());
    }
    return static_cast<bool>(became);
}

bool is_for_account(const Config &config, AccountFor purpose) {
    return has_become(become_service_account(config, purpose));
}

bool are_named_files_good(Config config) {
    if (const Status learned = learn_passphrase(config); !learned) {
        fprintf(stderr, "%s\n", learned.error().message.c_str());
        return false;
    }
    const CredentialProblems problems = check_named_files(config);
    for (const std::string &text : problems.warnings) {
        fprintf(stderr, "%s\n", text.c_str());
    }
    for (const std::string &text : problems.errors) {
        fprintf(stderr, "%s\n", text.c_str());
    }
    return problems.errors.empty();
}

int check(const Config &config, bool online) {
    if (!is_for_account(config, AccountFor::check) || !are_named_files_good(config)) {
        return kExitDoNotRestart;
    }
    if (const Status possible = check_virtual_address(config); !possible) {
        fprintf(stderr, "%s\n", possible.error().message.c_str());
        return kExitDoNotRestart;
    }
    const std::vector<std::string> shortcomings = find_shortcomings(config);
    for (const std::string &text : shortcomings) {
        fprintf(stderr, "%s: %s\n", config.source_path.c_str(), text.c_str());
    }
    bool works = !online || try_logins(config);
    fflush(stdout);
    for (const ClusterFinding &finding : online ? check_cluster(config) : std::vector<ClusterFinding>()) {
        fprintf(stderr, "%s\n", finding.text.c_str());
        works = works && !finding.prevents;
    }
    if (!works) {
        return kExitDoNotRestart;
    }
    printf("%s: %s\n", config.source_path.c_str(),
           shortcomings.empty() ? "no errors" : "the syntax is valid, but there are problems (see above)");
    if (!online) {
        printf("The servers were not checked. To check them, run: pgbalancer check --online\n");
    }
    return 0;
}

// Implements `pgbalancer reload`. If a configured file is unusable, its old contents stay in effect and the rest is
// applied. The answer names what needs a restart. If work_dir was changed, no control socket is there yet, so SIGHUP is
// used.
int reload(const Config &config) {
    // Skip the file check if this account cannot read root's private keys. The running pgbalancer reports their errors.
    const bool sees_less = !config.pgbalancer_user.empty() && geteuid() != 0;
    // The files are checked with the rights of the running pgbalancer, which owns the pid file.
    const bool good = is_for_account(config, AccountFor::command) &&
                      has_become(become_owner_of(config.pid_file_name, config)) &&
                      (sees_less || are_named_files_good(config));
    const std::string request = "reload";
    const int exit_code =
        connect_control_socket(config.work_dir) ? run_ctl(config, {&request, 1}) : reload_instance(config);
    return good ? exit_code : kExitDoNotRestart;
}

int serve(ConfigLoad load, ProcessTitle &title, bool foreground) {
    if (!is_for_account(*load.config, AccountFor::service)) {
        return kExitDoNotRestart;
    }
    // Get the passphrase before becoming a daemon, because the user may have to type it on the terminal.
    if (const Status learned = learn_passphrase(*load.config); !learned) {
        fprintf(stderr, "%s\n", learned.error().message.c_str());
        return kExitDoNotRestart;
    }
    if (foreground) {
        log_keep_standard_error();
        StartNotice nobody;
        return run_service(std::move(load), title, nobody).exit_code;
    }
    for (const std::string &problem : check_rest_api_files(*load.config)) {
        fprintf(stderr, "%s; the REST API runs without this file until you correct it\n", problem.c_str());
    }
    auto notice = become_daemon();
    if (!notice) {
        fprintf(stderr, "pgbalancer: could not start as a daemon: %s\n", notice.error().message.c_str());
        return 1;
    }
    const ServiceEnd end = run_service(std::move(load), title, *notice);
    // This notice has an effect only if the service never became ready.
    notice->tell(end.exit_code != 0 ? end.exit_code : 1,
                 end.failure.empty() ? "stopped before startup was complete" : end.failure);
    return end.exit_code;
}

int run(const CommandLine &line, ProcessTitle &title) {
    switch (line.command) {
    case Command::version: printf("pgbalancer " PGBALANCER_VERSION "\n"); return 0;
    case Command::help: fputs(kHelpText, stdout); return 0;
    case Command::print_sample: print_sample(stdout); return 0;
    case Command::run_command: return run_outside_command();
    case Command::print_manual: print_manual(stdout); return 0;
    case Command::import: return run_import(line.arguments);
    case Command::print_man_page: print_man_page(stdout); return 0;
    default: break;
    }
    if (line.command == Command::ctl) {
        if (const auto explained = explain_ctl(line.arguments)) {
            return *explained;
        }
    }
    if (line.command == Command::passwd) {
        if (const auto explained = explain_passwd(line.arguments)) {
            return *explained;
        }
    }
    if (line.command == Command::hba_test) {
        if (const auto explained = explain_hba_test(line.arguments)) {
            return *explained;
        }
    }
    if (line.command == Command::init) {
        title.set("init"); // hides the arguments from ps: a connection string may contain a password
        return run_init(line.config_file, line.arguments);
    }
    ConfigLoad loaded = load(line.config_file);
    const bool serving = line.command == Command::serve;
    print_problems(loaded, line.command == Command::check || (serving && !line.foreground));
    // These commands work even if the configuration file has errors, so that the running instance stays controllable.
    const bool needs_little = line.command == Command::stop || line.command == Command::status ||
                              line.command == Command::ctl || line.command == Command::passwd;
    if (!loaded.config && needs_little) {
        loaded.config = std::move(loaded.flawed);
    }
    if (!loaded.config) {
        return line.command == Command::status ? kExitStatusUnknown : kExitDoNotRestart;
    }
    switch (line.command) {
    case Command::check: return check(*loaded.config, line.online);
    case Command::stop: return stop_instance(*loaded.config, line.stop_mode, line.stop_timeout);
    case Command::reload: return reload(*loaded.config);
    case Command::status: return show_instance_status(*loaded.config);
    case Command::ctl: return run_ctl(*loaded.config, line.arguments);
    case Command::passwd: return run_passwd(*loaded.config, line.arguments);
    case Command::hba_test: return run_hba_test(*loaded.config, line.arguments);
    default: return serve(std::move(loaded), title, line.foreground);
    }
}

} // namespace

} // namespace pgbalancer

int main(int argc, char **argv) {
    const auto line = pgbalancer::parse_command_line(std::span(argv, static_cast<size_t>(argc)));
    if (!line) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer --help\".\n", line.error().message.c_str());
        return pgbalancer::kExitUsage;
    }
    pgbalancer::ProcessTitle title(argc, argv);
    return pgbalancer::run(*line, title);
}
