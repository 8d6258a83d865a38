#include "child/login/auth_policy.h"

namespace pgbalancer {

namespace {

using LoginExchange = ClientAuthDecision::Exchange;

std::string quoted(std::string_view user) { return "User \"" + std::string(user) + "\""; }

ClientAuthDecision doomed(LoginExchange exchange, std::string log_detail) {
    return {exchange, true, std::move(log_detail)};
}

} // namespace

bool trust_allowed(const PeerAddress &address, bool allow_trust_remote) {
    return allow_trust_remote || address.is_local_socket() || address.is_loopback();
}

std::string_view missing_encryption(ClientEncryption ssl, const PeerAddress &address,
                                    const EncryptedClient *encrypted) {
    if (address.is_local_socket() || ssl == ClientEncryption::off || ssl == ClientEncryption::on) {
        return {};
    }
    if (encrypted == nullptr) {
        return "connection requires SSL encryption";
    }
    return ssl == ClientEncryption::verified && !encrypted->certificate_verified
               ? "connection requires a valid client certificate"
               : "";
}

ClientAuthDecision decide_client_auth(ClientAuthMethod method, std::string_view user, const Secret *secret) {
    LoginExchange exchange = LoginExchange::none;
    switch (method) {
    case ClientAuthMethod::trust: return {LoginExchange::none, false, {}};
    case ClientAuthMethod::password: exchange = LoginExchange::cleartext_password; break;
    case ClientAuthMethod::md5: exchange = LoginExchange::md5_password; break;
    case ClientAuthMethod::scram_sha_256: exchange = LoginExchange::sasl_scram; break;
    }
    if (secret == nullptr) {
        return doomed(exchange, quoted(user) + " has no entry in pool_passwd.");
    }
    if (exchange == LoginExchange::sasl_scram && std::holds_alternative<Md5Secret>(*secret)) {
        return doomed(exchange, quoted(user) + " has an md5 password hash, which scram-sha-256 cannot use.");
    }
    if (exchange == LoginExchange::md5_password && std::holds_alternative<ScramVerifier>(*secret)) {
        exchange = LoginExchange::sasl_scram;
    }
    return {exchange, false, {}};
}

Status decide_server_auth(ServerAuthRequest request, const Secret *secret, bool have_client_key) {
    const auto impossible = [](std::string_view why) { return Error{std::string(why), "28000"}; };
    if (secret == nullptr) {
        return impossible(
            "the server asks for a password, but neither pool_passwd nor auth_query has one for this user");
    }
    if (std::holds_alternative<PlainSecret>(*secret)) {
        return Ok{};
    }
    const bool verifier = std::holds_alternative<ScramVerifier>(*secret);
    switch (request) {
    case ServerAuthRequest::cleartext_password:
        return impossible("the server asks for the clear-text password, but pgbalancer has only a hash");
    case ServerAuthRequest::md5_password:
        return verifier
                   ? Status(impossible("the server asks for md5, but pgbalancer has only a SCRAM-SHA-256 verifier"))
                   : Ok{};
    case ServerAuthRequest::sasl_scram:
        if (!verifier) {
            return impossible("the server asks for SCRAM-SHA-256, but pgbalancer has only an md5 hash");
        }
        if (!have_client_key) {
            return impossible("the stored SCRAM-SHA-256 verifier is usable only after a client has logged in with the "
                              "method scram-sha-256 or password");
        }
        return Ok{};
    }
    return impossible("the server sent an unknown authentication request");
}

} // namespace pgbalancer
