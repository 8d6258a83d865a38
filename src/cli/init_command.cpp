// init_command.cpp: `pgbalancer init`: sets up pgbalancer for an existing cluster, as doc/QUICK_START.md describes, and
// reports what it has done. InitCommand::run() lists the steps; the parts that they use are in setup/.
#include "child/credentials.h"
#include "cli/check_command.h"
#include "cli/commands.h"
#include "cli/init_cluster_command.h"
#include "cli/setup/cluster_search.h"
#include "cli/setup/config_files.h"
#include "cli/setup/failover_settings.h"
#include "cli/setup/init_options.h"
#include "cli/setup/init_report.h"
#include "cli/setup/node_matching.h"
#include "cli/setup/promoter.h"
#include "cli/setup/roles.h"
#include "cli/setup/server_info.h"
#include "cli/site/site_config.h"
#include "common/files.h"
#include "common/network.h"
#include "common/password_prompt.h"
#include "common/passwords.h"
#include "common/result.h"
#include "common/text.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "config/other_site.h"
#include "failover/commands.h"
#include "failover/conditions.h"
#include "main/process/daemon.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cctype>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <fmt/format.h>
#include <string>
#include <unistd.h>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// Builds a connection string from cluster_admin_user, as set by an earlier run. It is used if the command line gives
// none, so the user needs no superuser login of their own. A setup without failover has only the other role.
std::string configured_login(const ExistingConfig &existing) {
    const Config &config = existing.config;
    const bool has_only_own_user = config.cluster_admin_user.empty() && !manages_servers(existing, {}) &&
                                   config.auth_query == kPasswordFunctionQuery;
    const std::string &user = has_only_own_user ? config.auth_user : config.cluster_admin_user;
    const std::string &password = has_only_own_user ? config.auth_password : config.cluster_admin_password;
    std::string hosts;
    std::string ports;
    for (const BackendConfig &backend : config.backends) {
        hosts += (hosts.empty() ? "" : ",") + backend.hostname;
        ports += (ports.empty() ? "" : ",") + std::to_string(backend.port);
    }
    if (hosts.empty() || user.empty()) {
        return {};
    }
    return format_conninfo({{"host", hosts}, {"port", ports}, {"user", user}, {"password", password}});
}

class InitCommand {
  public:
    InitCommand(InitOptions options, std::string config_file);

    // Runs all steps. If the cluster cannot be examined or prepared, writes no configuration and starts nothing.
    Status run();
    void print_report() const;
    std::string with_own_options(std::string_view text) const;

  private:
    Status read_installation();
    Status examine_cluster();
    Status use_named_servers();
    Status choose_promoter();
    Status take_over();
    Status check_replication_options() const;
    Status confirm_failover() const;
    Status print_role_script();
    Status choose_logins_without_roles();
    Status create_roles();
    Status record_own_part();
    void report_members();
    void name_primary();
    void report_failover();
    void detect_cluster_manager();
    Status load_draft();
    Status write_files();
    Status write_password_files();
    Status check_operations();
    void report_hosted_limits();
    void report_setup_problems();
    std::vector<ConfigSection> sections() const;
    bool may_create_superuser() const;
    bool declines_failover() const { return options_.no_failover || !other_promoter_.empty(); }
    bool wants_failover() const;
    bool wants_commands() const;
    bool wants_auto_recovery() const;

    InitOptions options_;
    std::string config_file_;
    OwnRoles own_;
    std::string api_secret_;
    ServiceStarter starter_ = ServiceStarter::none;
    ServiceOwner owner_;
    ExistingConfig existing_;
    std::string stored_text_;                 // the file before this run; --take-over changes existing_.text
    std::optional<std::string> changed_site_; // standby_cluster, if "bctl site" has overridden the file
    std::string other_promoter_;              // describes the pgbalancer because of which this one gets no failover
    InspectedCluster cluster_;
    std::vector<ServerInfo> former_nodes_; // see NodeDraft::former
    std::vector<ConninfoOption> tls_;
    SecretText login_password_;  // of the user's login; empty unless the cluster is hosted or a standby cluster
    std::string login_database_; // the database that the user's login names
    std::string first_client_;   // name of the user that this run of init has added to pool_passwd
    bool wants_channel_binding_ = false;
    std::string new_roles_; // describes the created roles, for the report
    std::string discovery_; // the new backend_discovery value, if the nodes are to be discovered
    std::string text_;      // the text of the new configuration file
    Config config_;         // the new configuration, including the nodes that were found
    InitReport report_;
    unsigned prevented_ = 0;   // the Hindrance bits of the operations that check_operations() has found impossible
    bool has_checked_ = false; // prevented_ is known
    bool started_ = false;
};

