// The command examines, asks, and then changes. It writes pgbalancer.conf last, because guard_primary would keep
// PostgreSQL from restarting. After an interruption before that, a new run repeats all steps with new passwords. After
// that, the machine is a member, and a new run only starts it and prints a token.
#include "cli/init_cluster_command.h"

#include "cli/check_command.h"
#include "cli/command_line.h"
#include "cli/services/join_tokens.h"
#include "cli/services/member_request.h"
#include "cli/setup/cluster_search.h"
#include "cli/setup/promoter.h"
#include "cli/setup/roles.h"
#include "cli/site/machine_setup.h"
#include "cli/site/primary_settings.h"
#include "cli/site/site_config.h"
#include "cli/site/site_survey.h"
#include "common/files.h"
#include "common/json.h"
#include "common/network.h"
#include "common/password_prompt.h"
#include "common/text.h"
#include "failover/commands.h"
#include "main/process/daemon.h"

#include <algorithm>
#include <cstdio>
#include <fmt/format.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kFirstMachinePatience = 90s;

void print_step(const char *title, const std::string &text) {
    fmt::print("{:<10} {}\n", title, text);
    fflush(stdout);
}

// `wanted` is the value of --cluster-name. Without it, stopped clusters count only if none runs.
Result<DebianCluster> choose_first_cluster(std::vector<DebianCluster> clusters, const std::string &wanted) {
    std::vector<std::string> labels;
    std::ranges::transform(clusters, std::back_inserter(labels), &DebianCluster::label);
    if (clusters.empty()) {
        return Error{"this machine has no PostgreSQL cluster; create one with pg_createcluster"};
    }
    std::erase_if(clusters, [&](const DebianCluster &one) {
        return !wanted.empty() && one.name != wanted && one.label() != wanted;
    });
    if (std::ranges::any_of(clusters, &DebianCluster::is_running)) {
        std::erase_if(clusters, [](const DebianCluster &one) { return !one.is_running; });
    }
    if (clusters.size() != 1) {
        return make_error("choose one of this machine's PostgreSQL clusters with --cluster-name: {}",
                          fmt::join(labels, ", "));
    }
    const DebianCluster &cluster = clusters.front();
    if (!cluster.supervisor.empty()) {
        return make_error("{} manages the cluster {}, and only one tool may promote standbys", cluster.supervisor,
                          cluster.label());
    }
    if (cluster.is_standby) {
        return make_error("{} is a standby: run this command on the primary's machine, and \"pgbalancer join\" here. "
                          "For a second site, use \"pgbalancer init\" without --cluster; see SECOND_SITE.md",
                          cluster.label());
    }
    if (Status usable = check_cluster_name(cluster.name); !usable) {
        return usable.error();
    }
    if (!cluster.is_running) {
        return make_error("{} is not running: systemctl start {}", cluster.label(), cluster.unit());
    }
    return cluster;
}

// Logs in as the cluster's owner, over the socket that the fifth line of postmaster.pid names.
Result<InspectedCluster> inspect_own_cluster(const DebianCluster &cluster, const Config &former) {
    const auto lock = read_file_text(cluster.data_directory + "/postmaster.pid");
    std::string_view rest = lock && *lock ? std::string_view(**lock) : "";
    std::string directory;
    for (int line = 1; line <= 5; line++) {
        directory = take_until(rest, '\n');
    }
    if (directory.empty()) {
        return make_error("{} does not listen on a Unix-domain socket; see its log", cluster.label());
    }
    InitLogin login(
        format_conninfo({{"host", directory}, {"port", std::to_string(cluster.port)}, {"user", cluster.owner}}),
        prompt_password);
    auto found = inspect_cluster(login, former);
    if (!found) {
        return found;
    }
    const ServerInfo &primary = found->members.front();
    if (primary.address.host != directory || primary.address.port != cluster.port) {
        return make_error("the primary is {}: run this command on that machine",
                          host_and_port(primary.address.host, primary.address.port));
    }
    if (!primary.login_is_superuser) {
        return make_error("the role {} is no superuser of {}", cluster.owner, cluster.label());
    }
    if (!found->manager.empty()) {
        return make_error("{} manages this cluster, and only one tool may promote standbys; plain \"pgbalancer init\" "
                          "follows that tool",
                          found->manager);
    }
    return found;
}

