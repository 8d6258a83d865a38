// join_command.cpp: `pgbalancer join`, which adds this machine to a site. site/README.md describes the steps.
#include "cli/commands.h"
#include "cli/services/member_connection.h"
#include "cli/services/member_request.h"
#include "cli/setup/config_files.h"
#include "cli/site/join_steps.h"
#include "cli/site/joining_server.h"
#include "cli/site/site_survey.h"
#include "common/clock.h"
#include "common/files.h"
#include "common/options.h"
#include "common/password_prompt.h"
#include "common/text.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <sys/file.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr const char *kJoinHelp =
    R"(Adds this machine to a site: as a member, and with a standby of the site's primary. Run it as root.
It says what it will change. After an interruption, run it again.

Usage:
  pgbalancer join HOST[:PORT] [TOKEN] [OPTION]...

HOST is the member on which "pgbalancer init --cluster" or "pgbalancer token" has printed the TOKEN.
Without TOKEN and --token-file, the token is read from standard input.

Options:
  --token-file=FILE       read the token from this file
  --no-server             add a member that serves clients, but has no PostgreSQL server
  --witness               add a member that only votes
  --cluster-name=NAME     name of the standby's cluster (default: the primary's)
  --port=PORT             port of the standby (default: that of the unused cluster, or the primary's)
  --data-directory=DIR    data directory of a new cluster (default: /var/lib/postgresql/VERSION/NAME)
  --host=HOST             name or address under which the other machines reach this one
  -y, --yes               do not ask; without a terminal, needed to replace a lost machine,
                          or the data of a standby that cannot catch up
)";

// The site visits every database before it answers.
constexpr std::chrono::minutes kJoinAnswerTimeout{10};

struct JoinOptions {
    bool help = false;
    bool yes = false;
    std::string site_host; // as given
    ServerAddress member;
    std::string token;
    std::string token_file;
    std::string own_host;
    JoinChoices choices;
};

// The port is 0 if it is no number.
ServerAddress member_address_in(const std::string &text) {
    const size_t colon = text.rfind(':');
    if (colon == std::string::npos || PeerAddress::from_text(text)) {
        return {text, Config().wd_service_port};
    }
    return {std::string(host_of(text)), number_or_zero<uint16_t>(text.substr(colon + 1))};
}

Status check_join_options(const JoinOptions &options) {
    const JoinChoices &choices = options.choices;
    if (options.member.host.empty() || options.member.port == 0) {
        return Error{"join needs a member as HOST or HOST:PORT"};
    }
    if (!options.token.empty() && !options.token_file.empty()) {
        return Error{"give either a token or --token-file"};
    }
    if (!choices.has_server &&
        (!choices.cluster_name.empty() || choices.port != 0 || !choices.data_directory.empty())) {
        return Error{"--cluster-name, --port and --data-directory cannot be used with --no-server or --witness"};
    }
    if (!choices.cluster_name.empty() && !is_plain_file_name(choices.cluster_name)) {
        return Error{"--cluster-name may contain only letters, digits, dots and underscores"};
    }
    const std::string &directory = choices.data_directory;
    if (!directory.empty() && (!directory.starts_with('/') || has_control_character(directory))) {
        return Error{"--data-directory must be an absolute path"};
    }
    return options.token.empty() || JoinToken::from_text(options.token) ? Status(Ok{})
                                                                        : JoinToken::from_text(options.token).error();
}