InitCommand::InitCommand(InitOptions options, std::string config_file)
    : options_(std::move(options)), config_file_(std::move(config_file)),
      own_{.user = options_.role, .user_password = new_password(), .admin_password = new_password()},
      api_secret_(new_password()) {
    if (!options_.directory.empty()) {
        config_file_ = options_.directory + "/pgbalancer.conf";
    }
    std::error_code error;
    config_file_ = std::filesystem::absolute(config_file_, error).lexically_normal();
}

Status InitCommand::run() {
    if (Status read = read_installation(); !read) {
        return read;
    }
    if (Status examined = options_.print_sql ? use_named_servers() : examine_cluster(); !examined) {
        return examined;
    }
    if (Status chosen = options_.print_sql ? Ok{} : choose_promoter(); !chosen) {
        return chosen;
    }
    if (Status possible = check_replication_options(); !possible) {
        return possible;
    }
    if (Status drafted = load_draft(); !drafted) {
        return drafted;
    }
    if (Status confirmed = confirm_failover(); !confirmed) {
        return confirmed;
    }
    if (Status chosen = cluster_.site_link ? choose_logins_without_roles() : Ok{}; !chosen) {
        return chosen;
    }
    if (options_.print_sql) {
        return print_role_script();
    }
    if (Status made = cluster_.site_link ? Ok{} : create_roles(); !made) {
        return made;
    }
    if (Status recorded = cluster_.site_link ? Ok{} : record_own_part(); !recorded) {
        return recorded;
    }
    if (!cluster_.is_hosted) { // a provider's own addresses are unreachable, or change
        former_nodes_ = find_standbys(cluster_, existing_.config, config_, report_);
    }
    report_members();
    name_primary();
    detect_cluster_manager();
    if (Status drafted = load_draft(); !drafted) {
        return drafted;
    }
    if (Status written = write_files(); !written) {
        return written;
    }
    report_failed_logins(cluster_, config_, report_);
    if (Status checked = check_operations(); !checked) {
        return checked;
    }
    report_failover();
    report_unreachable_servers(cluster_, config_, report_);
    report_hosted_limits();
    report_setup_problems();
    report_remaining_work(cluster_, config_, owner_, report_);
    started_ = options_.start && start_or_reload(config_, starter_);
    return started_ || !options_.start ? Status(Ok{}) : Error{"pgbalancer was set up, but could not be started"};
}

// Adds the options to the commands in a message that make them act on this installation.
std::string InitCommand::with_own_options(std::string_view text) const {
    const auto word = [](const std::string &path) {
        const bool is_plain =
            std::ranges::all_of(path, [](unsigned char c) { return isalnum(c) != 0 || strchr("/._-", c) != nullptr; });
        std::string inner;
        for (const char c : path) {
            inner += c == '\'' ? "'\\''" : std::string(1, c);
        }
        return is_plain ? path : "'" + inner + "'";
    };
    const bool is_default = config_file_ == PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf";
    const std::string file = is_default ? "" : fmt::format("-f {} ", word(config_file_));
    std::string init = options_.directory.empty()
                           ? file + "init"
                           : "init --directory=" + word(std::filesystem::path(config_file_).parent_path());
    init += options_.no_failover && !cluster_.provider_is_assumed ? " --no-failover" : "";
    std::string result(text);
    for (const std::string command : {"init", "nodes ", "passwd ", "reload\"", "check --online", "upgrade --renew"}) {
        const std::string program = command == "nodes " ? "bctl " : "pgbalancer ";
        const std::string bare = program + command;
        const std::string full = program + (command == "init" ? init : file + command);
        for (size_t at = result.find(bare); at != std::string::npos; at = result.find(bare, at + full.size())) {
            result.replace(at, bare.size(), full);
        }
    }
    return result;
}

