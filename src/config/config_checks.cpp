#include "config/config_checks.h"

#include "common/own_machine.h"
#include "common/private_keys.h"
#include "common/typed_text.h"
#include "common/unique_fd.h"
#include "common/words.h"
#include "config.h"
#include "config/discovery.h"
#include "config/parameter_types.h"
#include "config/parameters.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fcntl.h>
#include <sys/stat.h>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

class ConsistencyCheck : SettingCheck {
  public:
    ConsistencyCheck(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems)
        : SettingCheck(config, places, complete, problems) {}

    void run() const {
        check_backends();
        check_discovery();
        check_redirects("user_redirect_preference_list", config_.user_redirect_preference_list);
        check_redirects("database_redirect_preference_list", config_.database_redirect_preference_list);
        check_redirects("app_name_redirect_preference_list", config_.app_name_redirect_preference_list);
        check_positions();
        check_listeners();
        check_ports(config_, places_, problems_);
        check_authentication();
        check_auth_query();
        check_server_users();
        check_password_command();
        check_encryption();
        for (const BackendConfig &backend : config_.backends) {
            check_encryption_to(backend);
        }
        check_health();
        check_habits(config_, places_, complete_, problems_);
        check_failover();
        check_watchdog(config_, places_, complete_, problems_);
        check_rest_api();
        check_log();
    }

  private:
    static std::string name_of(std::string_view stem, const BackendConfig &backend) {
        return std::string(stem) + std::to_string(backend.id);
    }

    void check_backends() const {
        bool any = false;
        const BackendConfig *primary = nullptr;
        for (const BackendConfig &backend : config_.backends) {
            if (is_missing(name_of(kBackendHostname, backend), backend.hostname)) {
                if (!discovers()) {
                    check_unused(backend);
                }
                continue;
            }
            any = true;
            check_same_server(backend);
            if (backend.always_primary && primary != nullptr) {
                problems_.error(line_of(name_of("backend_flag", backend)),
                                "node " + std::to_string(primary->id) +
                                    " already has the flag ALWAYS_PRIMARY, which only one node can have");
            }
            primary = backend.always_primary ? &backend : primary;
        }
        if (!any && complete_ && !discovers()) {
            problems_.error(0, "no node is configured: set backend_hostname0");
        }
    }

    // With discovery, nodes may appear that are not in the configuration yet.
    bool discovers() const { return !config_.backend_discovery.empty(); }

    void check_discovery() const {
        if (discovers()) {
            if (const auto urls = discovery_urls(config_.backend_discovery); !urls) {
                problems_.error(line_of("backend_discovery"), "backend_discovery: " + urls.error().message);
            }
        }
    }

    void check_unused(const BackendConfig &backend) const {
        const std::string hostname = name_of(kBackendHostname, backend);
        for (const Parameter &row : parameter_table()) {
            const std::string name = name_of(row.name, backend);
            if (row.numbered() == Numbered::node && name != hostname && places_.contains(name)) {
                problems_.error(line_of(name), name + " is set but " + hostname + " is not");
            }
        }
    }

    void check_same_server(const BackendConfig &backend) const {
        for (const BackendConfig &other : config_.backends) {
            const bool same = other.hostname == backend.hostname && other.port == backend.port;
            if (same && other.id < backend.id && !backend.hostname.empty()) {
                problems_.warning(line_of(name_of(kBackendHostname, backend)),
                                  "nodes " + std::to_string(other.id) + " and " + std::to_string(backend.id) +
                                      " are the same server");
                return;
            }
        }
    }

    void check_redirects(std::string_view name, const std::vector<RedirectEntry> &entries) const {
        for (const RedirectEntry &entry : entries) {
            const bool exists = std::ranges::any_of(config_.backends, [&](const BackendConfig &backend) {
                return backend.id == entry.node_id && !backend.hostname.empty();
            });
            if (entry.kind == RedirectEntry::Kind::node && !exists && complete_ && !discovers()) {
                problems_.error(line_of(name),
                                std::string(name) + ": there is no node " + std::to_string(entry.node_id));
            }
        }
    }

