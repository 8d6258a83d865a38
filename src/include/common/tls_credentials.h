// tls_credentials.h: loads a TLS server's certificate and key, and the authorities trusted for client certificates.
//
// A connection keeps the OpenSSL context that it was made from, so a new context can replace the old at any time. Files
// are PEM, and may have any line endings, a byte-order mark, and other text between the objects. They are read whole,
// and a FIFO never blocks. An error message names the file. Touches the disk.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <openssl/ssl.h>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

using TlsContext = CHandle<SSL_CTX, SSL_CTX_free>;

// Returns OpenSSL's message for its last error in this thread, and clears the error queue.
std::string last_tls_error();

// Creates a context for TLS 1.2 and later, without renegotiation or compression.
Result<TlsContext> make_tls_context();

struct TlsIdentity {
    const std::string &certificate; // paths; the certificate's file may hold its chain, too
    const std::string &key;
    std::string_view passphrase = {}; // for the key; empty if there is none
    bool check_permissions = false;   // refuse a key that others can read, as PostgreSQL does
};
// Loads the certificate, its chain and the private key into `context`.
Status use_identity(SSL_CTX &context, const TlsIdentity &identity);

// The next two functions are for a reload, where one bad file must not block the other files. If a file is unusable,
// they add the reason to `errors` and take that part from `former`, the current context (which may be null).
// Certificate and key count as one part. Returns false if `context` ends up without a certificate.

bool use_identity_or_previous(SSL_CTX &context, const TlsIdentity &identity, SSL_CTX *former,
                              std::vector<std::string> &errors);

// Trusts certificates that are signed by `authorities` and not listed in `revoked` (a path, or empty). The caller sets
// the verification mode with SSL_CTX_set_verify(). Returns false if `context` ends up without an authority.
bool trust_authorities(SSL_CTX &context, const std::string &authorities, const std::string &revoked, SSL_CTX *former,
                       std::vector<std::string> &errors);

// Copies the certificate, chain and key of `from` to `context`. Returns false if `from` has none.
bool copy_identity(SSL_CTX &context, SSL_CTX &from);

// Returns a message if the file's first certificate has expired or is not valid yet. Returns an empty string if it is
// valid, or if the file has no certificate; the code that uses the file reports that.
std::string certificate_date_problem(const std::string &path);

} // namespace pgbalancer