Result<JoinOptions> parse_join_options(std::span<const std::string> words) {
    JoinOptions options;
    JoinChoices &choices = options.choices;
    const auto store_port = [&](const std::string &value) -> Status {
        choices.port = number_or_zero<uint16_t>(value);
        return choices.port >= 1024 ? Status(Ok{}) : Error{"--port must be a number from 1024 to 65535"};
    };
    const OptionSpec specs[] = {{"help", 'h', OptionValue::none, store_constant(options.help, true), true},
                                {"yes", 'y', OptionValue::none, store_constant(options.yes, true)},
                                {"token-file", 0, OptionValue::required, store_value(options.token_file)},
                                {"no-server", 0, OptionValue::none, store_constant(choices.has_server, false)},
                                {"witness", 0, OptionValue::none, store_constant(choices.is_witness, true)},
                                {"cluster-name", 0, OptionValue::required, store_value(choices.cluster_name)},
                                {"port", 0, OptionValue::required, store_port},
                                {"data-directory", 0, OptionValue::required, store_value(choices.data_directory)},
                                {"host", 0, OptionValue::required, store_value(options.own_host)}};
    std::vector<std::string> operands;
    Status read = read_exact_options(words, specs, store_operand(operands));
    read = read && operands.size() > 2 ? Error{"join takes only a host and a token"} : read;
    operands.resize(2);
    options.site_host = operands[0];
    options.token = operands[1];
    options.member = member_address_in(options.site_host);
    choices.has_server = choices.has_server && !choices.is_witness;
    const Status valid = !read || options.help ? read : check_join_options(options);
    return valid ? Result<JoinOptions>(options) : valid.error();
}

Result<JoinToken> obtain_join_token(const JoinOptions &options) {
    constexpr size_t kMaxTokenFileBytes = 1024;
    if (!options.token.empty()) {
        return JoinToken::from_text(options.token);
    }
    if (!options.token_file.empty()) {
        const auto file = read_edited_file(options.token_file, kMaxTokenFileBytes);
        const std::string_view text = file ? file->text.view() : "";
        return file ? JoinToken::from_text(trimmed(text.substr(0, text.find_first_of("\r\n"))))
                    : make_error("could not read \"{}\": {}", options.token_file, file.error().message);
    }
    const auto line = prompt_line("Token: ", Echo::off);
    return line ? JoinToken::from_text(trimmed(line->view())) : Error{"no token was given"};
}

class JoinCommand {
  public:
    JoinCommand(const JoinOptions &options, const std::string &config_file)
        : options_(options), config_file_(config_file),
          record_path_(std::filesystem::path(config_file).replace_filename("unfinished_join")) {}

    Status run() {
        if (Status usable = read_record(); !usable) {
            return usable;
        }
        if (record_.is_admitted) {
            fmt::print("Continuing the interrupted join to {}.\n", record_.site_host);
        } else if (Status admitted = enter_site(); !admitted) {
            return admitted;
        }
        if (const Status done = record_.is_admitted ? finish() : Ok{}; !done) {
            return make_error(
                "{}\nRun \"pgbalancer join {}\" to continue; that needs no token. If the machine has been removed "
                "from the site, add a new token. The unfinished join is recorded in \"{}\".",
                done.error().message, record_.site_host, record_path_);
        }
        const auto summary = site_summary(config_file_);
        if (summary) {
            fmt::print("{}\n", *summary);
        }
        return summary ? Status(Ok{}) : summary.error();
    }

  private:
    Status read_record() {
        const auto text = read_file_text(record_path_);
        auto record = !text ? text.error() : *text ? read_join_record(**text) : JoinRecord{};
        if (!record) {
            return make_error("could not use \"{}\": {}", record_path_, record.error().message);
        }
        record_ = std::move(*record);
        if (record_.is_admitted && (is_undone_here() || is_forgotten_by_site())) {
            fmt::print("The interrupted join to {} no longer applies, so this is a new one.\n", record_.site_host);
            record_ = {};
            return delete_record();
        }
        if (record_.is_admitted && record_.site_host != options_.site_host) {
            return make_error(
                "a join to {0} is unfinished: continue it with \"pgbalancer join {0}\", or delete \"{1}\"",
                record_.site_host, record_path_);
        }
        return Ok{};
    }

    // By a purge of the package, or by `pgbalancer remove`. Until the files are written, an older marker may exist.
    bool is_undone_here() const {
        if (!record_.is_prepared) {
            return false;
        }
        if (access(config_file_.c_str(), F_OK) != 0) {
            return true;
        }
        const ConfigLoad load = load_config_file(config_file_);
        const std::optional<Config> &config = load.config ? load.config : load.partial_config;
        return config && is_removed_machine(*config);
    }

