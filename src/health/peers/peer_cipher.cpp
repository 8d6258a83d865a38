#include "health/peers/peer_cipher.h"

#include "common/text.h"

#include <algorithm>
#include <fmt/format.h>
#include <openssl/core_names.h>
#include <openssl/err.h>

namespace pgbalancer {

namespace {

// A message consists of its number in hexadecimal digits, the tag, and the encrypted text.
constexpr size_t kNonceBytes = 12;
constexpr size_t kTagBytes = 16;

using CurveKey = CHandle<EVP_PKEY, EVP_PKEY_free>;

// Returns an empty string if `pair` is null or OpenSSL fails.
std::string public_key_of(const CurveKey &pair) {
    char bytes[65]; // an uncompressed point of P-256
    size_t size = 0;
    const bool done =
        pair && EVP_PKEY_get_octet_string_param(pair.get(), OSSL_PKEY_PARAM_ENCODED_PUBLIC_KEY,
                                                reinterpret_cast<unsigned char *>(bytes), sizeof bytes, &size) == 1;
    return {bytes, done ? size : 0};
}

// OpenSSL refuses a peer's key that is not valid on the curve of `own`.
std::optional<PeerCipher::Link> make_link(const CurveKey &own, std::string_view own_key, std::string_view peer_key) {
    const CurveKey peer(EVP_PKEY_new());
    const CHandle<EVP_PKEY_CTX, EVP_PKEY_CTX_free> context(EVP_PKEY_CTX_new(own.get(), nullptr));
    const auto *peer_bytes = reinterpret_cast<const unsigned char *>(peer_key.data());
    Key secret;
    size_t size = Key::kSize;
    if (!peer || !context || peer_key.size() != own_key.size() ||
        EVP_PKEY_copy_parameters(peer.get(), own.get()) != 1 ||
        EVP_PKEY_set1_encoded_public_key(peer.get(), peer_bytes, peer_key.size()) != 1 ||
        EVP_PKEY_derive_init(context.get()) != 1 || EVP_PKEY_derive_set_peer(context.get(), peer.get()) != 1 ||
        EVP_PKEY_derive(context.get(), secret.bytes.data(), &size) != 1) {
        ERR_clear_error();
        return std::nullopt;
    }
    return PeerCipher::Link{.sending = hmac_sha256(secret.view(), {own_key, peer_key}),
                            .receiving = hmac_sha256(secret.view(), {peer_key, own_key})};
}

// Encrypts the message's text in place and fills in its tag, or decrypts the text and verifies the tag.
bool apply_gcm(const Key &key, bool encrypts, std::string &message) {
    auto *nonce = reinterpret_cast<unsigned char *>(message.data());
    unsigned char *tag = nonce + kNonceBytes;
    unsigned char *text = tag + kTagBytes;
    int size = static_cast<int>(message.size() - kNonceBytes - kTagBytes);
    const CHandle<EVP_CIPHER_CTX, EVP_CIPHER_CTX_free> context(EVP_CIPHER_CTX_new());
    const bool done =
        context &&
        EVP_CipherInit_ex(context.get(), EVP_aes_256_gcm(), nullptr, key.bytes.data(), nonce, encrypts ? 1 : 0) == 1 &&
        EVP_CipherUpdate(context.get(), text, &size, text, size) == 1 &&
        (encrypts || EVP_CIPHER_CTX_ctrl(context.get(), EVP_CTRL_AEAD_SET_TAG, kTagBytes, tag) == 1) &&
        EVP_CipherFinal_ex(context.get(), text + size, &size) == 1 &&
        (!encrypts || EVP_CIPHER_CTX_ctrl(context.get(), EVP_CTRL_AEAD_GET_TAG, kTagBytes, tag) == 1);
    ERR_clear_error();
    return done;
}

} // namespace

std::optional<PeerCipher> PeerCipher::create() {
    PeerCipher cipher;
    cipher.x25519_.reset(EVP_PKEY_Q_keygen(nullptr, nullptr, "X25519"));
    cipher.p256_.reset(EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", "P-256"));
    cipher.p256_key_ = public_key_of(cipher.p256_);
    const std::string x25519_key = public_key_of(cipher.x25519_);
    ERR_clear_error();
    if (cipher.p256_key_.empty()) {
        return std::nullopt;
    }
    // An OpenSSL may make a key, but refuse to use it.
    if (x25519_key.size() == Key::kSize && make_link(cipher.x25519_, x25519_key, x25519_key)) {
        std::ranges::copy(x25519_key, cipher.public_key_.bytes.begin());
    } else {
        cipher.x25519_.reset();
        cipher.public_key_ = sha256(cipher.p256_key_);
    }
    return cipher;
}

std::optional<PeerCipher::Link> PeerCipher::link_to(const Key &peer_public_key, std::string_view peer_p256_key) const {
    const bool peer_has_x25519 = sha256(peer_p256_key).view() != peer_public_key.view();
    return has_x25519() && peer_has_x25519 ? make_link(x25519_, public_key_.view(), peer_public_key.view())
                                           : make_link(p256_, p256_key_, peer_p256_key);
}

std::string PeerCipher::encrypt(const Link &link, std::string_view text) {
    std::string message = fmt::format("{:0{}x}", ++last_sent_, kNonceBytes);
    message.append(kTagBytes, '\0').append(text);
    return apply_gcm(link.sending, true, message) ? message : std::string();
}

std::optional<std::string> PeerCipher::decrypt(Link &link, std::string_view message) {
    const auto number = number_or_zero<uint64_t>(message.substr(0, kNonceBytes), 16);
    std::string copy(message);
    if (copy.size() < kNonceBytes + kTagBytes || number <= link.last_received ||
        !apply_gcm(link.receiving, false, copy)) {
        return std::nullopt;
    }
    link.last_received = number;
    return copy.substr(kNonceBytes + kTagBytes);
}

} // namespace pgbalancer