    void check_positions() const {
        if (config_.sr_check_period.count() > 0) {
            return;
        }
        for (const std::string_view name : {"delay_threshold", "delay_threshold_by_time"}) {
            const bool set =
                name == "delay_threshold" ? config_.delay_threshold > 0 : config_.delay_threshold_by_time.count() > 0;
            if (set) {
                problems_.warning(line_of(name),
                                  "no standby will receive reads: " + std::string(name) +
                                      " is set, but sr_check_period = 0 disables the measurement of lag");
            }
        }
    }

    void check_listeners() const {
        // Neither is empty by default.
        if (config_.listen_addresses.empty() && config_.unix_socket_directories.empty()) {
            problems_.error(line_of("unix_socket_directories"),
                            "no client can connect: listen_addresses and unix_socket_directories are both empty");
        }
    }

    void check_server_users() const {
        const std::vector<ServerUserEntry> &map = config_.server_user_map;
        for (auto entry = map.begin(); entry != map.end(); ++entry) {
            const auto wider = std::find_if(map.begin(), entry, [&](const ServerUserEntry &earlier) {
                return (earlier.database.empty() || earlier.database == entry->database) &&
                       (earlier.user.empty() || earlier.user == entry->user);
            });
            if (wider != entry) {
                problems_.warning(line_of("server_user_map"), "server_user_map: " + server_user_text(*entry) +
                                                                  " is never used, because the earlier entry " +
                                                                  server_user_text(*wider) + " matches first");
            }
        }
    }

    void check_password_command() const {
        if (config_.password_command.empty() && !config_.password_command_users.empty()) {
            problems_.warning(line_of("password_command_users"),
                              "password_command_users is not used without password_command");
        }
    }

    void check_auth_query() const {
        if (is_missing("auth_user", config_.auth_user)) {
            for (const std::string_view name : {"auth_password", "auth_query"}) {
                if (line_of(name) != 0 && line_of("auth_user") == 0) {
                    problems_.warning(line_of(name), std::string(name) + " is not used without auth_user");
                }
            }
            return;
        }
        if (config_.auth_query.find("$1") == std::string::npos) {
            problems_.error(line_of("auth_query"), "auth_query must contain $1, which stands for the user name");
        }
        const std::string &password = config_.auth_password;
        if (password.starts_with("SCRAM-SHA-256$") || (password.starts_with("md5") && password.size() == 35)) {
            problems_.warning(line_of("auth_password"),
                              "auth_password looks like a hash: set it to the plain password");
        }
    }

    void check_authentication() const {
        if (config_.enable_pool_hba) {
            if (is_missing("pool_hba_file", config_.pool_hba_file)) {
                problems_.error(line_of("enable_pool_hba"), "enable_pool_hba is on but pool_hba_file is not set");
            }
            return;
        }
        const int line = line_of("client_auth_method");
        if (config_.client_auth_method != ClientAuthMethod::trust) {
            if (config_.auth_user.empty() && is_missing("pool_passwd", config_.pool_passwd)) {
                problems_.warning(line, "no client can log in: client_auth_method needs passwords, but neither "
                                        "pool_passwd nor auth_user is set");
            }
            return;
        }
        if (std::ranges::all_of(config_.listen_addresses, names_own_machine)) {
            return;
        }
        problems_.warning(line, config_.allow_trust_remote
                                    ? "any client that can reach listen_addresses can log in as any user: "
                                      "client_auth_method is trust and allow_trust_remote is on"
                                    : "client_auth_method is trust, so clients from other machines are refused "
                                      "unless allow_trust_remote is on");
    }

