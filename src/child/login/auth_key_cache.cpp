#include "child/login/auth_key_cache.h"

#include "child/login/auth_passwd.h"
#include "common/auth_saslprep.h"
#include "common/random.h"

#include <cstdint>
#include <cstring>

namespace pgbalancer {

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

KeyCache::KeyCache(const Key &tree_key, size_t capacity)
    : tree_key_(tree_key), cache_key_(random_key()), capacity_(capacity < 1 ? 1 : capacity) {}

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
    return std::string(hmac_sha256(tree_key_.view(), {"salt", user}).view().substr(0, kScramSaltBytes));
}

bool KeyCache::asks_by_scram(std::string_view user, size_t verifiers, size_t others) const {
    uint32_t drawn = 0;
    memcpy(&drawn, hmac_sha256(tree_key_.view(), {"method", user}).bytes.data(), sizeof drawn);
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
    if (!same_bytes(derived.stored_key, verifier.stored_key)) {
        return false;
    }
    if (is_new) {
        insert(digest, derived);
    }
    remember_client_key(verifier, derived.client_key);
    return true;
}

void KeyCache::remember_client_key(const ScramVerifier &verifier, const Key &client_key) {
    if (!same_bytes(sha256(client_key.view()), verifier.stored_key)) {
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

} // namespace pgbalancer