// Everything up to the complete configuration.
class FirstMachine {
  public:
    FirstMachine(const InitOptions &options, const std::string &config_file)
        : options_(options), config_file_(config_file) {}

    Result<Config> set_up() {
        for (const auto step : {&FirstMachine::examine_machine, &FirstMachine::examine_server,
                                &FirstMachine::check_promoters, &FirstMachine::plan, &FirstMachine::ask}) {
            if (const Status done = (this->*step)(); !done) {
                return make_error("{}\nNothing was changed.", done.error().message);
            }
        }
        for (const auto step :
             {&FirstMachine::create_roles, &FirstMachine::configure_server, &FirstMachine::stop_former_pgbalancer,
              &FirstMachine::restart_server, &FirstMachine::admit_this_machine, &FirstMachine::write_configuration}) {
            if (const Status done = (this->*step)(); !done) {
                if (has_stopped_pgbalancer_) {
                    succeeded(status_of_program(program_output({"systemctl", "start", "pgbalancer.service"})));
                }
                return make_error("{}\nCorrect this, and run the command again.", done.error().message);
            }
        }
        return draft_.config;
    }

    const ServiceOwner &owner() const { return wishes_.owner; }
    int standbys() const { return facts_.standbys; }

  private:
    const DebianCluster &cluster() const { return wishes_.cluster; }

    Status examine_machine() {
        auto former = read_former_setup(config_file_);
        if (!former) {
            return former.error();
        }
        former_ = std::move(*former);
        const auto clusters = list_debian_clusters();
        const auto chosen = clusters ? choose_first_cluster(*clusters, options_.cluster_name) : clusters.error();
        if (!chosen) {
            return chosen.error();
        }
        if (Status known = check_server_service_knows(chosen->data_directory); !known) {
            return known;
        }
        if (!options_.address.empty()) {
            wishes_.address = PeerAddress::from_text(options_.address)->text();
            if (Status is_free = check_virtual_address_is_free(wishes_.address); !is_free) {
                return is_free;
            }
        }
        const auto machine = find_this_machine(options_.host, wishes_.address);
        const auto owner = machine ? find_service_owner(former_.config.work_dir) : machine.error();
        if (!owner) {
            return owner.error();
        }
        wishes_.cluster = *chosen;
        wishes_.machine = *machine;
        wishes_.owner = *owner;
        return Ok{};
    }

    Status examine_server() {
        auto inspected = inspect_own_cluster(cluster(), former_.config);
        if (!inspected) {
            return inspected.error();
        }
        server_ = std::move(*inspected);
        auto facts = read_primary_facts(server_.primary, cluster());
        if (!facts) {
            return facts.error();
        }
        facts_ = std::move(*facts);
        wishes_.max_connections = facts_.usable_connections();
        wishes_.passwords = server_.passwords;
        wishes_.roles = {.user = own_role_in(former_.config, options_.role),
                         .user_password = new_password(),
                         .admin_password = new_password(),
                         .database = server_.primary.database()};
        if (!former_.file.sets("health_check_password")) {
            wishes_.roles.user = role_name_unused_by_standbys(server_.primary, wishes_.roles.user);
        }
        return Ok{};
    }

    Status check_promoters() {
        if (options_.take_over) {
            return check_no_promoter_runs(server_.primary, former_.config);
        }
        const std::vector<OtherPromoter> others = find_other_promoters(server_.primary, former_.config);
        return others.empty() ? Status(Ok{})
                              : make_error("{} promotes this cluster's standbys. Stop it for good, and add --take-over",
                                           others.front().description);
    }