    void check_encryption() const {
        if (config_.ssl == ClientEncryption::off) {
            return;
        }
        for (const auto &[name, value] : {std::pair{"ssl_cert", &config_.ssl_cert}, {"ssl_key", &config_.ssl_key}}) {
            if (is_missing(name, *value)) {
                problems_.error(line_of("ssl"), "ssl is on but " + std::string(name) + " is not set");
            }
        }
        if (is_missing("ssl_ca_cert", config_.ssl_ca_cert)) {
            if (config_.ssl == ClientEncryption::verified) {
                problems_.error(line_of("ssl"), "ssl is verify-ca but ssl_ca_cert is not set");
            } else if (!config_.ssl_crl_file.empty()) {
                problems_.warning(line_of("ssl_crl_file"), "ssl_crl_file is not used without ssl_ca_cert");
            }
        }
    }

    // Returns the line of a node's parameter, or else the line of the global parameter that the node inherits.
    int line_for(std::string_view name, const BackendConfig &backend) const {
        const int own = line_of(name_of(name, backend));
        return own != 0 ? own : line_of(name);
    }

    void check_encryption_to(const BackendConfig &backend) const {
        const bool verifies = backend.sslmode == SslMode::verify_ca || backend.sslmode == SslMode::verify_full;
        const std::string number = std::to_string(backend.id);
        if (verifies && backend.ssl_ca_cert.empty()) {
            problems_.error(line_for("backend_sslmode", backend),
                            "node " + number +
                                " cannot be verified: backend_sslmode needs backend_ssl_ca_cert, which is not set");
        }
        // As in libpq: anyone can get a certificate from a public authority, so only its host name proves an identity.
        if (backend.ssl_ca_cert == kSystemAuthorities && backend.sslmode != SslMode::verify_full &&
            backend.sslmode != SslMode::disable) {
            problems_.error(line_for("backend_ssl_ca_cert", backend),
                            "node " + number + ": backend_ssl_ca_cert = system needs backend_sslmode = verify-full");
        }
        if (backend.ssl_cert.empty() != backend.ssl_key.empty()) {
            const int line = std::max(line_for("backend_ssl_cert", backend), line_for("backend_ssl_key", backend));
            problems_.error(line, "node " + number + ": backend_ssl_cert and backend_ssl_key must be set together");
        }
        if (!backend.ssl_crl_file.empty() && backend.ssl_ca_cert.empty()) {
            problems_.warning(line_for("backend_ssl_crl_file", backend),
                              "node " + number + ": backend_ssl_crl_file is not used without backend_ssl_ca_cert");
        }
    }

    void check_health() const {
        if (is_missing("health_check_user", config_.health_check_user)) {
            problems_.warning(0, "health_check_user is not set: health checks log in with the name of pgbalancer's "
                                 "operating system account");
        }
        if (is_missing("sr_check_user", config_.sr_check_user) && !config_.sr_check_password.empty()) {
            problems_.warning(line_of("sr_check_password"), "sr_check_password is not used without sr_check_user");
        }
    }

    void check_failover() const {
        const auto may_lead = [](const BackendConfig &backend) {
            return !backend.hostname.empty() && !backend.removed && backend.allow_to_failover;
        };
        const bool promotes = config_.failover_command.empty() && !discovers() &&
                              std::ranges::count_if(config_.backends, may_lead) > 1 &&
                              std::ranges::none_of(config_.backends, &BackendConfig::always_primary);
        if (promotes && is_missing("cluster_admin_user", config_.cluster_admin_user)) {
            problems_.warning(
                0,
                "cluster_admin_user is not set: a failover will use health_check_user, which must then be a superuser");
        }
        const auto local = std::ranges::find_if(config_.backends, [&may_lead](const BackendConfig &backend) {
            return may_lead(backend) && backend.replication_hostname.empty() && names_own_machine(backend.hostname);
        });
        const bool others = std::ranges::any_of(config_.backends, [](const BackendConfig &backend) {
            return !backend.hostname.empty() && !backend.removed && !names_own_machine(backend.hostname);
        });
        if (local != config_.backends.end() && others) {
            const std::string name = name_of(kBackendHostname, *local);
            problems_.warning(line_of(name), "servers on other machines cannot replicate from node " +
                                                 std::to_string(local->id) + " at the address \"" + local->hostname +
                                                 "\": set backend_replication_hostname" + std::to_string(local->id));
        }
    }

