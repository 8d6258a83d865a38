#include "cli/setup/cluster_search.h"

#include "common/network.h"
#include "common/text.h"
#include "common/unique_fd.h"
#include "pgclient/connection.h"
#include "pgclient/logins.h"
#include "pgclient/optional_functions.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cstdio>
#include <curl/curl.h>
#include <filesystem>
#include <set>
#include <tuple>
#include <unistd.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kConfiguredLoginTimeout = 5s;
constexpr auto kWakeTime = 45s; // Aurora Serverless needs 15 s, and about 30 s after a long pause
constexpr uint16_t kPostgresPort = 5432;
constexpr unsigned kPatroniPort = 8008;
constexpr long kPatroniTimeoutSeconds = 2;

// Whether a login that is no superuser can create the function for auth_query. Cloud SQL can grant access to pg_authid.
bool may_share_passwords(const InspectedCluster &cluster) {
    const auto rows = cluster.primary.query(
        "SELECT FROM pg_catalog.pg_authid WHERE rolname = current_user AND rolpassword ~ '^(md5|SCRAM-SHA-256)' "
        "AND pg_catalog.has_database_privilege(pg_catalog.current_database(), 'CREATE')");
    return cluster.is_hosted && rows && !rows->empty();
}

// Finds out how the cluster stores clients' passwords. Does nothing unless pgbalancer will be able to fetch them.
void inspect_passwords(InspectedCluster &cluster) {
    const auto kinds = cluster.primary.query(
        "SELECT coalesce(bool_or(rolpassword LIKE 'md5%'), false) FROM pg_catalog.pg_authid WHERE rolcanlogin");
    if (!kinds || !(cluster.members.front().login_is_superuser || may_share_passwords(cluster))) {
        return;
    }
    cluster.passwords =
        kinds->front().front() == "t" ? ClientPasswords::from_servers_with_md5 : ClientPasswords::from_servers;
    const auto without = cluster.primary.query("SELECT rolname FROM pg_catalog.pg_authid "
                                               "WHERE rolcanlogin AND rolpassword IS NULL ORDER BY 1 LIMIT 10");
    for (const std::vector<std::string> &row : without ? *without : Rows()) {
        cluster.without_password.push_back(row.front());
    }
}

class ClusterSearch {
  public:
    ClusterSearch(InitLogin &login, const Config &config, std::string other_site)
        : login_(login), config_(config), other_site_(std::move(other_site)) {}

    Status inspect_named() {
        std::vector<ServerAddress> addresses = login_.servers();
        for (size_t i = 0; i < addresses.size(); i++) {
            const auto began = monotonic_now();
            auto link = login_.open(addresses[i]);
            const bool is_named = i < login_.servers().size();
            if (is_named && !link && link.error().sqlstate.empty() && monotonic_now() - began >= kInitLoginTimeout) {
                has_timed_out_ = true;
            }
            auto info = link ? inspect_server(*link) : Result<ServerInfo>(link.error());
            if (!info) {
                problems_ += fmt::format("\n  {}: {}", name_of_server(addresses[i]), info.error().message);
                note_if_unreachable(addresses[i], info.error());
                continue;
            }
            if (!is_named && !info->in_recovery &&
                (!other_site_.empty() ||
                 is_hosted(*info, detect_cluster_manager(*link), find_refused_functions(*link) != 0))) {
                continue; // the other site's primary, or a provider's at an address that may change
            }
            if (is_of_other_cluster(*info)) {
                return make_error("{} belongs to a different cluster than {}", name_of_server(addresses[i]),
                                  name_of_server(inspected_.front().info.address));
            }
            if (info->in_recovery) {
                problems_ += fmt::format("\n  {}: this server is a standby", name_of_server(addresses[i]));
            }
            if (is_named) {
                by_name_.push_back(*info);
            }
            const ServerAddress source = info->source;
            add(std::move(*link), std::move(*info));
            if (i + 1 == addresses.size() && !source.host.empty() && primary() == inspected_.end() &&
                !is_at_other_site(other_site_, source) &&
                !(inspected_.size() > 1 && is_named && standby_leader() != inspected_.end())) {
                addresses.push_back(source);
            }
        }
        named_ = inspected_.size();
        return Ok{};
    }

