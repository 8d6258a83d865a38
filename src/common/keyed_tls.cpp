#include "common/keyed_tls.h"

#include "common/text.h"

#include <algorithm>
#include <fmt/format.h>
#include <openssl/bio.h>
#include <openssl/err.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kSalt = "pgbalancer/1 wd_authkey";
constexpr int kPbkdf2Iterations = 10000;
constexpr size_t kKeyNameDigits = 8;

// Renew the key after this many writes: it is safe for 24 million records (RFC 8446, 5.5), and connections last months.
constexpr uint64_t kWritesPerKey = 1 << 20;

constexpr char kCipher[] = "TLS_AES_128_GCM_SHA256"; // its digest must match the digest of the keys
constexpr unsigned char kCipherCode[] = {0x13, 0x01};
constexpr unsigned char kSessionContext[] = "pgbalancer";
constexpr long kMaxCertificateBytes = 16384;

// OpenSSL takes an external pre-shared key in the form of an artificial session.
std::unique_ptr<SSL_SESSION, FreeSsl> key_session(SSL *ssl, const Key &secret) {
    std::unique_ptr<SSL_SESSION, FreeSsl> session(SSL_SESSION_new());
    if (!session || SSL_SESSION_set1_master_key(session.get(), secret.bytes.data(), secret.bytes.size()) != 1 ||
        SSL_SESSION_set_cipher(session.get(), SSL_CIPHER_find(ssl, kCipherCode)) != 1 ||
        SSL_SESSION_set1_id_context(session.get(), kSessionContext, sizeof kSessionContext) != 1 ||
        SSL_SESSION_set_protocol_version(session.get(), TLS1_3_VERSION) != 1) {
        return nullptr;
    }
    return session;
}

// OpenSSL callback on the calling side: supplies the key to use. Returning 0 aborts the handshake.
int offer_key(SSL *ssl, const EVP_MD *, const unsigned char **id, size_t *size, SSL_SESSION **session) noexcept {
    const auto *handshake = static_cast<const TlsHandshake *>(SSL_get_app_data(ssl));
    if (handshake->key_name.empty()) {
        return 1; // only certificates
    }
    *session = handshake->key ? key_session(ssl, *handshake->key).release() : nullptr;
    *id = reinterpret_cast<const unsigned char *>(handshake->key_name.data());
    *size = handshake->key_name.size();
    return *session != nullptr ? 1 : 0;
}

// OpenSSL callback on the answering side: finds the key that the caller named. Without it, certificates may still work.
int find_key(SSL *ssl, const unsigned char *id, size_t size, SSL_SESSION **session) noexcept {
    auto *handshake = static_cast<TlsHandshake *>(SSL_get_app_data(ssl));
    const std::string_view name(reinterpret_cast<const char *>(id), size);
    const Result<Key> secret = handshake->find_key(name);
    *session = nullptr;
    if (!secret) {
        handshake->problem = secret.error().message;
        return 1;
    }
    handshake->problem.clear();
    handshake->key_name = name;
    *session = key_session(ssl, *secret).release();
    return *session != nullptr ? 1 : 0;
}

TlsSession new_tls_session(SSL_CTX &context, std::unique_ptr<TlsHandshake> handshake) {
    std::unique_ptr<SSL, FreeSsl> ssl(SSL_new(&context));
    if (!ssl) {
        abort(); // out of memory
    }
    return {std::move(ssl), std::move(handshake)};
}

} // namespace

// ---- Keys ----

Key expand_key(std::string_view root, std::string_view info) { return hmac_sha256(root, {info, "\x01"}); }

std::string PeerKeyName::text() const { return fmt::format("{} {} {} {}", scheme, key, from, to); }

std::optional<PeerKeyName> PeerKeyName::from_text(std::string_view text, std::string_view scheme) {
    if (take_until(text, ' ') != scheme) {
        return std::nullopt;
    }
    const std::string_view key = take_until(text, ' ');
    const auto from = parse_number<int>(take_until(text, ' '));
    const auto to = parse_number<int>(text);
    if (key.size() != kKeyNameDigits || !from || !to || *from < 0 || *to < 0) {
        return std::nullopt;
    }
    return PeerKeyName{.key = std::string(key), .from = *from, .to = *to, .scheme = scheme};
}

PeerKeys::PeerKeys(std::initializer_list<std::string_view> texts) {
    for (const std::string_view text : texts) {
        if (!text.empty()) {
            const Key root = pbkdf2_sha256(text, kSalt, kPbkdf2Iterations);
            const Key name = expand_key(root.view(), "name");
            keys_.push_back(
                {root, fmt::format("{:02x}", fmt::join(std::span(name.bytes).first(kKeyNameDigits / 2), ""))});
        }
    }
}

