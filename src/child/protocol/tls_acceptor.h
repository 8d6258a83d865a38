// tls_acceptor.h: the TLS configuration for client connections: certificate, key and handshake options.
//
// Immutable. A reload creates a new acceptor, while open connections share and keep the old one. Loading reads files.
#pragma once

#include "common/tls_credentials.h"
#include "config/config.h"

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class TlsAcceptor;
using TlsAcceptorRef = std::shared_ptr<const TlsAcceptor>;

class TlsAcceptor {
  public:
    // Returns null if ssl is off. `warnings` receives problems that are likely to lock clients out or slow them down.
    static Result<TlsAcceptorRef> load(const Config &config, std::vector<std::string> &warnings);
    // Builds a new acceptor. A file or value that cannot be used is reported in `errors` and keeps its value from
    // `former`, which may be null. An expired certificate does not replace a valid one. Returns null if ssl is off or
    // there is no certificate at all.
    static TlsAcceptorRef reload(const Config &config, const TlsAcceptorRef &former, std::vector<std::string> &warnings,
                                 std::vector<std::string> &errors);

    SSL_CTX *context() const { return context_.get(); }
    // The certificate's hash for SCRAM-SHA-256-PLUS (RFC 5929, tls-server-end-point). Empty if no hash is defined for
    // the certificate's signature algorithm.
    const std::string &end_point() const { return end_point_; }
    // The certificate's validity period, in seconds since the Unix epoch.
    int64_t begins_s() const { return begins_s_; }
    int64_t expires_s() const { return expires_s_; }

  private:
    TlsAcceptor() = default;
    void set_options(const Config &config);
    void set_algorithms(const Config &config, const TlsAcceptor &former, std::vector<std::string> &errors);
    void set_dh_parameters(const std::string &path, const TlsAcceptor &former, std::vector<std::string> &errors);
    void set_client_certificates(bool required);
    void judge_certificate(const std::string &path, std::vector<std::string> &warnings);

    TlsContext context_;
    // The values in force. The next reload falls back to them if its own are invalid.
    std::string ciphers_;
    std::string tls13_ciphers_;
    std::string groups_;
    CHandle<EVP_PKEY, EVP_PKEY_free> dh_parameters_;

    std::string end_point_;
    int64_t begins_s_ = 0;
    int64_t expires_s_ = 0;
};

} // namespace pgbalancer