    // Only a valid token can tell. Without one, the join goes on.
    bool is_forgotten_by_site() {
        if (options_.token.empty() && options_.token_file.empty()) {
            return false;
        }
        const auto request = prepare_request();
        const auto site = request ? describe_site(*request) : request.error();
        if (!site || site->identity != record_.identity) {
            return site && record_.site_host == options_.site_host;
        }
        const ListedMachine *own = listed_with_number(site->machines, record_.admission.number);
        return own == nullptr || !(own->is_at_caller || own->name == request->name);
    }

    Status delete_record() const { return remove_file(record_path_); }

    Status save_record() const {
        const Status room = create_parent_directory(record_path_);
        const Status saved = room ? replace_edited_file(record_path_, join_record_text(record_)) : room;
        return saved ? saved : make_error("could not write \"{}\": {}", record_path_, saved.error().message);
    }

    // Each request has a connection of its own, because the user may think for long in between.
    Result<std::string> ask_site(const JoinRequest &request) {
        auto connection = MemberConnection::connect_with_token(options_.member.host, options_.member.port,
                                                               token_.value_or(JoinToken()));
        const Status sent = connection ? connection->send(join_message(request)) : connection.error();
        if (!sent) {
            return sent.error();
        }
        own_address_ = PeerAddress::from_text(request.host) ? request.host : connection->local_address().text();
        return connection->receive(kJoinAnswerTimeout);
    }

    Result<JoinRequest> prepare_request() {
        const auto token = token_ ? Result<JoinToken>(*token_) : obtain_join_token(options_);
        const auto machine = token ? find_this_machine(options_.own_host, options_.member.host) : token.error();
        if (!machine) {
            return machine.error();
        }
        token_ = *token;
        return JoinRequest{.name = machine->name, .host = machine->host, .host_is_chosen = !options_.own_host.empty()};
    }

    Result<SiteDescription> describe_site(const JoinRequest &request) {
        const auto answer = ask_site(request);
        return answer ? read_site_description(*answer) : answer.error();
    }

    // Returns without an admission if this machine is a member already.
    Status enter_site() {
        const auto request = prepare_request();
        const auto site = request ? describe_site(*request) : request.error();
        const auto is_member = site ? is_running_member(*site) : site.error();
        if (!is_member) {
            return is_member.error();
        }
        if (*is_member) {
            fmt::print("{} is a member of this site already.\n", request->name);
            return Ok{};
        }
        const auto decision = decide(*site, request->name);
        const Status agreed = decision ? announce(*site, *decision, request->name) : decision.error();
        return agreed ? request_admission(*request) : agreed;
    }

    // Fails if the machine has a configuration that is not this site's.
    Result<bool> is_running_member(const SiteDescription &site) const {
        if (access(config_file_.c_str(), F_OK) != 0) {
            return false;
        }
        const ConfigLoad load = load_config_file(config_file_);
        const std::optional<Config> &config = load.config ? load.config : load.partial_config;
        if (!config || site_identity(*config) != site.identity) {
            return make_error("\"{}\" is not this site's configuration; to replace it, stop pgbalancer and move the "
                              "file away",
                              config_file_);
        }
        return std::ranges::any_of(site.machines, [&](const ListedMachine &one) {
            return one.number == config->pgbalancer_node_id && one.is_at_caller && one.is_alive;
        });
    }

    Status check_ports(const SiteDescription &site) const {
        auto usual = parse_existing_config(config_file_, "");
        if (!usual) {
            return usual.error();
        }
        Config &config = usual->config;
        config.port = site.client_port;
        config.rest_api_port = site.rest_api_port;
        config.enable_rest_api = site.rest_api_port != 0;
        config.use_watchdog = true;
        config.pgbalancer_node_id = 0;
        config.peers = {{.hostname = site.caller_host, .witness = options_.choices.is_witness}};
        return check_site_ports(config);
    }

