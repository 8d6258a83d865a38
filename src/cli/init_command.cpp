// init_command.cpp: parses the arguments of `pgbalancer init`. Pure.
#include "cli/check_command.h"
#include "cli/commands.h"
#include "cli/setup/admission.h"
#include "cli/setup/borrowed_account.h"
#include "cli/setup/given_cluster.h"
#include "cli/setup/installation.h"
#include "cli/setup/member_search.h"
#include "cli/setup/patroni_probe.h"
#include "cli/setup/role_setup.h"
#include "cli/setup/same_server.h"
#include "cli/typed_password.h"
#include "common/edited_file.h"
#include "common/host_port.h"
#include "common/own_machine.h"
#include "common/result.h"
#include "common/scram_keys.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "main/process/service_start.h"
#include "pgclient/login_check.h"
#include "pgclient/server_error.h"

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <fcntl.h>
#include <filesystem>
#include <map>
#include <span>
#include <string>
#include <unistd.h>
#include <utility>
#include <vector>

namespace pgbalancer {

struct InitOptions {
    std::string conninfo; // empty = log in as an earlier run's cluster_admin_user, or else with libpq's defaults
    std::string directory;
    std::string role = "pgbalancer";
    std::string listen; // empty = leave listen_addresses as it is
    bool print_sql = false;
    bool start = true;
    bool help = false;
};

extern const char *const kInitHelp;
Result<InitOptions> parse_init(std::span<const std::string> words);

// PART
// the report that `pgbalancer init` prints at the end.

class InitReport {
  public:
    void did(const char *what, std::string how) { done_.emplace_back(what, std::move(how)); }
    void left(std::string what) { left_.push_back(std::move(what)); }
    void serves(uint16_t port) { port_ = port; }

    void print(std::FILE *out) const;

  private:
    std::vector<std::pair<const char *, std::string>> done_;
    std::vector<std::string> left_; // what the operator still has to decide or fix
    uint16_t port_ = 0;             // 0 = pgbalancer has not been started
};

// PART
// one run of `pgbalancer init`, step by step.

class Initialisation {
  public:
    Initialisation(InitOptions options, std::string config_file);

    // Runs all steps. If the cluster cannot be examined or prepared, writes no configuration and starts nothing.
    Status run();
    const InitReport &report() const { return report_; }

  private:
    Status read_present();
    Status look_at_cluster();
    Status name_servers_only();
    Status make_roles();
    void recognise_configured();
    void find_others();
    void find_decider();
    Status load_draft();
    Status write();
    Status write_companions();
    const SilentServer *silence_of(const ServerAddress &server) const;
    void check_logins();
    void check_operations();
    void tell_of_silent_strangers();
    void tell_what_is_left();
    void look_for_unreadable();
    Status start();
    std::vector<DraftPart> parts() const;
    Result<ServerLink> open_as_admin(const ServerAddress &server) const;
    bool may_make_superuser() const;
    bool wants_commands() const;

    InitOptions options_;
    std::string config_file_;
    OwnRoles own_;
    std::string api_secret_;
    ServiceStarter starter_ = ServiceStarter::nobody;
    ServiceOwner owner_;
    PresentConfiguration present_;
    GivenCluster cluster_;
    std::vector<ServerPortrait> former_nodes_; // see NodeDraft::former
    std::vector<ConninfoOption> tls_;
    std::string new_roles_; // describes the created roles, for the report
    std::string discovery_; // the new backend_discovery value, if the nodes are to be discovered
    std::string text_;      // the text of the new configuration file
    Config config_;         // the new configuration, including the nodes that were found
    InitReport report_;
};

const char *const kInitHelp =
    R"(pgbalancer [-f FILE] init [OPTION] [CONNECTION]

Sets up pgbalancer for an existing cluster. The command finds the servers, creates pgbalancer's roles and writes the
configuration. It then checks the requirements of failover, switchover, recovery and restart, starts pgbalancer, and
lists what you still have to do. You can run the command again: it keeps what is already correct.

CONNECTION is a superuser connection string in any form that psql accepts, such as postgresql://postgres@db1. It is not
stored. You can list several servers: postgresql://postgres@db1,db2:5433. The password comes from PGPASSWORD, ~/.pgpass
or a prompt.

