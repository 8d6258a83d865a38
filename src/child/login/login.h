// login.h: the state machine of a client's login, from the first packet to a verified user name, and the limits on
// logins.
//
// Login takes the client's input, and returns the reply and an Outcome. The session checks the connection limits
// between the startup packet and authenticate(). The object is freed when the client has logged in. No I/O; a password
// that is not cached costs a key derivation.
#pragma once

#include "authenticator/password_check.h"
#include "child/login/hba.h"
#include "child/login/password_lookup.h"
#include "child/login/passwords.h"
#include "child/login/scram.h"
#include "child/protocol/startup.h"
#include "child/protocol/tls_stream.h"
#include "common/network.h"
#include "shm/shared_state.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

// ---- Login limits ----

// The more often an address sends a wrong password, the later its clients get the error. A client keeps its login
// permit during the delay, even if it disconnects. So the limits on these permits, which the worker checks when it
// accepts a client, bound the rate of guesses. A correct password is never delayed. The counts are per address, and
// cover all workers through shared memory.

// The login permit of one client. The client counts as logging in for as long as this object lives.
class LoginPermit {
  public:
    LoginPermit(SharedState &shared, int worker, const PeerAddress &address, int64_t now_ms);
    ~LoginPermit();
    LoginPermit(const LoginPermit &) = delete;
    LoginPermit &operator=(const LoginPermit &) = delete;

    int64_t since_ms() const { return since_ms_; }

  private:
    SharedState &shared_;
    int64_t since_ms_;
    AddressCells cells_;
    int worker_;
};

// Returns the number of clients from this address that are logging in. The result may be too high, but never too low.
uint64_t clients_logging_in(const SharedState &shared, const PeerAddress &address);

// Records a wrong password from this address. Returns the delay for the error in milliseconds, at most `max_delay_ms`.
int64_t note_failed_login(const SharedState &shared, const PeerAddress &address, int64_t now_ms, int64_t max_delay_ms);

// ---- The state machine ----

// Returns the user as which this client's server connections log in.
const std::string &server_user_of(const Config &config, const StartupMessage &startup);

class Login {
  public:
    // The inputs that decide which clients may log in, and how.
    struct Rules {
        const Config &config;
        const HbaRules &hba;
        const PasswordFile &passwords;
        KeyCache &keys;
        bool uses_auth_query = false;         // use auth_query for users that are not in `passwords`
        const RoleMembers *members = nullptr; // null if the role memberships are not known yet
        int socket = -1;                      // the client's socket, for peer authentication
        bool offers_tls = false;              // TLS is never offered on a Unix-domain socket, even if this is set
    };
    enum class Outcome : uint8_t {
        more,                 // more input from the client is needed
        started,              // the startup packet has arrived; call authenticate()
        starts_tls,           // answer 'S', run the TLS handshake, then call encrypted()
        cancels,              // the client has sent a cancel request, and will send nothing else
        needs_secret,         // fetch the user's password with auth_query, then call resume()
        needs_host_name,      // a pool_hba rule needs the client's host name; look it up, then call resume()
        needs_members,        // a rule needs the role memberships; call resume() when they arrive or the wait times out
        needs_external_check, // LDAP or PAM must check the password; send check_request(), then call resume()
        authenticated,        // the client is authenticated
        refused,
    };
    struct Refusal : AuthError {
        bool auth_failed = false; // an authentication attempt has failed, which is to be logged
        bool is_guess = false;    // a password was found wrong, which counts for login_failure_delay
    };

    explicit Login(const PeerAddress &address) : address_(address) {}
    // Creates the login of a client whose SSLRequest another worker has already read.
    static std::unique_ptr<Login> after_ssl_request(const PeerAddress &address) {
        auto login = std::make_unique<Login>(address);
        login->encryption_requests_ = 1;
        return login;
    }