    void check_rest_api() const {
        if (!config_.enable_rest_api) {
            return;
        }
        if (is_missing("rest_api_ssl_cert", config_.rest_api_ssl_cert) !=
            is_missing("rest_api_ssl_key", config_.rest_api_ssl_key)) {
            problems_.error(std::max(line_of("rest_api_ssl_cert"), line_of("rest_api_ssl_key")),
                            "rest_api_ssl_cert and rest_api_ssl_key must be set together");
        }
        if (config_.rest_api_ssl_cert.empty() && !config_.rest_api_ssl_ca_cert.empty()) {
            problems_.warning(line_of("rest_api_ssl_ca_cert"),
                              "rest_api_ssl_ca_cert is not used without rest_api_ssl_cert");
        }
        if (config_.rest_api_auth) {
            check_rest_secret();
        } else if (config_.rest_api_allow_unauthenticated_changes) {
            problems_.warning(line_of("rest_api_allow_unauthenticated_changes"),
                              "any client that can reach the REST API can make changes: "
                              "rest_api_allow_unauthenticated_changes is on and rest_api_auth is off" +
                                  std::string(config_.rest_api_local_changes == LocalChanges::owner
                                                  ? "; rest_api_local_changes is ignored"
                                                  : ""));
        }
    }

    void check_rest_secret() const {
        const std::string &key = config_.rest_api_secret_key;
        if (is_missing("rest_api_secret_key", key)) {
            problems_.warning(
                line_of("rest_api_auth"),
                config_.rest_api_keys_file.empty()
                    ? "no client can use the REST API: rest_api_auth needs rest_api_secret_key or rest_api_keys_file"
                    : "users cannot log in to the REST API because rest_api_secret_key is not set; only API keys work");
        }
        check_secret("rest_api_secret_key", key, places_, problems_);
    }

    void check_log() const {
        if (config_.log_destination == LogDestination::file && is_missing("log_file", config_.log_file)) {
            problems_.error(line_of("log_destination"), "log_destination is file but log_file is not set");
        }
        if (config_.log_destination != LogDestination::file && !config_.log_file.empty()) {
            problems_.warning(line_of("log_file"), "log_file is not used unless log_destination is file");
        }
    }
};

void check_readable(const std::string &file, std::string_view name, const SettingPlaces &places,
                    ProblemList &problems) {
    if (file.empty()) {
        return;
    }
    const auto place = places.find(name);
    const int line = place == places.end() ? 0 : place->second.line;
    const std::string subject = std::string(name) + ": \"" + file + "\" ";
    // Non-blocking, so that a FIFO put in the file's place does not stop a reload.
    const UniqueFd fd(open(file.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY));
    struct stat status {};
    if (!fd || fstat(fd.get(), &status) != 0) {
        problems.error(line, subject + "cannot be read: " + std::strerror(errno));
    } else if (!S_ISREG(status.st_mode)) {
        problems.error(line, subject + "is not a regular file");
    }
}

// Checks that a private key is readable. The supervisor can also read a key that only root may read.
void check_key(const std::string &file, std::string_view name, const SettingPlaces &places, ProblemList &problems) {
    const auto place = places.find(name);
    if (const auto key = file.empty() ? Result(EditedFile{}) : read_private_key(file); !key) {
        problems.error(place == places.end() ? 0 : place->second.line,
                       std::string(name) + ": \"" + file + "\" cannot be read: " + key.error().message);
    }
}

} // namespace