  --listen='*'      accept clients from other machines; or give a list of addresses (sets listen_addresses)
  --print-sql       do not connect; write the configuration, and print the SQL that a superuser must run
  --no-start        do not start pgbalancer
  --directory=DIR   keep all files in DIR, to run a second pgbalancer or to run without root
  --role=NAME       name the roles NAME and NAME_admin instead of pgbalancer and pgbalancer_admin
)";

namespace {

constexpr size_t kLongestRole = 50; // leaves room for the suffix "_admin"

Error init_error(std::string text) { return {.message = std::move(text)}; }

bool is_plain_name(const std::string &name) {
    return !name.empty() && name.size() <= kLongestRole && std::ranges::all_of(name, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_';
    });
}

// Treats a plain word as a server name, unlike psql, which takes it for a database name.
std::string as_conninfo(const std::string &word) {
    const bool is_conninfo = word.find('=') != std::string::npos || word.find("://") != std::string::npos;
    return is_conninfo ? word : "postgresql://" + word;
}

} // namespace

Result<InitOptions> parse_init(std::span<const std::string> words) {
    InitOptions options;
    for (size_t i = 0; i < words.size(); i++) {
        const std::string &word = words[i];
        const std::string name = word.substr(0, word.find('='));
        std::string *value = name == "--directory" ? &options.directory
                             : name == "--role"    ? &options.role
                             : name == "--listen"  ? &options.listen
                                                   : nullptr;
        if (word == "-h" || word == "--help") {
            options.help = true;
            return options;
        }
        if (word == "--print-sql") {
            options.print_sql = true;
        } else if (word == "--no-start") {
            options.start = false;
        } else if (value != nullptr) {
            const bool is_next = name == word;
            if (is_next && ++i == words.size()) {
                return init_error("option " + name + " needs a value");
            }
            *value = is_next ? words[i] : word.substr(name.size() + 1);
        } else if (word.starts_with('-')) {
            return init_error("unknown option " + name);
        } else if (!options.conninfo.empty()) {
            return init_error(
                "only one connection string is allowed; list several servers like this: postgresql://postgres@db1,db2");
        } else {
            options.conninfo = as_conninfo(word);
        }
    }
    if (!is_plain_name(options.role)) {
        return init_error("--role must consist of lower-case letters, digits and _; the maximum length is " +
                          std::to_string(kLongestRole));
    }
    return options;
}

void InitReport::print(std::FILE *out) const {
    for (const auto &[what, how] : done_) {
        fprintf(out, "%-10s %s\n", what, how.c_str());
    }
    if (port_ != 0) {
        fprintf(out,
                "\nConnect as you do to PostgreSQL, with the same users and passwords:\n\n"
                "    psql -h localhost -p %u -U USER DATABASE\n",
                port_);
    }
    if (!left_.empty()) {
        fprintf(out, "\nStill to do:\n");
    }
    for (const std::string &what : left_) {
        fprintf(out, "  - %s\n", what.c_str());
    }
}

