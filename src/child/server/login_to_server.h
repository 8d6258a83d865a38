// login_to_server.h: the login exchange of a new server connection, from the startup packet to the first ReadyForQuery
// (manual: Message Flow, Start-up).
//
// Takes messages and returns answers, without a socket or a clock. One object per login. No message is trusted.
#pragma once

#include "child/login/auth_scram.h"
#include "child/state/parameter_set.h"
#include "common/result.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class KeyCache;

class LoginToServer {
  public:
    enum class Outcome : uint8_t {
        go_on,     // the login continues; send the answer if it is not empty
        done,      // ReadyForQuery has arrived
        refused,   // the server refused the login; the message is its ErrorResponse
        failed,    // pgbalancer cannot complete the authentication; see failure()
        violation, // the server violated the protocol; see failure().message
    };

    // `secret` is null if no password is known for the user. `keys` must outlive the login.
    LoginToServer(std::string user, const Secret *secret, KeyCache &keys)
        : user_(std::move(user)), secret_(secret != nullptr ? std::optional(*secret) : std::nullopt), keys_(keys) {}

    // Replaces the secret that was given to the constructor.
    void use_password(const SecretText &password) { secret_ = PlainSecret{password}; }

    // Handles one message of the server. `answer` receives a whole message, which may contain a secret.
    Outcome take(char type, std::string_view body, std::string &answer);
    const Error &failure() const { return failure_; }

    // Returns the ParameterStatus values that the server sent during the login.
    ParameterSet::Entries take_reported() { return std::move(reported_); }
    uint32_t process_id() const { return process_id_; }
    uint32_t cancel_secret() const { return cancel_secret_; }

  private:
    Outcome on_authentication(std::string_view body, std::string &answer);
    Outcome on_sasl(uint32_t code, std::string_view data, std::string &answer);
    Outcome fail(std::string message, std::string_view sqlstate);
    Outcome violate(std::string_view what);
    // True if a SCRAM exchange has begun and the server has not yet proved that it knows the password.
    bool lacks_proof() const { return scram_ != nullptr && !scram_->server_verified(); }

    std::string user_;
    std::optional<Secret> secret_;
    KeyCache &keys_;
    std::unique_ptr<ScramClient> scram_;
    ParameterSet::Entries reported_;
    uint32_t process_id_ = 0;
    uint32_t cancel_secret_ = 0;
    Error failure_;
};

} // namespace pgbalancer
