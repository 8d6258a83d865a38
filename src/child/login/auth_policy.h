// auth_policy.h: decides how clients and servers authenticate. Pure: no I/O, clock or globals; worker process.
#pragma once

#include "child/protocol/tls_stream.h"
#include "common/auth_address.h"
#include "common/auth_secret.h"
#include "config/config.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// Without HBA rules, `trust` is for loopback and Unix-domain sockets unless the configuration allows more.
bool trust_allowed(const PeerAddress &address, bool allow_trust_remote);

// Returns the reason to refuse a network client that lacks the encryption or certificate that `ssl` requires, or an
// empty string. `encrypted` is null if the client does not use TLS.
std::string_view missing_encryption(ClientEncryption ssl, const PeerAddress &address, const EncryptedClient *encrypted);

// The password exchange for a client. A `doomed` login cannot succeed, but its exchange still runs to the end and then
// fails with password_authentication_failed(user, log_detail).
struct ClientAuthDecision {
    enum class Exchange : uint8_t { none, cleartext_password, md5_password, sasl_scram };
    Exchange exchange = Exchange::none;
    bool doomed = false;
    std::string log_detail; // set when doomed
};

// `secret` is null if the user has no entry. As in PostgreSQL, method md5 with a SCRAM verifier becomes SCRAM, and
// scram-sha-256 with an md5 entry cannot succeed.
ClientAuthDecision decide_client_auth(ClientAuthMethod method, std::string_view user, const Secret *secret);

// Decides whether pgbalancer can answer a server's request; the error says what is missing. `secret` is null if the
// user has no entry (a client admitted by trust). `have_client_key` says that KeyCache has the verifier's ClientKey.
enum class ServerAuthRequest : uint8_t { cleartext_password, md5_password, sasl_scram };
Status decide_server_auth(ServerAuthRequest request, const Secret *secret, bool have_client_key);

} // namespace pgbalancer
