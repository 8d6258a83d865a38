#include "watchdog/transport/tls_session.h"

#include <openssl/bio.h>
#include <openssl/err.h>
#include <utility>

namespace pgbalancer {

namespace {

// Renew the key after this many writes: it is safe for 24 million records (RFC 8446, 5.5), and connections last months.
constexpr uint64_t kWritesPerKey = 1 << 20;

} // namespace

TlsSession::TlsSession(std::unique_ptr<SSL, FreeSsl> ssl, std::unique_ptr<TlsIntroduction> introduction)
    : introduction_(std::move(introduction)), ssl_(std::move(ssl)) {
    BIO *in = BIO_new(BIO_s_mem());
    BIO *out = BIO_new(BIO_s_mem());
    if (in == nullptr || out == nullptr) {
        abort();
    }
    BIO_set_mem_eof_return(in, -1); // an empty buffer means "retry later", not end-of-file
    SSL_set_bio(ssl_.get(), in, out);
    SSL_set_app_data(ssl_.get(), introduction_.get());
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
    default: return Error{tls_problem()};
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
    return Error{tls_problem()};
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

} // namespace pgbalancer
