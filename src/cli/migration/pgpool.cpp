// pgpool.cpp: reads a pgpool.conf, and converts the parameters that need more than renaming. Each function handles a
// group of related parameters; kConversions, near the end, says which.
#include "cli/migration/translation.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/config_reader.h"

#include <algorithm>
#include <filesystem>
#include <fmt/format.h>
#include <optional>
#include <unistd.h>

namespace pgbalancer {

// A namespace keeps these names apart from those of the other files, which are compiled as one unit.
namespace from_pgpool {
namespace {

// --- Servers, client limits and load balancing ---

// Whether the file is from before pgpool-II 4.3, when some defaults were different.
bool is_before_4_3(const ForeignSettings &in) {
    constexpr std::string_view kRemoved[] = {"socket_dir", "master_slave_mode", "replication_mode",
                                             "master_slave_sub_mode"};
    return std::ranges::any_of(kRemoved, [&in](std::string_view name) { return in.find(name) != nullptr; });
}

std::string replaced(std::string text, std::string_view word, std::string_view by) {
    for (size_t at = 0; (at = text.find(word, at)) != std::string::npos; at += by.size()) {
        text.replace(at, word.size(), by);
    }
    return text;
}

void convert_redirects(Translation &translation) {
    for (const char *name :
         {"database_redirect_preference_list", "app_name_redirect_preference_list", "user_redirect_preference_list"}) {
        const ForeignSetting *setting = translation.in.find_nonempty(name);
        const std::string value =
            replaced(replaced(translation.in.value(name), ":master", ":primary"), ":slave", ":standby");
        if (setting != nullptr && value == setting->value) {
            translation.out.copy(*setting);
        } else if (setting != nullptr) {
            translation.out.set(name, value, "master and slave are called primary and standby", setting);
        }
    }
}

int number_in(const ForeignSettings &in, std::string_view name, int fallback) {
    return parse_number<int>(in.value(name)).value_or(fallback);
}

// Whether pgpool-II measured the lag. If not, its lag thresholds had no effect. They must not be copied then, because
// in pgbalancer they could keep all reads away from the standbys.
bool measures_lag(const ForeignSettings &in) { return !same_value(in.value("sr_check_period", "10"), "0"); }

// Copies the nodes' host names. Drops all backend_* settings of a node number that has no host name.
void convert_servers(Translation &translation) {
    const std::vector<int> nodes = translation.in.numbers("backend_hostname");
    translation.in.remove_if([&nodes](const ForeignSetting &setting) {
        const size_t end = setting.name.find_last_not_of("0123456789") + 1;
        const auto number = parse_number<int>(std::string_view(setting.name).substr(end));
        return number && lower_case(setting.name).starts_with("backend_") && !std::ranges::contains(nodes, *number);
    });
    for (const int node : nodes) {
        translation.out.copy(*translation.in.find("backend_hostname" + std::to_string(node)));
    }
    if (nodes.empty()) {
        translation.out.set("backend_hostname0", "localhost", "a placeholder, because the file lists no server",
                            nullptr);
        translation.out.refuse("backend_hostname0", "backend_hostname0",
                               "the file lists no server: set their addresses");
    }
}

void convert_client_limits(Translation &translation) {
    constexpr int kPgpoolDefault = 32;
    const ForeignSettings &in = translation.in;
    const int clients = number_in(in, "num_init_children", kPgpoolDefault);
    const int reserved = number_in(in, "reserved_connections", 0);
    translation.out.set("max_pool", translation.connections_per_worker(clients),
                        fmt::format("server connections for each of {} workers; pgpool-II served {} clients at a time",
                                    translation.workers, clients),
                        in.find("num_init_children"));
    if (reserved > 0 && clients > reserved) {
        translation.out.set("max_client_conn", std::to_string(clients - reserved),
                            "clients above this limit are refused, as they were with reserved_connections",
                            in.find("reserved_connections"));
    }
}

void convert_load_balance_mode(Translation &translation) {
    if (const ForeignSetting *setting = translation.in.find("load_balance_mode")) {
        translation.out.copy(*setting);
    } else if (is_before_4_3(translation.in)) {
        translation.out.set("load_balance_mode", "off", "the default before pgpool-II 4.3", nullptr);
    }
}

void convert_balance_after_write(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("disable_load_balance_on_write");
    if (setting == nullptr) {
        return;
    }
    if (equals_ignoring_case(setting->value, "dml_adaptive") ||
        equals_ignoring_case(setting->value, "dml_adaptive_global")) {
        translation.out.set(
            setting->name, "transaction",
            "dml_adaptive is not needed: read_your_writes = table sends reads to a node that has the latest writes",
            setting);
    } else {
        translation.out.copy(*setting);
    }
}

void convert_delay_in_bytes(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("delay_threshold");
    if (setting == nullptr || same_value(setting->value, "0")) {
        return;
    }
    if (measures_lag(translation.in)) {
        translation.out.copy(*setting);
    } else {
        translation.out.remark(RemarkKind::dropped, setting->describe(),
                               "this threshold had no effect, because sr_check_period is 0");
    }
}

// Converts black_function_list. Omits PostgreSQL's sequence functions, which pgbalancer already knows.
void convert_write_functions(Translation &translation) {
    constexpr std::string_view kKnown[] = {"nextval", "setval", "currval", "lastval"};
    const ForeignSetting *setting = translation.in.find("black_function_list");
    std::string functions;
    for (std::string_view rest = setting == nullptr ? "" : std::string_view(setting->value); !rest.empty();) {
        const std::string_view name = trimmed(take_until(rest, ','));
        const std::string_view plain = name.substr(name.starts_with("pg_catalog.") ? name.find('.') + 1 : 0);
        if (!name.empty() && !std::ranges::contains(kKnown, plain)) {
            functions += (functions.empty() ? "" : ",") + std::string(name);
        }
    }
    if (!functions.empty()) {
        translation.out.rename("write_function_list", functions, *setting);
    }
}

void convert_delay_by_time(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("delay_threshold_by_time");
    if (setting != nullptr && !measures_lag(translation.in)) {
        return;
    }
    const auto bare = setting == nullptr ? std::optional(0) : parse_number<int>(setting->value);
    if (!bare) {
        translation.out.copy(*setting);
    } else if (*bare != 0) {
        translation.out.refuse(
            *setting,
            "the unit is ambiguous (seconds in pgpool-II 4.4, milliseconds since 4.5): add a unit, as in '10s'");
    }
}

// Uses the longest of the general and the per-node timeouts, because pgbalancer has only one.
void convert_connect_timeout(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *longest = in.find("connect_timeout");
    for (const int node : in.numbers("connect_timeout")) {
        const ForeignSetting *own = in.find("connect_timeout" + std::to_string(node));
        if (longest == nullptr || parse_number<int>(own->value) > parse_number<int>(longest->value)) {
            longest = own;
        }
    }
    if (longest != nullptr && equals_ignoring_case(longest->name, "connect_timeout")) {
        translation.out.copy(*longest);
    } else if (longest != nullptr) {
        translation.out.set("connect_timeout", longest->value,
                            "pgbalancer uses one timeout for all nodes, so the longest of the old timeouts was chosen",
                            longest);
    }
}

void convert_idle_limit(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("client_idle_limit");
    if (setting != nullptr && !same_value(setting->value, "0")) {
        translation.out.copy(*setting);
        translation.out.set("idle_transaction_timeout", setting->value,
                            "in pgpool-II, client_idle_limit also applies inside transactions", setting);
    }
}

// --- Health checks and failover ---

// Whether a duration is zero, such as "0" or "0s".
bool is_zero(std::string_view duration) { return duration.find_first_of("123456789") == std::string_view::npos; }

void copy_if_set(Translation &translation, const std::string &name) {
    if (const ForeignSetting *setting = translation.in.find_nonempty(name)) {
        translation.out.copy(*setting);
    }
}

// Converts pgpool-II's password parameter `name` to pgbalancer's `target`. If unset, looks up `user` in pool_passwd.
void convert_password(Translation &translation, const std::string &name, const std::string &target,
                      const std::string &user) {
    const ForeignSetting *setting = translation.in.find(name);
    const std::string value = setting == nullptr ? "" : setting->value;
    const std::string subject = setting == nullptr ? fmt::format("{} is not set", name) : setting->describe();
    const bool is_hash = value.starts_with("md5") && value.size() == 35;
    if (value.starts_with("TEXT")) {
        translation.out.set(target, value.substr(4), "the prefix TEXT was removed", setting);
    } else if (value.starts_with("AES") || is_hash) {
        translation.out.refuse(
            name, subject,
            "pgbalancer needs the plain password: write it in the pgpool-II file as TEXT followed by the password");
    } else if (!value.empty() && name == target) {
        translation.out.copy(*setting);
    } else if (!value.empty()) {
        translation.out.set(target, value, fmt::format("taken from {}", name), setting);
    } else if (const auto known = translation.passwords.password_of(user)) {
        translation.out.set(target, std::string(known->view()), "taken from pool_passwd", setting);
    } else if (translation.passwords.find(user) != nullptr) {
        translation.out.refuse(name, subject,
                               fmt::format("pgbalancer needs the plain password of \"{}\", but pool_passwd has a "
                                           "hashed or encrypted one: write it there as TEXT followed by the password",
                                           user));
    }
}

// Converts the health check settings of one node (`suffix` is its number), or of all nodes if `suffix` is empty.
void convert_node_health_checks(Translation &translation, const std::string &suffix) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *period = in.find("health_check_period" + suffix);
    if (period != nullptr && !is_zero(period->value)) {
        translation.out.copy(*period);
    } else if (period != nullptr) {
        translation.out.remark(RemarkKind::dropped, period->describe(),
                               "health checks cannot be disabled, because they find the primary");
    }
    const ForeignSetting *timeout = in.find("health_check_timeout" + suffix);
    if (timeout != nullptr && !is_zero(timeout->value)) {
        translation.out.copy(*timeout);
    }
    copy_if_set(translation, "health_check_user" + suffix);
    copy_if_set(translation, "health_check_database" + suffix);
    const std::string user = in.value("health_check_user" + suffix, in.value("health_check_user"));
    if (suffix.empty() || in.find("health_check_password" + suffix) != nullptr) {
        convert_password(translation, "health_check_password" + suffix, "health_check_password" + suffix, user);
    }
}

std::string converted_flags(const std::string &flags, bool may_fail_over) {
    std::string text;
    for (std::string_view rest = flags; !rest.empty();) {
        const std::string_view word = trimmed(take_until(rest, '|'));
        const bool is_old_name = equals_ignoring_case(word, "ALWAYS_MASTER");
        if (may_fail_over || !equals_ignoring_case(word, "ALLOW_TO_FAILOVER")) {
            text += (text.empty() ? "" : "|") + std::string(is_old_name ? "ALWAYS_PRIMARY" : word);
        }
    }
    const bool is_disallowed = lower_case(text).contains("disallow_to_failover");
    return may_fail_over || is_disallowed ? text : text + (text.empty() ? "" : "|") + "DISALLOW_TO_FAILOVER";
}

// pgpool-II's sample has the user "nobody" without a password for checks that are turned off.
void drop_placeholder_user(Translation &translation, const std::string &prefix, std::string_view default_period) {
    ForeignSettings &in = translation.in;
    if (in.value(prefix + "user") == "nobody" && in.value(prefix + "password").empty() &&
        translation.passwords.find("nobody") == nullptr && is_zero(in.value(prefix + "period", default_period))) {
        translation.out.remark(RemarkKind::dropped, prefix + "user",
                               "\"nobody\" is pgpool-II's placeholder for no user");
        in.remove_if(
            [&](const ForeignSetting &setting) { return equals_ignoring_case(setting.name, prefix + "user"); });
    }
}

// No client can log in until a health check succeeds. Any user with a known plain password can run the checks.
void choose_health_check_user(Translation &translation) {
    const std::string user = translation.passwords.first_with_password();
    if (user.empty()) {
        translation.out.refuse("health_check_user", "health_check_user",
                               "no client could log in, because pgbalancer needs health checks: set health_check_user "
                               "and health_check_password, or run \"pgbalancer init\" after the import");
        return;
    }
    translation.out.set("health_check_user", user,
                        "pgbalancer needs a user for health checks; consider creating a dedicated user", nullptr);
    translation.out.set("health_check_password", std::string(translation.passwords.password_of(user)->view()),
                        "taken from pool_passwd", nullptr);
}

// If pgpool-II checked only replication, uses sr_check_user for health checks, because that login is known to work.
void convert_health_checks(Translation &translation) {
    const ForeignSettings &in = translation.in;
    drop_placeholder_user(translation, "health_check_", "0");
    drop_placeholder_user(translation, "sr_check_", is_before_4_3(in) ? "0" : "10");
    const bool checked = !is_zero(in.value("health_check_period", "0"));
    const bool is_prepared = !in.value("health_check_user").empty() && !in.value("health_check_password").empty();
    if (!checked && !is_prepared && !in.value("sr_check_user").empty()) {
        const ForeignSetting *user = in.find("sr_check_user");
        translation.out.set("health_check_user", user->value,
                            "taken from sr_check_user, because health checks were disabled in pgpool-II", user);
        convert_password(translation, "sr_check_password", "health_check_password", user->value);
        if (const ForeignSetting *database = in.find_nonempty("sr_check_database")) {
            translation.out.set("health_check_database", database->value, "taken from sr_check_database", database);
        }
        return;
    }
    convert_node_health_checks(translation, "");
    for (const int node : in.numbers("backend_hostname")) {
        convert_node_health_checks(translation, std::to_string(node));
    }
    if (in.value("health_check_user").empty() && in.numbers("health_check_user").empty()) {
        choose_health_check_user(translation);
    }
}

void convert_replication_checks(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *period = in.find("sr_check_period");
    if (period != nullptr && is_zero(period->value)) {
        translation.out.copy(*period);
    } else if (period != nullptr) {
        translation.out.remark(RemarkKind::dropped, period->describe(),
                               "pgbalancer's default sr_check_period is used, because a longer period keeps reads "
                               "on the primary for longer after each write");
    }
    copy_if_set(translation, "sr_check_user");
    copy_if_set(translation, "sr_check_database");
    if (const std::string user = in.value("sr_check_user"); !user.empty()) {
        convert_password(translation, "sr_check_password", "sr_check_password", user);
    }
}

// Without failover_command, pgpool-II promotes no standby. Disallow failover then: another tool may promote standbys,
// and two tools could create two primaries.
void convert_failover(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *command = in.find("failover_command");
    const std::vector<int> nodes = in.numbers("backend_hostname");
    const bool promotes = command != nullptr && !command->value.empty();
    if (promotes) {
        translation.out.copy(*command);
        translation.out.remark(RemarkKind::to_do, command->describe(),
                               "this command runs only when the primary is lost, not when a standby is lost; replace "
                               "any pcp_* calls in it with bctl");
    }
    bool explained = false;
    for (const int node : nodes) {
        const std::string name = "backend_flag" + std::to_string(node);
        const ForeignSetting *setting = in.find(name);
        const std::string before = in.value(name);
        const std::string flags = converted_flags(before, promotes || nodes.size() < 2);
        if (flags == before && !flags.empty()) {
            translation.out.copy(*setting);
        } else if (!flags.empty()) {
            translation.out.set(name, flags,
                                explained ? "changed for the same reason as the previous node's backend_flag"
                                : promotes
                                    ? "ALWAYS_MASTER is called ALWAYS_PRIMARY"
                                    : "failover_command was empty, so pgpool-II never promoted a standby; remove "
                                      "DISALLOW_TO_FAILOVER to enable failover, unless another tool handles failover",
                                setting == nullptr ? command : setting);
            explained = true;
        }
    }
}

void convert_follow_primary(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("follow_primary_command");
    const ForeignSetting *old = translation.in.find("follow_master_command");
    const ForeignSetting *command = setting != nullptr ? setting : old;
    if (command == nullptr || command->value.empty()) {
        return;
    }
    if (command == old) {
        translation.out.set("follow_primary_command", command->value, "renamed from follow_master_command", command);
    } else {
        translation.out.copy(*command);
    }
    translation.out.remark(RemarkKind::to_do, command->describe(),
                           "if the script calls pcp_attach_node, replace that call with \"bctl nodes attach\"");
}

void convert_auto_failback(Translation &translation) {
    if (const ForeignSetting *setting = translation.in.find("auto_failback")) {
        translation.out.copy(*setting);
    } else {
        translation.out.set("auto_failback", "off", "the default of pgpool-II", nullptr);
    }
}

// --- Authentication, TLS and listeners ---

constexpr std::string_view kPoolPasswdHint =
    "fill pool_passwd with the output of \"SELECT rolname || ':' || rolpassword FROM pg_authid WHERE rolcanlogin\", or "
    "set auth_user (see 'Passwords from the servers' in SECURITY.md)";

bool is_md5_secret(std::string_view text) {
    const auto secret = parse_secret(text);
    return secret && std::holds_alternative<Md5Secret>(*secret);
}

void convert_pool_passwd(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("pool_passwd");
    const std::string path = translation.absolute(translation.in.value("pool_passwd", "pool_passwd"));
    const auto text = path.empty() ? std::nullopt : read_source_file(path);
    Draft &out = translation.out;
    if (!text) {
        out.remark(RemarkKind::to_do, "pool_passwd",
                   path.empty()
                       ? fmt::format("the parameter is empty, so no client can log in: {}", kPoolPasswdHint)
                       : fmt::format("\"{}\" cannot be read, so no client can log in: {}", path, kPoolPasswdHint));
        return;
    }
    translation.passwords = PasswordList::parse(text->view());
    std::vector<std::string> encrypted = translation.passwords.users_where(is_aes_secret);
    std::ranges::transform(encrypted, encrypted.begin(), printable);
    if (!encrypted.empty() && !out.refuse("pool_passwd", path,
                                          fmt::format("cannot read the AES-encrypted passwords of {}: {}",
                                                      fmt::join(encrypted, ", "), kPoolPasswdHint))) {
        return;
    }
    const SecretText usable = translation.passwords.text();
    if (usable.empty() || translation.in.is_on("allow_clear_text_frontend_auth")) {
        out.remark(RemarkKind::to_do, path,
                   fmt::format("users who are not in this file cannot log in: {}", kPoolPasswdHint));
    }
    if (!translation.request.directory.empty()) {
        translation.pool_passwd = usable;
        out.set("pool_passwd", "pool_passwd", "a copy of the original file", setting);
    } else if (encrypted.empty()) {
        out.set("pool_passwd", path, "pgbalancer reads the original file, not a copy", setting);
    }
}

void convert_hba(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("enable_pool_hba");
    Draft &out = translation.out;
    const std::string path = translation.absolute("pool_hba.conf");
    const bool has_rules = setting != nullptr && setting->is_on();
    const auto rules = has_rules ? read_source_file(path) : std::nullopt;
    if (translation.passwords.text().empty() &&
        !(rules && has_rule_with(rules->view(), {"trust", "cert", "ldap", "pam"}))) {
        out.refuse("pool_passwd", "pool_passwd",
                   fmt::format("no client could log in, because no user has a usable password: {}", kPoolPasswdHint));
    }
    if (has_rules) {
        if (use_client_rules(translation, path, setting)) {
            out.copy(*setting);
        } else {
            out.refuse(
                *setting,
                fmt::format(
                    "\"{}\" cannot be read; without its rules, any user with a password could log in from everywhere",
                    path));
        }
        return;
    }
    if (!translation.passwords.users_where(is_md5_secret).empty()) {
        out.set("client_auth_method", "md5",
                "pool_passwd contains md5 hashes; users with a SCRAM verifier still use scram-sha-256", setting);
    }
    out.remark(RemarkKind::changed, setting == nullptr ? "enable_pool_hba is not set" : setting->describe(),
               "pgpool-II let the servers authenticate clients; pgbalancer uses client_auth_method and pool_passwd");
}

// In pgpool-II, the one parameter `ssl` turns on TLS both for clients and for servers.
void convert_tls(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *ssl = in.find("ssl");
    if (ssl == nullptr || !ssl->is_on()) {
        return;
    }
    Draft &out = translation.out;
    out.set("backend_sslmode", "prefer", "in pgpool-II, ssl also applies to server connections", ssl);
    if (in.value("ssl_cert").empty() || in.value("ssl_key").empty()) {
        out.remark(RemarkKind::changed, ssl->describe(),
                   "TLS for clients stays off, because it needs both ssl_cert and ssl_key");
        return;
    }
    for (const char *name : {"ssl_cert", "ssl_key"}) {
        const std::string path = translation.absolute(in.value(name));
        if (access(path.c_str(), R_OK) != 0) {
            out.refuse(
                *ssl,
                fmt::format("\"{}\" cannot be read; without TLS, passwords and data would be sent unencrypted", path));
            return;
        }
    }
    out.copy(*ssl);
    for (const char *name : {"ssl_cert", "ssl_key", "ssl_ca_cert", "ssl_crl_file", "ssl_dh_params_file"}) {
        if (const ForeignSetting *file = in.find_nonempty(name)) {
            out.copy({.name = file->name, .value = translation.absolute(file->value), .location = file->location});
        }
    }
    for (const char *name : {"ssl_prefer_server_ciphers", "ssl_passphrase_command"}) {
        if (const ForeignSetting *setting = in.find_nonempty(name)) {
            out.copy(*setting);
        }
    }
    // Skip values that equal pgpool-II's defaults, because pgbalancer's defaults are more modern.
    constexpr std::pair<const char *, std::string_view> kDefaults[] = {
        {"ssl_ciphers", "HIGH:MEDIUM:+3DES:!aNULL"}, {"ssl_ecdh_curve", "prime256v1"}, {"ssl_ca_cert_dir", ""}};
    for (const auto &[name, default_value] : kDefaults) {
        if (const ForeignSetting *setting = in.find(name); setting != nullptr && setting->value != default_value) {
            translate_by_table(translation, *setting);
        }
    }
}

// Converts pcp_listen_addresses to the REST API's address, if PCP was reachable from other machines.
void convert_pcp(Translation &translation) {
    const ForeignSetting *setting = translation.in.find_nonempty("pcp_listen_addresses");
    if (setting == nullptr || is_local_host(setting->value)) {
        return;
    }
    const std::string first = setting->value.substr(0, setting->value.find(','));
    translation.out.set("rest_api_hostname", std::string(trimmed(first)), "the REST API and bctl replace PCP", setting);
    translation.out.set("rest_api_auth", "on", "the REST API is reachable from other machines", setting);
    translation.out.remark(RemarkKind::to_do, "rest_api_secret_key, rest_api_users_file",
                           "set both parameters to use the REST API (see REST_API.md); the password hashes in pcp.conf "
                           "cannot be imported");
}

void convert_inet_sockets(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("allow_inet_domain_socket");
    if (setting != nullptr && !setting->is_on()) {
        translation.out.set("listen_addresses", "", "allow_inet_domain_socket was off", setting);
    }
}

// Newer versions of pgpool-II call the parameter unix_socket_directories, and older ones socket_dir.
void convert_sockets(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("unix_socket_directories");
    setting = setting != nullptr ? setting : translation.in.find("socket_dir");
    if (setting != nullptr) {
        use_socket_directories(translation, *setting);
    }
}

// --- The watchdog: its members and their virtual IP address ---

struct Member {
    std::string host;
    std::string wd_port;
    std::string port;
};

// Reads the hostnameN list of pgpool-II 4.2 and later, which is the same on all machines.
std::vector<Member> listed_members(const ForeignSettings &in) {
    std::vector<Member> members;
    for (const int number : in.numbers("hostname")) {
        const std::string digits = std::to_string(number);
        members.resize(std::max(members.size(), static_cast<size_t>(number) + 1));
        members[static_cast<size_t>(number)] = {.host = in.value("hostname" + digits),
                                                .wd_port = in.value("wd_port" + digits, "9000"),
                                                .port = in.value("pgpool_port" + digits, "9999")};
    }
    return members;
}

// Reads the members as written before pgpool-II 4.2, when each machine numbered the others itself. Sorting by host name
// gives each member the same number on all machines.
std::vector<Member> legacy_members(const ForeignSettings &in) {
    std::vector<Member> members{
        {.host = in.value("wd_hostname"), .wd_port = in.value("wd_port", "9000"), .port = in.value("port", "9999")}};
    for (const int number : in.numbers("other_pgpool_hostname")) {
        const std::string digits = std::to_string(number);
        members.push_back({.host = in.value("other_pgpool_hostname" + digits),
                           .wd_port = in.value("other_wd_port" + digits, "9000"),
                           .port = in.value("other_pgpool_port" + digits, "9999")});
    }
    std::ranges::sort(members, {}, &Member::host);
    return members;
}

std::optional<int> number_of(const std::vector<Member> &members, auto is_own) {
    const auto found = std::ranges::find_if(members, is_own);
    return found == members.end() ? std::nullopt : std::optional(static_cast<int>(found - members.begin()));
}

// Finds this machine's member number. Sets pgbalancer_node_id unless an address reveals it. Returns false if unknown.
bool find_own_number(Translation &translation, const std::vector<Member> &members) {
    const auto recognised = number_of(members, [](const Member &member) {
        return !member.host.empty() && (is_own_address(member.host) || is_own_name(member.host));
    });
    if (recognised) {
        translation.own_number = *recognised;
        return true;
    }
    const auto file = read_source_file(translation.absolute("pgpool_node_id"));
    const std::string own_host = translation.in.value("wd_hostname");
    auto number = file ? parse_number<int>(trimmed(file->view().substr(0, file->view().find('\n')))) : std::nullopt;
    if (!number && !own_host.empty()) {
        number = number_of(members, [&own_host](const Member &member) { return member.host == own_host; });
    }
    if (number) {
        translation.out.set("pgbalancer_node_id", std::to_string(*number),
                            "the number of this machine; each pgbalancer needs a different number",
                            translation.in.find("use_watchdog"));
    }
    return number.has_value();
}

// Returns the device in a command such as "... ip addr add $_IP_$/24 dev eth0 ...", or an empty string.
std::string device_in(std::string_view command) {
    constexpr std::string_view kBefore = " dev ";
    const size_t at = command.find(kBefore);
    std::string_view rest = at == std::string_view::npos ? "" : command.substr(at + kBefore.size());
    return std::string(take_until(rest, ' '));
}

void convert_virtual_address(Translation &translation) {
    const ForeignSetting *address = translation.in.find_nonempty("delegate_ip");
    if (address == nullptr) {
        return;
    }
    translation.out.copy(*address);
    if (const std::string device = device_in(translation.in.value("if_up_cmd")); !device.empty()) {
        translation.out.set("delegate_device", device,
                            "taken from if_up_cmd; pgbalancer adds the virtual IP address to this interface itself",
                            translation.in.find("if_up_cmd"));
    }
}

void convert_authkey(Translation &translation) {
    constexpr size_t kMinBytes = 16;
    const ForeignSetting *key = translation.in.find("wd_authkey");
    if (key != nullptr && key->value.size() >= kMinBytes) {
        translation.out.copy(*key);
        return;
    }
    translation.out.set("wd_authkey", translation.request.random_key,
                        "newly generated; the key must be the same on all machines", key);
    translation.out.remark(RemarkKind::to_do, "wd_authkey",
                           "copy this setting, or the whole file, to the other pgbalancers; see WATCHDOG.md");
}

void convert_watchdog(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *use = in.find("use_watchdog");
    if (use == nullptr || !use->is_on()) {
        return;
    }
    const bool listed = !in.numbers("hostname").empty();
    const std::vector<Member> members = listed ? listed_members(in) : legacy_members(in);
    if (!find_own_number(translation, members)) {
        translation.out.refuse(
            *use, fmt::format("could not determine which hostnameN is this machine: write the number into \"{}\"",
                              translation.absolute("pgpool_node_id")));
        return;
    }
    translation.out.copy(*use);
    for (size_t i = 0; i < members.size(); i++) {
        const std::string digits = std::to_string(i);
        if (members[i].host.empty()) {
            continue;
        }
        const auto add = [&](const std::string &name, const std::string &value) {
            translation.out.copy({.name = name + digits, .value = value, .location = use->location});
        };
        add("hostname", members[i].host);
        add("wd_port", members[i].wd_port);
        add("pgbalancer_port", members[i].port);
    }
    convert_authkey(translation);
    convert_virtual_address(translation);
    for (const char *name : {"wd_priority", "wd_escalation_command", "wd_de_escalation_command", "trusted_servers",
                             "failover_require_consensus", "enable_consensus_with_half_votes"}) {
        if (const ForeignSetting *setting = in.find_nonempty(name)) {
            translate_by_table(translation, *setting);
        }
    }
}

// --- Logging, and reset_query_list ---

void convert_log_destination(Translation &translation) {
    const ForeignSettings &in = translation.in;
    if (in.is_on("logging_collector")) {
        const ForeignSetting *collector = in.find("logging_collector");
        const std::string directory = translation.absolute(in.value("log_directory", "/tmp/pgpool_logs"));
        const ForeignSetting *location = in.find("log_directory");
        use_log_file(translation, directory + "/pgbalancer.log", location != nullptr ? location : collector);
        return;
    }
    const ForeignSetting *destination = in.find_nonempty("log_destination");
    if (destination == nullptr) {
        return;
    }
    if (destination->value.contains(',')) {
        translation.out.set("log_destination", "stderr", "pgbalancer supports only one log destination", destination);
    } else {
        translation.out.copy(*destination);
    }
}

void convert_debug_level(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("debug_level");
    if (setting != nullptr && !same_value(setting->value, "0")) {
        translation.out.set("log_min_messages", "debug", "debug_level was more than 0", setting);
    }
}

// Also accepts PostgreSQL's values for log_statement, such as "all" and "none".
void convert_log_statement(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("log_statement");
    if (setting != nullptr && !same_value(setting->value, "off") && !equals_ignoring_case(setting->value, "none")) {
        translation.out.set("log_per_node_statement", "on", "replaces log_statement", setting);
    }
}

void convert_reset_queries(Translation &translation) {
    constexpr std::string_view kBuiltIn[] = {"", "abort", "reset all", "discard all",
                                             "set session authorization default"};
    const ForeignSetting *setting = translation.in.find("reset_query_list");
    std::string list = translation.in.value("reset_query_list");
    for (std::string_view rest = list; !rest.empty();) {
        const std::string query = lower_case(trimmed(take_until(rest, ';')));
        if (!std::ranges::contains(kBuiltIn, query)) {
            translation.out.remark(
                RemarkKind::lost, setting->describe(),
                "pgbalancer resets session state automatically and does not run custom reset statements");
            return;
        }
    }
}

// --- The table and the reader ---

// The conversions run in this order, because later ones use the results of earlier ones.
constexpr Conversion kConversions[] = {
    {"pool_passwd", convert_pool_passwd},
    {"allow_clear_text_frontend_auth", nullptr},
    {"enable_pool_hba", convert_hba},
    {"backend_hostname*", convert_servers},
    {"num_init_children", convert_client_limits},
    {"max_pool", nullptr},
    {"reserved_connections", nullptr},
    {"load_balance_mode", convert_load_balance_mode},
    {"disable_load_balance_on_write", convert_balance_after_write},
    {"delay_threshold_by_time", convert_delay_by_time},
    {"delay_threshold", convert_delay_in_bytes},
    {"black_function_list", convert_write_functions},
    {"database_redirect_preference_list", convert_redirects},
    {"app_name_redirect_preference_list", nullptr},
    {"user_redirect_preference_list", nullptr},
    {"connect_timeout*", convert_connect_timeout},
    {"client_idle_limit", convert_idle_limit},
    {"health_check_period*", convert_health_checks},
    {"health_check_timeout*", nullptr},
    {"health_check_user*", nullptr},
    {"health_check_password*", nullptr},
    {"health_check_database*", nullptr},
    {"sr_check_*", convert_replication_checks},
    {"failover_command", convert_failover},
    {"backend_flag*", nullptr},
    {"follow_primary_command", convert_follow_primary},
    {"follow_master_command", nullptr},
    {"auto_failback", convert_auto_failback},
    {"ssl", convert_tls},
    {"ssl_*", nullptr},
    {"pcp_listen_addresses", convert_pcp},
    {"allow_inet_domain_socket", convert_inet_sockets},
    {"unix_socket_directories", convert_sockets},
    {"socket_dir", nullptr},
    {"use_watchdog", convert_watchdog},
    {"delegate_ip", nullptr},
    {"wd_*", nullptr},
    {"hostname*", nullptr},
    {"pgpool_port*", nullptr},
    {"other_*", nullptr},
    {"heartbeat_*", nullptr},
    {"if_*", nullptr},
    {"ifconfig_path", nullptr},
    {"arping_*", nullptr},
    {"ping_path", nullptr},
    {"trusted_server*", nullptr},
    {"failover_when_quorum_exists", nullptr},
    {"failover_require_consensus", nullptr},
    {"allow_multiple_failover_requests_from_node", nullptr},
    {"enable_consensus_with_half_votes", nullptr},
    {"log_destination", convert_log_destination},
    {"logging_collector", nullptr},
    {"log_directory", nullptr},
    {"log_filename", nullptr},
    {"debug_level", convert_debug_level},
    {"log_statement", convert_log_statement},
    {"reset_query_list", convert_reset_queries},
};

void read_text(Translation &translation, std::string_view text, const std::string &path, int depth) {
    ProblemList problems(path);
    for (Setting &setting : read_conf(text, problems).list) {
        const std::string location = fmt::format("{}:{}", path, setting.line);
        // pgpool-II does not treat backslashes as escapes, so use the verbatim value.
        std::string value = setting.verbatim ? std::move(*setting.verbatim) : std::move(setting.value);
        if (setting.shape == ValueShape::unreadable) {
            continue;
        }
        if (setting.bare && (has_foreign_quotes(value) || value.ends_with(';'))) {
            translation.out.remark(RemarkKind::refused, location + ": " + setting.name,
                                   "put the value in single quotes, and do not end the line with a semicolon");
            continue;
        }
        if (setting.ends_at_comment) {
            translation.out.remark(
                RemarkKind::to_do, location + ": " + setting.name,
                "the value ends at the #, which starts a comment: put the value in single quotes to include the rest");
        }
        if (!equals_ignoring_case(setting.name, "include")) {
            translation.in.add({.name = std::move(setting.name), .value = std::move(value), .location = location});
            continue;
        }
        const std::string other = (std::filesystem::path(path).parent_path() / value).string();
        const auto included = depth < kMaxIncludeDepth ? read_source_file(other) : std::nullopt;
        if (included) {
            read_text(translation, included->view(), other, depth + 1);
        } else {
            translation.out.refuse("include", location + ": include", fmt::format("\"{}\" cannot be read", other));
        }
    }
    for (const ConfigProblem &problem : problems.take()) {
        translation.out.remark(RemarkKind::refused, fmt::format("{}:{}", path, problem.line), problem.message);
    }
}

} // namespace
} // namespace from_pgpool

bool translate_pgpool(Translation &translation, std::string_view text) {
    from_pgpool::read_text(translation, text, translation.request.path, 0);
    if (translation.in.list().empty() && !translation.out.is_refused()) {
        return false;
    }
    translate(translation, from_pgpool::kConversions);
    return true;
}

} // namespace pgbalancer