void InitCommand::print_report() const {
    FILE *out = options_.print_sql ? stderr : stdout;
    fputs(with_own_options(report_.done).c_str(), out);
    if (started_ && !first_client_.empty()) {
        fprintf(out, "\nConnect with the same password:\n\n    psql -h localhost -p %u -U %s %s\n",
                static_cast<unsigned>(config_.port), first_client_.c_str(), login_database_.c_str());
    } else if (started_) {
        fprintf(out,
                "\nConnect as you do to PostgreSQL, with the same users and passwords:\n\n"
                "    psql -h localhost -p %u -U USER DATABASE\n",
                static_cast<unsigned>(config_.port));
    }
    if (!report_.to_do.empty()) {
        fprintf(out, "\nStill to do:\n%s", with_own_options(report_.to_do).c_str());
    }
}

Status InitCommand::read_installation() {
    auto present = read_existing_config(config_file_);
    if (!present) {
        return present.error();
    }
    existing_ = std::move(*present);
    stored_text_ = existing_.text;
    const auto in_force = load_config_file(config_file_).config;
    if (in_force && in_force->standby_cluster != existing_.config.standby_cluster) {
        changed_site_ = existing_.config.standby_cluster = in_force->standby_cluster;
    }
    own_.user = own_role_in(existing_.config, own_.user);
    starter_ = geteuid() == 0 ? service_starter(config_file_) : ServiceStarter::none;
    auto owner = find_service_owner(existing_.config.work_dir);
    if (!owner) {
        return owner.error();
    }
    owner_ = std::move(*owner);
    return create_parent_directory(config_file_);
}

Status InitCommand::examine_cluster() {
    InitLogin login(options_.conninfo.empty() ? configured_login(existing_) : options_.conninfo, prompt_password);
    if (Status good = login.check(); !good) {
        return good;
    }
    const std::string &before = existing_.config.standby_cluster;
    if (!before.empty() && !options_.standby_cluster.empty() && before != options_.standby_cluster) {
        return Error{"standby_cluster is already set; change it with \"bctl site follow\""};
    }
    auto cluster = inspect_cluster(login, existing_.config, before.empty() ? options_.standby_cluster : before);
    if (!cluster) {
        return cluster.error();
    }
    cluster_ = std::move(*cluster);
    own_.database = cluster_.primary.database();
    if (!existing_.sets("health_check_password")) {
        own_.user = role_name_unused_by_standbys(cluster_.primary, own_.user);
    }
    tls_ = login.tls();
    if (login.bypasses_pooler()) {
        report_.add_done("Note",
                         "pgbalancer connects to the server, not to the provider's pooler: \"-pooler\" was removed");
    }
    if (cluster_.is_hosted || cluster_.site_link) {
        login_password_ = login.accepted_password();
    }
    if (cluster_.is_hosted) {
        login_database_ = login.database() == cluster_.primary.user() ? "DATABASE" : login.database();
        wants_channel_binding_ = login.requires_channel_binding();
        // pgbalancer's default would not encrypt a connection that psql encrypts.
        if (login.was_encrypted() && std::ranges::count(tls_, "sslmode", &ConninfoOption::keyword) == 0) {
            tls_.push_back({.keyword = "sslmode", .value = "require"});
        }
    }
    for (ServerInfo &member : cluster_.members) {
        member.address = address_for_roles(member);
    }
    return Ok{};
}

Status InitCommand::use_named_servers() {
    const InitLogin login(options_.conninfo, prompt_password);
    if (Status good = login.check(); !good) {
        return good;
    }
    tls_ = login.tls();
    cluster_.passwords = ClientPasswords::from_servers;
    if (!options_.standby_cluster.empty()) {
        cluster_.site_link.emplace().servers = options_.standby_cluster;
    }
    for (const ServerAddress &server : login.servers()) {
        if (server.host.empty()) {
            return Error{"--print-sql does not connect, so you must name all servers, as in postgresql://db1,db2"};
        }
        const auto same = [&](const ServerAddress &other) { return is_same_server(server, other); };
        const BackendConfig *node = node_at(existing_.config, server);
        if (std::ranges::none_of(cluster_.members, same, &ServerInfo::address)) {
            cluster_.members.emplace_back().address = node != nullptr ? backend_address(*node) : server;
            cluster_.members.back().login_is_superuser = true;
        }
    }
    return Ok{};
}

