#include "child/login/passwords.h"

#include "common/passwords.h"
#include "common/text.h"

#include <cstdint>
#include <cstring>
#include <sys/stat.h>
#include <utility>

namespace pgbalancer {

AuthError password_authentication_failed(std::string_view user, std::string log_detail) {
    return {.sqlstate = "28P01",
            .message = fmt::format("password authentication failed for user \"{}\"", user),
            .log_detail = std::move(log_detail),
            .pgbouncer_reason = "password authentication failed"};
}

// ---- pool_passwd ----

namespace {

constexpr const char *kLikePgpass =
    "this looks like a line of .pgpass (host:port:database:user:password), but pool_passwd takes user:password";

// Takes the next line, without its line end.
std::string_view take_line(std::string_view &rest) {
    std::string_view line = take_until(rest, '\n');
    if (line.ends_with('\r')) {
        line.remove_suffix(1);
    }
    return line;
}

struct PasswordEntry {
    std::string user;
    std::optional<Secret> secret; // unset if the user has no password
    std::string warning = {};     // a warning if the line is probably a mistake
};

bool is_blank_or_comment(std::string_view line) {
    const std::string_view text = without_outer_blanks(line);
    return text.empty() || text.front() == '#';
}

// Returns a warning if the line is valid but probably a mistake. All text after the colon counts as the password.
std::string warning_about(std::string_view user, std::string_view secret) {
    if (!is_utf8(user) || !is_utf8(secret)) {
        return "this line is not valid UTF-8; save the file as UTF-8";
    }
    if (without_outer_blanks(user) != user) {
        return "the user name begins or ends with a space, which counts as part of the name";
    }
    if (without_outer_blanks(secret) != secret) {
        return "the password begins or ends with a space, which counts as part of the password";
    }
    if (secret.contains(" #")) {
        return "the text after # counts as part of the password; put comments on separate lines";
    }
    const bool has_other_case = equals_ignoring_case(secret.substr(0, 4), "TEXT") && !secret.starts_with("TEXT");
    return has_other_case ? fmt::format("\"{}\" counts as part of the password; write the prefix TEXT in capitals",
                                        secret.substr(0, 4))
                          : "";
}

Result<PasswordEntry> read_line(std::string_view line) {
    const size_t colon = line.find(':');
    if (colon == std::string_view::npos || colon == 0 || line.contains('\0')) {
        return Error{"expected user:secret"};
    }
    const std::string_view user = line.substr(0, colon);
    const std::string_view text = line.substr(colon + 1);
    // Spaces around a hash are ignored. Spaces around a clear-text password are part of the password.
    Result<Secret> secret = parse_secret(without_outer_blanks(text));
    const bool is_plain = secret && std::holds_alternative<PlainSecret>(*secret);
    if (is_plain) {
        secret = parse_secret(text);
    }
    if (!secret) {
        return make_error("user \"{}\": {}", user, secret.error().message);
    }
    const std::string warning = is_pgpass_line(line) ? kLikePgpass : warning_about(user, is_plain ? text : "");
    return PasswordEntry{.user = std::string(user), .secret = std::move(*secret), .warning = warning};
}

Result<PasswordEntry> read_userlist_line(std::string_view line) {
    auto entry = parse_userlist_line(line);
    if (!entry) {
        return Error{"expected \"user\" \"secret\", as in the other lines"};
    }
    if (entry->user.empty()) {
        return PasswordEntry{.user = {}, .secret = {}, .warning = "the user name is empty, so this line is ignored"};
    }
    if (entry->secret.empty()) {
        return PasswordEntry{.user = std::move(entry->user),
                             .secret = {},
                             .warning = "the password is empty, so this user cannot log in with a password"};
    }
    Result<Secret> secret = parse_secret(entry->secret.view());
    return secret ? Result(PasswordEntry{.user = std::move(entry->user), .secret = std::move(*secret)})
                  : make_error("user \"{}\": {}", entry->user, secret.error().message);
}

} // namespace

std::optional<PasswordFile> PasswordFile::load(const std::string &path, FileProblems &problems) {
    unsigned mode = 0;
    const auto text = read_auth_file(path, mode, problems);
    if (!text) {
        return std::nullopt;
    }
    if ((mode & (S_IRWXG | S_IRWXO)) != 0) {
        problems.warnings.push_back(
            fmt::format("{}: password file has group or world access; set its mode to 0600", path));
    }
    return parse(text->view(), path, problems);
}

std::optional<PasswordFile> PasswordFile::parse(std::string_view text, std::string_view name, FileProblems &problems) {
    PasswordFile file;
    std::unordered_map<std::string, int> first_line;
    const bool of_pgbouncer = is_userlist(text);
    bool bad = false;
    for (int number = 1; !text.empty(); number++) {
        const std::string place = fmt::format("{}:{}: ", name, number);
        const std::string_view line = take_line(text);
        if (of_pgbouncer ? is_userlist_comment(line) : is_blank_or_comment(line)) {
            continue;
        }
        auto entry = of_pgbouncer ? read_userlist_line(line) : read_line(line);
        if (entry && !entry->user.empty() && !first_line.emplace(entry->user, number).second) {
            entry = make_error("user \"{}\" is already listed on line {}", entry->user, first_line[entry->user]);
        }
        if (!entry) {
            problems.errors.push_back(place + entry.error().message);
            bad = true;
            continue;
        }
        if (!entry->warning.empty()) {
            problems.warnings.push_back(fmt::format("{}user \"{}\": {}", place, entry->user, entry->warning));
        }
        if (entry->secret) {
            file.kinds_.count(*entry->secret);
            file.users_.emplace(std::move(entry->user), std::move(*entry->secret));
        } else {
            file.without_secret_.insert(std::move(entry->user));
        }
    }
    return bad ? std::nullopt : std::optional(std::move(file));
}

const Secret *PasswordFile::find(std::string_view user) const {
    const auto found = users_.find(user);
    return found == users_.end() ? nullptr : &found->second;
}

// ---- Cached SCRAM keys ----

namespace {

Key random_key() {
    Key key;
    random_bytes(key.bytes);
    return key;
}

// The two kinds of entry: keys derived from a password, and keys recovered from a client's proof.
constexpr std::string_view kDerived = "derived";
constexpr std::string_view kRecovered = "recovered";

} // namespace

KeyCache::KeyCache(const Key &shared_key, size_t capacity)
    : shared_key_(shared_key), cache_key_(random_key()), capacity_(capacity < 1 ? 1 : capacity) {}

size_t KeyCache::DigestHash::operator()(const std::string_view &digest) const {
    size_t hash = 0; // any eight bytes of a keyed digest make a good hash
    memcpy(&hash, digest.data(), sizeof hash);
    return hash;
}

Key KeyCache::digest_of(std::string_view kind, std::string_view text, std::string_view salt, int iterations) const {
    const uint64_t numbers[] = {kind.size(), salt.size(), static_cast<uint64_t>(iterations)};
    return hmac_sha256(cache_key_.view(),
                       {{reinterpret_cast<const char *>(numbers), sizeof numbers}, kind, salt, text});
}

ScramKeys *KeyCache::find(const Key &digest) {
    const auto found = index_.find(digest.view());
    if (found == index_.end()) {
        return nullptr;
    }
    order_.splice(order_.begin(), order_, found->second);
    return &found->second->keys;
}

ScramKeys &KeyCache::insert(const Key &digest, const ScramKeys &keys) {
    if (order_.size() >= capacity_) {
        index_.erase(order_.back().digest.view());
        order_.pop_back();
    }
    order_.push_front({digest, keys});
    index_.emplace(order_.front().digest.view(), order_.begin());
    return order_.front().keys;
}

const ScramKeys &KeyCache::keys(std::string_view password, std::string_view salt, int iterations) {
    const Key digest = digest_of(kDerived, password, salt, iterations);
    if (const ScramKeys *known = find(digest)) {
        return *known;
    }
    return insert(digest, derive_scram_keys(password, salt, iterations));
}

std::string KeyCache::salt_for(std::string_view user) const {
    return std::string(hmac_sha256(shared_key_.view(), {"salt", user}).view().substr(0, kScramSaltBytes));
}

bool KeyCache::chooses_scram(std::string_view user, size_t verifiers, size_t others) const {
    uint32_t drawn = 0;
    memcpy(&drawn, hmac_sha256(shared_key_.view(), {"method", user}).bytes.data(), sizeof drawn);
    return uint64_t{drawn} * (verifiers + others) < uint64_t{verifiers} << 32;
}

ScramVerifier KeyCache::verifier_for(std::string_view user, const PlainSecret &secret) {
    std::string salt = salt_for(user);
    const ScramKeys &derived = keys(secret.password.view(), salt, kDefaultScramIterations);
    return verifier_of(derived, std::move(salt), kDefaultScramIterations);
}

bool KeyCache::matches(const ScramVerifier &verifier, std::string_view password) {
    const Key digest = digest_of(kDerived, password, verifier.salt, verifier.iterations);
    const ScramKeys *known = find(digest);
    const bool is_new = known == nullptr;
    const ScramKeys derived = is_new ? derive_scram_keys(password, verifier.salt, verifier.iterations) : *known;
    if (!constant_time_equal(derived.stored_key, verifier.stored_key)) {
        return false;
    }
    if (is_new) {
        insert(digest, derived);
    }
    remember_client_key(verifier, derived.client_key);
    return true;
}

void KeyCache::remember_client_key(const ScramVerifier &verifier, const Key &client_key) {
    if (!constant_time_equal(sha256(client_key.view()), verifier.stored_key)) {
        return;
    }
    const Key digest = digest_of(kRecovered, verifier.stored_key.view(), verifier.salt, verifier.iterations);
    if (find(digest) == nullptr) {
        insert(digest, {client_key, verifier.stored_key, verifier.server_key});
    }
}

const Key *KeyCache::client_key(const ScramVerifier &verifier) {
    const ScramKeys *known =
        find(digest_of(kRecovered, verifier.stored_key.view(), verifier.salt, verifier.iterations));
    return known == nullptr ? nullptr : &known->client_key;
}

size_t KeyCache::precompute(const PasswordFile &file, size_t limit) {
    size_t derived = 0;
    for (const auto &[user, secret] : file) {
        if (derived >= limit) {
            break;
        }
        const PlainSecret *plain = std::get_if<PlainSecret>(&secret);
        if (plain == nullptr) {
            continue;
        }
        const std::string salt = salt_for(user);
        const Key digest = digest_of(kDerived, plain->password.view(), salt, kDefaultScramIterations);
        if (find(digest) == nullptr) {
            insert(digest, derive_scram_keys(plain->password.view(), salt, kDefaultScramIterations));
            derived++;
        }
    }
    return derived;
}

// ---- The md5 and clear-text exchanges ----

Result<SecretText> md5_response(const Secret &secret, std::string_view user, const Md5Salt &salt) {
    if (std::holds_alternative<ScramVerifier>(secret)) {
        return Error{"md5 authentication is not possible with a SCRAM-SHA-256 verifier", "28000"};
    }
    const auto *plain = std::get_if<PlainSecret>(&secret);
    const std::optional<SecretText> stored =
        plain != nullptr ? md5_hex(plain->password.view(), user) : std::get<Md5Secret>(secret).hex;
    const auto hash =
        stored ? md5_hex(stored->view(), {reinterpret_cast<const char *>(salt.data()), salt.size()}) : std::nullopt;
    if (!hash) {
        return Error{"could not compute MD5 hash: forbidden by OpenSSL's configuration", "XX000"};
    }
    SecretText response("md5");
    response.append(hash->view());
    return response;
}

bool md5_response_matches(const Secret &secret, std::string_view user, const Md5Salt &salt, std::string_view response) {
    const Result<SecretText> expected = md5_response(secret, user, salt);
    return expected && constant_time_equal(expected->view(), response);
}

Result<std::string_view, AuthError> read_password_message(std::string_view body) {
    // The body must be exactly one NUL-terminated string.
    if (body.empty() || body.find('\0') != body.size() - 1) {
        return AuthError{"08P01", "invalid password packet size"};
    }
    body.remove_suffix(1);
    if (body.empty()) {
        return AuthError{"28P01", "empty password returned by client"};
    }
    return body;
}

bool password_matches(const Secret &secret, std::string_view user, std::string_view password, KeyCache &cache) {
    if (password.empty()) {
        return false;
    }
    if (const auto *plain = std::get_if<PlainSecret>(&secret)) {
        // Apply SASLprep first, so that this method and SCRAM accept the same passwords. Compare digests, so that the
        // time taken does not reveal the length.
        return constant_time_equal(sha256(saslprep(plain->password.view()).view()), sha256(saslprep(password).view()));
    }
    if (const auto *md5 = std::get_if<Md5Secret>(&secret)) {
        const auto hash = md5_hex(password, user);
        return hash && constant_time_equal(hash->view(), md5->hex.view());
    }
    return cache.matches(std::get<ScramVerifier>(secret), password);
}

// ---- Which exchange is used ----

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
    AuthExchange exchange = AuthExchange::none;
    switch (method) {
    case ClientAuthMethod::any:
    case ClientAuthMethod::trust: return {};
    case ClientAuthMethod::cert:
    case ClientAuthMethod::pam:
    case ClientAuthMethod::ldap:
    case ClientAuthMethod::password: exchange = AuthExchange::cleartext_password; break;
    case ClientAuthMethod::md5: exchange = AuthExchange::md5_password; break;
    case ClientAuthMethod::scram_sha_256: exchange = AuthExchange::sasl_scram; break;
    }
    if (secret == nullptr) {
        return {exchange, true, fmt::format("User \"{}\" has no entry in pool_passwd.", user)};
    }
    if (exchange == AuthExchange::sasl_scram && std::holds_alternative<Md5Secret>(*secret)) {
        return {exchange, true,
                fmt::format("User \"{}\" has an md5 password hash, which scram-sha-256 cannot use.", user)};
    }
    if (exchange == AuthExchange::md5_password && std::holds_alternative<ScramVerifier>(*secret)) {
        exchange = AuthExchange::sasl_scram;
    }
    return {exchange};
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
