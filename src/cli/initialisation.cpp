#include "cli/initialisation.h"

#include "cli/check_command.h"
#include "cli/cluster_check.h"
#include "cli/setup/admission.h"
#include "cli/setup/borrowed_account.h"
#include "cli/setup/patroni_probe.h"
#include "cli/setup/role_setup.h"
#include "cli/setup/same_server.h"
#include "cli/typed_password.h"
#include "common/edited_file.h"
#include "common/host_port.h"
#include "common/own_machine.h"
#include "config/config_loader.h"
#include "pgclient/login_check.h"
#include "pgclient/server_error.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <map>
#include <unistd.h>

namespace pgbalancer {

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

} // namespace pgbalancer
