// scram.h: SCRAM-SHA-256 (RFC 5802, RFC 7677): the grammar of its messages, and two state machines, one towards clients
// and one towards servers.
//
// Pure: takes and returns message bodies, without the type byte and length word. There is one state machine per login,
// owned by the session or the server connection. Runs single-threaded in the worker. Clients with TLS may use channel
// binding; logins to servers do not. A message may hold at most kMaxSaslMessageBytes.
#pragma once

#include "child/login/passwords.h"
#include "common/passwords.h"
#include "common/result.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- Messages (RFC 5802, section 7) ----

// Returned views point into the given message. A client's message is checked in PostgreSQL's order and with its error
// texts, and a server's message as in libpq. Both are untrusted input: every value is bounded and every byte checked.

// Whether channel binding (SCRAM-SHA-256-PLUS, tls-server-end-point, RFC 5929) was offered, and whether the client has
// chosen it.
enum class ScramBinding : uint8_t { none, offered, chosen };

// client-first-message = gs2-header client-first-message-bare
struct ClientFirst {
    char cbind_flag = 'n'; // 'n', 'y' or 'p'
    std::string_view bare;
    std::string_view nonce;
};
Result<ClientFirst, AuthError> parse_client_first(std::string_view message, ScramBinding binding = ScramBinding::none);

// client-final-message. `cbind_flag` comes from the first message; if it is 'p', the message must contain
// `channel_binding_data`.
struct ClientFinal {
    std::string_view nonce;
    std::string_view without_proof;
    Key proof;
};
Result<ClientFinal, AuthError> parse_client_final(std::string_view message, char cbind_flag,
                                                  std::string_view channel_binding_data = {});

struct ServerFirst {
    std::string_view nonce; // begins with the client's and is longer
    std::string salt;       // raw bytes
    int iterations = 0;     // 1..kMaxScramIterations
};
Result<ServerFirst> parse_server_first(std::string_view message, std::string_view client_nonce);

Result<Key> parse_server_final(std::string_view message); // returns the server's signature

// ---- The exchanges ----

inline constexpr std::string_view kScramMechanism = "SCRAM-SHA-256";
inline constexpr std::string_view kScramPlusMechanism = "SCRAM-SHA-256-PLUS";

// The exchange with a client, in which pgbalancer is the SCRAM server.
class ScramServer {
  public:
    enum class Outcome : uint8_t {
        challenge, // send AuthenticationSASLContinue with `data`, wait for the next SASLResponse
        accepted,  // send AuthenticationSASLFinal with `data`, then AuthenticationOk
        refused,   // send `error` as FATAL and close
    };
    struct Reply {
        Outcome outcome;
        std::string data;
        AuthError error;
    };

    // If `secret` is null (unknown user) or an md5 hash, the exchange runs to its end with a plausible salt and then
    // fails. The secret is copied, because a reload may replace it. `cache` must outlive the object.
    // `channel_binding_data` is the channel binding data for SCRAM-SHA-256-PLUS, or empty if that mechanism was not
    // offered.
    ScramServer(std::string_view user, const Secret *secret, KeyCache &cache,
                std::string_view channel_binding_data = {});

    // Handles the body of SASLInitialResponse: mechanism, length, client-first-message.
    Reply on_initial_response(std::string_view body);
    // Handles the body of SASLResponse. After `accepted` with a verifier, KeyCache::client_key() has the ClientKey.
    Reply on_response(std::string_view body);

  private:
    enum class State : uint8_t { initial, awaiting_first, awaiting_final, done };

    Reply on_client_first(std::string_view message);
    Reply on_client_final(std::string_view message);
    Reply refuse(AuthError error);

    std::string user_;
    ScramVerifier verifier_;
    std::string doomed_; // why this login cannot succeed, for the log; empty if it can
    bool is_verifier_ = false;
    KeyCache &cache_;
    State state_ = State::initial;
    std::string channel_binding_data_;
    ScramBinding binding_;
    char cbind_flag_ = 0;
    std::string client_first_bare_;
    std::string server_first_;
    std::string nonce_; // the client's nonce followed by pgbalancer's
};

// The exchange with a server, in which pgbalancer is the SCRAM client.
class ScramClient {
  public:
    // The constructor copies `secret`, which must be a clear-text password or a verifier with a cached ClientKey (see
    // decide_server_auth). `cache` must outlive the object.
    ScramClient(const Secret &secret, KeyCache &cache);

    // Handles the list of mechanisms in AuthenticationSASL. Returns the body of SASLInitialResponse.
    Result<std::string> on_mechanisms(std::string_view list);
    // Handles AuthenticationSASLContinue. Returns the body of SASLResponse.
    Result<std::string> on_continue(std::string_view data);
    // Handles AuthenticationSASLFinal: verifies that the server knows the password.
    Status on_final(std::string_view data);
    // AuthenticationOk may be accepted only if this returns true.
    bool server_verified() const { return state_ == State::verified; }

  private:
    enum class State : uint8_t { initial, awaiting_continue, awaiting_final, verified, failed };

    Error fail(Error error);
    Result<ScramKeys> keys_for(std::string_view salt, int iterations);

    Secret secret_;
    KeyCache &cache_;
    State state_ = State::initial;
    std::string nonce_; // pgbalancer's nonce
    std::string client_first_bare_;
    Key expected_signature_;
};

} // namespace pgbalancer