const PeerKeys::Root *PeerKeys::find(std::string_view key) const {
    const auto found = std::ranges::find(keys_, key, &Root::name);
    return found == keys_.end() ? nullptr : &*found;
}

std::optional<Key> PeerKeys::secret(const PeerKeyName &name) const {
    const Root *root = find(name.key);
    return root != nullptr ? std::optional(expand_key(root->secret.view(), name.text())) : std::nullopt;
}

// ---- Sessions ----

TlsSession::TlsSession(std::unique_ptr<SSL, FreeSsl> ssl, std::unique_ptr<TlsHandshake> handshake)
    : handshake_(std::move(handshake)), ssl_(std::move(ssl)) {
    BIO *in = BIO_new(BIO_s_mem());
    BIO *out = BIO_new(BIO_s_mem());
    if (in == nullptr || out == nullptr) {
        abort();
    }
    BIO_set_mem_eof_return(in, -1); // an empty buffer means "retry later", not end-of-file
    SSL_set_bio(ssl_.get(), in, out);
    SSL_set_app_data(ssl_.get(), handshake_.get());
}

void TlsSession::receive(std::string_view bytes) {
    size_t written = 0;
    if (!bytes.empty() && BIO_write_ex(SSL_get_rbio(ssl_.get()), bytes.data(), bytes.size(), &written) != 1) {
        abort(); // out of memory
    }
}

Result<size_t> TlsSession::read(std::span<char> room) {
    ERR_clear_error();
    size_t got = 0;
    if (SSL_read_ex(ssl_.get(), room.data(), room.size(), &got) == 1) {
        return got;
    }
    switch (SSL_get_error(ssl_.get(), 0)) {
    case SSL_ERROR_WANT_READ:
    case SSL_ERROR_WANT_WRITE: return size_t{0};
    case SSL_ERROR_ZERO_RETURN: return Error{};
    default: return Error{last_tls_error()};
    }
}

Status TlsSession::write(std::string_view text) {
    ERR_clear_error();
    if (++writes_ % kWritesPerKey == 0) {
        SSL_key_update(ssl_.get(), SSL_KEY_UPDATE_NOT_REQUESTED);
    }
    size_t written = 0;
    if (text.empty() || (SSL_write_ex(ssl_.get(), text.data(), text.size(), &written) == 1 && written == text.size())) {
        return Ok{};
    }
    return Error{last_tls_error()};
}

std::string TlsSession::take_outgoing() {
    BIO *out = SSL_get_wbio(ssl_.get());
    std::string bytes(BIO_ctrl_pending(out), '\0');
    size_t got = 0;
    if (!bytes.empty() && (BIO_read_ex(out, bytes.data(), bytes.size(), &got) != 1 || got != bytes.size())) {
        abort();
    }
    return bytes;
}

Result<TlsContext> make_keyed_tls_context() {
    ERR_clear_error();
    TlsContext made(SSL_CTX_new(TLS_method()));
    SSL_CTX *context = made.get();
    if (context == nullptr || SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION) != 1 ||
        SSL_CTX_set_ciphersuites(context, kCipher) != 1 || SSL_CTX_set1_groups_list(context, "P-256") != 1) {
        return make_error("could not set up TLS 1.3 ({})", last_tls_error());
    }
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION | SSL_OP_NO_TICKET);
    SSL_CTX_set_num_tickets(context, 0);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_max_cert_list(context, kMaxCertificateBytes);
    // OpenSSL treats a key as a session, and uses a session only in the context that it was made for.
    SSL_CTX_set_session_id_context(context, kSessionContext, sizeof kSessionContext);
    SSL_CTX_set_psk_use_session_callback(context, offer_key);
    SSL_CTX_set_psk_find_session_callback(context, find_key);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
    return made;
}

TlsSession call_with_key(SSL_CTX &context, std::string key_name, std::optional<Key> key) {
    auto handshake = std::make_unique<TlsHandshake>();
    handshake->key_name = std::move(key_name);
    handshake->key = std::move(key);
    TlsSession made = new_tls_session(context, std::move(handshake));
    made.set_client();
    return made;
}

TlsSession answer_with_keys(SSL_CTX &context, std::function<Result<Key>(std::string_view name)> find_key) {
    auto handshake = std::make_unique<TlsHandshake>();
    handshake->find_key = std::move(find_key);
    TlsSession made = new_tls_session(context, std::move(handshake));
    made.set_server();
    return made;
}

} // namespace pgbalancer