// An installation that is a promoter already stays one; check_operations() then warns of the other.
Status InitCommand::choose_promoter() {
    if (cluster_.site_link) { // the recorded promoter is the other site's
        return options_.take_over
                   ? Status(Error{"--take-over is not for a standby cluster; see \"bctl site take-over\""})
                   : Ok{};
    }
    if (options_.take_over) {
        return take_over();
    }
    const Config &before = existing_.config;
    const bool is_established =
        !before.backends.empty() && (existing_.sets("cluster_admin_user") || is_running(before));
    if (is_established || !manages_servers(existing_, cluster_.manager)) {
        return Ok{};
    }
    const std::vector<OtherPromoter> others = find_other_promoters(cluster_.primary, before);
    if (others.empty()) {
        return Ok{};
    }
    own_.user = existing_.sets("health_check_password") ? own_.user : free_role_name(cluster_.primary, own_.user);
    if (!options_.no_failover) {
        other_promoter_ = others.front().description;
        report_.add_done("Failover",
                         fmt::format("off here, because {} promotes this cluster's standbys.", other_promoter_));
        report_.add_done("", "Two pgbalancers could promote different standbys, unless they are one group.");
        report_.add_done("", "To form a group, see CLUSTER.md or WATCHDOG.md.");
        report_.add_done("",
                         "If that pgbalancer is gone for good, run \"pgbalancer init --take-over\" as a superuser.");
    }
    return Ok{};
}

Status InitCommand::take_over() {
    if (!cluster_.manager.empty() || !may_create_superuser()) {
        return cluster_.manager.empty()
                   ? Error{"--take-over needs a superuser's connection string, such as postgresql://postgres@db1"}
                   : make_error("--take-over cannot be used, because {} manages the servers", cluster_.manager);
    }
    if (Status stopped = check_no_promoter_runs(cluster_.primary, existing_.config); !stopped) {
        return stopped;
    }
    if (manages_servers(existing_, {})) {
        return Ok{};
    }
    std::vector<std::string> flags;
    for (const BackendConfig &node : existing_.config.backends) {
        if (!node.always_primary && !node.many_servers) {
            flags.push_back(fmt::format("backend_flag{}", node.id));
        }
    }
    auto allowing = without_settings(existing_, flags, "Removed by --take-over");
    if (!allowing) {
        return allowing.error();
    }
    existing_ = std::move(*allowing);
    return Ok{};
}

Status InitCommand::record_own_part() {
    const bool promotes = wants_failover() && config_.cluster_admin_user == own_.admin();
    const PromoterRecord change = !promotes            ? PromoterRecord::remove
                                  : options_.take_over ? PromoterRecord::replace_all
                                                       : PromoterRecord::add;
    return may_create_superuser() ? record_promoter(cluster_.primary, config_, own_.admin(), change) : Ok{};
}

bool InitCommand::may_create_superuser() const { return cluster_.members.front().login_is_superuser; }

bool InitCommand::wants_failover() const {
    return !declines_failover() && manages_servers(existing_, cluster_.manager);
}

// Returns true if the server commands should be configured. That needs the data directories, read by a superuser.
bool InitCommand::wants_commands() const {
    return wants_failover() && may_create_superuser() && !cluster_.members.front().data_directory.empty();
}

// A new installation gets auto_recovery as soon as the installed command works, which may be in a later run. Its file
// has failover_require_writable from the first run.
bool InitCommand::wants_auto_recovery() const {
    const Config &before = existing_.config;
    return (before.backends.empty() || before.failover_require_writable) && before.auto_recovery_lossless &&
           (!existing_.sets("recovery_command") || (has_checked_ && runs_server_command(before.recovery_command))) &&
           (prevented_ & kHindersRecovery) == 0;
}

