// server_login.h: how a new server connection gets from a host name to the first ReadyForQuery (manual: Message Flow,
// Start-up). ServerConnection drives the steps: password_command, name lookup, connect, TLS, authentication.
#pragma once

#include "child/login/scram.h"
#include "child/protocol/tls_stream.h"
#include "child/state/parameter_set.h"
#include "common/dns.h"
#include "common/event_loop.h"
#include "common/result.h"
#include "pgclient/logins.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

namespace pgbalancer {

class KeyCache;
class Pool;

// Returns the startup packet for a connection of this pool. `settings` holds statements (setting_statement).
std::string make_startup_packet(const Pool &pool, const ParameterSet &settings);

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
    Outcome protocol_violation(std::string_view what);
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

// How long an address may leave a connection attempt unanswered before the name's next address is tried. The kernel
// repeats a lost first packet after one second.
inline constexpr std::chrono::milliseconds kAddressPatience{1500};

// Resolves a node's host name to its addresses without blocking the event loop.
//
// Numeric addresses and socket directories are answered at once; names go to libevent's resolver, which reads
// /etc/hosts and /etc/resolv.conf. Answers are kept for kCacheTime, so a burst of connections asks once or a few times.
// One per worker.
class Resolver {
  public:
    explicit Resolver(EventLoop &loop) : names_(loop) {}

    // Calls `done`, perhaps before it returns. The address that last accepted a connection comes first.
    void resolve(const std::string &host, uint16_t port, ResolverTicket &ticket,
                 const std::function<void(const DnsClient::Addresses &)> &done);
    void note_accepted(const std::string &host, uint16_t port, const ResolvedAddress &address);
    // Whether the last lookup of this name lacked the address.
    bool has_left(const std::string &host, uint16_t port, const ResolvedAddress &address) const;

  private:
    static constexpr std::chrono::seconds kCacheTime{10};
    struct Known {
        std::vector<ResolvedAddress> addresses;
        std::chrono::nanoseconds until{0};
        PeerAddress accepted;
        std::vector<ResolvedAddress> in_order() const;
    };

    DnsClient names_;
    std::unordered_map<std::string, Known> known_; // keyed by "host:port"; one entry per node
};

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
    ResolverTicket resolving;
    std::vector<ResolvedAddress> other_addresses; // to be tried in this order
    TimerEvent patience;

    std::string startup_packet;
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