    // Handles the client's next message if `data` holds all of it. `taken` receives its size, and `out` the reply.
    Outcome take(std::string_view data, const Rules &rules, size_t &taken, std::string &out);
    Outcome authenticate(const Rules &rules, std::string &out);
    Outcome resume(const FetchedSecret &fetched, const Rules &rules, std::string &out);
    // `host_name` is null after Outcome::needs_members, and empty if the client's address has no name.
    Outcome resume(const std::string *host_name, const Rules &rules, std::string &out);
    Outcome resume(const PasswordCheckResult &answer);
    PasswordCheckRequest check_request() const;
    // Returns the password given to LDAP or PAM, which is correct once the login is authenticated. Null for other
    // methods.
    const SecretText *external_password() const { return password_.get(); }
    // True if the client is the console's built-in user: it runs under this process's account, and needs no password.
    bool is_own_account() const { return is_own_account_; }
    // True if the user's password was looked up with auth_query.
    bool used_auth_query() const { return fetched_ != nullptr; }
    // Records the completed TLS handshake. All further input from the client comes through TLS.
    void encrypted(std::unique_ptr<const EncryptedClient> client) { encrypted_ = std::move(client); }

    const EncryptedClient *encryption() const { return encrypted_.get(); } // null without TLS

    bool has_asked_for_encryption() const { return encryption_requests_ > 0; }

    const PeerAddress &address() const { return address_; }
    const StartupMessage &startup() const { return startup_; }
    CancelRequest cancel_request() const { return cancel_request_; }
    // If the refusal has no SQLSTATE, the connection is closed without a message.
    const Refusal &refusal() const { return refusal_; }

    // The client counts as logging in from take_permit() until release_permit() or the destruction of this object.
    void take_permit(std::unique_ptr<const LoginPermit> permit) { permit_ = std::move(permit); }
    void release_permit() { permit_.reset(); }
    int64_t connected_ms() const { return permit_ ? permit_->since_ms() : 0; }
    // The refusal must not be sent to the client before `until_ms`.
    void postpone_refusal(int64_t until_ms) { refusal_due_ms_ = until_ms; }
    int64_t refusal_due_ms() const { return refusal_due_ms_; }
    // Replaces the proxy's address with the client's address from the PROXY header.
    void set_address(const PeerAddress &address) { address_ = address; }

  private:
    Outcome take_first_packet(std::string_view data, const Rules &rules, size_t &taken, std::string &out);
    Outcome take_encryption_request(EncryptionRequest request, bool more, const Rules &rules, std::string &out);
    Outcome request_password(const Rules &rules, std::string &out);
    Outcome decide(const Rules &rules, std::string &out);
    Outcome apply_hba_rules(const Rules &rules); // on Outcome::more, `method_` or `external_` says what to ask for
    Outcome take_password_message(std::string_view body, const Rules &rules, std::string &out);
    Outcome finish_authentication();
    bool is_listed(const Rules &rules) const;
    const Secret *secret(const Rules &rules) const {
        return fetched_ ? fetched_->secret ? &*fetched_->secret : nullptr : rules.passwords.find(startup_.user);
    }
    Outcome refuse(std::string sqlstate, std::string message, std::string log_detail = {});
    Outcome fail_authentication(AuthError why);

    PeerAddress address_;
    std::unique_ptr<const EncryptedClient> encrypted_; // null if the client does not use TLS
    StartupMessage startup_;
    CancelRequest cancel_request_{};
    ClientAuthMethod method_{};
    HbaMethod hba_method_ = HbaMethod::trust;      // of the rule, if one applies
    std::shared_ptr<const ExternalRule> external_; // null unless LDAP or PAM checks the password
    std::unique_ptr<const SecretText> password_;
    std::optional<std::string> host_name_;
    ClientAuthDecision decision_;
    Refusal refusal_;
    // Allocated separately to keep a Login smaller than a Session. Otherwise each login would leave a gap in the heap.
    std::unique_ptr<const LoginPermit> permit_;
    std::unique_ptr<const FetchedSecret> fetched_;
    std::unique_ptr<ScramServer> scram_;
    int64_t refusal_due_ms_ = 0;
    Md5Salt salt_{};
    uint32_t encryption_code_ = 0; // code of the last encryption request
    int encryption_requests_ = 0;
    bool started_ = false;
    bool is_own_account_ = false;
    bool scram_started_ = false;
    bool checks_spelling_ = false; // see PasswordCheckRequest
};

} // namespace pgbalancer
