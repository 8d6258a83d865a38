// Converts pgpool-II's settings for authentication, TLS and listeners.
#include "cli/migration/pgpool.h"

#include "common/own_machine.h"
#include "common/words.h"

#include <unistd.h>

namespace pgbalancer::pgpool_parameters {

namespace {

constexpr std::string_view kHowToMakeOne =
    "fill pool_passwd with the output of \"SELECT rolname || ':' || rolpassword FROM pg_authid WHERE rolcanlogin\", or "
    "set auth_user (see 'Passwords from the servers' in SECURITY.md)";

std::string joined(const std::vector<std::string> &names) {
    std::string text;
    for (const std::string &name : names) {
        text += (text.empty() ? "" : ", ") + printable(name);
    }
    return text;
}

} // namespace

void passwords(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("pool_passwd");
    const std::string path = translation.absolute(translation.in.value("pool_passwd", "pool_passwd"));
    const auto text = path.empty() ? std::nullopt : read_beside(path);
    Draft &out = translation.out;
    if (!text) {
        out.remark(RemarkKind::to_do, "pool_passwd",
                   (path.empty() ? std::string("the parameter is empty") : "\"" + path + "\" cannot be read") +
                       ", so no client can log in: " + std::string(kHowToMakeOne));
        return;
    }
    translation.passwords = PasswordList::parse(text->view());
    const std::string encrypted = joined(translation.passwords.users_with_aes());
    if (!encrypted.empty() &&
        !out.refuse("pool_passwd", path,
                    "cannot read the AES-encrypted passwords of " + encrypted + ": " + std::string(kHowToMakeOne))) {
        return;
    }
    const SecretText usable = translation.passwords.text();
    if (usable.empty() || translation.in.is_on("allow_clear_text_frontend_auth")) {
        out.remark(RemarkKind::to_do, path,
                   "users who are not in this file cannot log in: " + std::string(kHowToMakeOne));
    }
    if (!translation.request.directory.empty()) {
        translation.pool_passwd = usable;
        out.set("pool_passwd", "pool_passwd", "a copy of the original file", setting);
    } else if (encrypted.empty()) {
        out.set("pool_passwd", path, "pgbalancer reads the original file, not a copy", setting);
    }
}

void client_rules(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("enable_pool_hba");
    Draft &out = translation.out;
    if (setting != nullptr && setting->is_on()) {
        const std::string path = translation.absolute("pool_hba.conf");
        if (use_client_rules(translation, path, setting)) {
            out.copy(*setting);
        } else {
            out.refuse(
                *setting,
                "\"" + path +
                    "\" cannot be read; without its rules, any user with a password could log in from everywhere");
        }
        return;
    }
    if (translation.passwords.has_md5()) {
        out.set("client_auth_method", "md5",
                "pool_passwd contains md5 hashes; users with a SCRAM verifier still use scram-sha-256", setting);
    }
    out.remark(RemarkKind::changed, setting == nullptr ? "enable_pool_hba is not set" : setting->shown(),
               "pgpool-II let the servers authenticate clients; pgbalancer uses client_auth_method and pool_passwd");
}

// In pgpool-II, the one parameter `ssl` turns on TLS both for clients and for servers.
void encryption(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *ssl = in.find("ssl");
    if (ssl == nullptr || !ssl->is_on()) {
        return;
    }
    Draft &out = translation.out;
    out.set("backend_sslmode", "prefer", "in pgpool-II, ssl also applies to server connections", ssl);
    if (in.value("ssl_cert").empty() || in.value("ssl_key").empty()) {
        out.remark(RemarkKind::changed, ssl->shown(),
                   "TLS for clients stays off, because it needs both ssl_cert and ssl_key");
        return;
    }
    for (const char *name : {"ssl_cert", "ssl_key"}) {
        const std::string path = translation.absolute(in.value(name));
        if (access(path.c_str(), R_OK) != 0) {
            out.refuse(*ssl,
                       "\"" + path + "\" cannot be read; without TLS, passwords and data would be sent unencrypted");
            return;
        }
    }
    out.copy(*ssl);
    for (const char *name : {"ssl_cert", "ssl_key", "ssl_ca_cert", "ssl_crl_file", "ssl_dh_params_file"}) {
        if (const ForeignSetting *file = in.find(name); file != nullptr && !file->value.empty()) {
            ForeignSetting whole = *file;
            whole.value = translation.absolute(file->value);
            out.copy(whole);
        }
    }
    for (const char *name : {"ssl_prefer_server_ciphers", "ssl_passphrase_command"}) {
        if (const ForeignSetting *setting = in.find(name); setting != nullptr && !setting->value.empty()) {
            out.copy(*setting);
        }
    }
    // Skip values that equal pgpool-II's defaults, because pgbalancer's defaults are more modern.
    constexpr std::pair<const char *, std::string_view> kDefaults[] = {
        {"ssl_ciphers", "HIGH:MEDIUM:+3DES:!aNULL"}, {"ssl_ecdh_curve", "prime256v1"}, {"ssl_ca_cert_dir", ""}};
    for (const auto &[name, usual] : kDefaults) {
        if (const ForeignSetting *setting = in.find(name); setting != nullptr && setting->value != usual) {
            translate_plainly(translation, *setting);
        }
    }
}

// Converts pcp_listen_addresses to the REST API's address, if PCP was reachable from other machines.
void remote_control(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("pcp_listen_addresses");
    if (setting == nullptr || setting->value.empty() || names_own_machine(setting->value)) {
        return;
    }
    const std::string first = setting->value.substr(0, setting->value.find(','));
    translation.out.set("rest_api_hostname", std::string(trimmed(first)), "the REST API and bctl replace PCP", setting);
    translation.out.set("rest_api_auth", "on", "the REST API is reachable from other machines", setting);
    translation.out.remark(RemarkKind::to_do, "rest_api_secret_key, rest_api_users_file",
                           "set both parameters to use the REST API (see REST_API.md); the password hashes in pcp.conf "
                           "cannot be imported");
}

void inet_sockets(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("allow_inet_domain_socket");
    if (setting != nullptr && !setting->is_on()) {
        translation.out.set("listen_addresses", "", "allow_inet_domain_socket was off", setting);
    }
}

// Newer versions of pgpool-II call the parameter unix_socket_directories, and older ones socket_dir.
void sockets(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("unix_socket_directories");
    setting = setting != nullptr ? setting : translation.in.find("socket_dir");
    if (setting != nullptr) {
        use_socket_directories(translation, *setting);
    }
}

} // namespace pgbalancer::pgpool_parameters