    // Examines the configured nodes. If no named server could be examined, does so only if every named server is
    // unreachable and is a configured node, because the other nodes then belong to its cluster.
    void inspect_configured() {
        const auto is_silent = [&](const ServerAddress &named) {
            return std::ranges::contains(unreachable_, named, &UnreachableServer::address);
        };
        if (inspected_.empty() && !std::ranges::all_of(login_.servers(), [&](const ServerAddress &named) {
                return is_silent(named) && is_configured(named);
            })) {
            return;
        }
        for (const BackendConfig &backend : config_.backends) {
            const ServerAddress address{.host = backend.hostname, .port = backend.port};
            auto link = is_silent(address) ? Result<BlockingConnection>(Error{}) : open(backend);
            auto info = link ? inspect_server(*link) : Result<ServerInfo>(link.error());
            if (info && !is_of_other_cluster(*info)) {
                add(std::move(*link), std::move(*info));
            }
        }
    }

    Result<InspectedCluster> finish() {
        const auto current = primary() != inspected_.end() ? primary() : standby_leader();
        if (current == inspected_.end()) {
            return make_error("could not reach a primary:{}{}", problems_,
                              inspected_.empty() ? ""
                                                 : "\nIf the primary is at another site, add --standby-cluster=HOST");
        }
        if (const Status clear = check_choice(*current); !clear) {
            return clear.error();
        }
        InspectedCluster cluster;
        if (current->info.in_recovery) {
            auto link = read_site_link(current->link, current->info, other_site_);
            if (!link) {
                return link.error();
            }
            cluster.site_link = std::move(*link);
            std::erase_if(unreachable_,
                          [&](const UnreachableServer &one) { return one.address == current->info.source; });
        }
        cluster.members.push_back(current->info);
        cluster.primary = std::move(current->link);
        for (InspectedServer &one : inspected_) {
            const bool is_former = !one.info.in_recovery && one.info.timeline < current->info.timeline;
            if ((one.info.in_recovery && &one != &*current) || is_former) {
                (is_former ? cluster.former : cluster.members).push_back(std::move(one.info));
            }
        }
        cluster.unreachable = std::move(unreachable_);
        cluster.manager = detect_cluster_manager(cluster.primary);
        cluster.refuses_functions = find_refused_functions(cluster.primary) != 0;
        cluster.is_hosted = !cluster.site_link && is_hosted(current->info, cluster.manager, cluster.refuses_functions);
        if (cluster.is_hosted) {
            cluster.provider_is_assumed = cluster.manager.empty() && !cluster.refuses_functions;
            if (cluster.manager.empty()) {
                cluster.manager = kProviderManager;
            }
            cluster.members = members_by_name(cluster.members.front());
        }
        inspect_passwords(cluster);
        return cluster;
    }

    // Whether a named server has left a login unanswered, as a sleeping server does while it wakes.
    bool has_timed_out() const { return has_timed_out_; }

  private:
    struct InspectedServer {
        ServerInfo info;
        BlockingConnection link;
    };

    bool is_of_other_cluster(const ServerInfo &server) const {
        const std::string own = inspected_.empty() ? "" : inspected_.front().info.cluster;
        return !own.empty() && !server.cluster.empty() && server.cluster != own;
    }

    // A provider without a known role shows by what it allows: it refuses functions, or its administrator is no
    // superuser. The latter does not count if the configuration already provides for a failover.
    bool is_hosted(const ServerInfo &server, const std::string &manager, bool refuses_functions) const {
        if (manager.empty()) {
            return refuses_functions ||
                   (!server.login_is_superuser && server.login_may_create_roles && config_.cluster_admin_user.empty() &&
                    std::ranges::none_of(config_.backends, &BackendConfig::allow_to_failover));
        }
        return manager == kNeonManager || manager == kCloudNativePgManager ||
               (manager == kProviderManager && (refuses_functions || !server.login_is_superuser));
    }

    // Returns one member for each name, the primary first. Omits the facts that change when a name moves.
    std::vector<ServerInfo> members_by_name(const ServerInfo &current) const {
        std::vector<ServerInfo> servers = by_name_;
        servers.push_back(current); // it may be a configured node that the user has not named
        std::vector<ServerInfo> members;
        for (const ServerInfo &named : servers) {
            if (std::ranges::count(members, named.address, &ServerInfo::address) == 0) {
                ServerInfo &member = members.emplace_back(named);
                member.application_name.clear();
                member.source = {};
            }
        }
        std::ranges::stable_sort(members, {}, [&](const ServerInfo &member) {
            return std::pair(member.instance != current.instance, is_name_of_many_servers(member.address.host));
        });
        return members;
    }