std::vector<ConfigSection> InitCommand::sections() const {
    const bool has_directories = is_default_config_file(config_file_) || existing_.sets("work_dir");
    std::vector<ConfigSection> sections{
        draft_nodes(existing_, {.members = cluster_.members,
                                .manager = cluster_.manager,
                                .former = former_nodes_,
                                .is_hosted = cluster_.is_hosted,
                                .no_failover = declines_failover()}),
        draft_logins(existing_, own_, wants_failover() && may_create_superuser()),
        draft_server_tls(tls_),
        draft_clients(existing_, own_, cluster_.passwords),
        draft_api(existing_, has_directories ? existing_.config.work_dir : "state", api_secret_),
    };
    if (cluster_.site_link) {
        sections.push_back(draft_site_link(existing_, *cluster_.site_link));
    }
    if (wants_commands() && access(server_program_path().c_str(), X_OK) == 0) {
        sections.push_back(draft_commands(existing_, server_program_path()));
        if (wants_auto_recovery()) {
            sections.push_back(draft_auto_recovery());
        }
    }
    if (existing_.config.backends.empty() && manages_servers(existing_, cluster_.manager)) { // a new installation
        sections.push_back(draft_failover());
    }
    if (existing_.config.backends.empty()) {
        sections.push_back(draft_sequences());
    }
    const bool is_synchronous_copy = cluster_.site_link && cluster_.site_link->is_synchronous && wants_failover() &&
                                     existing_.config.backends.empty();
    if (options_.synchronous || is_synchronous_copy) {
        sections.push_back({.comment = "Commits wait for a standby, and only a standby with every commit is promoted.",
                            .settings = {{"synchronous_mode", "on"}}});
    }
    if (options_.use_slots) {
        sections.push_back({.comment = "Each standby has a replication slot, which keeps its WAL while it is away.",
                            .settings = {{"use_slots", "on"}}});
    }
    if (cluster_.manager == kNeonManager) {
        sections.push_back({.comment = "After this many seconds without clients, pgbalancer lets the servers sleep.",
                            .settings = {{"sleep_after_idle", "60"}}});
    }
    if (!options_.listen.empty()) {
        sections.push_back({.comment = "The addresses on which pgbalancer accepts clients.",
                            .settings = {{"listen_addresses", options_.listen}}});
    }
    if (!has_directories) {
        sections.push_back(draft_state_paths());
    }
    if (starter_ == ServiceStarter::none && geteuid() == 0) {
        sections.push_back({.comment = "The account that pgbalancer switches to when root starts it.",
                            .settings = {{"pgbalancer_user", owner_.name}}});
    }
    // A running pgbalancer occupies its own ports. The default pid file is another pgbalancer's if this one is new.
    if (!has_directories || !is_running(existing_.config)) {
        sections.push_back(draft_free_ports(existing_));
        sections.push_back(draft_sockets(existing_, owner_));
    }
    return sections;
}

// Builds text_ and config_. config_ lists the nodes even with backend_discovery, because the later checks need them.
Status InitCommand::load_draft() {
    std::vector<ConfigSection> all = sections();
    ExistingConfig base = existing_;
    base.text = without_plain_server(existing_, cluster_.members.front().address);
    auto text = append_sections(base, all);
    if (!text) {
        return text.error();
    }
    config_ = std::move(*load_config_text(*text, config_file_).config);
    config_.standby_cluster = changed_site_.value_or(config_.standby_cluster);
    if (existing_.sets("backend_discovery")) {
        all.erase(all.begin());
        text = append_sections(base, all);
    } else if (!discovery_.empty()) {
        all.front() = {.comment = "pgbalancer gets the list of servers from Patroni. Patroni chooses the primary.",
                       .settings = {{"backend_discovery", discovery_}}};
        text = append_sections(base, all);
    }
    if (!text) {
        return text.error();
    }
    text_ = std::move(*text);
    return Ok{};
}

Status InitCommand::check_replication_options() const {
    const auto check = [this](const char *option, const char *parameter, bool is_on) -> Status {
        if (!wants_failover()) {
            return make_error("{} cannot be used, because {}", option,
                              cluster_.manager.empty() ? "pgbalancer's failover is off"
                                                       : cluster_.manager + " manages the servers");
        }
        return existing_.sets(parameter) && !is_on
                   ? make_error("{} is off in {}; change it there", parameter, config_file_)
                   : Status(Ok{});
    };
    const Config &before = existing_.config;
    const Status mode = options_.synchronous ? check("--synchronous", "synchronous_mode",
                                                     before.synchronous_mode != SynchronousMode::off)
                                             : Ok{};
    return mode && options_.use_slots ? check("--use-slots", "use_slots", before.use_slots) : mode;
}

