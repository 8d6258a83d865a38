// tls_context.h: certificate and key of the HTTPS listener. REST API process.
#pragma once

#include "common/result.h"
#include "common/tls_credentials.h"
#include "config/config.h"

#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// Makes a context for TLS 1.2 or later from the rest_api_ssl_* files; null if TLS is not configured. An error message
// names the faulty file.
Result<TlsContext> make_tls_context(const Config &config);

// Like make_tls_context(), for a reload. An unusable file is reported in `errors`, and its previous contents are taken
// from `former`, which may be null. Returns nullopt if no certificate is available at all.
std::optional<TlsContext> remake_tls_context(const Config &config, SSL_CTX *former, std::vector<std::string> &errors);

} // namespace pgbalancer