    void add(BlockingConnection link, ServerInfo info) {
        if (std::ranges::none_of(inspected_,
                                 [&](const InspectedServer &one) { return one.info.instance == info.instance; })) {
            inspected_.push_back({.info = std::move(info), .link = std::move(link)});
        }
    }

    void note_if_unreachable(const ServerAddress &server, const Error &error) {
        if (classify_refusal(error.sqlstate) != CheckOutcome::alive) {
            unreachable_.push_back({.address = server, .reason = error.message});
        }
    }

    bool is_configured(const ServerAddress &named) const {
        return std::ranges::any_of(config_.backends, [&](const BackendConfig &backend) {
            return is_same_server(named, {.host = backend.hostname, .port = backend.port});
        });
    }

    // Tries the given login first, and then pgbalancer's configured logins.
    Result<BlockingConnection> open(const BackendConfig &backend) {
        const ServerAddress address{.host = backend.hostname, .port = backend.port};
        auto link = login_.open_without_prompt(address);
        for (const LoginPurpose purpose : {LoginPurpose::operations, LoginPurpose::health}) {
            if (link || classify_refusal(link.error().sqlstate) != CheckOutcome::alive) {
                break;
            }
            LoginAttempt attempt = log_in(backend, login_for(purpose, config_, backend), kConfiguredLoginTimeout);
            if (attempt.problem.empty()) {
                link = BlockingConnection(std::move(attempt.connection), address);
            }
        }
        if (!link) {
            note_if_unreachable(address, link.error());
        }
        return link;
    }

    // Returns the primary with the highest timeline; the first one if several have that timeline.
    std::vector<InspectedServer>::iterator primary() {
        auto found = inspected_.end();
        for (auto one = inspected_.begin(); one != inspected_.end(); ++one) {
            if (!one->info.in_recovery && (found == inspected_.end() || one->info.timeline > found->info.timeline)) {
                found = one;
            }
        }
        return found;
    }

    bool is_own_server(const ServerAddress &server) const {
        const auto is_same = [&server](const ServerAddress &other) { return is_same_server(server, other); };
        return is_configured(server) || std::ranges::any_of(login_.servers(), is_same) ||
               std::ranges::any_of(inspected_, [&](const InspectedServer &one) { return is_same(one.info.address); });
    }

    // Among servers that are all standbys, returns the one that streams from another site. Unless that site is given,
    // every named server must have answered, and no other tool may manage them.
    std::vector<InspectedServer>::iterator standby_leader() {
        auto found = inspected_.end();
        const auto rank = [this](const ServerInfo &server) {
            const bool is_outside = !server.source.host.empty() && !is_own_server(server.source);
            return std::tuple(is_at_other_site(other_site_, server.source), is_outside, !server.replicas.empty());
        };
        for (auto one = inspected_.begin(); one != inspected_.end(); ++one) {
            found = found == inspected_.end() || rank(one->info) > rank(found->info) ? one : found;
        }
        if (found == inspected_.end() || !other_site_.empty()) {
            return found;
        }
        const bool is_clear = std::get<1>(rank(found->info)) && by_name_.size() == login_.servers().size() &&
                              found->info.login_is_superuser && detect_cluster_manager(found->link).empty();
        return is_clear ? found : inspected_.end();
    }

    Status check_choice(const InspectedServer &current) const {
        if (!other_site_.empty() && !current.info.in_recovery) {
            return make_error("{} is a primary, so this is no standby cluster; \"bctl site follow\" makes it one",
                              name_of_server(current.info.address));
        }
        for (size_t i = 0; i < inspected_.size(); i++) {
            const ServerInfo &other = inspected_[i].info;
            if (other.in_recovery || &inspected_[i] == &current) {
                continue;
            }
            // A higher timeline does not prove that a server has the commits. The standbys may never have followed it.
            const bool is_followed_alone = !other.replicas.empty() && current.info.replicas.empty();
            if ((other.timeline == current.info.timeline && i < named_) || is_followed_alone) {
                return make_error("both {} and {} are primaries", name_of_server(current.info.address),
                                  name_of_server(other.address));
            }
            if (other.login_is_superuser && !current.info.login_is_superuser) {
                return make_error("{} has replaced {} as the primary, but does not accept this login as a superuser; "
                                  "give the new primary in the connection string",
                                  name_of_server(current.info.address), name_of_server(other.address));
            }
        }
        return Ok{};
    }

