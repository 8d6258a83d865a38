#include "cli/migration/pgbouncer.h"

#include "common/words.h"

#include <algorithm>
#include <filesystem>

namespace pgbalancer {

namespace {

// Converts the parameter `there` to `here`. If it is unset, writes pgbouncer's default `usual`, since ours differs.
void set_usual(Translation &translation, std::string_view there, const char *here, std::string_view usual) {
    const ForeignSetting *setting = translation.in.find(there);
    if (setting != nullptr && there == here) {
        translation.out.copy(*setting);
    } else if (setting != nullptr) {
        translation.out.rename(here, setting->value, *setting);
    } else {
        translation.out.set(here, std::string(usual), "the default of pgbouncer", nullptr);
    }
}

void listen_addresses(Translation &translation) { set_usual(translation, "listen_addr", "listen_addresses", ""); }
void port(Translation &translation) { set_usual(translation, "listen_port", "port", "6432"); }
void client_limit(Translation &translation) { set_usual(translation, "max_client_conn", "max_client_conn", "100"); }
void log_connections(Translation &translation) { set_usual(translation, "log_connections", "log_connections", "on"); }
void log_disconnections(Translation &translation) {
    set_usual(translation, "log_disconnections", "log_disconnections", "on");
}

void pool_mode(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("pool_mode");
    if (setting != nullptr && same_word(setting->value, "statement")) {
        translation.out.set("pool_mode", "transaction",
                            "statement mode is not supported; transaction mode is the closest", setting);
    } else {
        set_usual(translation, "pool_mode", "pool_mode", "session");
    }
}

void log(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *file = in.find("logfile");
    if (in.is_on("syslog")) {
        translation.out.set("log_destination", "syslog", "syslog was on", in.find("syslog"));
    } else if (file != nullptr && !file->value.empty()) {
        const std::string path = translation.absolute(file->value);
        use_log_file(translation, std::filesystem::path(path).replace_filename("pgbalancer.log").string(), file);
    }
    if (const ForeignSetting *verbose = in.find("verbose"); verbose != nullptr && !same_value(verbose->value, "0")) {
        translation.out.set("log_min_messages", "debug", "verbose was more than 0", verbose);
    }
}

void pid_file(Translation &translation) {
    if (translation.in.find("pidfile") != nullptr) {
        translation.out.remark(RemarkKind::dropped, "pidfile",
                               "pgbalancer uses its own PID file, so that pgbouncer can keep running");
    }
}

void sockets(Translation &translation) {
    if (const ForeignSetting *setting = translation.in.find("unix_socket_dir")) {
        use_socket_directories(translation, *setting);
    }
}

void connect_timeout(Translation &translation) {
    if (const ForeignSetting *setting = translation.in.find("server_connect_timeout")) {
        translation.out.rename("connect_timeout", setting->value + "s", *setting);
    }
}

constexpr Treatment kPgbouncerTreatments[] = {
    {"listen_addr", listen_addresses},
    {"listen_port", port},
    {"max_client_conn", client_limit},
    {"pool_mode", pool_mode},
    {"default_pool_size", nullptr},
    {"auth_type", pgbouncer_parameters::client_logins},
    {"auth_hba_file", nullptr},
    {"auth_ident_file", nullptr},
    {"auth_ldap_options", nullptr},
    {"auth_user", pgbouncer_parameters::asked_passwords},
    {"auth_query", nullptr},
    {"auth_dbname", nullptr},
    {"auth_file", pgbouncer_parameters::password_file},
    {"client_tls_sslmode", pgbouncer_parameters::client_encryption},
    {"client_tls*", nullptr},
    {"server_tls_sslmode", pgbouncer_parameters::server_encryption},
    {"server_tls_ca_file", nullptr},
    {"server_tls_cert_file", nullptr},
    {"server_tls_key_file", nullptr},
    {"server_connect_timeout", connect_timeout},
    {"logfile", log},
    {"syslog*", nullptr},
    {"verbose", nullptr},
    {"pidfile", pid_file},
    {"unix_socket_dir", sockets},
    {"log_connections", log_connections},
    {"log_disconnections", log_disconnections},
};

} // namespace

void translate_pgbouncer(Translation &translation, std::string_view text) {
    const PgbouncerFile file = read_pgbouncer(translation.out, text, translation.request.path);
    translation.in = file.general;
    pgbouncer_parameters::learn_passwords(translation);
    translate_pgbouncer_entries(translation, file);
    pgbouncer_parameters::health_checks(translation, file);
    translate(translation, kPgbouncerTreatments);
}

} // namespace pgbalancer
