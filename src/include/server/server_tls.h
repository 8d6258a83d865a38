// server_tls.h: how connections to a server are encrypted, for libpq.
#pragma once

#include "config/config.h"

#include <string>

namespace pgbalancer {

struct ServerTls {
    SslMode mode = SslMode::allow;
    std::string ca_cert = {}; // a path, also where the configuration says `system`
    std::string crl_file = {};
    std::string cert = {};
    std::string key = {};
    bool operator==(const ServerTls &) const = default;

    const char *mode_name() const; // libpq's
    std::string key_name() const;  // of a file that libpq can read
};

ServerTls tls_to(const BackendConfig &server);

} // namespace pgbalancer
