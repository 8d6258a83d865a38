// main.cpp: the entry point of `pgbalancer`: parses the command line, and runs the command that it names.

#include "cli/command_line.h"
#include "cli/commands.h"
#include "common/version.h"
#include "config.h"
#include "config/config_loader.h"
#include "main/process/daemon.h"
#include "main/process/subprocess.h"
#include "sql/parsed_commands.h"

#include <cstdio>
#include <cstring>
#include <span>

int main(int argc, char **argv) {
    using namespace pgbalancer;
    const std::span arguments(argv, static_cast<size_t>(argc));
    ProcessTitle title(argc, argv);
    if (argc > 0 && std::string_view(basename(argv[0])) == "pgbouncer") {
        return run_as_pgbouncer(arguments, title);
    }
    const auto line = parse_command_line(arguments);
    if (!line) {
        return report_usage_error(line.error(), "--help");
    }
    switch (line->command) {
    case Command::serve: return run_serve(*line, title);
    case Command::stop: return run_stop(*line);
    case Command::reload: return run_reload(*line);
    case Command::upgrade: return run_upgrade(*line);
    case Command::check_upgrade: return run_check_upgrade(*line);
    case Command::status: return run_status(*line);
    case Command::check: return run_check(*line);
    case Command::ctl: return run_ctl(*line);
    case Command::passwd: return run_passwd(*line);
    case Command::hba_test: return run_hba_test(*line);
    case Command::import: return run_import(*line);
    case Command::run_command: return run_command_service();
    case Command::join:
        title.set("join"); // hides the token from ps
        return run_join(*line);
    case Command::token: return run_token(*line);
    case Command::remove: return run_remove(*line);
    case Command::server_service: return run_server_service(*line);
    case Command::server_request: return run_server_request(*line);
    case Command::member_service: return run_member_service(*line);
    case Command::member_request: return run_member_request(*line);
    case Command::may_start: return run_may_start(*line);
    case Command::hand_over: return run_hand_over(*line);
    case Command::init:
        title.set("init"); // hides the arguments from ps: a connection string may contain a password
        return run_init(*line);
    case Command::version:
        printf("pgbalancer " PGBALANCER_VERSION "\nSQL grammar: PostgreSQL %d\nCommit: %s\n", grammar_version(),
               build_commit());
        break;
    case Command::help: fputs(kHelpText, stdout); break;
    case Command::print_sample: print_sample(stdout); break;
    case Command::print_manual: print_manual(stdout); break;
    case Command::print_man_page: print_man_page(stdout); break;
    }
    return 0;
}
