// passwords.h: the users' secrets (pool_passwd), and how a password is checked against them. Runs in the worker.
//
// decide_client_auth() and decide_server_auth() choose the exchange. The md5 and clear-text exchanges are here too;
// SCRAM is in scram.h. Only PasswordFile::load() does I/O.
#pragma once

#include "child/login/hba_file.h"
#include "child/protocol/tls_stream.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/result.h"
#include "config/config.h"

#include <array>
#include <cstddef>
#include <functional>
#include <list>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <variant>

namespace pgbalancer {

// The reason why a login failed, worded as in PostgreSQL. `sqlstate`, `message` and `detail` go to the peer as a FATAL
// ErrorResponse. `log_detail` goes only to the log, because it reveals what the peer must not learn (that a user
// exists, that the entry is an md5 hash). No field ever contains a secret, but each may contain bytes that the peer
// chose.
struct AuthError {
    std::string sqlstate;
    std::string message;
    std::string detail = {};
    std::string log_detail = {};
    std::string_view pgbouncer_reason = {}; // replaces the error under the name pgbouncer; a literal
};

// Returns error 28P01. A wrong password, an unknown user and an unusable entry all get this same error.
AuthError password_authentication_failed(std::string_view user, std::string log_detail);

// PostgreSQL's size limit for a SASL message, and pgbalancer's for a PasswordMessage. Larger bodies are refused.
inline constexpr size_t kMaxSaslMessageBytes = 1024;
inline constexpr size_t kMaxPasswordMessageBytes = 65535;

// ---- pool_passwd ----

// Counts the secrets by kind. The login of an unknown user imitates one of these kinds.
struct SecretKinds {
    size_t verifiers = 0; // SCRAM verifiers
    size_t others = 0;
    void count(const Secret &secret) { (std::holds_alternative<ScramVerifier>(secret) ? verifiers : others)++; }
};

// Each line is `user:secret` (see common/passwords.h), and the user name ends at the first colon. Empty lines and lines
// that begin with '#' are skipped. pgbouncer's userlist.txt format is accepted too. A PasswordFile is
// immutable. A reload creates a new one, but keeps the old one if there are errors, so that a typo locks no user out.
class PasswordFile {
  public:
    // Returns nullopt if there is any error; `problems` receives all of them. Group or world access causes a warning.
    static std::optional<PasswordFile> load(const std::string &path, FileProblems &problems);
    // Loads pool_passwd, or pgbouncer's auth_file. The problems of an auth_file are only warnings: its users count up
    // to the first bad line, and nullopt means that it is unreadable.
    static std::optional<PasswordFile> load(const Config &config, FileProblems &problems);
    // `name` is the path shown in messages.
    static std::optional<PasswordFile> parse(std::string_view text, std::string_view name, FileProblems &problems);

    // Returns null if the user has no entry. The secret lives as long as this object; copy it to keep it past a reload.
    const Secret *find(std::string_view user) const;

    // The users of a userlist.txt whose password is empty. find() returns null for them.
    const std::set<std::string, std::less<>> &without_secret() const { return without_secret_; }

    size_t size() const { return users_.size(); }
    const SecretKinds &kinds() const { return kinds_; }
    auto begin() const { return users_.begin(); }
    auto end() const { return users_.end(); }

  private:
    struct Hash {
        using is_transparent = void;
        size_t operator()(std::string_view text) const { return std::hash<std::string_view>{}(text); }
    };
    std::unordered_map<std::string, Secret, Hash, std::equal_to<>> users_;
    std::set<std::string, std::less<>> without_secret_;
    SecretKinds kinds_;
};

// ---- Cached SCRAM keys ----

// SCRAM keys derived once, so that no connection costs a key derivation.
//
// One per worker; it outlives the SCRAM exchanges that refer to it. When the cache is full, the least recently used
// entry is evicted. Keys are wiped when they are freed. An entry is found by a keyed digest of (password, salt,
// iterations), so a reload of pool_passwd needs no invalidation.
//
// A miss computes PBKDF2 in the caller, that is in the event loop: about 1 ms for 4096 iterations, up to a quarter
// of a second at kMaxScramIterations. precompute() moves that to load time.
class KeyCache {
  public:
    // An entry takes about 300 bytes and is created when a user logs in. The capacity is large because an evicted
    // ClientKey cannot be derived again, and the user's open sessions need it for new server connections.
    static constexpr size_t kDefaultCapacity = 100'000;
    static constexpr size_t kPrecomputeLimit = 200; // deriving this many keys takes about 0.2 s

    // `shared_key` is a random key that the supervisor creates once for all workers. The salts for unknown users and
    // for users with clear-text passwords derive from it, so repeated logins do not reveal which users exist. (These
    // salts change when pgbalancer restarts; the salt of a verifier in pool_passwd does not.)
    explicit KeyCache(const Key &shared_key, size_t capacity = kDefaultCapacity);
    KeyCache(const KeyCache &) = delete;
    KeyCache &operator=(const KeyCache &) = delete;

