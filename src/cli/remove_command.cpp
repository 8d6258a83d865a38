// `pgbalancer remove`: the command line of machine_removal.h. A machine cannot remove itself, so it asks another
// member.
#include "cli/commands.h"
#include "cli/machine_removal.h"
#include "cli/site/machine_setup.h"
#include "common/options.h"
#include "common/peer_messages.h"
#include "common/text.h"

namespace pgbalancer {

namespace {

constexpr const char *kRemoveHelp =
    R"(pgbalancer [-f FILE] remove [OPTION] NAME

Removes a running or lost machine from the site. NAME is its name or its number. Run this command on any member.

A running machine stops its pgbalancer and its standby. No data is deleted. If the machine has the primary, run
"bctl switchover" first. After an interruption, run the command again.

  --dry-run  only show what would change
  --yes      do not ask at a terminal

Exit status: 0 if the machine was removed, 1 if not, 2 for a wrong command line or configuration.
)";

struct RemoveOptions {
    std::vector<std::string> names;
    bool dry_run = false;
    bool yes = false;
    bool help = false;
};

Result<RemoveOptions> parse_remove_options(std::span<const std::string> words) {
    RemoveOptions parsed;
    const OptionSpec options[] = {
        {"dry-run", 0, OptionValue::none, store_constant(parsed.dry_run, true)},
        {"yes", 'y', OptionValue::none, store_constant(parsed.yes, true)},
        {"help", 'h', OptionValue::none, store_constant(parsed.help, true), true},
    };
    if (const Status read = read_exact_options(words, options, store_operand(parsed.names)); !read) {
        return read.error();
    }
    if (!parsed.help && parsed.names.size() != 1) {
        return Error{"remove needs the name or number of one machine"};
    }
    return parsed;
}

void print_removal_line(std::string_view line) {
    std::FILE *out = line.starts_with("warning: ") || line.starts_with(kMemberErrorPrefix) ? stderr : stdout;
    fmt::print(out, "{}\n", visible(line));
    fflush(out);
}

int remove_through_other_member(const Config &config, bool only_plan) {
    Error problem{"the last machine of a site cannot be removed"};
    for (const PeerConfig &peer : config.peers) {
        if (peer.id == config.pgbalancer_node_id) {
            continue;
        }
        auto connection = MemberConnection::connect_as_member(config, peer.id);
        if (!connection) {
            problem = make_error("no other member can be asked to remove this machine: {}", connection.error().message);
            continue;
        }
        const std::string request = PeerMessageWriter(kRemoveRequestKind).put("only_plan", only_plan).take();
        const auto exit_code = ask_member(*connection, request, print_removal_line);
        return exit_code ? *exit_code : report_error(exit_code.error());
    }
    return report_error(problem);
}

int remove_member(const Config &config, int member, bool only_plan) {
    if (member == config.pgbalancer_node_id) {
        return remove_through_other_member(config, only_plan);
    }
    const Status done = remove_machine(config.source_path, member, only_plan, print_removal_line);
    return done ? 0 : report_error(done.error());
}

} // namespace

int run_remove(const CommandLine &line) {
    const auto options = parse_remove_options(line.arguments);
    if (!options) {
        return report_usage_error(options.error(), "remove --help");
    }
    if (options->help) {
        fputs(kRemoveHelp, stdout);
        return 0;
    }
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitUsage;
    }
    const auto member = find_member_by_name(*config, options->names[0]);
    if (!member) {
        return report_error(member.error());
    }
    if (const int exit_code = remove_member(*config, *member, true); exit_code != 0 || options->dry_run) {
        return exit_code;
    }
    if (const Status agreed = ask_for_consent(options->yes); !agreed) {
        return report_error(make_error("{}; nothing was changed", agreed.error().message));
    }
    return remove_member(*config, *member, false);
}

} // namespace pgbalancer