    Status plan() {
        auto settings = plan_primary_settings(facts_);
        auto draft = settings ? draft_site(former_, wishes_) : settings.error();
        if (!draft) {
            return draft.error();
        }
        settings_ = std::move(*settings);
        draft_ = std::move(*draft);
        roles_ = required_roles(draft_.config, wishes_.roles);
        is_in_unit_ = static_cast<bool>(program_output({"systemctl", "is-active", cluster().unit()}));
        return check_site_ports(draft_.config);
    }

    bool needs_restart() const {
        return !is_in_unit_ || std::ranges::any_of(settings_, &PlannedSetting::needs_restart);
    }

    std::vector<std::string> changes_to_server() const {
        std::vector<std::string> roles{roles_.user, roles_.replicator,
                                       roles_.admin.empty() ? "" : roles_.admin + " (a superuser)"};
        std::erase(roles, "");
        std::vector<std::string> changes;
        if (!roles.empty()) {
            changes.push_back(fmt::format("set up the roles {}", fmt::join(roles, ", ")));
        }
        for (const PlannedSetting &setting : settings_) {
            if (setting.is_change()) {
                changes.push_back(fmt::format("set {} = '{}' (now '{}')", setting.name, setting.value, setting.former));
            }
        }
        changes.emplace_back("admit the site's machines in pg_hba.conf, with passwords");
        if (const std::string names = facts_.value_of("synchronous_standby_names"); !names.empty()) {
            changes.push_back(fmt::format("let pgbalancer choose the synchronous standby among its nodes (now '{}')",
                                          visible(names)));
        }
        if (needs_restart()) {
            changes.push_back(fmt::format("restart PostgreSQL{}, which disconnects its clients",
                                          is_in_unit_ ? "" : " in its systemd unit"));
        }
        return changes;
    }

    std::vector<std::string> changes_to_machine() const {
        const Config &config = draft_.config;
        std::vector<std::string> changes{
            fmt::format("write {}, with automatic failover and synchronous commits", config_file_)};
        if (!draft_.replaced.empty()) {
            changes.push_back(fmt::format("replace your values of {}", fmt::join(draft_.replaced, ", ")));
        }
        changes.push_back(fmt::format("{} pgbalancer on port {} of all addresses, with up to {} pooled connections",
                                      is_running(former_.config) ? "disconnect its clients, and restart" : "start",
                                      config.port, config.num_init_children * config.max_pool));
        if (!config.delegate_ip.empty()) {
            changes.push_back(fmt::format("take the virtual address {}", config.delegate_ip));
        }
        changes.emplace_back("let PostgreSQL start as a primary only when pgbalancer agrees");
        return changes;
    }

    Status ask() {
        fmt::print("{} ({}) becomes the first machine of a site.\nIn PostgreSQL {}, this command will:\n  - {}\n"
                   "On this machine, it will:\n  - {}\n",
                   wishes_.machine.name, wishes_.machine.host, cluster().label(),
                   fmt::join(changes_to_server(), "\n  - "), fmt::join(changes_to_machine(), "\n  - "));
        fflush(stdout);
        Status agreed = ask_for_consent(options_.yes, needs_restart() ? "restart PostgreSQL" : "");
        fmt::print("\n");
        return agreed;
    }

    Status create_roles() {
        const Passwords passwords =
            former_.file.sets("health_check_password") ? Passwords::from_configuration : Passwords::newly_generated;
        if (const Status made = create_or_alter_roles(server_.primary, roles_, passwords); !made) {
            return make_error("could not create the roles: {}", made.error().message);
        }
        return roles_.admin.empty()
                   ? Ok{}
                   : record_promoter(server_.primary, draft_.config, roles_.admin, PromoterRecord::replace_all);
    }

    Status configure_server() {
        Status written = write_primary_settings(server_.primary, cluster(), settings_);
        if (written) {
            print_step("Written", primary_settings_path(cluster()));
        }
        return written;
    }

