#include "restapi/access/authenticator.h"

#include "common/passwords.h"
#include "common/text.h"
#include "restapi/access/credentials.h"

#include <algorithm>
#include <array>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kKeyPrefix = "pgb_";

// An API key has 32 random bytes, so its hash needs no salt and no stretching.
std::string hash_of_key(std::string_view key) { return fmt::format("{:02x}", fmt::join(sha256(key).bytes, "")); }

// Returns the text after `scheme` in the Authorization header, or nullopt if the header lacks that scheme.
std::optional<std::string_view> authorization_by(std::string_view scheme, const HttpRequest &request) {
    const std::string *authorization = request.header("authorization");
    if (authorization == nullptr || !equals_ignoring_case(authorization->substr(0, scheme.size()), scheme)) {
        return std::nullopt;
    }
    return trimmed(std::string_view(*authorization).substr(scheme.size()));
}

// RFC 5802, section 3: does this password belong to the verifier?
bool verify_password(const ScramVerifier &verifier, std::string_view password) {
    const SecretText prepared = saslprep(password);
    const Key salted = pbkdf2_sha256(prepared.view(), verifier.salt, verifier.iterations);
    const Key client_key = hmac_sha256(salted.view(), {"Client Key"});
    return constant_time_equal(sha256(client_key.view()), verifier.stored_key);
}

} // namespace

Result<std::vector<Authenticator::User>> Authenticator::load_users(const std::string &path) {
    std::vector<User> users;
    if (path.empty()) {
        return users;
    }
    const auto loaded = load_credentials(path, MissingFile::is_error);
    if (!loaded) {
        return loaded.error();
    }
    for (const Credential &credential : *loaded) {
        const auto verifier = login_verifier(credential);
        if (!verifier) {
            return make_error("{}:{}: user {} needs a SCRAM-SHA-256 verifier with at most {} iterations", path,
                              credential.line, credential.name, kMaxLoginIterations);
        }
        users.push_back({.name = credential.name, .access = credential.access, .verifier = *verifier});
    }
    return users;
}

std::vector<std::string> Authenticator::configure(const Config &config) {
    secret_ = config.rest_api_secret_key;
    token_seconds_ = std::chrono::duration_cast<std::chrono::seconds>(config.rest_api_token_expiry).count();
    keys_file_ = config.rest_api_keys_file;
    users_file_ = config.rest_api_users_file;
    std::vector<std::string> problems;
    for (const CredentialKind kind : kCredentialKinds) {
        if (const Status loaded = load(kind); !loaded) {
            problems.push_back(loaded.error().message);
        }
    }
    return problems;
}

Status Authenticator::load(CredentialKind kind) {
    if (kind == CredentialKind::user) {
        auto users = load_users(users_file_);
        if (!users) {
            return users.error();
        }
        set_users(std::move(*users));
        return Ok{};
    }
    auto keys = load_keys();
    if (!keys) {
        return keys.error();
    }
    keys_ = std::move(*keys);
    return Ok{};
}

void Authenticator::set_users(std::vector<User> users) {
    users_ = std::move(users);
    password_cache_.clear();
    random_bytes(cache_key_.bytes);
}

std::optional<Caller> Authenticator::identify(const HttpRequest &request, int64_t now) const {
    if (const std::string *key = request.header("x-api-key")) {
        return find_key(*key);
    }
    const auto token = authorization_by("Bearer ", request);
    if (!token) {
        return std::nullopt;
    }
    if (token->starts_with(kKeyPrefix)) {
        return find_key(*token); // an API key as bearer token: some programs cannot send X-API-Key
    }
    const auto claims = verify_token(*token, secret_, now);
    if (!claims || claims->login.empty()) {
        return claims ? std::optional(Caller{.name = claims->subject, .access = claims->access}) : std::nullopt;
    }
    const auto user = std::ranges::find(users_, claims->subject, &User::name);
    if (user == users_.end() || password_fingerprint(*user) != claims->login) {
        return std::nullopt;
    }
    return Caller{.name = claims->subject, .access = std::min(claims->access, user->access)};
}

