#include "child/login/hba.h"

#include "common/descriptors.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <ifaddrs.h>
#include <pwd.h>
#include <strings.h>
#include <utility>

namespace pgbalancer {

namespace {

Result<std::vector<AddressRange>> local_interfaces() {
    ifaddrs *list = nullptr;
    if (getifaddrs(&list) != 0) {
        return make_error("could not list the network interfaces: {}", strerror(errno));
    }
    std::vector<AddressRange> out;
    for (const ifaddrs *i = list; i != nullptr; i = i->ifa_next) {
        const auto base = PeerAddress::from_sockaddr(i->ifa_addr, sizeof(sockaddr_storage));
        const auto mask = PeerAddress::from_sockaddr(i->ifa_netmask, sizeof(sockaddr_storage));
        if (base && mask && base->family == mask->family && !base->is_local_socket()) {
            out.push_back({*base, *mask});
        }
    }
    freeifaddrs(list);
    return out;
}

bool connection_matches(HbaRule::Connection connection, const HbaRequest &request) {
    if (connection == HbaRule::Connection::local || request.address.is_local_socket()) {
        return connection == HbaRule::Connection::local && request.address.is_local_socket();
    }
    switch (connection) {
    case HbaRule::Connection::hostssl: return request.tls;
    case HbaRule::Connection::hostnossl: return !request.tls;
    case HbaRule::Connection::hostgssenc: return false; // pgbalancer never accepts GSSAPI encryption
    default: return true;
    }
}

// Returns yes if any name matches. Otherwise returns what must be looked up to decide, or no.
template <class Match> HbaMatch first_match(const std::vector<AuthName> &names, Match match) {
    HbaMatch best = HbaMatch::no;
    for (const AuthName &name : names) {
        const HbaMatch one = match(name);
        if (one == HbaMatch::yes) {
            return one;
        }
        best = one == HbaMatch::no ? best : one;
    }
    return best;
}

HbaMatch match_host(const std::string &wanted, const std::string *name) {
    if (name == nullptr) {
        return HbaMatch::needs_host_name;
    }
    const bool is_end = wanted.starts_with('.') && name->size() >= wanted.size();
    const char *compared = name->c_str() + (is_end ? name->size() - wanted.size() : 0);
    return !name->empty() && strcasecmp(compared, wanted.c_str()) == 0 ? HbaMatch::yes : HbaMatch::no;
}

std::optional<IdentMaps> load_maps(const Config &config, FileProblems &problems) {
    AuthFilesOnDisk files;
    const bool is_default = config.pool_ident_file.empty();
    const std::string path =
        is_default ? (std::filesystem::path(config.pool_hba_file).parent_path() / "pool_ident.conf").string()
                   : config.pool_ident_file;
    const AuthFiles::Text file = files.read(path);
    if (file.missing && is_default) {
        problems.warnings.push_back(fmt::format("{}: {}; rules with map= reject every client", path, file.error));
        return IdentMaps();
    }
    const size_t errors = problems.errors.size();
    if (!file.error.empty()) {
        problems.errors.push_back(fmt::format("{}: {}", path, file.error));
    }
    IdentMaps maps = IdentMaps::parse(read_auth_records(file.text, path, files), problems);
    return problems.errors.size() == errors ? std::optional(std::move(maps)) : std::nullopt;
}

} // namespace

HbaMatch HbaRule::match(const HbaRequest &request) const {
    if (!connection_matches(connection, request) ||
        (peers == Peers::ranges &&
         std::ranges::none_of(ranges, [&](const auto &range) { return range.contains(request.address); }))) {
        return HbaMatch::no;
    }
    const HbaMatch database = first_match(databases, [&](const AuthName &name) {
        return match_database(name, request.database, request.user, request.replication, request.members);
    });
    const HbaMatch user = first_match(users, [&](const AuthName &name) {
        // Only pgbouncer's files have sameuser among the users.
        return name.kind == AuthName::Kind::sameuser
                   ? match_database(name, request.database, request.user, Replication::none, nullptr)
                   : match_role(name, request.user, request.members);
    });
    if (database == HbaMatch::no || user == HbaMatch::no) {
        return HbaMatch::no;
    }
    const HbaMatch from_there = peers == Peers::host ? match_host(host, request.host_name) : HbaMatch::yes;
    return from_there != HbaMatch::yes ? from_there : database != HbaMatch::yes ? database : user;
}

std::optional<HbaRules> HbaRules::load(const Config &config, FileProblems &problems) {
    const size_t errors = problems.errors.size();
    HbaRules rules;
    rules.reload(config, problems);
    return problems.errors.size() == errors ? std::optional(std::move(rules)) : std::nullopt;
}

bool uses_hba_rules(const Config &config) {
    const ClientAuthMethod method = config.client_auth_method;
    return config.enable_pool_hba || method == ClientAuthMethod::cert || method == ClientAuthMethod::pam ||
           method == ClientAuthMethod::ldap;
}

void HbaRules::make_general_rules(const Config &config, FileProblems &problems) {
    rules_.clear();
    for (const auto connection : {HbaRule::Connection::local, HbaRule::Connection::host}) {
        HbaRule &rule = rules_.emplace_back();
        rule.connection = connection;
        rule.databases.push_back({.kind = AuthName::Kind::all});
        rule.databases.push_back({.kind = AuthName::Kind::replication});
        rule.users.push_back({.kind = AuthName::Kind::all});
        rule.file = config.source_path;
        if (config.client_auth_method == ClientAuthMethod::cert) {
            rule.method = HbaMethod::cert;
            rule.client_cert = HbaRule::ClientCert::verify_full;
        } else if (config.client_auth_method == ClientAuthMethod::pam) {
            rule.method = HbaMethod::pam;
            rule.external = std::make_shared<const ExternalRule>(PamRule{.service = "pgbouncer"});
        } else if (const Status set = set_ldap_method(rule, split_hba_line(config.auth_ldap_options).fields); !set) {
            problems.errors.push_back(fmt::format("auth_ldap_options: {}", set.error().message));
            return;
        }
    }
}

void HbaRules::reload(const Config &config, FileProblems &problems) {
    if (!config.enable_pool_hba && uses_hba_rules(config)) {
        make_general_rules(config, problems);
        return;
    }
    if (config.pgbouncer_auth) {
        load_for_pgbouncer(config, problems);
        return;
    }
    if (auto loaded = load_rules(config, problems)) {
        rules_ = std::move(loaded->rules_);
    }
    const bool uses_map = std::ranges::any_of(rules_, [](const HbaRule &rule) { return !rule.map.empty(); });
    if (auto maps = uses_map ? load_maps(config, problems) : IdentMaps()) {
        maps_ = std::move(*maps);
    }
}

std::optional<HbaRules> HbaRules::load_rules(const Config &config, FileProblems &problems) {
    const std::string &path = config.pool_hba_file;
    unsigned mode = 0;
    const auto text = read_auth_file(path, mode, problems);
    if (!text) {
        return std::nullopt;
    }
    const auto interfaces = local_interfaces();
    if (!interfaces) {
        problems.errors.push_back(fmt::format("{}: {}", path, interfaces.error().message));
        return std::nullopt;
    }
    AuthFilesOnDisk files;
    auto rules = parse(text->view(), path, files, *interfaces, problems);
    if (!rules) {
        return std::nullopt;
    }
    for (const HbaRule &rule : rules->rules_) {
        const bool needs_certificate = rule.method == HbaMethod::cert || rule.client_cert != HbaRule::ClientCert::off;
        if (config.ssl == ClientEncryption::off && rule.connection == HbaRule::Connection::hostssl) {
            problems.warnings.push_back(
                fmt::format("{}: this hostssl rule cannot match because ssl is off", rule.location()));
        } else if (config.ssl != ClientEncryption::off && config.ssl_ca_cert.empty() && needs_certificate) {
            problems.warnings.push_back(
                rule.location() +
                ": this rule rejects every client; set ssl_ca_cert so that client certificates can be verified");
        }
    }
    return rules;
}

std::optional<HbaRules> HbaRules::parse(std::string_view text, const std::string &name, AuthFiles &files,
                                        const std::vector<AddressRange> &interfaces, FileProblems &problems) {
    HbaRules out;
    const size_t errors = problems.errors.size();
    for (const AuthRecord &record : read_auth_records(text, name, files)) {
        check_encoding(record, problems);
        if (auto rule = parse_hba_rule(record, interfaces)) {
            out.rules_.push_back(std::move(*rule));
        } else {
            problems.errors.push_back(fmt::format("{}: {}", record.location(), rule.error().message));
        }
    }
    if (problems.errors.size() == errors && out.rules_.empty()) {
        problems.errors.push_back(fmt::format("{}: contains no entries", name));
    }
    return problems.errors.size() == errors ? std::optional(std::move(out)) : std::nullopt;
}

bool HbaRules::has_external_rule() const {
    return std::ranges::any_of(rules_, [](const HbaRule &rule) { return rule.external != nullptr; });
}

HbaDecision HbaRules::decide(const HbaRequest &request) const {
    for (const HbaRule &rule : rules_) {
        if (const HbaMatch match = rule.match(request); match != HbaMatch::no) {
            return {.rule = &rule, .match = match};
        }
    }
    return {};
}

AuthError hba_refusal(const HbaRequest &request, const HbaRule *rule) {
    const bool physical = request.replication == Replication::physical;
    const char *what = rule != nullptr ? physical ? "pool_hba.conf rejects replication connection for"
                                                  : "pool_hba.conf rejects connection for"
                       : physical      ? "no pool_hba.conf entry for replication connection from"
                                       : "no pool_hba.conf entry for";
    const std::string database = physical ? "" : fmt::format("database \"{}\", ", request.database);
    return {.sqlstate = "28000",
            .message = fmt::format("{} host \"{}\", user \"{}\", {}{}", what, request.address.text(), request.user,
                                   database, request.tls ? "SSL encryption" : "no encryption"),
            .log_detail = rule != nullptr ? rule->location() : std::string(),
            .pgbouncer_reason = rule != nullptr ? "login rejected" : "no authentication method is found"};
}

// ---- The methods peer and cert ----

namespace {

IdentityCheck identity_failure(const char *kind, std::string_view user, std::string log_detail) {
    return {.match = HbaMatch::no,
            .refusal = {.sqlstate = "28000",
                        .message = fmt::format("{} authentication failed for user \"{}\"", kind, user),
                        .log_detail = std::move(log_detail)}};
}

// Checks that `name` maps to the requested user. `what` says where the name comes from, for the log.
IdentityCheck check_name(const char *kind, std::string_view what, std::string_view name, const HbaRule &rule,
                         const HbaRequest &request, const IdentMaps &maps) {
    const HbaMatch match = maps.allow(rule.map, name, request.user, request.members);
    if (match != HbaMatch::no) {
        return {.match = match};
    }
    return identity_failure(kind, request.user,
                            fmt::format("{} is \"{}\", {}", what, name,
                                        rule.map.empty()
                                            ? "which differs from the user name"
                                            : fmt::format("which map \"{}\" does not map to this user", rule.map)));
}

} // namespace

IdentityCheck check_certificate(const HbaRule &rule, const HbaRequest &request, const IdentMaps &maps) {
    if (rule.client_cert == HbaRule::ClientCert::off) {
        return {};
    }
    if (!request.client_cert_verified) {
        return {.match = HbaMatch::no,
                .refusal = {.sqlstate = "28000",
                            .message = "connection requires a valid client certificate",
                            .log_detail = rule.location()}};
    }
    if (rule.client_cert == HbaRule::ClientCert::verify_ca) {
        return {};
    }
    const std::string_view name = rule.client_name_is_dn ? request.client_cert_dn : request.client_cert_cn;
    return name.empty()
               ? identity_failure("certificate", request.user, "client certificate contains no user name")
               : check_name("certificate", rule.client_name_is_dn ? "the certificate's DN" : "the certificate's CN",
                            name, rule, request, maps);
}

IdentityCheck check_peer(const HbaRule &rule, const HbaRequest &request, const Result<std::string> &account,
                         const IdentMaps &maps) {
    return account ? check_name("Peer", "the operating system user", *account, rule, request, maps)
                   : identity_failure("Peer", request.user, account.error().message);
}

Result<std::string> peer_os_user(int socket) {
    const auto peer = peer_credentials(socket);
    if (!peer) {
        return make_error("could not get peer credentials: {}", strerror(errno));
    }
    const CHandle<FILE, fclose> accounts(fopen("/etc/passwd", "re"));
    if (accounts == nullptr) {
        return make_error("/etc/passwd: {}", strerror(errno));
    }
    std::vector<char> room(64 * 1024);
    passwd entry{};
    passwd *found = nullptr;
    while (fgetpwent_r(accounts.get(), &entry, room.data(), room.size(), &found) == 0) {
        if (entry.pw_uid == peer->uid) {
            return std::string(entry.pw_name);
        }
    }
    return make_error("/etc/passwd has no user with ID {}", peer->uid);
}

} // namespace pgbalancer