namespace {

using namespace std::chrono_literals;

constexpr auto kServerPatience = 5s;
constexpr size_t kMostFileBytes = 1 << 18;

Error stop(std::string why) { return {.message = std::move(why)}; }

// Builds a connection string from cluster_admin_user, as set by an earlier run. It is used if the command line gives
// none, so the user needs no superuser login of their own.
std::string configured_login(const Config &config) {
    std::string hosts;
    std::string ports;
    for (const BackendConfig &backend : config.backends) {
        hosts += (hosts.empty() ? "" : ",") + backend.hostname;
        ports += (ports.empty() ? "" : ",") + std::to_string(backend.port);
    }
    return hosts.empty() || config.cluster_admin_user.empty()
               ? std::string()
               : conninfo_of({{"host", hosts},
                              {"port", ports},
                              {"user", config.cluster_admin_user},
                              {"password", config.cluster_admin_password}});
}

std::string name_of(const ServerAddress &server) { return host_and_port(server.host, server.port); }

// Returns advice on how to make an unreachable standby reachable.
std::string way_to(const HiddenMember &standby, const ServerAddress &primary) {
    if (const auto admission = missing_admission(standby.place, standby.reason)) {
        return *admission + "\n    Then run \"pgbalancer init\" again";
    }
    if (find_sqlstate(standby.reason) == "28P01") {
        return "the standby has not replayed the new roles yet. Run \"pgbalancer init\" again when it has caught up";
    }
    return standby.reason + ". Give the standby's host and port: pgbalancer init postgresql://" + name_of(primary) +
           "," + standby.place.host + ":PORT";
}

ServerAddress place_of(const BackendConfig &backend) { return {.host = backend.hostname, .port = backend.port}; }

std::string node_name(const BackendConfig &backend) {
    return "node " + std::to_string(backend.id) + " (" + name_of(place_of(backend)) + ")";
}

std::string way_back(const Config &config, const BackendConfig &backend) {
    const std::string command =
        "run \"pgbalancer ctl recover " + std::to_string(backend.id) + "\" to make it a standby";
    return config.recovery_command.empty()
               ? command + ", after you set recovery_command (see \"Recovery\" in FAILOVER.md)"
               : command;
}

// Returns the configured node for this server, even under another host name, or null. Resolves host names.
const BackendConfig *node_at(const Config &config, const ServerAddress &server) {
    const auto found = std::ranges::find_if(
        config.backends, [&](const BackendConfig &backend) { return lead_to_one_server(server, place_of(backend)); });
    return found == config.backends.end() ? nullptr : &*found;
}

std::string joined(const std::vector<std::string> &words) {
    std::string text;
    for (const std::string &word : words) {
        text += (text.empty() ? "" : ", ") + word;
    }
    return text;
}

} // namespace

Initialisation::Initialisation(InitOptions options, std::string config_file)
    : options_(std::move(options)), config_file_(std::move(config_file)), own_{.user = options_.role,
                                                                               .user_password = new_password(),
                                                                               .admin_password = new_password()},
      api_secret_(new_password()) {
    if (!options_.directory.empty()) {
        config_file_ = options_.directory + "/pgbalancer.conf";
    }
    std::error_code error;
    config_file_ = std::filesystem::absolute(config_file_, error).lexically_normal();
}

Status Initialisation::run() {
    if (Status read = read_present(); !read) {
        return read;
    }
    if (Status looked = options_.print_sql ? name_servers_only() : look_at_cluster(); !looked) {
        return looked;
    }
    if (Status drafted = load_draft(); !drafted) {
        return drafted;
    }
    if (options_.print_sql) {
        Status written = write();
        if (written) {
            printf("-- Run this as a superuser on the primary, in the database postgres\n%s",
                   role_script(role_needs(config_, own_)).c_str());
            report_.left("have a superuser run the SQL; then run \"pgbalancer init\" without arguments to find the "
                         "standbys and start pgbalancer");
        }
        return written;
    }
    if (Status made = make_roles(); !made) {
        return made;
    }
    find_others();
    find_decider();
    if (Status drafted = load_draft(); !drafted) {
        return drafted;
    }
    if (Status written = write(); !written) {
        return written;
    }
    check_logins();
    check_operations();
    tell_of_silent_strangers();
    tell_what_is_left();
    return options_.start ? start() : Status(Ok{});
}

Status Initialisation::read_present() {
    std::string text;
    if (access(config_file_.c_str(), F_OK) == 0) {
        const auto file = read_edited_file(config_file_, kMostFileBytes);
        if (!file) {
            return stop(config_file_ + ": " + file.error().message);
        }
        text = file->text.view();
    }
    auto present = understand_configuration(config_file_, std::move(text));
    if (!present) {
        return present.error();
    }
    present_ = std::move(*present);
    // Keep the role names from an earlier run, which may have had another --role.
    const std::string &former = present_.config.health_check_user;
    own_.user = !former.empty() && present_.config.cluster_admin_user == former + "_admin" ? former : own_.user;
    starter_ = geteuid() == 0 ? service_starter(config_file_) : ServiceStarter::nobody;
    auto owner = find_service_owner(present_.config.work_dir);
    if (!owner) {
        return owner.error();
    }
    owner_ = std::move(*owner);
    return provide_parent(config_file_);
}

