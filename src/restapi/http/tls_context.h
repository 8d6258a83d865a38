// tls_context.h: certificate and key of the HTTPS listener. REST API process.
#pragma once

#include "common/result.h"
#include "common/tls_credentials.h"
#include "config/config.h"

#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// TLS 1.2 or later, by rest_api_ssl_*; null when these ask for plain HTTP. Reads the files; the message of a failure
// names the file.
Result<TlsContext> make_tls_context(const Config &config);

// For a reload: each file that cannot be used is named in `errors` and keeps what it has in `former` (null: there is
// none). Nothing: there is no certificate at all.
std::optional<TlsContext> remake_tls_context(const Config &config, SSL_CTX *former, std::vector<std::string> &errors);

} // namespace pgbalancer