// Runs before anything is changed. Fails if the draft would fail over against the user's will.
Status InitCommand::confirm_failover() const {
    if (declines_failover()) {
        const auto allowed = std::ranges::find_if(config_.backends, &BackendConfig::allow_to_failover);
        return allowed == config_.backends.end()
                   ? Status(Ok{})
                   : make_error("backend_flag{} in {} allows a failover; change it to DISALLOW_TO_FAILOVER",
                                allowed->id, config_file_);
    }
    // The draft still lacks the standbys that the user has not named.
    const bool will_be_on =
        promotes_standbys(config_) || (wants_failover() && !cluster_.members.front().replicas.empty());
    const bool was_on =
        promotes_standbys(existing_.config) && existing_.config.cluster_admin_user == config_.cluster_admin_user;
    if (!will_be_on || was_on || options_.yes || isatty(STDIN_FILENO) == 0 || isatty(STDERR_FILENO) == 0) {
        return Ok{};
    }
    std::string question = fmt::format("This setup turns automatic failover on:\n  - {}\n",
                                       fmt::join(automatic_actions(config_), "\n  - "));
    if (!config_.cluster_admin_user.empty()) {
        question +=
            fmt::format("  - pgbalancer logs in to the servers as the superuser {}.\n", config_.cluster_admin_user);
    }
    return confirm(question)
               ? Status(Ok{})
               : Error{"nothing was changed. For pooling and balancing without failover, add --no-failover"};
}

Status InitCommand::print_role_script() {
    Status written = write_files();
    if (written) {
        report_failover();
        printf("-- Run this as a superuser on the primary, in the database postgres\n%s",
               role_script(required_roles(config_, own_)).c_str());
        report_.add_to_do("have a superuser run the SQL{}; then run \"pgbalancer init\" to find the "
                          "standbys and start pgbalancer",
                          cluster_.site_link ? " at the other site" : "");
    }
    return written;
}

// A standby cannot create roles. If neither the configured logins nor the user's work, only the SQL can be printed.
Status InitCommand::choose_logins_without_roles() {
    const ServerAddress &leader = cluster_.members.front().address;
    if (options_.print_sql || check_all_logins(config_, leader)) {
        return Ok{};
    }
    const OwnRoles roles = own_;
    own_.user = cluster_.primary.user();
    own_.user_password = own_.admin_password = login_password_.view();
    own_.is_given_superuser = true;
    if (!existing_.sets("health_check_user") && may_create_superuser() && load_draft() &&
        check_all_logins(config_, leader)) {
        new_roles_ = fmt::format("none can be created on standbys; pgbalancer logs in as {}{}", cluster_.primary.user(),
                                 login_password_.empty() ? "" : ", and stores that user's password");
        return Ok{};
    }
    own_ = roles;
    options_.print_sql = cluster_.members.front().login_is_superuser = true; // a superuser runs the SQL
    if (cluster_.passwords == ClientPasswords::in_pool_passwd) {
        cluster_.passwords = ClientPasswords::from_servers;
    }
    // The other site's pgbalancer has its own passwords, which the SQL must not change.
    own_.user = existing_.sets("health_check_password") ? own_.user : free_role_name(cluster_.primary, own_.user);
    return load_draft();
}

Status InitCommand::create_roles() {
    const ServerAddress &primary = cluster_.members.front().address;
    if (check_all_logins(config_, primary)) {
        return Ok{};
    }
    const RequiredRoles needs = required_roles(config_, own_);
    const Passwords passwords =
        existing_.sets("health_check_password") ? Passwords::from_configuration : Passwords::newly_generated;
    if (const Status made = create_or_alter_roles(cluster_.primary, needs, passwords); !made) {
        // The user may not create roles, or the provider accepts only passwords in clear text, as Neon does.
        if (cluster_.is_hosted && !may_create_superuser() && !made.error().sqlstate.empty() &&
            !existing_.sets("health_check_user")) {
            cluster_.passwords = ClientPasswords::in_pool_passwd; // the function for auth_query is missing too
            cluster_.without_password.clear();
            own_.user = cluster_.primary.user();
            own_.user_password = login_password_.view();
            new_roles_ =
                fmt::format("none created ({}); pgbalancer checks the servers as {}, with that user's password",
                            made.error().message, own_.user);
            return Ok{};
        }
        const char *hint =
            "\nIf you have no superuser login, print the SQL for your administrator: pgbalancer init --print-sql";
        return make_error("could not create the roles on {}: {}{}", name_of_server(primary), made.error().message,
                          may_create_superuser() ? "" : hint);
    }
    new_roles_ = needs.user + (needs.user.empty() || needs.admin.empty() ? "" : ", and ") +
                 (needs.admin.empty() ? "" : fmt::format("the superuser {}", needs.admin));
    if (cluster_.is_hosted) {
        wait_for_logins(config_, cluster_.members);
    } else {
        wait_for_standbys(cluster_.primary);
    }
    return Ok{};
}