    // A running pgbalancer would take the restart for a failure, and cannot turn the watchdog on.
    Status stop_former_pgbalancer() {
        if (!is_running(former_.config)) {
            return Ok{};
        }
        has_stopped_pgbalancer_ = true;
        const Status stopped = status_of_program(program_output({"systemctl", "stop", "pgbalancer.service"}));
        return stopped && is_running(former_.config)
                   ? status_of_program(program_output({"/proc/self/exe", "stop", "-m", "fast"}))
                   : stopped;
    }

    Status restart_server() {
        if (!needs_restart()) {
            return Ok{};
        }
        if (Status stopped = is_in_unit_ ? Ok{} : control_cluster(cluster(), "stop"); !stopped) {
            return stopped;
        }
        Status done = status_of_program(program_output({"systemctl", "restart", cluster().unit()}));
        if (!done && (control_cluster(cluster(), "status") || control_cluster(cluster(), "start"))) {
            return make_error("PostgreSQL runs, but a site needs its systemd unit: {}", done.error().message);
        }
        if (done) {
            const auto again =
                keep_trying(kFirstMachinePatience, [this] { return inspect_own_cluster(cluster(), Config()); });
            done = again ? done : again.error();
        }
        if (!done) {
            return make_error("PostgreSQL has not started again; see its log in /var/log/postgresql: {}",
                              done.error().message);
        }
        print_step("Restarted", "PostgreSQL " + cluster().label());
        return Ok{};
    }

    // The running member does this whenever the list of members changes. But it needs a login to start with.
    Status admit_this_machine() {
        const Config &config = draft_.config;
        const auto node = std::ranges::find(config.backends, config.pgbalancer_node_id, &BackendConfig::member);
        ProgramEnvironment environment = command_environment(
            config,
            {.node = &*node,
             .system_identifier = static_cast<uint64_t>(number_or_zero<int64_t>(server_.members.front().cluster))});
        environment.emplace_back("PGBALANCER_MEMBER_HOSTS", wishes_.machine.host);
        Status done = status_of_program(program_output({"systemctl", "start", "pgbalancer-server.socket"}));
        return done ? status_of_program(program_output({server_program_path(), "admit"}, environment)) : done;
    }

    Status write_configuration() {
        const Config &config = draft_.config;
        Status done = create_parent_directory(config_file_);
        done = done ? create_service_directories(config, owner()) : done;
        if (done && is_file_to_create(config.pool_passwd)) {
            done = write_for_service(config.pool_passwd, kPoolPasswdHead, owner(), FileAccess::write);
        }
        if (done && is_file_to_create(config.rest_api_users_file)) {
            const auto login = create_api_admin(config, owner());
            if (!login) {
                return login.error();
            }
            print_step("REST API", *login);
        }
        done = done ? write_member_number(config_file_, config.pgbalancer_node_id) : done;
        done = done ? write_for_service(overrides_path(config.work_dir), draft_.overrides, owner(), FileAccess::write)
                    : done;
        done = done ? write_for_service(config_file_, draft_.text, owner(), FileAccess::read) : done;
        if (done) {
            print_step("Written", config_file_);
        }
        return done;
    }

    const InitOptions &options_;
    const std::string &config_file_;
    FormerSetup former_;
    SiteWishes wishes_;
    InspectedCluster server_;
    PrimaryFacts facts_;
    std::vector<PlannedSetting> settings_;
    SiteDraft draft_;
    RequiredRoles roles_;
    bool is_in_unit_ = false; // systemd runs the server
    bool has_stopped_pgbalancer_ = false;
};