    InitLogin &login_;
    const Config &config_;
    std::string other_site_;
    std::vector<InspectedServer> inspected_; // one entry per server
    size_t named_ = 0;                       // the first named_ entries of seen_ come from inspect_named()
    std::vector<UnreachableServer> unreachable_;
    std::vector<ServerInfo> by_name_; // one entry per named address that has answered
    std::string problems_;
    bool has_timed_out_ = false;
};

// Returns the ports of the other servers on this machine that have a socket in one of this server's directories.
std::set<uint16_t> other_local_ports(const ServerInfo &server) {
    constexpr std::string_view kSocket = ".s.PGSQL.";
    std::set<uint16_t> ports;
    for (const std::string &directory : server.socket_directories) {
        std::error_code error;
        for (const auto &entry : std::filesystem::directory_iterator(directory, error)) {
            const std::string name = entry.path().filename();
            const auto port =
                name.starts_with(kSocket) ? parse_number<uint16_t>(name.substr(kSocket.size())) : std::nullopt;
            if (port && *port != server.address.port) {
                ports.insert(*port);
            }
        }
    }
    return ports;
}

// Whether a known standby has this application_name. Its address may differ from the one that the primary reports.
bool is_known_by_name(const std::vector<ServerInfo> &members, const ReplicaRow &replica) {
    return std::ranges::any_of(members, [&](const ServerInfo &member) {
        return member.in_recovery && member.application_name == replica.name;
    });
}

// Returns the server at `candidate`, or an error if it is unreachable or belongs to another cluster.
Result<ServerInfo> inspect_candidate(const ServerAddress &candidate, const std::string &cluster,
                                     const OpenServer &open) {
    const auto link = open(candidate);
    auto info = link ? inspect_server(*link) : Result<ServerInfo>(link.error());
    if (info && info->cluster != cluster) {
        return make_error("a server of another cluster answers on port {}", candidate.port);
    }
    return info;
}

size_t ignore_body(const char *, size_t size, size_t count, void *) noexcept { return size * count; }

// Whether Patroni answers at `url`. Only Patroni has the path /patroni, and it returns 200 in any server state.
bool patroni_answers(const std::string &url) {
    const CHandle<CURL, curl_easy_cleanup> curl(curl_easy_init());
    curl_easy_setopt(curl.get(), CURLOPT_URL, (url + "/patroni").c_str());
    curl_easy_setopt(curl.get(), CURLOPT_PROXY, "");
    curl_easy_setopt(curl.get(), CURLOPT_TIMEOUT, kPatroniTimeoutSeconds);
    curl_easy_setopt(curl.get(), CURLOPT_WRITEFUNCTION, ignore_body);
    long status = 0;
    return curl_easy_perform(curl.get()) == CURLE_OK &&
           curl_easy_getinfo(curl.get(), CURLINFO_RESPONSE_CODE, &status) == CURLE_OK && status == 200;
}

} // namespace

std::string name_of_server(const ServerAddress &server) {
    return host_and_port(server.host.empty() ? "the default socket" : server.host, server.port);
}

const UnreachableServer *InspectedCluster::find_unreachable(const ServerAddress &server) const {
    const auto found = std::ranges::find(unreachable, server, &UnreachableServer::address);
    return found == unreachable.end() ? nullptr : &*found;
}

Result<InspectedCluster> inspect_cluster(InitLogin &login, const Config &config, const std::string &other_site) {
    for (bool has_waited = false;; has_waited = true) {
        ClusterSearch search(login, config, other_site);
        if (Status named = search.inspect_named(); !named) {
            return named.error();
        }
        search.inspect_configured();
        auto cluster = search.finish();
        if (has_waited || !search.has_timed_out() || (cluster && !cluster->is_hosted)) {
            return cluster;
        }
        fprintf(stderr, "A server does not answer. Waiting up to %d s, in case it is waking up.\n",
                static_cast<int>(kWakeTime.count()));
        login.wait_longer(kWakeTime);
    }
}

