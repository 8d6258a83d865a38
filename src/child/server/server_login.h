// server_login.h: how a new server connection gets from a host name to the first ReadyForQuery (manual: Message Flow,
// Start-up). ServerConnection drives the steps: password_command, name lookup, connect, TLS, authentication.
#pragma once

#include "child/login/scram.h"
#include "child/protocol/startup.h"
#include "child/protocol/tls_stream.h"
#include "child/protocol/wire.h"
#include "child/state/parameter_set.h"
#include "common/dns.h"
#include "common/event_loop.h"
#include "common/result.h"
#include "pgclient/logins.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

class KeyCache;
class Pool;

// Returns the startup packet for a connection of this pool. `settings` holds statements (setting_statement).
std::string make_startup_packet(const Pool &pool, const ParameterSet &settings, bool with_options,
                                bool for_citus_standby = false);

// The messages of one login. Takes messages and returns answers, without a socket or a clock. No message is trusted.
class LoginToServer {
  public:
    enum class Outcome : uint8_t {
        resume,    // the login continues; send the answer if it is not empty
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

    // A proxy sends a process id of its own. With this call, the login ends with a query for the server's, if a proxy
    // is expected or the id is implausible.
    void verify_process_id(bool expects_proxy) {
        pid_query_ = expects_proxy ? PidQuery::always : PidQuery::if_implausible;
    }

    // Handles one message of the server. `answer` receives a whole message, which may contain a secret.
    Outcome take(char type, std::string_view body, std::string &answer);
    const Error &failure() const { return failure_; }

    // Returns the ParameterStatus values that the server sent during the login.
    ParameterSet::Entries take_reported() { return std::move(reported_); }
    std::string take_warnings() { return std::move(warnings_); } // whole NoticeResponse messages
    // Whether the server has accepted the startup packet, and begun the authentication.
    bool was_accepted() const { return was_accepted_; }
    bool has_asked_for_process_id() const { return pid_query_ == PidQuery::sent; }
    uint32_t process_id() const { return process_id_; }
    const CancelKey &cancel_key() const { return cancel_key_; }

  private:
    enum class PidQuery : uint8_t { never, if_implausible, always, sent };

    Outcome on_ready(std::string &answer);
    Outcome on_pid_reply(char type, std::string_view body);
    Outcome on_authentication(std::string_view body, std::string &answer);
    Outcome on_sasl(uint32_t code, std::string_view data, std::string &answer);
    Outcome fail(std::string message, std::string_view sqlstate);
    Outcome protocol_violation(std::string_view what);
    // True if a SCRAM exchange has begun and the server has not yet proved that it knows the password.
    bool lacks_proof() const { return scram_ != nullptr && !scram_->server_verified(); }

    std::string user_;
    std::optional<Secret> secret_;
    KeyCache &keys_;
    std::unique_ptr<ScramClient> scram_;
    ParameterSet::Entries reported_;
    std::string warnings_;
    bool was_accepted_ = false;
    PidQuery pid_query_ = PidQuery::never;
    uint32_t process_id_ = 0;
    CancelKey cancel_key_;
    Error failure_;
};

// How long an address may leave a connection attempt unanswered before the name's next address is tried. The kernel
// repeats a lost first packet after one second.
inline constexpr std::chrono::milliseconds kAddressPatience{1500};

// The state that a server connection needs only until it has logged in.
struct Opening {
    // `user`, `secret` and `keys` are passed to LoginToServer.
    Opening(const std::string &user, const Secret *secret, KeyCache &keys, std::string packet = {})
        : startup_packet(std::move(packet)), login(user, secret, keys) {}

    // -- The password, if it comes from password_command.
    std::string host; // the node's host name, if it has one
    PendingPassword password;
    IssuedPassword issued;
    bool renewed = false; // the server has already refused one password in this login
    IoEvent asking;       // armed while the connection waits for the password

    // -- The address. A connection chooses among a name's addresses only until the health process has published one.
    std::optional<DnsClient::Addresses> addresses; // if the pool has looked them up
    ResolverTicket resolving;
    std::vector<ResolvedAddress> other_addresses; // to be tried in this order
    TimerEvent patience;

    std::string startup_packet;
    uint32_t protocol = kProtocol30;
    bool lowered_protocol = false; // an attempt with protocol 3.2 has failed
    bool dropped_options = false;  // an attempt with `options` has failed
    bool skips_pid_query = false;  // an attempt has got no answer to the query for the process id
    TimerEvent pid_patience;
    LoginToServer login;
    const char *failure = "login failed"; // pgbouncer's words for the step that has failed

    // -- Encryption.
    TlsConnectorRef connector; // null if the configured TLS files cannot be used
    bool encrypts = false;
    bool second = false;                        // this is the second attempt, with `encrypts` reversed
    std::string refusal;                        // ErrorResponse body with which the server refused an earlier attempt
    std::unique_ptr<TlsNegotiation> encryption; // set during the TLS negotiation
};

} // namespace pgbalancer
