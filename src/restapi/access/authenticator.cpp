#include "restapi/access/authenticator.h"

#include "common/files.h"
#include "common/passwords.h"
#include "common/text.h"
#include "restapi/access/credentials.h"

#include <algorithm>
#include <array>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

// Limits a password check to some milliseconds, because it delays all other requests.
constexpr int kMaxLoginIterations = 16384;
constexpr size_t kMaxUsersFileBytes = 1 << 20;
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

bool is_last_administrator(const std::vector<Credential> &users, const Credential &user) {
    return user.access == Access::admin && std::ranges::count(users, Access::admin, &Credential::access) == 1;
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
        const auto secret = parse_secret(credential.secret);
        const auto *verifier = secret ? std::get_if<ScramVerifier>(&*secret) : nullptr;
        if (verifier == nullptr || verifier->iterations > kMaxLoginIterations) {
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
    if (auto users = load_users(users_file_)) {
        set_users(std::move(*users));
    } else {
        problems.push_back(users.error().message);
    }
    if (auto keys = load_keys()) {
        keys_ = std::move(*keys);
    } else {
        problems.push_back(keys.error().message);
    }
    return problems;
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

Result<std::string> Authenticator::create_key(const std::string &name, Access access) {
    std::array<unsigned char, 32> bytes{};
    random_bytes(bytes);
    const std::string key =
        std::string(kKeyPrefix) + base64url_encode({reinterpret_cast<const char *>(bytes.data()), bytes.size()});
    auto keys = load_keys();
    if (!keys) {
        return keys.error();
    }
    if (std::ranges::find(*keys, name, &Credential::name) != keys->end()) {
        return Error{"a key with this name was added to rest_api_keys_file after the last reload"};
    }
    keys->push_back({.name = name, .access = access, .secret = hash_of_key(key)});
    if (Status saved = save_credentials(keys_file_, *keys); !saved) {
        return saved.error();
    }
    keys_ = std::move(*keys);
    return key;
}

Result<bool> Authenticator::revoke_key(std::string_view name) {
    auto keys = load_keys();
    if (!keys) {
        return keys.error();
    }
    if (std::erase_if(*keys, [name](const Credential &key) { return key.name == name; }) == 0) {
        return false;
    }
    if (Status saved = save_credentials(keys_file_, *keys); !saved) {
        return saved.error();
    }
    keys_ = std::move(*keys);
    return true;
}

// ---- Users. Each change rereads rest_api_users_file first and keeps all other lines, including comments. ----

std::vector<Credential> Authenticator::users() const {
    std::vector<Credential> users;
    for (const User &user : users_) {
        users.push_back({.name = user.name, .access = user.access, .secret = {}});
    }
    return users;
}

Result<Authenticator::UserChange> Authenticator::change_user(const std::string &name, const UserEdit &edit) {
    const auto file = read_edited_file(users_file_, kMaxUsersFileBytes);
    const auto present = file ? parse_credentials(file->text.view(), users_file_)
                              : make_error("cannot read \"{}\": {}", users_file_, file.error().message);
    if (!present) {
        return present.error();
    }
    const auto found = std::ranges::find(*present, name, &Credential::name);
    std::string text(file->text.view());
    const UserChange outcome = edit(*present, found == present->end() ? nullptr : &*found, text);
    if (outcome != UserChange::done) {
        return outcome;
    }
    if (const Status written = replace_edited_file(users_file_, text); !written) {
        return make_error("cannot write \"{}\": {}", users_file_, written.error().message);
    }
    auto users = load_users(users_file_);
    if (!users) {
        return users.error();
    }
    set_users(std::move(*users));
    return outcome;
}

Result<Authenticator::UserChange> Authenticator::add_user(const std::string &name, Access access,
                                                          std::string_view password) {
    return change_user(name, [&](const std::vector<Credential> &, const Credential *known, std::string &text) {
        if (known != nullptr) {
            return UserChange::exists;
        }
        text = with_credential(
            text, {.name = name, .access = access, .secret = format_verifier(new_verifier(password)), .line = 0});
        return UserChange::done;
    });
}

Result<Authenticator::UserChange> Authenticator::change_password(const std::string &name, std::string_view password) {
    return change_user(name, [&](const std::vector<Credential> &, const Credential *known, std::string &text) {
        if (known == nullptr) {
            return UserChange::not_found;
        }
        Credential changed = *known;
        changed.secret = format_verifier(new_verifier(password));
        text = with_credential(text, changed);
        return UserChange::done;
    });
}

// Refuses to remove the last administrator, because only an administrator can create another one.
Result<Authenticator::UserChange> Authenticator::remove_user(const std::string &name) {
    return change_user(name, [&](const std::vector<Credential> &all, const Credential *known, std::string &text) {
        if (known == nullptr || is_last_administrator(all, *known)) {
            return known == nullptr ? UserChange::not_found : UserChange::last_administrator;
        }
        text = without_credential(text, name);
        return UserChange::done;
    });
}

} // namespace pgbalancer