ServerAddress address_for_roles(const ServerInfo &server) {
    if (!server.address.host.starts_with('/')) {
        return server.address;
    }
    std::string first;
    for (std::string_view rest = server.listen_addresses; !rest.empty();) {
        const std::string address(trimmed(take_until(rest, ',')));
        if (address == "*" || address == "0.0.0.0" || address == "::" || address == "127.0.0.1" ||
            address == "localhost") {
            return {.host = "localhost", .port = server.address.port};
        }
        first = first.empty() ? address : first;
    }
    return {.host = first.empty() ? server.address.host : first, .port = server.address.port};
}

ServerAddress fastest_address(const ServerInfo &server) {
    const std::string name = fmt::format("/.s.PGSQL.{}", server.address.port);
    const auto there = std::ranges::find_if(server.socket_directories, [&](const std::string &directory) {
        return directory.starts_with('/') && access((directory + name).c_str(), F_OK) == 0;
    });
    const bool is_quicker = server.socket_admits_all_users && there != server.socket_directories.end();
    return is_quicker ? ServerAddress{.host = *there, .port = server.address.port} : server.address;
}

std::vector<ServerAddress> candidate_addresses(const ServerInfo &reporter, const ReplicaRow &replica) {
    const bool beside = replica.host.empty() || is_local_host(replica.host) || replica.host == reporter.address.host;
    std::vector<ServerAddress> addresses;
    if (beside) { // the standby runs on the reporter's machine, so use the reporter's address, not a loopback one
        for (const uint16_t port : reporter.is_on_this_machine ? other_local_ports(reporter) : std::set<uint16_t>()) {
            addresses.push_back({.host = reporter.address.host, .port = port});
        }
        return addresses;
    }
    addresses.push_back({.host = replica.host, .port = reporter.address.port});
    if (reporter.address.port != kPostgresPort) {
        addresses.push_back({.host = replica.host, .port = kPostgresPort});
    }
    return addresses;
}

MemberSearchResult find_members(std::vector<ServerInfo> known, const OpenServer &open) {
    MemberSearchResult found{.members = std::move(known), .unreachable = {}};
    // Standbys may have standbys of their own, so the list grows during the loop.
    for (size_t i = 0; i < found.members.size(); i++) {
        const ServerInfo reporter = found.members[i];
        for (const ReplicaRow &replica : reporter.replicas) {
            bool reached = false;
            UnreachableStandby standby{.address = {.host = replica.host.empty() ? reporter.address.host : replica.host},
                                       .name = replica.name,
                                       .reason = "the standby's port is unknown"};
            if (replica.host.empty() && replica.name.empty()) {
                standby.reason = "this login is not allowed to see the standby's address";
                found.unreachable.push_back(std::move(standby));
                continue;
            }
            for (const ServerAddress &candidate : candidate_addresses(reporter, replica)) {
                auto member = inspect_candidate(candidate, reporter.cluster, open);
                if (!member) {
                    // Keep an earlier refusal: a server that refuses is more likely the standby than a silent port is.
                    const bool refuses = !find_sqlstate(standby.reason).empty();
                    standby.address = refuses ? standby.address : candidate;
                    standby.reason = refuses ? standby.reason : member.error().message;
                } else if (std::ranges::count(found.members, member->instance, &ServerInfo::instance) == 0) {
                    found.members.push_back(std::move(*member));
                    reached = true;
                } else {
                    reached = reached || member->in_recovery;
                }
            }
            if (!reached && !is_known_by_name(found.members, replica)) {
                found.unreachable.push_back(std::move(standby));
            }
        }
    }
    return found;
}

std::string find_patroni(const std::vector<std::string> &hosts) {
    std::string urls;
    for (const std::string &host : std::set(hosts.begin(), hosts.end())) {
        const std::string url = "http://" + host_and_port(host, kPatroniPort);
        if (!host.starts_with('/') && patroni_answers(url)) {
            urls += (urls.empty() ? "patroni:" : ",") + url;
        }
    }
    return urls;
}

} // namespace pgbalancer
