#include "cli/setup/second_site.h"

#include "common/network.h"
#include "common/text.h"
#include "config/other_site.h"
#include "failover/node_slots.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

std::string leaders_setting(const BlockingConnection &leader, const char *name) {
    const auto rows = leader.query("SELECT pg_catalog.current_setting($1)", {name});
    return rows && !rows->empty() ? rows->front().front() : "";
}

// Turns libpq's lists of hosts and ports into a value for standby_cluster. A single port applies to all hosts.
std::string site_servers_text(std::string_view hosts, std::string_view ports) {
    std::vector<std::string> servers;
    for (uint16_t port = 5432; !hosts.empty();) {
        port = ports.empty() ? port : parse_number<uint16_t>(take_until(ports, ',')).value_or(5432);
        servers.push_back(host_and_port(trimmed(take_until(hosts, ',')), port));
    }
    return fmt::format("{}", fmt::join(servers, ","));
}

} // namespace

Result<SiteLink> read_site_link(const BlockingConnection &leader, const ServerInfo &info, const std::string &servers) {
    const auto parsed = parse_conninfo(leaders_setting(leader, "primary_conninfo"));
    const std::vector<ConninfoOption> options = parsed ? *parsed : std::vector<ConninfoOption>();
    const auto value = [&options](const char *keyword) {
        const auto found = std::ranges::find(options, keyword, &ConninfoOption::keyword);
        return found == options.end() ? std::string() : found->value;
    };
    SiteLink link{.servers = !servers.empty()         ? servers
                             : !value("host").empty() ? site_servers_text(value("host"), value("port"))
                                                      : host_and_port(info.source.host, info.source.port),
                  .slot = leaders_setting(leader, "primary_slot_name"),
                  .user = value("user"),
                  .password = value("password"),
                  .is_synchronous = !leaders_setting(leader, "synchronous_standby_names").empty()};
    if (const auto valid = parse_site_servers(link.servers); !valid) {
        return make_error("the standbys follow another site, but {}; name its servers with --standby-cluster",
                          valid.error().message);
    }
    return link;
}

ConfigSection draft_site_link(const ExistingConfig &existing, const SiteLink &link) {
    ConfigSection part{.comment =
                           "This is a standby cluster: it follows the primary among these servers of another site.",
                       .settings = {{"standby_cluster", link.servers}}};
    if (!link.slot.empty() && link.slot != kSiteSlotName) {
        part.settings.emplace_back("standby_cluster_slot", link.slot);
    }
    if (!link.user.empty() && !existing.sets("replication_user")) {
        part.settings.emplace_back("replication_user", link.user);
        if (!link.password.empty()) {
            part.settings.emplace_back("replication_password", link.password);
        }
    }
    return part;
}

bool is_at_other_site(std::string_view servers, const ServerAddress &server) {
    const auto listed = parse_site_servers(servers);
    return listed && std::ranges::any_of(*listed, [&server](const SiteServer &one) {
               return is_same_server(server, {.host = one.host, .port = one.port});
           });
}

std::string other_site_problem(const Config &config, bool has_slot_or_archive) {
    const ServerLogin login = replication_login(config);
    std::string problems =
        "no primary of the other site accepts a replication connection from this machine, so the lag "
        "is known only from the standby leader, and less exactly";
    for (const SiteServer &server : other_site(config)) {
        const NodeTarget target{.host = server.host,
                                .port = server.port,
                                .user = login.user,
                                .password = login.password,
                                .database = {},
                                .tls = plain_server_tls(config),
                                .is_replication = true};
        const LoginAttempt attempt = log_in("", connect_options(target, target.password), kInitLoginTimeout);
        const auto has_value = [&attempt](const std::string &name, const char *value) {
            // A replication connection takes only the simple protocol.
            const LibpqResult shown(PQexec(attempt.connection.get(), ("SHOW " + name).c_str()));
            return shown && result_single_row(*shown) == std::vector<std::string>{value};
        };
        if (attempt.problem.empty() && has_value("transaction_read_only", "off")) {
            const bool keeps_wal = has_slot_or_archive || !config.standby_cluster_slot.empty() ||
                                   !has_value("max_slot_wal_keep_size", "-1") || !has_value("wal_keep_size", "0");
            return keeps_wal
                       ? ""
                       : "the other site keeps no WAL for this site, which may need a new copy after the link was "
                         "down\n    set max_slot_wal_keep_size on all servers; pgbalancer then creates a slot there";
        }
        problems +=
            fmt::format("\n    {}: {}", host_and_port(server.host, server.port),
                        attempt.problem.empty() ? "this server takes no writes" : tidy_message(attempt.problem));
    }
    return problems;
}

} // namespace pgbalancer