    // The keys for a password; computes them on a miss. The reference is valid until the next call.
    const ScramKeys &keys(std::string_view password, std::string_view salt, int iterations);

    // Returns the salt to send for a user without a verifier, whether or not the user exists. It is fixed per name.
    std::string salt_for(std::string_view user) const;

    // Chooses SCRAM (true) or md5 for a user without a password. The choice is fixed per name and follows the ratio of
    // `verifiers` to `others`, so the method does not reveal whether the user exists.
    bool chooses_scram(std::string_view user, size_t verifiers, size_t others) const;

    // Returns the SCRAM verifier for a user whose entry is a clear-text password.
    ScramVerifier verifier_for(std::string_view user, const PlainSecret &secret);

    // Returns true if the password matches the verifier, and then remembers its ClientKey too. Only correct passwords
    // are cached, so a guess always costs a key derivation and evicts nothing.
    bool matches(const ScramVerifier &verifier, std::string_view password);

    // Stores a ClientKey recovered from a client's verified proof. With it, pgbalancer can log in to a server that has
    // the same verifier. A key is ignored unless its hash equals the verifier's StoredKey.
    void remember_client_key(const ScramVerifier &verifier, const Key &client_key);
    const Key *client_key(const ScramVerifier &verifier); // null if none; valid until the next call

    // Derives in advance the keys of up to `limit` users with clear-text passwords that are not cached yet. Call it
    // after every load. Returns the number of keys derived.
    size_t precompute(const PasswordFile &file, size_t limit = kPrecomputeLimit);

    size_t size() const { return order_.size(); }

  private:
    struct DigestHash {
        size_t operator()(const std::string_view &digest) const;
    };
    struct Entry {
        Key digest; // the key in index_ is a view of this digest
        ScramKeys keys;
    };
    using Order = std::list<Entry>; // most recently used first

    Key digest_of(std::string_view kind, std::string_view text, std::string_view salt, int iterations) const;
    ScramKeys *find(const Key &digest);
    ScramKeys &insert(const Key &digest, const ScramKeys &keys);

    Key shared_key_;
    Key cache_key_; // random, and different for each cache
    size_t capacity_;
    Order order_;
    std::unordered_map<std::string_view, Order::iterator, DigestHash> index_;
};

// ---- The md5 and clear-text exchanges ----

using Md5Salt = std::array<unsigned char, 4>; // random per exchange

// Returns the PasswordMessage text that answers `salt`: "md5" + md5hex(md5hex(password user) salt); see the PostgreSQL
// manual, "Password Authentication". Fails for a SCRAM verifier, or if OpenSSL's policy forbids MD5. The result is a
// secret for as long as the salt is in use.
Result<SecretText> md5_response(const Secret &secret, std::string_view user, const Md5Salt &salt);

// Compares a client's response with the expected one in constant time. Returns false if md5_response() fails.
bool md5_response_matches(const Secret &secret, std::string_view user, const Md5Salt &salt, std::string_view response);

// Returns the text of a PasswordMessage as a view into `body`. Returns PostgreSQL's error for a wrong size (08P01) or
// an empty password (28P01).
Result<std::string_view, AuthError> read_password_message(std::string_view body);

// Checks a clear-text password against any kind of secret. The time taken does not depend on where they differ. With a
// SCRAM verifier, a password that is not cached costs a key derivation.
bool password_matches(const Secret &secret, std::string_view user, std::string_view password, KeyCache &cache);

// ---- Which exchange is used (pure) ----

// Without HBA rules, `trust` is for loopback and Unix-domain sockets unless the configuration allows more.
bool trust_allowed(const PeerAddress &address, bool allow_trust_remote);

// Returns the reason to refuse a network client that lacks the encryption or certificate that `ssl` requires, or an
// empty string. `encrypted` is null if the client does not use TLS.
std::string_view missing_encryption(ClientEncryption ssl, const PeerAddress &address, const EncryptedClient *encrypted);

enum class AuthExchange : uint8_t { none, cleartext_password, md5_password, sasl_scram };

// The password exchange for a client. A `doomed` login cannot succeed, but its exchange still runs to the end and then
// fails with password_authentication_failed(user, log_detail).
struct ClientAuthDecision {
    AuthExchange exchange = AuthExchange::none;
    bool doomed = false;
    std::string log_detail = {}; // set when doomed
};

// `secret` is null if the user has no entry. As in PostgreSQL, method md5 with a SCRAM verifier becomes SCRAM, and
// scram-sha-256 with an md5 entry cannot succeed.
ClientAuthDecision decide_client_auth(ClientAuthMethod method, std::string_view user, const Secret *secret);

// Decides whether pgbalancer can answer a server's request; the error says what is missing. `secret` is null if the
// user has no entry (a client admitted by trust). `have_client_key` says that KeyCache has the verifier's ClientKey.
enum class ServerAuthRequest : uint8_t { cleartext_password, md5_password, sasl_scram };
Status decide_server_auth(ServerAuthRequest request, const Secret *secret, bool have_client_key);

} // namespace pgbalancer
