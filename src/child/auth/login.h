// login.h: a client from its first packet to a proven name.
//
// Takes what the client sends, and says what it is to be answered and what that means. Whether there is room for one
// more is for the session to say, between the startup packet and authenticate(). Freed when the client has logged in.
// No I/O; a password that is seen for the first time costs a key derivation.
#pragma once

#include "child/auth/auth_error.h"
#include "child/auth/auth_hba.h"
#include "child/auth/auth_key_cache.h"
#include "child/auth/auth_md5.h"
#include "child/auth/auth_passwd.h"
#include "child/auth/auth_policy.h"
#include "child/auth/auth_scram.h"
#include "child/auth/door.h"
#include "child/auth/fetched_secrets.h"
#include "child/protocol/startup.h"
#include "child/protocol/tls_stream.h"
#include "common/auth_address.h"
#include "external/login_question.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

class Login {
  public:
    // Who may log in, and how.
    struct Rules {
        const Config &config;
        const HbaRules &hba;
        const PasswordFile &passwords;
        KeyCache &keys;
        bool asks_servers = false;            // for the passwords of those who are not in `passwords`
        const RoleMembers *members = nullptr; // null: not known
        int socket = -1;                      // the client's: whose process is at its other end
        bool offers_tls = false;              // but not on a Unix-domain socket
    };
    enum class Outcome : uint8_t {
        more,           // of the client's has to come
        started,        // it has said who it wants to be, and waits for authenticate()
        encrypts,       // it is to be answered S, and hands are shaken; then encrypted()
        cancels,        // it has sent a cancel request, and will say no more
        fetches,        // a server has to say what its password is: go_on()
        asks_host_name, // of the client's address, for a rule of pool_hba: go_on()
        awaits_members, // of roles, likewise: go_on() when they are known, or have been waited for in vain
        checks,         // somebody else has to say whether its password is right: question(), go_on()
        proven,         // it is who it says it is
        refused,
    };
    struct Refusal : AuthError {
        bool of_account = false; // somebody has tried to log in: the log is to tell of it
    };

    explicit Login(const PeerAddress &address) : address_(address) {}
    // Of a client whose request for TLS another worker has read.
    static std::unique_ptr<Login> after_request(const PeerAddress &address) {
        auto login = std::make_unique<Login>(address);
        login->encryption_requests_ = 1;
        return login;
    }

    // The client's next message is taken, once `data` begins with all of it: `taken` bytes. `out` gets the answer.
    Outcome take(std::string_view data, const Rules &rules, size_t &taken, std::string &out);
    Outcome authenticate(const Rules &rules, std::string &out);
    Outcome go_on(const FetchedSecret &fetched, const Rules &rules, std::string &out);
    // Null: it had asked for members. Empty: there is no name.
    Outcome go_on(const std::string *host_name, const Rules &rules, std::string &out);
    Outcome go_on(const LoginAnswer &answer);
    LoginQuestion question() const;
    // That somebody else has been asked for, and has found right once it is proven; null: it is checked here, if at
    // all.
    const SecretText *password_for_others() const { return password_.get(); }
    // It is a server that knows its password.
    bool is_known_to_server() const { return fetched_ != nullptr; }
    // What it sends from now on comes through TLS.
    void encrypted(std::unique_ptr<const EncryptedClient> client) { encrypted_ = std::move(client); }

    bool has_asked_for_encryption() const { return encryption_requests_ > 0; }

    const PeerAddress &address() const { return address_; }
    const StartupMessage &startup() const { return startup_; }
    CancelRequest cancel_request() const { return cancel_request_; }
    // Without a SQLSTATE: the client is told nothing.
    const Refusal &refusal() const { return refusal_; }

    // It counts as one who is logging in until it leaves the door, for whatever reason.
    void enter(std::unique_ptr<const DoorPlace> place) { place_ = std::move(place); }
    void leave_door() { place_.reset(); }
    int64_t came_ms() const { return place_ ? place_->since_ms() : 0; }
    // The refusal is not to be told before that time.
    void postpone_refusal(int64_t until_ms) { refusal_due_ms_ = until_ms; }
    int64_t refusal_due_ms() const { return refusal_due_ms_; }
    // Whoever has connected did so for a client from there.
    void came_from(const PeerAddress &address) { address_ = address; }

  private:
    Outcome take_first_packet(std::string_view data, const Rules &rules, size_t &taken, std::string &out);
    Outcome take_encryption_request(EncryptionRequest request, bool more, const Rules &rules, std::string &out);
    Outcome ask(const Rules &rules, std::string &out);
    Outcome decide(const Rules &rules, std::string &out);
    Outcome follow_rules(const Rules &rules); // more: `method_` is what to ask for
    Outcome take_answer(std::string_view body, const Rules &rules, std::string &out);
    Outcome prove();
    const Secret *secret(const Rules &rules) const {
        return fetched_ ? fetched_->secret ? &*fetched_->secret : nullptr : rules.passwords.find(startup_.user);
    }
    Outcome refuse(std::string sqlstate, std::string message, std::string log_detail = {});
    Outcome refuse_account(AuthError why);

    PeerAddress address_;
    std::unique_ptr<const EncryptedClient> encrypted_; // null: it speaks in plain text
    StartupMessage startup_;
    CancelRequest cancel_request_{};
    ClientAuthMethod method_{};
    std::shared_ptr<const ExternalRule> external_; // null: its password is known here
    std::unique_ptr<const SecretText> password_;
    std::optional<std::string> host_name_;
    ClientAuthDecision decision_;
    Refusal refusal_;
    // Apart, so that a login takes less room than a session: each would otherwise leave a gap where the last one was.
    std::unique_ptr<const DoorPlace> place_;
    std::unique_ptr<const FetchedSecret> fetched_;
    std::unique_ptr<ScramServer> scram_;
    int64_t refusal_due_ms_ = 0;
    Md5Salt salt_{};
    uint32_t encryption_code_ = 0; // of the last request
    int encryption_requests_ = 0;
    bool started_ = false;
    bool scram_started_ = false;
    bool checks_spelling_ = false; // see LoginQuestion
};

void append_authentication(std::string &out, uint32_t code, std::string_view data = {});

} // namespace pgbalancer
