// tls_credentials.h: certificates and keys of who answers over TLS, and whose clients' certificates are believed.
//
// For OpenSSL's contexts, of which connections keep the one that they were made from: a new one may take its place at
// any time. Files are PEM as people save them: with lines of any kind, a byte-order mark, other things in between. They
// are read whole, so nobody waits for a FIFO. The message of a failure names the file. Touches the disk.
#pragma once

#include "common/c_handle.h"
#include "common/result.h"

#include <openssl/ssl.h>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

using TlsContext = CHandle<SSL_CTX, SSL_CTX_free>;

// What OpenSSL says of its last failure in this thread, in its words; forgets it.
std::string tls_problem();

// For TLS 1.2 and later.
Result<TlsContext> make_tls_context();

struct TlsIdentity {
    const std::string &certificate; // paths; the certificate's file may hold its chain, too
    const std::string &key;
    std::string_view passphrase = {}; // of the key; empty: there is none
    bool secret_key = false;          // refuse a key that others can read, as PostgreSQL does
};
Status use_identity(SSL_CTX &context, const TlsIdentity &identity);

// The next two are for a reload, where one bad file must not keep the others from being taken over. If a file cannot be
// used, they add the reason to `errors` and take that file's part from `former`, the context in force (null: none).

// Certificate and key count as one. False: `context` has none.
bool use_identity_or_former(SSL_CTX &context, const TlsIdentity &identity, SSL_CTX *former,
                            std::vector<std::string> &errors);

// Trusts the certificates that these authorities have signed, and that no list of `revoked` names (a path, or empty).
// The caller decides what follows from a peer's certificate, by SSL_CTX_set_verify(). False: `context` has no
// authority.
bool trust_authorities(SSL_CTX &context, const std::string &authorities, const std::string &revoked, SSL_CTX *former,
                       std::vector<std::string> &errors);

// Gives `context` the certificate, chain and key of `from`. False: `from` has none.
bool copy_identity(SSL_CTX &context, SSL_CTX &from);

} // namespace pgbalancer
