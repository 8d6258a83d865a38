// tls_acceptor.h: what TLS connections of clients begin with: certificate, key, and what hands are shaken by.
//
// Immutable. A reload makes a new one; connections keep theirs, which is why it is shared. Loading reads files.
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
    // Null: the configuration asks for none. `warnings`: what is likely to keep clients away, or slow.
    static Result<TlsAcceptorRef> load(const Config &config, std::vector<std::string> &warnings);
    // Each file or value that cannot be used is named in `errors` and keeps what it was in `former` (null: there is
    // none); all others are taken over. An expired certificate does not replace a valid one. Null also where there is
    // no certificate at all.
    static TlsAcceptorRef reload(const Config &config, const TlsAcceptorRef &former, std::vector<std::string> &warnings,
                                 std::vector<std::string> &errors);

    SSL_CTX *context() const { return context_.get(); }
    // The certificate's hash, which SCRAM-SHA-256-PLUS is bound to (RFC 5929, tls-server-end-point). Empty: it has
    // none.
    const std::string &end_point() const { return end_point_; }
    // Seconds since the Unix epoch.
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
    // As they are in force, for the next reload.
    std::string ciphers_;
    std::string tls13_ciphers_;
    std::string groups_;
    CHandle<EVP_PKEY, EVP_PKEY_free> dh_parameters_;

    std::string end_point_;
    int64_t begins_s_ = 0;
    int64_t expires_s_ = 0;
};

} // namespace pgbalancer
