// Converts pgbouncer's settings for authentication and TLS.
#include "cli/migration/pgbouncer.h"

#include "common/own_machine.h"
#include "common/words.h"

#include <algorithm>

namespace pgbalancer::pgbouncer_parameters {

namespace {

// Authentication methods that pgbalancer offers only through a rule in pool_hba.conf.
struct RuleFor {
    std::string_view method;
    std::string_view rules; // the rules, without the method's options
};
constexpr RuleFor kRules[] = {
    {"cert", "hostssl all all all cert"},
    {"peer", "local all all peer"},
    {"pam", "local all all pam\nhost all all all pam"},
    {"ldap", "host all all all ldap"},
};

void rules_for(Translation &translation, const ForeignSetting &type, const RuleFor &rule) {
    if (translation.request.directory.empty()) {
        translation.out.refuse(
            type, "this method needs a rule in pool_hba.conf: use --output-directory=DIR to create that file");
        return;
    }
    const std::string options = translation.in.value("auth_ldap_options");
    translation.pool_hba = std::string(rule.rules) + (options.empty() ? "" : " " + options) + "\n";
    translation.out.set("enable_pool_hba", "on", "auth_type was " + type.value, &type);
    translation.out.set("pool_hba_file", "pool_hba.conf", "created for the method in auth_type", &type);
}

void rules_of(Translation &translation, const ForeignSetting &type) {
    const ForeignSettings &in = translation.in;
    const std::string path = translation.absolute(in.value("auth_hba_file"));
    if (!use_client_rules(translation, path, in.find("auth_hba_file"))) {
        translation.out.refuse(type, "auth_hba_file, \"" + path + "\", cannot be read");
        return;
    }
    translation.out.set("enable_pool_hba", "on", "auth_type was hba", &type);
    if (const ForeignSetting *maps = in.find("auth_ident_file"); maps != nullptr && !maps->value.empty()) {
        translation.out.set("pool_ident_file", translation.absolute(maps->value),
                            "pgbalancer reads the original file, not a copy", maps);
    }
}

// Detects a name without a schema, as in "SELECT * FROM user_search($1)". auth_query searches only pg_catalog.
bool lacks_schema(std::string_view query) {
    constexpr std::string_view kFrom = " from ";
    const std::string lower = lower_case(query);
    const size_t at = lower.find(kFrom);
    if (at == std::string::npos) {
        return false;
    }
    const std::string_view rest = trimmed(std::string_view(lower).substr(at + kFrom.size()));
    const std::string_view name = rest.substr(0, rest.find_first_of(" ("));
    return name.find('.') == std::string_view::npos && !name.starts_with("pg_");
}

void copy_path(Translation &translation, std::string_view there, const char *here) {
    const ForeignSetting *setting = translation.in.find(there);
    if (setting != nullptr && !setting->value.empty()) {
        translation.out.rename(here, translation.absolute(setting->value), *setting);
    }
}

// Converts a TLS setting, unless its value is a pgbouncer keyword such as "secure"; pgbalancer's default applies then.
void copy_unless_word(Translation &translation, std::string_view name) {
    constexpr std::string_view kWords[] = {"", "default", "secure", "fast", "normal", "all", "auto", "legacy", "none"};
    const ForeignSetting *setting = translation.in.find(name);
    if (setting != nullptr && std::ranges::find(kWords, lower_case(setting->value)) == std::end(kWords)) {
        translate_plainly(translation, *setting);
    }
}

} // namespace

void learn_passwords(Translation &translation) {
    const std::string path = translation.absolute(translation.in.value("auth_file"));
    if (const auto text = path.empty() ? std::nullopt : read_beside(path)) {
        translation.passwords = PasswordList::parse(text->view());
    } else if (!path.empty()) {
        translation.out.remark(RemarkKind::to_do, path, "could not read this file, so its users cannot log in");
    }
    for (const std::string &user : translation.passwords.users_without_secret()) {
        translation.out.remark(RemarkKind::lost, printable(user),
                               "this user has no password in auth_file and cannot log in");
    }
}

// Chooses a user for health checks, which pgbouncer does not have. Any user with a known plain password works, but a
// user that pgbouncer itself logs in as is preferred.
void health_checks(Translation &translation, const PgbouncerFile &file) {
    std::vector<std::string> users;
    std::string database;
    for (const PgbouncerEntry &entry : file.databases) {
        users.push_back(entry.settings.value("user"));
        database = database.empty() && entry.name != "*" ? entry.settings.value("dbname", entry.name) : database;
    }
    users.push_back(translation.in.value("auth_user"));
    users.push_back(translation.passwords.first_with_password());
    for (const std::string &user : users) {
        if (const auto password = translation.passwords.password_of(user)) {
            translation.out.set("health_check_user", user,
                                "pgbalancer needs a user for health checks; consider creating a dedicated user",
                                nullptr);
            translation.out.copy(
                {.name = "health_check_password", .value = std::string(password->view()), .place = {}});
            if (!database.empty()) {
                translation.out.copy({.name = "health_check_database", .value = database, .place = {}});
            }
            return;
        }
    }
    translation.out.remark(
        RemarkKind::to_do, "health_check_user",
        "set health_check_user and health_check_password: clients cannot log in until a health check succeeds");
}

void client_logins(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("auth_type");
    const ForeignSetting type{.name = "auth_type",
                              .value = lower_case(setting == nullptr ? "md5" : setting->value),
                              .place = setting == nullptr ? translation.request.path : setting->place};
    const auto *rule = std::ranges::find(kRules, type.value, &RuleFor::method);
    if (rule != std::end(kRules)) {
        rules_for(translation, type, *rule);
    } else if (type.value == "hba") {
        rules_of(translation, type);
    } else if (type.value == "any") {
        translation.out.refuse(type, "this method is not supported, because any client could log in as any user");
    } else {
        const std::string method = type.value == "plain" ? "password" : type.value;
        translation.out.set("client_auth_method", method, "renamed from auth_type", &type);
        if (method == "trust" && !names_own_machine(translation.in.value("listen_addr", "localhost"))) {
            translation.out.remark(RemarkKind::to_do, type.shown(),
                                   "to trust clients on other machines, set allow_trust_remote = on");
        }
    }
}

void asked_passwords(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *user = in.find("auth_user");
    if (user == nullptr || user->value.empty()) {
        return;
    }
    translation.out.copy(*user);
    if (const auto password = translation.passwords.password_of(user->value)) {
        translation.out.set("auth_password", std::string(password->view()), "taken from auth_file", user);
    }
    translation.out.set("auth_database", in.value("auth_dbname"),
                        in.find("auth_dbname") != nullptr ? "renamed from auth_dbname"
                                                          : "pgbouncer runs auth_query in the client's database",
                        in.find("auth_dbname"));
    if (const ForeignSetting *query = in.find("auth_query"); query != nullptr && !query->value.empty()) {
        translation.out.copy(*query);
        if (lacks_schema(query->value)) {
            translation.out.remark(
                RemarkKind::to_do, "auth_query",
                "add the schema to the table or function after FROM, because auth_query searches only pg_catalog");
        }
    }
}

void password_file(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("auth_file");
    if (!translation.request.directory.empty()) {
        translation.pool_passwd = translation.passwords.text();
        translation.out.set("pool_passwd", "pool_passwd", "made from auth_file", setting);
        return;
    }
    const std::string path = translation.absolute(translation.in.value("auth_file"));
    if (!path.empty() && read_beside(path)) {
        translation.out.set("pool_passwd", path,
                            "pgbalancer reads the original file, not a copy; keep it when you remove pgbouncer",
                            setting);
    }
}

void client_encryption(Translation &translation) {
    const ForeignSetting *mode = translation.in.find("client_tls_sslmode");
    const std::string word = mode == nullptr ? "disable" : lower_case(mode->value);
    if (word == "disable") {
        return;
    }
    const bool verifies = word.starts_with("verify");
    translation.out.set("ssl",
                        verifies            ? "verify-ca"
                        : word == "require" ? "require"
                                            : "on",
                        "client_tls_sslmode was " + word, mode);
    copy_path(translation, "client_tls_cert_file", "ssl_cert");
    copy_path(translation, "client_tls_key_file", "ssl_key");
    copy_path(translation, "client_tls_ca_file", "ssl_ca_cert");
    const std::string protocols = lower_case(translation.in.value("client_tls_protocols"));
    if (protocols == "tlsv1.3") {
        translation.out.set("ssl_min_protocol_version", "TLSv1.3", "client_tls_protocols allowed only this version",
                            translation.in.find("client_tls_protocols"));
    }
    for (const char *name :
         {"client_tls_ciphers", "client_tls13_ciphers", "client_tls_ecdhcurve", "client_tls_dheparams"}) {
        copy_unless_word(translation, name);
    }
}

void server_encryption(Translation &translation) {
    const ForeignSetting *mode = translation.in.find("server_tls_sslmode");
    translation.out.set(
        "backend_sslmode", mode == nullptr ? "prefer" : lower_case(mode->value),
        mode == nullptr ? "the default of recent pgbouncer versions" : "renamed from server_tls_sslmode", mode);
    copy_path(translation, "server_tls_ca_file", "backend_ssl_ca_cert");
    copy_path(translation, "server_tls_cert_file", "backend_ssl_cert");
    copy_path(translation, "server_tls_key_file", "backend_ssl_key");
}

} // namespace pgbalancer::pgbouncer_parameters
