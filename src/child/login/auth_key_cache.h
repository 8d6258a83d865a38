// auth_key_cache.h: SCRAM keys derived once, so that no connection costs a key derivation.
//
// One per worker; it outlives the SCRAM exchanges that refer to it. When the cache is full, the least recently used
// entry is evicted. Keys are wiped when they are freed. An entry is found by a keyed digest of (password, salt,
// iterations), so a reload of pool_passwd needs no invalidation.
//
// A miss computes PBKDF2 in the caller, that is in the event loop: about 1 ms for 4096 iterations, up to a quarter
// of a second at kMaxScramIterations. precompute() moves that to load time.
#pragma once

#include "common/scram_keys.h"

#include <cstddef>
#include <list>
#include <string_view>
#include <unordered_map>

namespace pgbalancer {

class PasswordFile;

class KeyCache {
  public:
    // An entry takes about 300 bytes and is created when a user logs in. The capacity is large because an evicted
    // ClientKey cannot be derived again, and the user's open sessions need it for new server connections.
    static constexpr size_t kDefaultCapacity = 100'000;
    static constexpr size_t kPrecomputeLimit = 200; // deriving this many keys takes about 0.2 s

    // `tree_key` is a random key that the supervisor creates once for all workers. The salts for unknown users and for
    // users with clear-text passwords derive from it, so repeated logins do not reveal which users exist. (These salts
    // change when pgbalancer restarts; the salt of a verifier in pool_passwd does not.)
    explicit KeyCache(const Key &tree_key, size_t capacity = kDefaultCapacity);
    KeyCache(const KeyCache &) = delete;
    KeyCache &operator=(const KeyCache &) = delete;

    // The keys for a password; computes them on a miss. The reference is valid until the next call.
    const ScramKeys &keys(std::string_view password, std::string_view salt, int iterations);

    // Returns the salt to send for a user without a verifier, whether or not the user exists. It is fixed per name.
    std::string salt_for(std::string_view user) const;

    // Chooses SCRAM (true) or md5 for a user without a password. The choice is fixed per name and follows the ratio of
    // `verifiers` to `others`, so the method does not reveal whether the user exists.
    bool asks_by_scram(std::string_view user, size_t verifiers, size_t others) const;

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

    Key tree_key_;
    Key cache_key_; // random, and different for each cache
    size_t capacity_;
    Order order_;
    std::unordered_map<std::string_view, Order::iterator, DigestHash> index_;
};

} // namespace pgbalancer
