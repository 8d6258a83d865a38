#include "restapi/http/tls_context.h"

#include <utility>

namespace pgbalancer {

Result<TlsContext> make_tls_context(const Config &config) {
    std::vector<std::string> errors;
    auto made = remake_tls_context(config, nullptr, errors);
    if (!made || !errors.empty()) {
        return Error{errors.empty() ? tls_problem() : errors.front()};
    }
    return std::move(*made);
}

std::optional<TlsContext> remake_tls_context(const Config &config, SSL_CTX *former, std::vector<std::string> &errors) {
    if (config.rest_api_ssl_cert.empty()) {
        return TlsContext();
    }
    auto made = make_tls_context();
    if (!made) {
        errors.push_back(made.error().message);
        return std::nullopt;
    }
    SSL_CTX &context = **made;
    SSL_CTX_set_options(&context, SSL_OP_CIPHER_SERVER_PREFERENCE);
    if (!use_identity_or_former(context, {.certificate = config.rest_api_ssl_cert, .key = config.rest_api_ssl_key},
                                former, errors)) {
        return std::nullopt;
    }
    if (!config.rest_api_ssl_ca_cert.empty() && config.rest_api_ssl_verify_client != VerifyClient::none) {
        trust_authorities(context, config.rest_api_ssl_ca_cert, {}, former, errors);
        const bool required = config.rest_api_ssl_verify_client == VerifyClient::required;
        SSL_CTX_set_verify(&context, SSL_VERIFY_PEER | (required ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT : 0), nullptr);
        // Without a session ID context, a client that was asked for a certificate could not resume its TLS session.
        constexpr unsigned char kIdentity[] = "pgbalancer";
        SSL_CTX_set_session_id_context(&context, kIdentity, sizeof kIdentity);
    }
    return std::move(*made);
}

} // namespace pgbalancer