Status Initialisation::look_at_cluster() {
    GivenLogin login(options_.conninfo.empty() ? configured_login(present_.config) : options_.conninfo, type_password);
    if (Status good = login.check(); !good) {
        return good;
    }
    auto cluster = pgbalancer::look_at_cluster(login, present_.config);
    if (!cluster) {
        return cluster.error();
    }
    cluster_ = std::move(*cluster);
    own_.database = cluster_.primary.database();
    if (!present_.says("health_check_password")) {
        own_.user = name_free_of_standbys(cluster_.primary, own_.user);
    }
    tls_ = login.tls();
    for (ServerPortrait &member : cluster_.members) {
        member.address = address_for_roles(member);
    }
    return Ok{};
}

Status Initialisation::name_servers_only() {
    const GivenLogin login(options_.conninfo, type_password);
    if (Status good = login.check(); !good) {
        return good;
    }
    tls_ = login.tls();
    cluster_.passwords = ClientPasswords::from_servers;
    for (const ServerAddress &server : login.servers()) {
        if (server.host.empty()) {
            return stop("--print-sql does not connect, so you must name all servers, as in postgresql://db1,db2");
        }
        const auto same = [&](const ServerAddress &other) { return lead_to_one_server(server, other); };
        const BackendConfig *node = node_at(present_.config, server);
        if (std::ranges::none_of(cluster_.members, same, &ServerPortrait::address)) {
            cluster_.members.emplace_back().address = node != nullptr ? place_of(*node) : server;
            cluster_.members.back().asked_by_superuser = true;
        }
    }
    return Ok{};
}

bool Initialisation::may_make_superuser() const { return cluster_.members.front().asked_by_superuser; }

// Returns true if the server commands should be configured. That needs the data directories, read by a superuser.
bool Initialisation::wants_commands() const {
    return manages_servers(present_, cluster_.manager) && may_make_superuser() &&
           !cluster_.members.front().data_directory.empty();
}

std::vector<DraftPart> Initialisation::parts() const {
    const bool has_places = is_usual_file(config_file_) || present_.says("work_dir");
    std::vector<DraftPart> parts{
        draft_nodes(present_, {.members = cluster_.members, .manager = cluster_.manager, .former = former_nodes_}),
        draft_logins(present_, own_, cluster_.manager.empty() && may_make_superuser()),
        draft_server_tls(tls_),
        draft_clients(present_, own_, cluster_.passwords),
        draft_api(present_, has_places ? present_.config.work_dir : "state", api_secret_),
    };
    if (wants_commands() && access(server_program_path().c_str(), X_OK) == 0) {
        parts.push_back(draft_commands(present_, server_program_path()));
    }
    if (!options_.listen.empty()) {
        parts.push_back({.comment = "The addresses on which pgbalancer accepts clients.",
                         .settings = {{"listen_addresses", options_.listen}}});
    }
    if (!has_places) {
        parts.push_back(draft_own_places());
    }
    if (starter_ == ServiceStarter::nobody && geteuid() == 0) {
        parts.push_back({.comment = "The account that pgbalancer switches to when root starts it.",
                         .settings = {{"pgbalancer_user", owner_.name}}});
    }
    // A running pgbalancer occupies its own ports. The default pid file is another pgbalancer's if this one is new.
    if (!has_places || !is_running(present_.config)) {
        parts.push_back(draft_free_ports(present_));
        parts.push_back(draft_sockets(present_, owner_));
    }
    return parts;
}

