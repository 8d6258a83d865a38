// pgbouncer_parameters.cpp: the names, defaults and meanings of the parameters in [pgbouncer], and their conversion to
// pgbalancer's parameters and back.
#include "common/passwords.h"
#include "common/text.h"
#include "config/parameters.h"
#include "config/pgbouncer_file.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>

namespace pgbalancer {

namespace pgbouncer_keys {

using enum PgbouncerKey::Form;

constexpr std::nullopt_t kNone = std::nullopt;
constexpr bool kFixed = false;

// In the order of SHOW CONFIG, which omits the last three.
constexpr PgbouncerKey kKeys[] = {
    {"admin_users", words, "", "admin_users"},
    {"application_name_add_host", flag, "0", "application_name_add_host"},
    {"auth_dbname", text, kNone, "auth_database"},
    {"auth_file", text, kNone, "pool_passwd"},
    {"auth_hba_file", text, "", "pool_hba_file"},
    {"auth_ident_file", text, kNone, "pool_ident_file"},
    {"auth_ldap_options", text, kNone, "auth_ldap_options"},
    {"auth_query", text,
     "SELECT rolname, CASE WHEN rolvaliduntil < now() THEN NULL ELSE rolpassword END FROM pg_authid "
     "WHERE rolname=$1 AND rolcanlogin",
     "auth_query"},
    {"auth_type", text, "md5", "client_auth_method"},
    {"auth_user", text, kNone, "auth_user"},
    {"autodb_idle_timeout", seconds, "3600", "autodb_idle_timeout"},
    {"cancel_wait_timeout", seconds, "10"},
    {"client_idle_timeout", seconds, "0", "client_idle_limit"},
    {"client_login_timeout", seconds, "60", "authentication_timeout"},
    {"client_tls13_ciphers", text, kNone, "ssl_tls13_ciphers"},
    {"client_tls_ca_file", text, "", "ssl_ca_cert"},
    {"client_tls_cert_file", text, "", "ssl_cert"},
    {"client_tls_ciphers", text, "default", "ssl_ciphers"},
    {"client_tls_dheparams", text, "auto"},
    {"client_tls_ecdhcurve", text, "auto", "ssl_ecdh_curve"},
    {"client_tls_key_file", text, "", "ssl_key"},
    {"client_tls_protocols", text, "secure", "ssl_min_protocol_version"},
    {"client_tls_sslmode", text, "disable", "ssl"},
    {"conffile", text, kNone},
    {"default_pool_size", integer, "20", "default_pool_size"},
    {"disable_pqexec", flag, "0", "disable_pqexec", kFixed},
    {"dns_max_ttl", seconds, "15", "dns_max_ttl"},
    {"dns_nxdomain_ttl", seconds, "15"},
    {"dns_zone_check_period", seconds, "0"},
    {"idle_transaction_timeout", seconds, "0", "idle_transaction_timeout"},
    {"ignore_startup_parameters", words, "", "ignore_startup_parameters"},
    {"job_name", text, "pgbouncer", "", kFixed},
    {"listen_addr", words, "", "listen_addresses", kFixed},
    {"listen_backlog", integer, "128", "", kFixed},
    {"listen_port", integer, "6432", "port", kFixed},
    {"log_connections", flag, "1", "log_connections"},
    {"log_disconnections", flag, "1", "log_disconnections"},
    {"log_pooler_errors", flag, "1", "log_pooler_errors"},
    {"log_stats", flag, "1", "log_stats"},
    {"logfile", text, "", "log_file"},
    {"login_notify_message", text, "", "login_notify_message"},
    {"max_client_conn", integer, "100", "max_client_conn"},
    {"max_db_client_connections", integer, "0", "max_db_client_connections"},
    {"max_db_connections", integer, "0", "max_db_connections"},
    {"max_packet_size", integer, "2147483647", "max_packet_size"},
    {"max_prepared_statements", integer, "200", "prepared_statement_cache_size"},
    {"max_user_client_connections", integer, "0", "max_user_client_connections"},
    {"max_user_connections", integer, "0", "max_user_connections"},
    {"min_pool_size", integer, "0", "min_pool_size"},
    {"peer_id", integer, "0", "peer_id"},
    {"pidfile", text, "", "pid_file_name", kFixed},
    {"pkt_buf", integer, "4096", "", kFixed},
    {"pool_mode", text, "session", "pool_mode"},
    {"pool_idle_timeout", seconds, "0", "pool_idle_timeout"},
    {"query_timeout", seconds, "0", "query_timeout"},
    {"query_wait_notify", seconds, "5", "query_wait_notify"},
    {"query_wait_timeout", seconds, "120", "query_wait_timeout"},
    {"reserve_pool_size", integer, "0", "reserve_pool_size"},
    {"reserve_pool_timeout", seconds, "5", "reserve_pool_timeout"},
    {"resolv_conf", text, "", "resolv_conf", kFixed},
    {"sbuf_loopcnt", integer, "5"},
    {"scram_iterations", integer, "4096"},
    {"server_check_delay", seconds, "30", "server_check_delay"},
    {"server_check_query", text, CheckQueryType::kEmptyQuery, "server_check_query"},
    {"server_connect_timeout", seconds, "15", "connect_timeout"},
    {"server_fast_close", flag, "0", "server_fast_close"},
    {"server_idle_timeout", seconds, "600", "connection_life_time"},
    {"server_lifetime", seconds, "3600", "connection_max_age"},
    {"server_login_retry", seconds, "15", "server_login_retry"},
    {"server_reset_query", text, "DISCARD ALL", "server_reset_query"},
    {"server_reset_query_always", flag, "0", "server_reset_query_always"},
    {"server_round_robin", flag, "0", "server_round_robin"},
    {"server_tls13_ciphers", text, kNone, "backend_ssl_tls13_ciphers"},
    {"server_tls_ca_file", text, "", "backend_ssl_ca_cert"},
    {"server_tls_cert_file", text, "", "backend_ssl_cert"},
    {"server_tls_ciphers", text, "default", "backend_ssl_ciphers"},
    {"server_tls_key_file", text, "", "backend_ssl_key"},
    {"server_tls_protocols", text, "secure", "backend_ssl_min_protocol_version"},
    {"server_tls_sslmode", text, "prefer", "backend_sslmode"},
    {"so_reuseport", flag, "0", "so_reuseport", kFixed},
    {"stats_period", seconds, "60", "stats_period"},
    {"stats_users", words, "", "stats_users"},
    {"suspend_timeout", seconds, "10"},
    {"syslog", flag, "0", "log_destination"},
    {"syslog_facility", text, "daemon", "syslog_facility"},
    {"syslog_ident", text, "pgbouncer", "syslog_ident"},
    {"tcp_defer_accept", integer, "1"},
    {"tcp_keepalive", flag, "1"},
    {"tcp_keepcnt", integer, "0", "tcp_keepalives_count"},
    {"tcp_keepidle", integer, "0", "tcp_keepalives_idle"},
    {"tcp_keepintvl", integer, "0", "tcp_keepalives_interval"},
    {"tcp_socket_buffer", integer, "0"},
    {"tcp_user_timeout", integer, "0", "tcp_user_timeout"},
    {"track_extra_parameters", words, "IntervalStyle", "track_extra_parameters", kFixed},
    {"transaction_timeout", seconds, "0", "transaction_timeout"},
    {"unix_socket_dir", text, "/tmp", "unix_socket_directories", kFixed},
    {"unix_socket_group", text, "", "unix_socket_group", kFixed},
    {"unix_socket_mode", integer, "0777", "unix_socket_permissions", kFixed},
    {"user", text, kNone, "pgbalancer_user", kFixed},
    {"verbose", integer, kNone, "log_min_messages"},
    {"service_name", text, kNone, "", kFixed},
    {"stats_users_prefix", text, kNone}, // of Zalando's build, whose files have it
    {"console_version", text, "1.25", "console_version"},
};

std::vector<std::string> words_of(std::string line, std::string_view separators) {
    std::ranges::replace_if(line, [&](char c) { return separators.contains(c); }, ',');
    std::vector<std::string> list;
    for (std::string_view rest = line; !rest.empty();) {
        if (const std::string_view word = trimmed(take_until(rest, ',')); !word.empty()) {
            list.emplace_back(word);
        }
    }
    return list;
}

std::string number_for(std::string_view name, double number, bool is_seconds) {
    const ParameterType &type = find_parameter(name)->parameter->type;
    const auto *optional_duration = std::get_if<OptionalDurationType>(&type);
    if (const auto *duration =
            optional_duration != nullptr ? &optional_duration->inner : std::get_if<DurationType>(&type)) {
        const double exact = number * (is_seconds || duration->unit == DurationUnit::seconds ? 1000 : 1);
        const double least = std::max(static_cast<double>(duration->min.count()), exact > 0 ? 1.0 : 0.0);
        return fmt::format("{:.0f}ms", std::clamp(exact, least, static_cast<double>(duration->max.count())));
    }
    const auto *optional_count = std::get_if<OptionalIntType>(&type);
    const auto *count = optional_count != nullptr ? &optional_count->inner : std::get_if<IntType>(&type);
    return decimal_text(count == nullptr || name == "peer_id" || (name == "max_client_conn" && number < 1)
                            ? number
                            : std::clamp<double>(number, count->min, count->max));
}

namespace {

bool is_one_of(std::string_view word, std::initializer_list<std::string_view> list) {
    return std::ranges::contains(list, lower_case(word));
}

// Returns nullopt if the value is not a number of the key's form.
std::optional<double> number_of(const PgbouncerKey &key, const std::string &value) {
    char *end = nullptr;
    const double number =
        key.form == seconds ? strtod(value.c_str(), &end) : static_cast<double>(strtoll(value.c_str(), &end, 0));
    const bool valid = !value.empty() && *end == '\0' && std::isfinite(number) && (number >= 0 || key.form != seconds);
    return valid ? std::optional(number + 0.0) : std::nullopt;
}

bool is_on(const PgbouncerValues &values, std::string_view key) {
    return number_of(*find_pgbouncer_key(key), values.value(key)).value_or(0) != 0;
}

// Sets of TLS versions, with one bit for each version.
constexpr unsigned kTls10 = 1, kTls11 = 2, kTls12 = 4, kTls13 = 8, kSecureTls = kTls12 | kTls13, kAllTls = 15;

// Reads a list such as "tlsv1.2,tlsv1.3" or "all,!tlsv1.2". The error is the first unknown word.
Result<unsigned> tls_versions_in(const std::string &list) {
    constexpr std::pair<std::string_view, unsigned> kVersions[] = {
        {"tlsv1", kAllTls},  {"tlsv1.0", kTls10}, {"tlsv1.1", kTls11},     {"tlsv1.2", kTls12},
        {"tlsv1.3", kTls13}, {"all", kAllTls},    {"default", kSecureTls}, {"secure", kSecureTls}};
    unsigned allowed = list.empty() ? kSecureTls : 0;
    for (const std::string &word : words_of(lower_case(list), ",:")) {
        const bool is_excluded = word.starts_with('!');
        const auto *found =
            std::ranges::find(kVersions, word.substr(is_excluded ? 1 : 0), [](const auto &each) { return each.first; });
        if (found == std::end(kVersions)) {
            return Error{word};
        }
        allowed = is_excluded ? (allowed == 0 ? kAllTls : allowed) & ~found->second : allowed | found->second;
    }
    return allowed;
}

// Converts client_tls_protocols or server_tls_protocols to the oldest and the newest version.
std::vector<Setting> tls_version_settings(const PgbouncerKey &key, const std::string &list, int line,
                                          ProblemList &problems) {
    const auto allowed = tls_versions_in(list);
    if (!allowed) {
        problems.error(line, "{}: \"{}\" is not a TLS version", key.name, printable(allowed.error().message));
        return {};
    }
    const unsigned secure = *allowed & kSecureTls;
    if (secure == 0) {
        problems.warning(line, "{} allows neither TLS 1.2 nor TLS 1.3, and is ignored", key.name);
    }
    const bool of_clients = key.name.starts_with("client");
    const char *oldest = secure == kTls13 ? "TLSv1.3" : of_clients || secure == *allowed ? "TLSv1.2" : "";
    return {{.name = std::string(key.local_name), .value = oldest, .line = line},
            {.name = of_clients ? "ssl_max_protocol_version" : "backend_ssl_max_protocol_version",
             .value = secure == kTls12 ? "TLSv1.2" : "",
             .line = line}};
}

// Returns the value for key.local_name.
std::string local_number(const PgbouncerKey &key, double number, const PgbouncerValues &values) {
    const std::string_view name = key.name;
    if (name == "syslog") {
        return number != 0 ? "syslog" : values.value("logfile").empty() ? "stderr" : "file";
    }
    if (name == "verbose") {
        return number > 0 ? "debug" : "notice";
    }
    if (name == "unix_socket_mode") {
        return fmt::format("{:o}", static_cast<int64_t>(std::clamp(number, -1.0, 1e9)));
    }
    if (name == "server_lifetime" && number == 0) {
        return duration_text(kOneUse);
    }
    // pgbalancer always supports prepared statements, and a packet size of 0 would refuse every client.
    if ((name == "max_prepared_statements" || name == "max_packet_size") && number <= 0) {
        return default_text(*find_parameter(key.local_name)->parameter);
    }
    if (name.starts_with("tcp_keep") && !is_on(values, "tcp_keepalive")) {
        return "0";
    }
    return key.form == flag ? BoolType::print(number != 0) : number_for(key.local_name, number, key.form == seconds);
}

// Likewise.
std::string local_text(const PgbouncerKey &key, const std::string &value, const PgbouncerValues &values) {
    const std::string_view name = key.name;
    if (name == "ignore_startup_parameters") { // pgbouncer applies a tracked setting even if this list has it
        std::vector<std::string> ignored = words_of(value);
        const std::vector<std::string> extra = words_of(values.value("track_extra_parameters"));
        std::erase_if(ignored, [&extra](const std::string &setting) { return is_tracked_setting(setting, extra); });
        return list_text(ignored);
    }
    if (name == "auth_type") {
        return is_one_of(value, {"plain"}) ? "password" : is_one_of(value, {"hba"}) ? "md5" : value;
    }
    if ((name.ends_with("_tls_ciphers") &&
         is_one_of(value, {"", "default", "secure", "normal", "fast", "all", "compat", "legacy", "insecure"}))) {
        return default_text(*find_parameter(key.local_name)->parameter);
    }
    if (name == "client_tls_ecdhcurve" && is_one_of(value, {"auto", "none"})) {
        return "";
    }
    if (name == "unix_socket_dir") {
        return value.empty() ? "" : quoted_if_needed(value);
    }
    return key.form == words ? list_text(words_of(value)) : value;
}

// Some values of a whole file count only together with others.
PgbouncerValues values_in_effect(PgbouncerValues values) {
    const auto drop = [&](std::initializer_list<const char *> keys) {
        for (const char *key : keys) {
            values.by_key.erase(key);
        }
    };
    if (!is_one_of(values.value("auth_type"), {"hba"})) {
        drop({"auth_hba_file", "auth_ident_file"});
    }
    if (is_one_of(values.value("client_tls_sslmode"), {"disable"})) {
        drop({"client_tls_ca_file", "client_tls_cert_file", "client_tls_key_file"});
    }
    if (!is_one_of(values.value("server_tls_sslmode"), {"verify-ca", "verify-full"})) {
        drop({"server_tls_ca_file"}); // with this file, pgbalancer would verify the server
    } else if (values.value("server_tls_ca_file").empty()) {
        values.by_key["server_tls_ca_file"] = {kSystemAuthorities, values.line("server_tls_sslmode")};
    }
    // The console sets the certificate and its key one after the other.
    const bool has_both = !values.value("server_tls_cert_file").empty() && !values.value("server_tls_key_file").empty();
    if (is_one_of(values.value("server_tls_sslmode"), {"disable"}) ||
        (!has_both && values.line("server_tls_cert_file") + values.line("server_tls_key_file") == 0)) {
        drop({"server_tls_cert_file", "server_tls_key_file"});
    }
    return values;
}

// Returns the value of key.local_name in pgbouncer's notation.
std::string value_from(const Config &config, const PgbouncerKey &key) {
    const Parameter &parameter = *find_parameter(key.local_name)->parameter;
    const std::string value = parameter_text(parameter, {.config = config}, Secrets::masked);
    if (const auto *duration = std::get_if<DurationType>(&parameter.type)) {
        const auto time = static_cast<double>(duration->field.get({.config = config}).count());
        return decimal_text(key.name == "tcp_user_timeout" ? time : time / 1000);
    }
    if (key.form == flag || key.name == "verbose") {
        return is_one_of(value, {"on", "syslog", "debug"}) ? "1" : "0";
    }
    if (key.name == "auth_type") {
        return config.enable_pool_hba ? "hba" : value == "password" ? "plain" : value;
    }
    if (key.name == "client_tls_sslmode") {
        return value == "off" ? "disable" : value == "on" ? "allow" : value;
    }
    if (key.name.ends_with("_tls_protocols")) {
        const auto newest =
            key.name.starts_with("client") ? config.ssl_max_protocol_version : config.backend_ssl_max_protocol_version;
        return value == "TLSv1.3" ? "tlsv1.3" : newest == TlsVersion::v1_2 ? "tlsv1.2" : "secure";
    }
    return key.name == "unix_socket_mode" ? std::to_string(config.unix_socket_permissions) : value;
}

std::string_view foreign_name(std::string_view word) {
    const auto *key = std::ranges::find(kKeys, word, &PgbouncerKey::local_name);
    return key != std::end(kKeys) ? key->name : entry_key_for(word);
}

} // namespace
} // namespace pgbouncer_keys

const PgbouncerKey *find_pgbouncer_key(std::string_view name) {
    const auto *found = std::ranges::find_if(
        pgbouncer_keys::kKeys, [&](const PgbouncerKey &key) { return equals_ignoring_case(key.name, name); });
    return found != std::end(pgbouncer_keys::kKeys) ? found : nullptr;
}

bool is_changeable(const PgbouncerKey &key, const Config &config) {
    const auto local = find_parameter(key.local_name);
    return key.changeable && (local ? local->parameter->change.reloadable : config.is_ini);
}

std::vector<Setting> settings_of(const PgbouncerKey &key, const PgbouncerValues &values, ProblemList &problems) {
    using namespace pgbouncer_keys;
    const std::string value = values.value(key.name);
    const int line = values.line(key.name);
    if (key.name.ends_with("_tls_protocols")) {
        return tls_version_settings(key, value, line, problems);
    }
    const bool is_number = key.form != text && key.form != words;
    const auto number = key.default_value || values.by_key.contains(key.name) ? number_of(key, value) : 0;
    if (is_number && !number) {
        problems.error(line, "{}: \"{}\" is not {}", key.name, printable(value),
                       key.form == seconds ? "a number of seconds"
                       : key.form == flag  ? "0 or 1"
                                           : "an integer");
        return {};
    }
    std::vector<Setting> settings;
    if (!key.local_name.empty()) {
        settings.push_back({.name = std::string(key.local_name),
                            .value = is_number ? local_number(key, *number, values) : local_text(key, value, values),
                            .line = line});
    }
    if (key.name == "auth_type") {
        settings.push_back(
            {.name = "enable_pool_hba", .value = BoolType::print(is_one_of(value, {"hba"})), .line = line});
    }
    return settings;
}

std::vector<Setting> settings_of(const PgbouncerFile &file, const AddedNodes &nodes, const FileReader &read,
                                 ProblemList &problems) {
    using namespace pgbouncer_keys;
    std::vector<Setting> settings;
    const PgbouncerValues values = values_in_effect(file.general);
    for (const PgbouncerKey &key : kKeys) {
        std::ranges::move(settings_of(key, values, problems), std::back_inserter(settings));
    }
    add_entry_settings(file, nodes, read, settings, problems);
    return settings;
}

std::map<std::string, std::string, std::less<>> pgbouncer_values(const PgbouncerValues &values) {
    using namespace pgbouncer_keys;
    std::map<std::string, std::string, std::less<>> shown;
    for (const PgbouncerKey &key : kKeys) {
        if (key.default_value || values.by_key.contains(key.name)) {
            const std::string value = values.value(key.name);
            const auto number = key.form == text || key.form == words ? std::nullopt : number_of(key, value);
            shown.emplace(key.name, number                                            ? decimal_text(*number)
                                    : is_one_of(key.name, {"auth_type", "pool_mode"}) ? lower_case(value)
                                                                                      : value);
        }
    }
    return shown;
}

std::vector<std::string> keys_without_effect(const PgbouncerValues &values) {
    std::vector<std::string> names;
    for (const auto &[name, value] : values.by_key) {
        // tcp_keepalive has no parameter of its own, but switches three others.
        if (value.line != 0 && find_pgbouncer_key(name)->local_name.empty() && name != "tcp_keepalive") {
            names.push_back(name);
        }
    }
    return names;
}

std::vector<PgbouncerParameter> pgbouncer_parameters(const Config &config) {
    using namespace pgbouncer_keys;
    std::vector<PgbouncerParameter> list;
    for (const PgbouncerKey &key : std::span(kKeys).first(std::size(kKeys) - 3)) {
        std::optional<std::string> value(key.default_value);
        if (key.name == "conffile") {
            value = config.source_path;
        } else if (const auto known = config.pgbouncer_values.find(key.name); known != config.pgbouncer_values.end()) {
            value = key.name == "auth_ldap_options" && contains_password(known->second) ? std::string(kMask)
                                                                                        : known->second;
        } else if (!key.local_name.empty()) {
            value = value_from(config, key);
            value = value->empty() && !key.default_value ? std::nullopt : value;
        }
        list.push_back({key.name, std::move(value), key.default_value, is_changeable(key, config), key.local_name});
    }
    return list;
}

std::string name_in_file(const Config &config, std::string_view parameter) {
    return std::string(config.is_ini ? pgbouncer_keys::foreign_name(parameter) : parameter);
}

std::string in_pgbouncer_names(std::string_view message) {
    if (message.starts_with("enable_pool_hba is on")) {
        return "auth_type is hba but auth_hba_file is not set";
    }
    std::string result;
    for (bool is_quoted = false; !message.empty();) {
        const size_t length = message.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789_");
        const std::string_view word = message.substr(0, std::max<size_t>(length, 1));
        // `port` and `ssl` are names only at the start of a message.
        const bool is_name = !is_quoted && length > 0 && (result.empty() || word.contains('_'));
        result += is_name ? pgbouncer_keys::foreign_name(word) : word;
        is_quoted = is_quoted != (word == "\"");
        message.remove_prefix(word.size());
    }
    return result;
}

} // namespace pgbalancer