void InitCommand::report_members() {
    for (const ServerInfo &member : cluster_.members) {
        const bool is_first = &member == &cluster_.members.front();
        report_.add_done(!is_first            ? "Standby"
                         : cluster_.site_link ? "Leader"
                                              : "Primary",
                         name_of_server(member.address) +
                             (is_first || member.in_recovery ? "" : " (leads to a primary at present)"));
    }
    if (cluster_.site_link) {
        report_.add_done("Follows",
                         fmt::format("{}, at another site. This is a standby cluster, which takes no writes.",
                                     cluster_.site_link->servers));
        if (other_site(config_).size() == 1) {
            report_.add_to_do(
                "to follow the other site's failovers, list all its servers: bctl site follow HOST:PORT,HOST:PORT");
        }
    }
    if (!new_roles_.empty()) {
        report_.add_done("Roles", new_roles_);
    }
}

// If no name is found although one is needed, check_operations() says what to set.
void InitCommand::name_primary() {
    ServerInfo &primary = cluster_.members.front();
    if (cluster_.site_link && primary.application_name == kStandbyLeaderName) {
        primary.application_name.clear(); // that name belongs to whichever node leads
    }
    if (!wants_failover() || cluster_.site_link || node_at(existing_.config, primary.address) != nullptr) {
        return;
    }
    primary.application_name = choose_primary_name(cluster_.members, cluster_.unreachable.empty());
    if (!primary.application_name.empty()) {
        report_.add_done("Name",
                         fmt::format("as a standby, the primary will be called \"{}\" (backend_application_name)",
                                     visible(primary.application_name)));
    }
}

void InitCommand::report_failover() {
    if (promotes_standbys(config_) && (prevented_ & kHindersEveryFailover) != 0) {
        report_.add_done("Failover", "on, but no standby would be promoted at present; see below.");
        report_.add_done("", "If the primary fails, clients cannot write until it returns or you promote a standby.");
    } else if (promotes_standbys(config_)) {
        report_.add_done("Failover", "on. To turn it off, run this command again with --no-failover.");
        for (const std::string &sentence : automatic_actions(config_)) {
            report_.add_done("", sentence);
        }
        if (!config_.use_slots) {
            report_.add_done("", "To keep WAL for a standby that is away, run it again with --use-slots.");
        }
    } else if (cluster_.manager.empty() && other_promoter_.empty()) {
        report_.add_done("Failover", wants_failover() ? "off, because there is no standby to promote"
                                                      : "off: pgbalancer never promotes a standby by itself");
    }
}

void InitCommand::detect_cluster_manager() {
    if (cluster_.manager.empty()) {
        return;
    }
    if (cluster_.manager == "Patroni" && !existing_.sets("backend_discovery") && !existing_.sets("backend_hostname0")) {
        std::vector<std::string> hosts;
        hosts.reserve(cluster_.members.size());
        for (const ServerInfo &member : cluster_.members) {
            hosts.push_back(member.address.host);
        }
        discovery_ = find_patroni(hosts);
    }
    report_.add_done("Managed by",
                     fmt::format("{}: pgbalancer uses the primary that {} chooses, and never promotes a standby",
                                 cluster_.manager, cluster_.is_hosted ? cluster_.manager : "this tool"));
    if (cluster_.manager == "Patroni" && discovery_.empty() && !existing_.sets("backend_discovery")) {
        report_.add_to_do(
            "Patroni's REST API did not answer on port 8008. Set backend_discovery = 'patroni:http://HOST:PORT,…' in "
            "{} and remove the servers there, so that pgbalancer follows Patroni without delay",
            config_file_);
    }
}

