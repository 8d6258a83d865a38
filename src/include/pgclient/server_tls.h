// server_tls.h: the TLS settings for connections to a server, in the form that libpq needs.
#pragma once

#include "config/config.h"

#include <string>

namespace pgbalancer {

struct ServerTls {
    SslMode mode = SslMode::allow;
    std::string ca_cert = {}; // path of the CA file; the configured value `system` is resolved to a path
    std::string crl_file = {};
    std::string cert = {};
    std::string key = {};
    bool operator==(const ServerTls &) const = default;

    const char *mode_name() const; // the mode as a value of libpq's sslmode
    std::string key_name() const;  // a file name under which libpq can read the private key
};

ServerTls tls_to(const BackendConfig &server);

} // namespace pgbalancer
