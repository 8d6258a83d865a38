#include "pgclient/server_tls.h"

#include "common/private_keys.h"

#include <cstdlib>
#include <openssl/x509.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// Returns the system's CA file. libpq accepts `system` only from version 16 on, so libpq and sessions get this path.
std::string file_of_system_authorities() {
    if (const char *named = getenv(X509_get_default_cert_file_env()); named != nullptr && *named != '\0') {
        return named;
    }
    // If OpenSSL's default file does not exist, use Debian's bundle in OpenSSL's certificate directory.
    const std::string bundle = std::string(X509_get_default_cert_dir()) + "/ca-certificates.crt";
    const char *file = X509_get_default_cert_file();
    return access(file, F_OK) != 0 && access(bundle.c_str(), F_OK) == 0 ? bundle : file;
}

} // namespace

const char *ServerTls::mode_name() const {
    switch (mode) {
    case SslMode::disable: return "disable";
    case SslMode::allow: return "allow";
    case SslMode::prefer: return "prefer";
    case SslMode::require: return "require";
    case SslMode::verify_ca: return "verify-ca";
    case SslMode::verify_full: return "verify-full";
    }
    return "verify-full";
}

std::string ServerTls::key_name() const { return private_key_name(key); }

ServerTls tls_to(const BackendConfig &server) {
    return {.mode = server.sslmode,
            .ca_cert = server.ssl_ca_cert == kSystemAuthorities ? file_of_system_authorities() : server.ssl_ca_cert,
            .crl_file = server.ssl_crl_file,
            .cert = server.ssl_cert,
            .key = server.ssl_key};
}

} // namespace pgbalancer