void check_secret(std::string_view name, std::string_view secret, const SettingPlaces &places, ProblemList &problems) {
    constexpr size_t kLeastBytes = 16;
    constexpr size_t kGoodBytes = 32;
    const auto place = places.find(name);
    const int line = place == places.end() ? 0 : place->second.line;
    const std::string shorter = std::string(name) + " is shorter than ";
    if (!secret.empty() && secret.size() < kLeastBytes) {
        problems.error(line, shorter + std::to_string(kLeastBytes) + " bytes");
    } else if (!secret.empty() && secret.size() < kGoodBytes) {
        problems.warning(line, shorter + std::to_string(kGoodBytes) + " bytes, which is weak for HMAC-SHA256");
    }
}

void check_consistency(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems) {
    ConsistencyCheck(config, places, complete, problems).run();
}

void check_files(const Config &config, const SettingPlaces &places, ProblemList &problems) {
    if (config.use_watchdog && PGBALANCER_HAS_WATCHDOG == 0) {
        const auto place = places.find("use_watchdog");
        problems.error(place == places.end() ? 0 : place->second.line,
                       "use_watchdog is on, but this build has no watchdog: build with libraft-dev 0.22.1 or newer, "
                       "and omit --without-watchdog");
    }
    check_readable(config.backend_discovery_ca_file, "backend_discovery_ca_file", places, problems);
    check_readable(config.pool_passwd, "pool_passwd", places, problems);
    check_readable(config.pool_hba_file, "pool_hba_file", places, problems);
    check_readable(config.pool_ident_file, "pool_ident_file", places, problems);
    if (config.use_watchdog && config.wd_ssl) {
        check_readable(config.wd_ssl_cert, "wd_ssl_cert", places, problems);
        check_key(config.wd_ssl_key, "wd_ssl_key", places, problems);
        check_readable(config.wd_ssl_ca_cert, "wd_ssl_ca_cert", places, problems);
    }
    struct stat status {};
    const bool has_secret = std::ranges::any_of(parameter_table(), [&](const Parameter &row) {
        const auto place = places.find(row.name);
        const bool is_in_file = place != places.end() && place->second.line != 0;
        return row.numbered() == Numbered::no && is_secret(row) && is_in_file &&
               !parameter_text(row, {.config = config}, Secrets::masked).empty();
    });
    if (has_secret && stat(config.source_path.c_str(), &status) == 0 && (status.st_mode & S_IROTH) != 0) {
        problems.warning(0, "this file contains a password and is readable by all users: restrict its permissions");
    }
}

namespace {

struct Claim {
    std::string_view parameter;
    int port;
    std::vector<std::string> addresses;
    int node = 0;  // the port is the parameter's value plus this node number
    int peer = -1; // the peer number in the parameter's name; -1 = none

