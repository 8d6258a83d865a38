// own_certificate.h: a certificate that signs itself, for as long as a test lives, and its key.
#pragma once

#include "common/unique_fd.h"

#include <cstdlib>
#include <openssl/evp.h>
#include <openssl/x509.h>

namespace pgbalancer::test {

class OwnCertificate {
  public:
    OwnCertificate() : key_(EVP_EC_gen("P-256")), certificate_(X509_new()) {
        X509_gmtime_adj(X509_getm_notBefore(certificate_.get()), -3600);
        X509_gmtime_adj(X509_getm_notAfter(certificate_.get()), 30 * 86400);
        X509_set_pubkey(certificate_.get(), key_.get());
        if (X509_sign(certificate_.get(), key_.get(), EVP_sha256()) <= 0) {
            abort();
        }
    }
    EVP_PKEY *key() const { return key_.get(); }
    X509 *certificate() const { return certificate_.get(); }

  private:
    CHandle<EVP_PKEY, EVP_PKEY_free> key_;
    CHandle<X509, X509_free> certificate_;
};

} // namespace pgbalancer::test