// A later run must not seem to accept a wish that it does not carry out.
Status check_same_wishes(const InitOptions &options, const Config &site) {
    if (access(removed_marker_path(site.work_dir).c_str(), F_OK) == 0) {
        return make_error(
            "this machine was removed from its site. Run \"pgbalancer join\" to return, or move {} and the "
            "contents of {} away to start anew",
            site.source_path, site.work_dir);
    }
    if (!options.address.empty() &&
        PeerAddress::from_text(options.address) != PeerAddress::from_text(site.delegate_ip)) {
        return make_error("this machine is a member of a site already, with {}; to change that, see CLUSTER.md",
                          site.delegate_ip.empty() ? "no virtual address" : "the virtual address " + site.delegate_ip);
    }
    if (!options.host.empty() && !equals_ignoring_case(options.host, site.own_peer()->hostname)) {
        return make_error("this machine is a member of a site already, as {}", site.own_peer()->hostname);
    }
    return Ok{};
}

// Asks the running member, as `bctl nodes` does.
Status check_takes_writes() {
    const auto listed = program_output({"/proc/self/exe", "ctl", "nodes", "list", "--format=json"});
    if (!listed) {
        return listed.error();
    }
    const auto answer = Json::parse(*listed);
    const Json nodes = answer ? answer->member("nodes") : Json();
    for (size_t i = 0; i < nodes.size(); i++) {
        if (nodes.element(i).member("takes_writes").boolean().value_or(false)) {
            return Ok{};
        }
    }
    return Error{"no server takes writes"};
}

// The server may take writes although no client can log in. Until a machine joins, this member's server is the primary.
Status check_first_logins(const Config &config) {
    const BackendConfig *node = node_of_member(config, config.pgbalancer_node_id);
    const auto owner = find_service_owner(config.work_dir);
    if (config.peers.size() > 1 || node == nullptr || !owner) {
        return Ok{};
    }
    const ScopedAccount as_service(owner->user, owner->group);
    return check_all_logins(config, {node->hostname, node->port});
}

Status start_member(const Config &config) {
    if (const Status started = prepare_machine(); !started) {
        return make_error("{}\nSee \"journalctl -u pgbalancer\", and run the command again.", started.error().message);
    }
    Status ready = keep_trying(kFirstMachinePatience, [&] {
        const bool awaits_address = config.peers.size() == 1 && !config.delegate_ip.empty();
        return awaits_address && !is_own_address(config.delegate_ip)
                   ? Error{"the virtual address is not on this machine"}
               : config.enable_rest_api && !config.is_witness() ? check_takes_writes()
                                                                : Status(Ok{});
    });
    ready = ready ? check_first_logins(config) : ready;
    return ready ? ready
                 : make_error("pgbalancer is set up, but not ready: {}\nSee \"bctl why\" and \"journalctl -u "
                              "pgbalancer\", and run the command again.",
                              ready.error().message);
}

// The standbys that exist already are not checked, because `join` prepares them.
void print_remaining_problems(Config config, const ServiceOwner &owner, int standbys) {
    std::erase_if(config.backends, [](const BackendConfig &node) { return node.member < 0; });
    std::vector<std::string> problems;
    {
        const ScopedAccount as_service(owner.user, owner.group);
        problems = find_setup_problems(config);
    }
    std::ranges::transform(check_cluster_as(owner, config), std::back_inserter(problems), &ClusterFinding::text);
    if (standbys > 0) {
        problems.emplace_back("run the join command below on the machine of each standby; it keeps the standby's data");
    }
    if (!problems.empty()) {
        fmt::print("\nStill to do:\n  - {}\n", fmt::join(problems, "\n  - "));
    }
}

