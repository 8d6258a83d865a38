#include "child/protocol/tls_stream.h"

#include "child/protocol/kernel_tls.h"
#include "child/protocol/tls_acceptor.h"
#include "child/protocol/tls_connector.h"

#include <algorithm>
#include <arpa/inet.h>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <utility>

namespace pgbalancer {

namespace {

std::string common_name(const X509_NAME *name) {
    const int place = X509_NAME_get_index_by_NID(name, NID_commonName, -1);
    const ASN1_STRING *text = place < 0 ? nullptr : X509_NAME_ENTRY_get_data(X509_NAME_get_entry(name, place));
    return text == nullptr ? std::string()
                           : std::string(reinterpret_cast<const char *>(ASN1_STRING_get0_data(text)),
                                         static_cast<size_t>(ASN1_STRING_length(text)));
}

std::string distinguished_name(const X509_NAME *name) {
    const CHandle<BIO, BIO_free_all> out(BIO_new(BIO_s_mem()));
    char *text = nullptr;
    if (!out || X509_NAME_print_ex(out.get(), name, 0, XN_FLAG_RFC2253) < 0) {
        return {};
    }
    const long size = BIO_get_mem_data(out.get(), &text);
    return {text, static_cast<size_t>(size)};
}

} // namespace

void TlsStream::Free::operator()(ssl_st *ssl) const { SSL_free(ssl); }

TlsStream::TlsStream(TlsAcceptorRef acceptor, int fd) : acceptor_(std::move(acceptor)) {
    ssl_.reset(SSL_new(acceptor_->context()));
    if (!ssl_ || SSL_set_fd(ssl_.get(), fd) != 1) {
        abort(); // out of memory
    }
    SSL_set_accept_state(ssl_.get());
}

// As in libpq, the host name is sent (SNI), because some services choose the server by it. An IP address is not sent.
TlsStream::TlsStream(const TlsConnector &connector, int fd) {
    ssl_.reset(SSL_new(connector.context()));
    if (!ssl_ || SSL_set_fd(ssl_.get(), fd) != 1) {
        abort(); // out of memory
    }
    SSL_set_connect_state(ssl_.get());
    const char *host = connector.host().c_str();
    if (in6_addr address{}; inet_pton(AF_INET, host, &address) != 1 && inet_pton(AF_INET6, host, &address) != 1) {
        SSL_set_tlsext_host_name(ssl_.get(), host);
    }
}

TlsStream::~TlsStream() = default;

TlsStream::Progress TlsStream::shake_hands() {
    ERR_clear_error();
    errno = 0;
    const int result = SSL_do_handshake(ssl_.get());
    if (result == 1) {
        unread_ = SSL_has_pending(ssl_.get()) == 1;
        return Progress::done;
    }
    switch (SSL_get_error(ssl_.get(), result)) {
    case SSL_ERROR_WANT_READ: return Progress::wants_to_read;
    case SSL_ERROR_WANT_WRITE: return Progress::wants_to_write;
    case SSL_ERROR_SSL: break;
    default: return Progress::failed; // a network failure
    }
    problem_ = tls_problem();
    if (const long verdict = SSL_get_verify_result(ssl_.get()); verdict != X509_V_OK) {
        problem_ += std::string(": ") + X509_verify_cert_error_string(verdict);
    }
    return Progress::failed;
}

// The kernel must take both directions. Otherwise the SSL object is still needed, which costs memory and ties the
// connection to this process.
std::unique_ptr<EncryptedStream> TlsStream::give_to_kernel() {
    const bool sends = BIO_get_ktls_send(SSL_get_wbio(ssl_.get()));
    const bool receives = BIO_get_ktls_recv(SSL_get_rbio(ssl_.get()));
    if (!sends || !receives || unread_) {
        SSL_set_read_ahead(ssl_.get(), receives ? 0 : 1);
        return nullptr;
    }
    EncryptionTerms terms;
    terms.set(description());
    return std::make_unique<KernelTls>(SSL_get_fd(ssl_.get()), terms);
}

// Translates a failed SSL call into the result and errno of recv() or send(). After the handshake, a read never waits
// for a writable socket, nor a write for a readable one: TLS's own replies are sent with the next record.
ssize_t TlsStream::outcome(int result) {
    switch (SSL_get_error(ssl_.get(), result)) {
    case SSL_ERROR_WANT_READ:
    case SSL_ERROR_WANT_WRITE: errno = EAGAIN; return -1;
    case SSL_ERROR_ZERO_RETURN: return 0;
    case SSL_ERROR_SYSCALL: errno = errno == 0 || errno == EAGAIN ? ECONNRESET : errno; return -1;
    default: errno = EPROTO; return -1;
    }
}

ssize_t TlsStream::read(std::span<char> room) {
    size_t total = 0;
    do {
        size_t size = 0;
        ERR_clear_error();
        errno = 0;
        const int result = SSL_read_ex(ssl_.get(), room.data() + total, room.size() - total, &size);
        if (result != 1) {
            const ssize_t said = outcome(result);
            // If an error or end of file follows the bytes read, the next call reports it.
            unread_ = total > 0 && !(said < 0 && errno == EAGAIN);
            return total > 0 ? static_cast<ssize_t>(total) : said;
        }
        total += size;
        unread_ = SSL_has_pending(ssl_.get()) == 1 || (records_ != nullptr && records_->has_arrived());
    } while (unread_ && total < room.size());
    return static_cast<ssize_t>(total);
}

// Each record costs a system call, so short parts are joined. If the socket refuses a record, OpenSSL keeps it and
// expects the same bytes again, possibly followed by more. Endpoint retries in exactly that way.
ssize_t TlsStream::write(std::span<const iovec> parts) {
    char together[kTlsRecordBytes];
    const char *bytes = static_cast<const char *>(parts[0].iov_base);
    size_t size = std::min(parts[0].iov_len, kTlsRecordBytes);
    if (parts.size() > 1 && size < kTlsRecordBytes) {
        size = 0;
        for (const iovec &part : parts) {
            const size_t more = std::min(part.iov_len, kTlsRecordBytes - size);
            memcpy(together + size, part.iov_base, more);
            size += more;
        }
        bytes = together;
    }
    size_t written = 0;
    return write_record(bytes, size, written) ? static_cast<ssize_t>(written) : -1;
}

bool TlsStream::write_record(const char *bytes, size_t size, size_t &written) {
    ERR_clear_error();
    errno = 0;
    const int result = SSL_write_ex(ssl_.get(), bytes, size, &written);
    if (result != 1 && outcome(result) == 0) {
        errno = EPIPE;
    }
    return result == 1;
}

// Sealing is impossible if the kernel handles either direction, because OpenSSL must then use the socket itself.
bool TlsStream::begin_sealing() {
    if (BIO_get_ktls_send(SSL_get_wbio(ssl_.get())) || BIO_get_ktls_recv(SSL_get_rbio(ssl_.get()))) {
        return false;
    }
    records_ = std::make_unique<TlsRecords>(SSL_get_fd(ssl_.get()));
    BIO *bio = records_->make_bio();
    if (bio == nullptr) {
        abort(); // out of memory
    }
    SSL_set_bio(ssl_.get(), bio, bio);
    return true;
}

bool TlsStream::seal(std::span<const iovec> parts, std::string &records) {
    char together[kTlsRecordBytes];
    size_t gathered = 0;
    size_t written = 0;
    bool works = true;
    records_->write_to(&records);
    for (const iovec &part : parts) {
        std::string_view bytes(static_cast<const char *>(part.iov_base), part.iov_len);
        while (!bytes.empty() && works) {
            const size_t n = std::min(bytes.size(), kTlsRecordBytes - gathered);
            if (n == kTlsRecordBytes) {
                works = write_record(bytes.data(), n, written);
            } else {
                memcpy(together + gathered, bytes.data(), n);
                gathered += n;
            }
            bytes.remove_prefix(n);
            if (gathered == kTlsRecordBytes) {
                works = write_record(together, std::exchange(gathered, 0), written);
            }
        }
    }
    works = works && (gathered == 0 || write_record(together, gathered, written));
    records_->write_to(nullptr);
    return works;
}

ssize_t TlsStream::open(std::span<const char> arrived, std::span<char> room) {
    records_->offer(arrived);
    const ssize_t n = read(room);
    records_->offer({});
    return n;
}

void TlsStream::say_goodbye() {
    if (SSL_is_init_finished(ssl_.get()) == 1) {
        ERR_clear_error();
        (void)SSL_shutdown(ssl_.get());
    }
    if (records_ != nullptr) {
        records_->send_rest();
    }
}

bool TlsStream::agreed_on_protocol() const {
    const unsigned char *name = nullptr;
    unsigned size = 0;
    SSL_get0_alpn_selected(ssl_.get(), &name, &size);
    return size > 0;
}

std::string TlsStream::description() const {
    const SSL_CIPHER *cipher = SSL_get_current_cipher(ssl_.get());
    return std::string("protocol=") + SSL_get_version(ssl_.get()) + ", cipher=" + SSL_CIPHER_get_name(cipher) +
           ", bits=" + std::to_string(SSL_CIPHER_get_bits(cipher, nullptr));
}

std::unique_ptr<EncryptedClient> TlsStream::client() {
    auto client = std::make_unique<EncryptedClient>();
    client->end_point = acceptor_->end_point();
    const X509 *certificate = SSL_get0_peer_certificate(ssl_.get());
    if (certificate == nullptr || SSL_get_verify_result(ssl_.get()) != X509_V_OK) {
        return client;
    }
    const X509_NAME *name = X509_get_subject_name(certificate);
    client->certificate_verified = true;
    client->certificate_cn = common_name(name);
    client->certificate_dn = distinguished_name(name);
    // Reject a name with a zero byte: code that treats it as a C string would see only its start (CVE-2009-4034).
    if (client->certificate_cn.find('\0') != std::string::npos ||
        client->certificate_dn.find('\0') != std::string::npos) {
        problem_ = "the name in the client's certificate contains an embedded null";
        return nullptr;
    }
    return client;
}

} // namespace pgbalancer