// Builds text_ and config_. config_ lists the nodes even with backend_discovery, because the later checks need them.
Status Initialisation::load_draft() {
    std::vector<DraftPart> all = parts();
    auto text = with_parts(present_, all);
    if (!text) {
        return text.error();
    }
    config_ = std::move(*load_config_text(*text, config_file_).config);
    if (present_.says("backend_discovery")) {
        all.erase(all.begin());
        text = with_parts(present_, all);
    } else if (!discovery_.empty()) {
        all.front() = {.comment = "pgbalancer gets the list of servers from Patroni. Patroni chooses the primary.",
                       .settings = {{"backend_discovery", discovery_}}};
        text = with_parts(present_, all);
    }
    if (!text) {
        return text.error();
    }
    text_ = std::move(*text);
    return Ok{};
}

Status Initialisation::make_roles() {
    const ServerAddress &primary = cluster_.members.front().address;
    if (accepts_all(config_, primary)) {
        return Ok{};
    }
    const RoleNeeds needs = role_needs(config_, own_);
    const Passwords passwords = present_.says("health_check_password") ? Passwords::known_before : Passwords::made_now;
    if (const Status made = provide_roles(cluster_.primary, needs, passwords); !made) {
        return stop("could not create the roles on " + name_of(primary) + ": " + made.error().message +
                    (may_make_superuser() ? ""
                                          : "\nIf you have no superuser login, print the SQL for your administrator: "
                                            "pgbalancer init --print-sql"));
    }
    new_roles_ = needs.user + (needs.user.empty() || needs.admin.empty() ? "" : ", and ") +
                 (needs.admin.empty() ? "" : "the superuser " + needs.admin);
    await_replicas(cluster_.primary);
    return Ok{};
}

Result<ServerLink> Initialisation::open_as_admin(const ServerAddress &server) const {
    BackendConfig backend = config_.backends.front();
    backend.hostname = server.host;
    backend.port = server.port;
    LoginAttempt attempt = log_in(backend, admin_login(config_), kServerPatience);
    return attempt.problem.empty() ? Result<ServerLink>(ServerLink(std::move(attempt.connection), server))
                                   : stop(judge_refusal(attempt.problem, attempt.needs_password).reason);
}

// Matches the configured nodes with the servers that were found, which the configuration may know by other names.
void Initialisation::recognise_configured() {
    std::map<std::string, const BackendConfig *> known; // keyed by ServerPortrait::instance
    for (const BackendConfig &backend : present_.config.backends) {
        const ServerAddress address = place_of(backend);
        const auto link = silence_of(address) == nullptr ? open_as_admin(address) : Result<ServerLink>(Error{});
        const auto portrait = link ? portray(*link) : Result<ServerPortrait>(link.error());
        if (!portrait) {
            continue;
        }
        const auto [first, is_first] = known.emplace(portrait->instance, &backend);
        const auto member = std::ranges::find(cluster_.members, portrait->instance, &ServerPortrait::instance);
        if (!is_first) {
            report_.left(node_name(backend) + " is the same server as " + node_name(*first->second) +
                         ": remove one of them from " + config_file_);
        } else if (member != cluster_.members.end()) {
            member->address = address;
        } else if (portrait->cluster == cluster_.members.front().cluster && portrait->in_recovery) {
            cluster_.members.push_back(*portrait);
        } else if (std::ranges::find(cluster_.former, portrait->instance, &ServerPortrait::instance) ==
                   cluster_.former.end()) {
            report_.left(node_name(backend) + " is not a standby of " + name_of(cluster_.members.front().address) +
                         ": " + way_back(config_, backend));
            if (portrait->cluster == cluster_.members.front().cluster) {
                former_nodes_.push_back(*portrait);
            }
        }
    }
    for (const ServerPortrait &former : cluster_.former) {
        const BackendConfig *node = node_at(present_.config, former.address);
        if (node != nullptr) {
            former_nodes_.emplace_back(former).address = place_of(*node);
        }
        report_.left(
            (node != nullptr ? node_name(*node) : name_of(former.address)) +
            " is an old primary that has been replaced by " + name_of(cluster_.members.front().address) +
            (node != nullptr
                 ? ": " + way_back(config_, *node)
                 : ", so it was not added. Make the old primary a standby, then run \"pgbalancer init\" again"));
    }
}