// Afterwards, the file has auto_recovery only if a recovery would work.
Status InitCommand::check_operations() {
    if (wants_commands() && !existing_.sets("recovery_command") && config_.recovery_command.empty()) {
        report_.add_to_do("{} is missing, so the commands for recovery, switchover and restart are not set"
                          "\n    Install the program, and run \"pgbalancer init\" again",
                          server_program_path());
    }
    Config reachable = config_; // skip unreachable servers, to avoid waiting for them again
    std::erase_if(reachable.backends, [&](const BackendConfig &node) {
        return cluster_.find_unreachable(backend_address(node)) != nullptr;
    });
    for (const ClusterFinding &finding : check_cluster_as(owner_, reachable)) {
        report_.add_to_do("{}", finding.text);
        prevented_ |= finding.prevents;
    }
    has_checked_ = true;
    const std::string written = text_;
    if (Status drafted = load_draft(); !drafted) {
        return drafted;
    }
    for (const std::string &advice : failover_advice(config_, load_config_text(text_, config_file_).sources)) {
        report_.add_to_do("{}", advice);
    }
    if (text_ != written && written == stored_text_) {
        report_.add_done("Written", config_file_);
    }
    return text_ == written ? Status(Ok{}) : write_for_service(config_file_, text_, owner_, FileAccess::read);
}

void InitCommand::report_hosted_limits() {
    if (!first_client_.empty()) {
        report_.add_to_do(
            "pgbalancer cannot fetch passwords from these servers. To admit another user, run \"pgbalancer passwd "
            "--plain USER\", then \"pgbalancer reload\"");
    }
    if (cluster_.provider_is_assumed) {
        report_.add_to_do(
            "a provider is assumed, because {} is no superuser. For automatic failover, if you run these servers "
            "yourself, remove DISALLOW_TO_FAILOVER from {} and run \"pgbalancer init\" as a superuser",
            cluster_.primary.user(), config_file_);
    }
    if (wants_channel_binding_ && config_.backends.front().sslmode != SslMode::verify_full) {
        report_.add_to_do(
            "pgbalancer does not use channel binding at the servers. To verify them, set backend_sslmode = "
            "verify-full and backend_ssl_ca_cert in {}",
            config_file_);
    }
    if (cluster_.refuses_functions && config_.sleep_after_idle == 0s) {
        report_.add_to_do(
            "if the servers sleep when unused, as with Aurora Serverless, set sleep_after_idle = 60 in {}; "
            "otherwise pgbalancer's checks keep them awake",
            config_file_);
    }
}

void InitCommand::report_setup_problems() {
    const ScopedAccount as_service(owner_.user, owner_.group);
    for (const std::string &problem : find_setup_problems(config_)) {
        report_.add_to_do("{}", problem);
    }
}

Status InitCommand::write_files() {
    if (Status made = create_service_directories(config_, owner_); !made) {
        return made;
    }
    if (Status written = write_password_files(); !written || text_ == stored_text_) {
        return written;
    }
    report_.add_done("Written", config_file_);
    return write_for_service(config_file_, text_, owner_, FileAccess::read);
}

Status InitCommand::write_password_files() {
    if (is_file_to_create(config_.pool_passwd)) {
        SecretText text(kPoolPasswdHead);
        if (cluster_.is_hosted && !login_password_.empty() && config_.auth_user.empty()) {
            const std::string user = cluster_.primary.user();
            if (auto with_user = with_password_entry(text.view(), user, PlainSecret{login_password_})) {
                text = std::move(*with_user);
                first_client_ = user;
                report_.add_done("Written",
                                 fmt::format("{}, with the password of {} in clear text", config_.pool_passwd, user));
            }
        }
        if (Status written = write_for_service(config_.pool_passwd, text.view(), owner_, FileAccess::write); !written) {
            return written;
        }
    }
    if (!is_file_to_create(config_.rest_api_users_file)) {
        return Ok{};
    }
    const auto login = create_api_admin(config_, owner_);
    if (!login) {
        return login.error();
    }
    report_.add_done("REST API", *login);
    return Ok{};
}

} // namespace

int run_init(const CommandLine &line) {
    const auto options = parse_init(line.arguments);
    if (!options) {
        return report_usage_error(options.error(), "init --help");
    }
    if (options->help) {
        fputs(kInitHelp, stdout);
        return 0;
    }
    if (options->cluster) {
        return run_init_cluster(*options, line.config_file);
    }
    if (const auto site = load_site_config(line.config_file)) {
        return run_init_in_site(*options, *site);
    }
    InitCommand init(*options, line.config_file); // the file need not exist
    const Status done = init.run();
    init.print_report(); // even after a failure, because the report may contain a new password
    return done ? 0 : report_error(Error{init.with_own_options(done.error().message)});
}

} // namespace pgbalancer