    Result<JoinDecision> decide(const SiteDescription &site, const std::string &name) const {
        const auto machine = inspect_joining_machine(site, name, options_.choices.has_server);
        auto decision = machine ? decide_join(site, *machine, options_.choices) : machine.error();
        Status possible = decision ? check_server_plan(*decision, site.primary) : decision.error();
        possible = possible ? check_ports(site) : possible;
        return possible ? decision : make_error("{}\nNothing was changed.", possible.error().message);
    }

    // Shows the plan, and records it if the user agrees.
    Status announce(const SiteDescription &site, const JoinDecision &decision, const std::string &name) {
        // The site lists this machine already if only the answer to an earlier request was lost.
        const bool needs_consent = decision.replaces_member && record_.identity != site.identity;
        const JoinPlan &plan = decision.plan;
        record_ = {.site_host = options_.site_host,
                   .identity = site.identity,
                   .own_address = own_address_,
                   .aside = fmt::format("/var/lib/postgresql/unused-{}-{}-{}", plan.version, plan.cluster_name,
                                        wall_now_us() / 1'000'000),
                   .plan = plan};
        fmt::print("This will:\n");
        for (const std::string &line : describe_join(site, decision, options_.choices, name, record_.aside)) {
            fmt::print("  - {}\n", line);
        }
        for (const std::string &warning : decision.warnings) {
            fmt::print(stderr, "warning: {}\n", warning);
        }
        const Status agreed = ask_for_consent(options_.yes, needs_consent ? "replace the lost machine" : "");
        return agreed ? save_record() : make_error("{}; nothing was changed", agreed.error().message);
    }

    Status request_admission(JoinRequest request) {
        request.admits = true;
        request.is_witness = options_.choices.is_witness;
        request.server_port = record_.plan.port;
        request.data_directory = record_.plan.data_directory;
        request.replaces = record_.plan.replaces;
        const auto answer = ask_site(request);
        auto admission = answer ? read_site_admission(*answer) : answer.error();
        if (!admission) {
            return admission.error();
        }
        record_.admission = std::move(*admission);
        record_.is_admitted = true;
        return save_record();
    }

    Status finish() {
        if (!record_.is_prepared) {
            const Status installed = install_site_files(record_, config_file_);
            record_.is_prepared = true;
            if (Status saved = installed ? save_record() : installed; !saved) {
                return saved;
            }
        }
        const Status done = complete_join(record_, config_file_, options_.yes);
        return done ? delete_record() : done;
    }

    const JoinOptions &options_;
    const std::string &config_file_;
    const std::string record_path_;
    std::optional<JoinToken> token_; // --token-file may be a pipe, so it is read once
    std::string own_address_;
    JoinRecord record_;
};

} // namespace

int run_join(const CommandLine &line) {
    const auto options = parse_join_options(line.arguments);
    if (!options) {
        return report_usage_error(options.error(), "join --help");
    }
    if (options->help) {
        fputs(kJoinHelp, stdout);
        return 0;
    }
    if (const Status usable = check_site_machine(line.config_file); !usable) {
        return report_error(usable.error());
    }
    const UniqueFd lock(open("/run/pgbalancer-join.lock", O_RDWR | O_CREAT | O_CLOEXEC, 0600));
    if (!lock || flock(lock.get(), LOCK_EX | LOCK_NB) != 0) {
        return report_error(errno == EWOULDBLOCK ? Error{"another \"pgbalancer join\" is running on this machine"}
                                                 : system_error("could not lock a file in /run"));
    }
    setvbuf(stdout, nullptr, _IOLBF, 0); // keeps the order with the progress on standard error
    (void)clear_libpq_environment();
    const Status joined = JoinCommand(*options, line.config_file).run();
    return joined ? 0 : report_error(joined.error());
}

} // namespace pgbalancer