// Returns a value for the user's tokens that changes with the password, so a new password invalidates old tokens.
std::string Authenticator::password_fingerprint(const User &user) const {
    constexpr size_t kEnough = 16;
    return base64_encode(hmac_sha256(secret_, {"login", user.verifier.stored_key.view()}).view().substr(0, kEnough));
}

const Authenticator::User *Authenticator::verify_user(std::string_view name, std::string_view password) const {
    const auto found = std::ranges::find(users_, name, &User::name);
    const bool known = found != users_.end();
    ScramVerifier dummy;
    dummy.iterations = kDefaultScramIterations;
    dummy.salt.assign(kScramSaltBytes, 'x');
    const bool right = verify_password(known ? found->verifier : dummy, password);
    return known && right ? &*found : nullptr;
}

std::optional<Authenticator::Login> Authenticator::log_in(std::string_view user, std::string_view password,
                                                          int64_t now) const {
    const User *found = verify_user(user, password);
    if (found == nullptr || secret_.empty()) {
        return std::nullopt;
    }
    return Login{.token = sign_token({.subject = found->name,
                                      .access = found->access,
                                      .issued_at = now,
                                      .expires_at = now + token_seconds_,
                                      .login = password_fingerprint(*found)},
                                     secret_),
                 .access = found->access};
}

// ---- HTTP Basic authentication ----

std::optional<BasicCredentials> basic_credentials(const HttpRequest &request) {
    const auto encoded = authorization_by("Basic ", request);
    auto text = encoded ? base64_decode(*encoded) : std::nullopt;
    const size_t colon = text ? text->find(':') : std::string::npos;
    if (colon == std::string::npos) {
        return std::nullopt;
    }
    BasicCredentials basic{.user = text->substr(0, colon),
                           .password = SecretText(std::string_view(*text).substr(colon + 1))};
    wipe(text->data(), text->size());
    return basic;
}

Key Authenticator::cache_hash(const BasicCredentials &basic) const {
    return hmac_sha256(cache_key_.view(), {basic.user, ":", basic.password.view()});
}

bool Authenticator::is_cached(const BasicCredentials &basic) const {
    const auto cached = password_cache_.find(basic.user);
    return cached != password_cache_.end() && constant_time_equal(cached->second, cache_hash(basic));
}

std::optional<Caller> Authenticator::check_password(const BasicCredentials &basic) {
    const auto named = std::ranges::find(users_, basic.user, &User::name);
    const User *user =
        is_cached(basic) && named != users_.end() ? &*named : verify_user(basic.user, basic.password.view());
    if (user == nullptr) {
        return std::nullopt;
    }
    password_cache_[user->name] = cache_hash(basic);
    return Caller{.name = user->name, .access = user->access};
}

// ---- API keys ----

Result<std::vector<Credential>> Authenticator::load_keys() const {
    return keys_file_.empty() ? Result<std::vector<Credential>>(std::vector<Credential>())
                              : load_credentials(keys_file_, MissingFile::is_empty);
}

std::optional<Caller> Authenticator::find_key(std::string_view key) const {
    const std::string hash = hash_of_key(key);
    const auto found =
        std::ranges::find_if(keys_, [&](const Credential &k) { return constant_time_equal(k.secret, hash); });
    return found == keys_.end() ? std::nullopt
                                : std::optional(Caller{.name = "key " + found->name, .access = found->access});
}

NewApiKey new_api_key() {
    std::array<unsigned char, 32> bytes{};
    random_bytes(bytes);
    const std::string key =
        std::string(kKeyPrefix) + base64url_encode({reinterpret_cast<const char *>(bytes.data()), bytes.size()});
    return {.key = key, .hash = hash_of_key(key)};
}

// ---- Users ----

std::vector<Credential> Authenticator::users() const {
    std::vector<Credential> users;
    users.reserve(users_.size());
    for (const User &user : users_) {
        users.push_back({.name = user.name, .access = user.access, .secret = {}});
    }
    return users;
}

} // namespace pgbalancer