Status print_invitation(const Config &config) {
    const auto token = create_join_token(config.work_dir);
    if (!token) {
        return token.error();
    }
    const std::string &host = config.own_peer()->hostname;
    std::vector<std::string> ports;
    for (const BackendConfig &node : config.backends) {
        if (std::ranges::count(ports, std::to_string(node.port)) == 0) {
            ports.push_back(std::to_string(node.port));
        }
    }
    fmt::print("\nClients connect with their PostgreSQL passwords:\n\n    psql -h {} -p {} -U USER DATABASE\n\n",
               config.delegate_ip.empty() ? host : config.delegate_ip, config.port);
    fmt::print("Open TCP port {} for clients, and ports {}, {} and {} between the machines.\n", config.port,
               fmt::join(ports, ", "), config.own_peer()->wd_port, config.wd_service_port);
    if (config.peers.size() < static_cast<size_t>(kPlannedMembers)) {
        fmt::print("{} no protection yet: a site survives the loss of a machine when it has three.\n",
                   config.peers.size() == 1 ? "One machine is" : "Two machines are");
    }
    fmt::print("On each further machine, install pgbalancer and PostgreSQL, and run this within an hour:\n\n"
               "    pgbalancer join {} {}\n",
               host, token->text());
    return Ok{};
}

Status make_first_machine(const InitOptions &options, const std::string &config_file) {
    if (Status able = check_site_machine(config_file); !able) {
        return able;
    }
    if (const auto site = load_site_config(config_file)) {
        Status done = check_same_wishes(options, *site);
        done = done ? start_member(*site) : done;
        if (done) {
            print_step("Ready", "this machine is a member of a site already");
        }
        return done ? print_invitation(*site) : done;
    }
    FirstMachine machine(options, config_file);
    const auto config = machine.set_up();
    if (Status started = config ? start_member(*config) : config.error(); !started) {
        return started;
    }
    print_step("Ready", "pgbalancer runs, and the primary takes writes");
    print_remaining_problems(*config, machine.owner(), machine.standbys());
    return print_invitation(*config);
}

// Without a connection string, this machine must have the primary.
Result<InspectedCluster> inspect_site_primary(const InitOptions &options, const Config &site) {
    if (!options.conninfo.empty()) {
        InitLogin login(options.conninfo, prompt_password);
        const Status valid = login.check();
        return valid ? inspect_cluster(login, site) : valid.error();
    }
    const BackendConfig *node = node_of_member(site, site.pgbalancer_node_id);
    const auto clusters = list_debian_clusters();
    for (const DebianCluster &cluster : clusters ? *clusters : std::vector<DebianCluster>()) {
        if (node != nullptr && cluster.port == node->port && cluster.is_running && !cluster.is_standby) {
            return inspect_own_cluster(cluster, Config());
        }
    }
    return Error{"to set the passwords of the configuration, run this command on the primary's machine"};
}

Status set_site_passwords(const InitOptions &options, const Config &site) {
    const auto accepts_logins = [&](const BackendConfig &node) {
        return static_cast<bool>(check_all_logins(site, {node.hostname, node.port}));
    };
    if (options.print_sql || std::ranges::any_of(site.backends, accepts_logins)) {
        return Error{
            "this machine is a member of a site, so there is nothing to set up; \"pgbalancer token\" shows how "
            "to add a machine"};
    }
    const auto cluster = inspect_site_primary(options, site);
    if (!cluster) {
        return cluster.error();
    }
    const RequiredRoles roles = required_roles(site, {.user = own_role_in(site, options.role)});
    if (Status set = create_or_alter_roles(cluster->primary, roles, Passwords::from_configuration); !set) {
        return make_error("could not set the passwords: {}", set.error().message);
    }
    wait_for_standbys(cluster->primary);
    print_step("Roles", "they have the passwords of " + site.source_path);
    print_step("Next", "give the other machines the same file, and run \"bctl reload\" there");
    return is_running(site) ? status_of_program(program_output({"/proc/self/exe", "-f", site.source_path, "reload"}))
                            : Ok{};
}

} // namespace

int run_init_in_site(const InitOptions &options, const Config &site) {
    const Status done = set_site_passwords(options, site);
    return done ? 0 : report_error(done.error());
}

int run_init_cluster(const InitOptions &options, const std::string &config_file) {
    const Status done = make_first_machine(options, config_file);
    return done ? 0 : report_error(done.error());
}

} // namespace pgbalancer