    std::string full_name() const { return std::string(parameter) + (peer < 0 ? "" : std::to_string(peer)); }
    std::string name() const {
        return full_name() +
               (node == 0 ? "" : " + " + std::to_string(node) + " (of node " + std::to_string(node) + ")");
    }
};

bool is_ipv6(std::string_view address) { return address.find(':') != std::string_view::npos; }

bool is_numeric(std::string_view address) {
    return is_ipv6(address) || address.find_first_not_of("0123456789.") == std::string_view::npos;
}

// Returns true if listening on `one` certainly conflicts with `other`. Other host names may resolve to anything.
bool covers(std::string_view one, std::string_view other) {
    const bool loopback = one == "localhost" && (other == "127.0.0.1" || other == "::1");
    return one == "*" || same_word(one, other) || loopback ||
           (one == "0.0.0.0" && (other == "localhost" || (is_numeric(other) && !is_ipv6(other)))) ||
           (one == "::" && is_ipv6(other));
}

bool meet(const Claim &one, const Claim &other) {
    return one.port == other.port && std::ranges::any_of(one.addresses, [&](const std::string &address) {
               return std::ranges::any_of(other.addresses, [&](const std::string &another) {
                   return covers(address, another) || covers(another, address);
               });
           });
}

std::vector<Claim> claims_of(const Config &config) {
    std::vector<Claim> claims{{.parameter = "port", .port = config.port, .addresses = config.listen_addresses}};
    const auto add = [&](std::string_view parameter, int port, int node = 0) {
        claims.push_back(
            {.parameter = parameter, .port = port + node, .addresses = {config.rest_api_hostname}, .node = node});
    };
    if (const PeerConfig *own = config.use_watchdog ? config.own_peer() : nullptr) {
        const std::string address = is_numeric(own->hostname) ? own->hostname : "*";
        claims.push_back({.parameter = "wd_port", .port = own->wd_port, .addresses = {address}, .peer = own->id});
    }
    if (!config.enable_rest_api) {
        return claims;
    }
    add("rest_api_port", config.rest_api_port);
    if (config.rest_api_helios_port != 0) {
        add("rest_api_helios_port", config.rest_api_helios_port);
    }
    if (config.rest_api_patroni_port != 0) {
        add("rest_api_patroni_port", config.rest_api_patroni_port);
        for (const BackendConfig &backend : config.backends) {
            if (backend.id != 0 && !backend.hostname.empty()) {
                add("rest_api_patroni_port", config.rest_api_patroni_port, backend.id);
            }
        }
    }
    return claims;
}

} // namespace

void check_ports(const Config &config, const SettingPlaces &places, ProblemList &problems) {
    const auto place_of = [&](std::string_view name) {
        const auto found = places.find(name);
        return found == places.end() ? SettingPlace{.line = 0, .accepted = true} : found->second;
    };
    const std::vector<Claim> claims = claims_of(config);
    for (auto claim = claims.begin(); claim != claims.end(); ++claim) {
        const auto other = std::find_if(claims.begin(), claim, [&](const Claim &had) { return meet(had, *claim); });
        const SettingPlace mine = place_of(claim->full_name());
        if (other == claim || !mine.accepted || !place_of(other->full_name()).accepted) {
            continue;
        }
        const int line = std::max(mine.line, place_of(other->full_name()).line);
        const std::string what =
            other->name() + " and " + claim->name() + " are the same port, " + std::to_string(claim->port);
        // A discovered node must not make the whole configuration invalid.
        if (claim->node != 0 && !places.contains("backend_hostname" + std::to_string(claim->node))) {
            problems.warning(line, what);
        } else {
            problems.error(line, what);
        }
    }
}

namespace {

class HabitCheck : SettingCheck {
  public:
    HabitCheck(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems)
        : SettingCheck(config, places, complete, problems) {}

    void run() const {
        check_login("health_check_", config_.health_check_user, config_.health_check_password,
                    config_.health_check_database);
        check_login("sr_check_", config_.sr_check_user, config_.sr_check_password, config_.sr_check_database);
        check_promotion();
        check_times();
    }

  private:
    // Returns true if the parameter is explicitly set to an empty value.
    bool is_emptied(std::string_view name, const std::string &value) const {
        const auto place = places_.find(name);
        return value.empty() && place != places_.end() && place->second.accepted;
    }

    void warn(const std::string &name, const std::string &text) const { problems_.warning(line_of(name), name + text); }

    void check_login(const std::string &prefix, const std::string &user, const std::string &password,
                     const std::string &database) const {
        if (is_emptied(prefix + "database", database)) {
            warn(prefix + "database", " is empty, which selects the database with the user's name; remove this line to "
                                      "use postgres, as pgpool-II does");
        }
        if (!user.empty() && is_emptied(prefix + "password", password)) {
            warn(prefix + "password",
                 " is empty, so no password is sent; unlike pgpool-II, pgbalancer does not look it up in pool_passwd");
        }
        for (const char *mark : {"TEXT", "AES"}) {
            if (password.starts_with(mark)) {
                warn(
                    prefix + "password",
                    std::string(": ") + mark +
                        " at the start counts as part of the password; unlike in pgpool-II, it is not a format prefix");
            }
        }
    }

