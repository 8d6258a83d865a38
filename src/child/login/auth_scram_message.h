// auth_scram_message.h: the grammar of SCRAM messages, RFC 5802 section 7. Pure; worker process.
//
// Returned views point into the given message. A client's message is checked in PostgreSQL's order and with its error
// texts, and a server's message as in libpq. Both are untrusted input: every value is bounded and every byte checked.
#pragma once

#include "child/login/auth_error.h"
#include "common/auth_secret.h"
#include "common/result.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>

namespace pgbalancer {

// Whether channel binding (SCRAM-SHA-256-PLUS, tls-server-end-point, RFC 5929) was offered, and whether the client has
// chosen it.
enum class ScramBinding : uint8_t { none, offered, chosen };

// client-first-message = gs2-header client-first-message-bare
struct ClientFirst {
    char cbind_flag = 'n'; // 'n', 'y' or 'p'
    std::string_view bare;
    std::string_view nonce;
};
std::variant<ClientFirst, AuthError> parse_client_first(std::string_view message,
                                                        ScramBinding binding = ScramBinding::none);

// client-final-message. `cbind_flag` comes from the first message; if it is 'p', the message must contain `end_point`.
struct ClientFinal {
    std::string_view nonce;
    std::string_view without_proof;
    Key proof;
};
std::variant<ClientFinal, AuthError> parse_client_final(std::string_view message, char cbind_flag,
                                                        std::string_view end_point = {});

struct ServerFirst {
    std::string_view nonce; // begins with the client's and is longer
    std::string salt;       // raw bytes
    int iterations = 0;     // 1..kMaxScramIterations
};
Result<ServerFirst> parse_server_first(std::string_view message, std::string_view client_nonce);

Result<Key> parse_server_final(std::string_view message); // returns the server's signature

} // namespace pgbalancer
