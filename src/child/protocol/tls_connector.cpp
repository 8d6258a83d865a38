#include "child/protocol/tls_connector.h"

#include "child/protocol/certificate_names.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Verifies a server's certificate chain, and its name by libpq's rules. OpenSSL's own rules for names differ.
int verify_chain_and_name(X509_STORE_CTX *chain, void *host) noexcept {
    if (X509_verify_cert(chain) != 1) {
        return 0;
    }
    if (!certificate_names_host(*X509_STORE_CTX_get0_cert(chain), *static_cast<const std::string *>(host))) {
        X509_STORE_CTX_set_error(chain, X509_V_ERR_HOSTNAME_MISMATCH);
        return 0;
    }
    return 1;
}

} // namespace

Result<TlsConnectorRef> TlsConnector::load(const ServerTls &how, const std::string &host) {
    std::vector<std::string> errors;
    TlsConnectorRef made = reload(how, host, nullptr, errors);
    if (!errors.empty()) {
        return Error{std::move(errors.front())};
    }
    return made;
}

TlsConnectorRef TlsConnector::reload(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                                     std::vector<std::string> &errors) {
    const std::shared_ptr<TlsConnector> made(new TlsConnector(how, host));
    if (how.mode == SslMode::disable) {
        return made;
    }
    auto context = make_tls_context();
    if (!context) {
        errors.push_back(context.error().message);
        return former;
    }
    made->context_ = std::move(*context);
    SSL_CTX &ctx = *made->context_;
    SSL_CTX_set_read_ahead(&ctx, 1);
    SSL_CTX_set_mode(&ctx,
                     SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_options(&ctx, SSL_OP_IGNORE_UNEXPECTED_EOF); // a killed server sends no close_notify
    const size_t known_errors = errors.size();
    SSL_CTX *before = former ? former->context() : nullptr;
    const bool has_authorities =
        !how.ca_cert.empty() && trust_authorities(ctx, how.ca_cert, how.crl_file, before, errors);
    // As in libpq, the server's certificate is verified in every mode if certificate authorities are configured.
    if (has_authorities || how.mode == SslMode::verify_ca || how.mode == SslMode::verify_full) {
        SSL_CTX_set_verify(&ctx, SSL_VERIFY_PEER, nullptr);
    }
    if (how.mode == SslMode::verify_full) {
        SSL_CTX_set_cert_verify_callback(&ctx, verify_chain_and_name, &made->host_);
    }
    if (!how.cert.empty()) {
        use_identity_or_former(ctx, {.certificate = how.cert, .key = how.key, .secret_key = true}, before, errors);
    }
    return former || errors.size() == known_errors ? made : nullptr;
}

std::vector<std::string> TlsConnectors::load(const Config &config) {
    std::vector<std::string> problems;
    connectors_.resize(std::max(connectors_.size(), config.backends.size()));
    for (size_t i = 0; i < config.backends.size(); i++) {
        const BackendConfig &backend = config.backends[i];
        if (backend.removed) {
            continue;
        }
        std::vector<std::string> errors;
        connectors_[i] = TlsConnector::reload(tls_to(backend), backend.hostname, connectors_[i], errors);
        for (std::string &error : errors) {
            if (std::ranges::find(problems, error) == problems.end()) {
                problems.push_back(std::move(error)); // report an error only once if several nodes share the file
            }
        }
    }
    return problems;
}

} // namespace pgbalancer