    void check_promotion() const {
        const auto may_lead = [](const BackendConfig &backend) {
            return !backend.hostname.empty() && !backend.removed && backend.allow_to_failover;
        };
        const bool promotes = config_.backend_discovery.empty() &&
                              std::ranges::count_if(config_.backends, may_lead) > 1 &&
                              std::ranges::none_of(config_.backends, &BackendConfig::always_primary);
        if (promotes && is_emptied("failover_command", config_.failover_command)) {
            warn("failover_command",
                 " is empty, so pgbalancer itself promotes a standby when the primary is lost, unlike pgpool-II; if "
                 "another tool handles failover, set backend_flagN = DISALLOW_TO_FAILOVER");
        }
    }

    void check_times() const {
        using namespace std::chrono_literals;
        if (!config_.recovery_command.empty() && config_.recovery_timeout > 0ms && config_.recovery_timeout < 10min) {
            warn("recovery_timeout", " may be too short: unlike in pgpool-II, it limits the whole recovery_command, "
                                     "including the copying of data");
        }
        if (config_.sr_check_period >= 5s && config_.read_your_writes != ReadYourWrites::off) {
            warn("sr_check_period",
                 " is long: after a write, reads can stay on the primary until the next replication check");
        }
    }
};

} // namespace

void check_habits(const Config &config, const SettingPlaces &places, bool complete, ProblemList &problems) {
    HabitCheck(config, places, complete, problems).run();
}

namespace {

// Only a text parameter accepts any value, so no other check would notice a mistake in it.
const TextType *text_type(const Parameter &parameter) { return std::get_if<TextType>(&parameter.type); }

bool takes_double_quotes(const Parameter &parameter) {
    return std::holds_alternative<ListType>(parameter.type) || std::holds_alternative<PoolModesType>(parameter.type) ||
           std::holds_alternative<ServerUsersType>(parameter.type) ||
           std::holds_alternative<TagsType>(parameter.type) || std::holds_alternative<PatternsType>(parameter.type) ||
           std::holds_alternative<RedirectsType>(parameter.type);
}

} // namespace

std::optional<FormProblem> find_form_problem(const Setting &setting, const Parameter &parameter) {
    const auto warning = [](const char *message) { return FormProblem{message, ConfigSeverity::warning}; };
    const std::string_view value = setting.value;
    if (!is_utf8(value)) {
        return warning("the value is not valid UTF-8: save the file as UTF-8");
    }
    // A password may really contain such quotes, so a secret gets only a warning.
    if (setting.bare && is_enclosed_otherwise(value) && !takes_double_quotes(parameter)) {
        return FormProblem{"only single quotes can enclose a value; other quotes count as part of the value",
                           is_secret(parameter) ? ConfigSeverity::warning : ConfigSeverity::error};
    }
    if (text_type(parameter) == nullptr) {
        return std::nullopt;
    }
    if (setting.bare && value.ends_with(';')) {
        return warning("the final semicolon counts as part of the value; lines need no semicolon");
    }
    if ((value.starts_with("${") && value.ends_with('}')) || (value.starts_with("{{") && value.ends_with("}}"))) {
        return warning("variables are not expanded: the value is used as written");
    }
    if (setting.meets_comment) {
        return warning(
            "the value ends at the #, which starts a comment: put the value in single quotes to include the rest");
    }
    // Outer spaces are reported only for a single word, not for a value such as a command.
    const bool is_one_word = trimmed(value).find(' ') == std::string_view::npos;
    if (is_one_word && without_outer_blanks(value) != value) {
        return warning("the value begins or ends with a space, which counts as part of the value");
    }
    return std::nullopt;
}

} // namespace pgbalancer