const SilentServer *Initialisation::silence_of(const ServerAddress &server) const {
    const auto found = std::ranges::find(cluster_.silent, server, &SilentServer::address);
    return found == cluster_.silent.end() ? nullptr : &*found;
}

void Initialisation::find_others() {
    recognise_configured();
    Membership found = find_members(std::move(cluster_.members),
                                    [this](const ServerAddress &server) { return open_as_admin(server); });
    cluster_.members = std::move(found.members);
    for (const HiddenMember &standby : found.hidden) {
        report_.left("the standby \"" + standby.name + "\" at " + standby.place.host +
                     " could not be reached: " + way_to(standby, cluster_.members.front().address));
    }
    for (ServerPortrait &member : cluster_.members) {
        member.address = node_at(present_.config, member.address) == nullptr ? quickest_way(member) : member.address;
        report_.did(member.in_recovery ? "Standby" : "Primary", name_of(member.address));
    }
    if (!new_roles_.empty()) {
        report_.did("Roles", new_roles_);
    }
}

void Initialisation::find_decider() {
    if (cluster_.manager.empty()) {
        return;
    }
    if (cluster_.manager == "Patroni" && !present_.says("backend_discovery") && !present_.says("backend_hostname0")) {
        std::vector<std::string> hosts;
        for (const ServerPortrait &member : cluster_.members) {
            hosts.push_back(member.address.host);
        }
        discovery_ = find_patroni(hosts);
    }
    report_.did("Managed by", cluster_.manager +
                                  ": pgbalancer uses the primary that this tool chooses, and never promotes a standby");
    if (cluster_.manager == "Patroni" && discovery_.empty() && !present_.says("backend_discovery")) {
        report_.left(
            "Patroni's REST API did not answer on port 8008. Set backend_discovery = 'patroni:http://HOST:PORT,…' in " +
            config_file_ + " and remove the servers there, so that pgbalancer follows Patroni without delay");
    }
}

void Initialisation::check_logins() {
    for (const BackendConfig &backend : config_.backends) {
        const ServerAddress server = place_of(backend);
        const SilentServer *silent = silence_of(server);
        for (const NeededLogin &needed : needed_logins(config_, backend)) {
            const LoginOpinion opinion = silent != nullptr ? LoginOpinion{.reason = silent->reason, .is_silent = true}
                                                           : try_login(config_, backend, needed, kServerPatience);
            if (opinion.verdict == LoginVerdict::accepted) {
                continue;
            }
            if (opinion.is_silent) {
                report_.left(node_name(backend) + " cannot be reached: " + opinion.reason +
                             "\n    pgbalancer runs without this node, and uses the node when it answers as a standby");
                break;
            }
            const auto admission = missing_admission(server, opinion.reason);
            report_.left(name_of(server) + " failed the login test for role " + needed.login.user + ": " +
                         (admission ? *admission : opinion.reason));
            if (admission) {
                break; // the same advice would apply to the other roles
            }
        }
    }
}

void Initialisation::check_operations() {
    if (wants_commands() && !present_.says("recovery_command") && config_.recovery_command.empty()) {
        report_.left(server_program_path() +
                     " is missing, so the commands for recovery, switchover and restart are not set" +
                     "\n    Install the program, and run \"pgbalancer init\" again");
    }
    Config answering = config_; // skip unreachable servers, to avoid waiting for them again
    std::erase_if(answering.backends, [&](const BackendConfig &node) { return silence_of(place_of(node)) != nullptr; });
    for (const ClusterFinding &finding : check_cluster_as(owner_, answering)) {
        report_.left(finding.text);
    }
}

// Reports the servers that were named, but were not added to the configuration because they did not answer.
void Initialisation::tell_of_silent_strangers() {
    for (const SilentServer &silent : cluster_.silent) {
        if (node_at(config_, silent.address) == nullptr) {
            report_.left(name_of(silent.address) + " cannot be reached and was not added: " + silent.reason +
                         "\n    Run \"pgbalancer init\" again when the server answers");
        }
    }
}

