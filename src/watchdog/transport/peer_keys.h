// peer_keys.h: derives from wd_authkey the keys with which peers authenticate. Pure.
//
// Each pair of peers has a key for each direction (HKDF, RFC 5869). The caller sends the key's name, from which the
// answering peer learns which key is meant and which two peer numbers it is for. Each guess at wd_authkey costs
// thousands of digests, because people choose ordinary words for it.
//
// Several keys may be configured. Any of them is accepted, and a caller tries them in turn.
#pragma once

#include "common/auth_crypto.h"

#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The name that a caller sends for its key: "pgbalancer/1 KEY FROM TO".
struct PeerKeyName {
    std::string key; // identifies the key without revealing it
    int from = -1;
    int to = -1;

    std::string text() const;
    static std::optional<PeerKeyName> from_text(std::string_view text);
};

class PeerKeys {
  public:
    // Empty texts are skipped.
    PeerKeys(std::initializer_list<std::string_view> texts);

    size_t count() const { return keys_.size(); }
    PeerKeyName name(size_t place, int from, int to) const { return {keys_[place].name, from, to}; }
    // Returns nullopt if no such key is configured.
    std::optional<Key> secret(const PeerKeyName &name) const;
    bool has(std::string_view key) const { return find(key) != nullptr; }

  private:
    struct Root {
        Key secret;
        std::string name;
    };
    const Root *find(std::string_view key) const;

    std::vector<Root> keys_;
};

} // namespace pgbalancer