void Initialisation::tell_what_is_left() {
    look_for_unreadable();
    {
        const BorrowedAccount as_service(owner_.user, owner_.group);
        for (const std::string &shortcoming : find_shortcomings(config_)) {
            report_.left(shortcoming);
        }
    }
    if (!cluster_.without_password.empty()) {
        report_.left("these roles have no password, so they cannot log in through pgbalancer: " +
                     joined(cluster_.without_password));
    }
    if (std::ranges::all_of(config_.listen_addresses, names_own_machine)) {
        report_.left("to accept clients from other machines, set listen_addresses = '*' in " + config_file_ +
                     " and restart pgbalancer");
    }
}

Status Initialisation::start() {
    if (!start_or_reload(config_, starter_)) {
        return stop("pgbalancer was set up, but could not be started");
    }
    report_.serves(config_.port);
    return Ok{};
}

// PART
// writes the files of `pgbalancer init`: the configuration, and the files that it names.

namespace {

constexpr const char *kAdministrator = "admin";

} // namespace

Status Initialisation::write() {
    for (const std::string &directory :
         {config_.work_dir, std::string(std::filesystem::path(config_.pid_file_name).parent_path())}) {
        if (Status made = provide_directory(directory, owner_); !made) {
            return made;
        }
    }
    if (Status written = write_companions(); !written || text_ == present_.text) {
        return written;
    }
    report_.did("Written", config_file_);
    return write_for_service(config_file_, text_, owner_, FileRight::read);
}

Status Initialisation::write_companions() {
    const auto is_missing = [](const std::string &path) { return !path.empty() && access(path.c_str(), F_OK) != 0; };
    if (is_missing(config_.pool_passwd)) {
        const char *text = "# One user:secret line for each user whose password is not fetched from the servers. To "
                           "add one: pgbalancer passwd USER\n";
        if (Status written = write_for_service(config_.pool_passwd, text, owner_, FileRight::write); !written) {
            return written;
        }
    }
    if (!is_missing(config_.rest_api_users_file)) {
        return Ok{};
    }
    const std::string password = new_password();
    report_.did("REST API", "http://" + host_and_port(config_.rest_api_hostname, config_.rest_api_port) + ", user " +
                                kAdministrator + ", password " + password + " (shown only now)");
    return write_for_service(config_.rest_api_users_file,
                             std::string(kAdministrator) + ":admin:" + format_verifier(new_verifier(password)) + "\n",
                             owner_, FileRight::write);
}

// Reports the TLS files for server connections that the service's account cannot read.
void Initialisation::look_for_unreadable() {
    for (const std::string *path :
         {&config_.backend_ssl_ca_cert, &config_.backend_ssl_crl_file, &config_.backend_ssl_cert}) {
        const BorrowedAccount borrowed(owner_.user, owner_.group);
        if (borrowed && !path->empty() && *path != kSystemAuthorities &&
            faccessat(AT_FDCWD, path->c_str(), R_OK, AT_EACCESS) != 0) {
            report_.left("the service runs as " + owner_.name + ", and that account cannot read " + *path);
        }
    }
}

namespace {

constexpr int kInitFailed = 1;
constexpr int kInitUsage = 2;

} // namespace

int run_init(const std::string &config_file, std::span<const std::string> words) {
    const auto options = parse_init(words);
    if (!options) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer init --help\".\n", options.error().message.c_str());
        return kInitUsage;
    }
    if (options->help) {
        fputs(kInitHelp, stdout);
        return 0;
    }
    Initialisation initialisation(*options, config_file);
    const Status done = initialisation.run();
    // Print the report even after a failure, because it may contain a new password.
    initialisation.report().print(options->print_sql ? stderr : stdout);
    if (!done) {
        fprintf(stderr, "pgbalancer: %s\n", done.error().message.c_str());
    }
    return done ? 0 : kInitFailed;
}

} // namespace pgbalancer
