#include "child/protocol/tls_stream.h"

#include "child/credentials.h"
#include "child/protocol/wire.h"
#include "common/result.h"
#include "common/tls_credentials.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <arpa/inet.h>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <linux/tls.h>
#include <netinet/tcp.h>
#include <openssl/bio.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <sys/socket.h>

namespace pgbalancer {

// ---- TLS records in memory ----

struct TlsRecords::Callbacks {
    static TlsRecords &of(BIO *bio) { return *static_cast<TlsRecords *>(BIO_get_data(bio)); }

    static int read(BIO *bio, char *room, int size) {
        TlsRecords &records = of(bio);
        BIO_clear_retry_flags(bio);
        const auto most = static_cast<size_t>(size);
        if (!records.arrived_.empty()) {
            const size_t n = std::min(most, records.arrived_.size());
            memcpy(room, records.arrived_.data(), n);
            records.arrived_ = records.arrived_.subspan(n);
            return static_cast<int>(n);
        }
        if (records.arrived_.data() != nullptr) { // the offered bytes are used up; do not read the socket again
            errno = EAGAIN;
            BIO_set_retry_read(bio);
            return -1;
        }
        const ssize_t n = recv(records.fd_, room, most, 0);
        records.ended_ = n == 0;
        if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
            BIO_set_retry_read(bio);
        }
        return static_cast<int>(n);
    }

    static int write(BIO *bio, const char *bytes, int size) {
        TlsRecords &records = of(bio);
        BIO_clear_retry_flags(bio);
        (records.out_ != nullptr ? *records.out_ : records.rest_).append(bytes, static_cast<size_t>(size));
        return size;
    }

    static long control(BIO *bio, int what, long, void *) {
        switch (what) {
        case BIO_CTRL_FLUSH: return 1;
        case BIO_CTRL_EOF: return of(bio).ended_ ? 1 : 0;
        default: return 0;
        }
    }

    static const BIO_METHOD *method() {
        static const CHandle<BIO_METHOD, BIO_meth_free> made = [] {
            CHandle<BIO_METHOD, BIO_meth_free> method(
                BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "records of many sockets"));
            if (method && (BIO_meth_set_read(method.get(), read) != 1 || BIO_meth_set_write(method.get(), write) != 1 ||
                           BIO_meth_set_ctrl(method.get(), control) != 1)) {
                method = nullptr;
            }
            return method;
        }();
        return made.get();
    }
};

BIO *TlsRecords::make_bio() {
    const BIO_METHOD *method = Callbacks::method();
    BIO *bio = method == nullptr ? nullptr : BIO_new(method);
    if (bio != nullptr) {
        BIO_set_data(bio, this);
        BIO_set_init(bio, 1);
    }
    return bio;
}

void TlsRecords::write_to(std::string *out) {
    out_ = out;
    if (out != nullptr && !rest_.empty()) {
        out->append(rest_);
        rest_ = {};
    }
}

void TlsRecords::send_rest() {
    if (!rest_.empty()) {
        (void)send(fd_, rest_.data(), rest_.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
        rest_ = {};
    }
}

// ---- TLS by OpenSSL ----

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

void TlsStream::Free::operator()(SSL *ssl) const { SSL_free(ssl); }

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

TlsStream::Progress TlsStream::do_handshake() {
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
    problem_ = last_tls_error();
    if (const long verdict = SSL_get_verify_result(ssl_.get()); verdict != X509_V_OK) {
        problem_ += fmt::format(": {}", X509_verify_cert_error_string(verdict));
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
    TlsDescription kernel_description;
    kernel_description.set(description());
    return std::make_unique<KernelTls>(SSL_get_fd(ssl_.get()), kernel_description);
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
            const ssize_t failure = outcome(result);
            // If an error or end of file follows the bytes read, the next call reports it.
            unread_ = total > 0 && !(failure < 0 && errno == EAGAIN);
            return total > 0 ? static_cast<ssize_t>(total) : failure;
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

void TlsStream::send_close_notify() {
    if (SSL_is_init_finished(ssl_.get()) == 1) {
        ERR_clear_error();
        (void)SSL_shutdown(ssl_.get());
    }
    if (records_ != nullptr) {
        records_->send_rest();
    }
}

bool TlsStream::negotiated_alpn() const {
    const unsigned char *name = nullptr;
    unsigned size = 0;
    SSL_get0_alpn_selected(ssl_.get(), &name, &size);
    return size > 0;
}

std::string TlsStream::description() const {
    const SSL_CIPHER *cipher = SSL_get_current_cipher(ssl_.get());
    return fmt::format("protocol={}, cipher={}, bits={}", SSL_get_version(ssl_.get()), SSL_CIPHER_get_name(cipher),
                       SSL_CIPHER_get_bits(cipher, nullptr));
}

std::unique_ptr<EncryptedClient> TlsStream::client() {
    auto client = std::make_unique<EncryptedClient>();
    client->channel_binding_data = acceptor_->channel_binding_data();
    client->protocol_and_cipher = fmt::format("{}/{}", SSL_get_version(ssl_.get()), SSL_get_cipher_name(ssl_.get()));
    const X509 *certificate = SSL_get0_peer_certificate(ssl_.get());
    if (certificate == nullptr || SSL_get_verify_result(ssl_.get()) != X509_V_OK) {
        return client;
    }
    const X509_NAME *name = X509_get_subject_name(certificate);
    client->certificate_verified = true;
    client->certificate_cn = common_name(name);
    client->certificate_dn = distinguished_name(name);
    client->certificate_dns_names = dns_names_in(*certificate);
    // Reject a name with a zero byte: code that treats it as a C string would see only its start (CVE-2009-4034).
    if (client->certificate_cn.contains('\0') || client->certificate_dn.contains('\0')) {
        problem_ = "the name in the client's certificate contains an embedded null";
        return nullptr;
    }
    return client;
}

// ---- Negotiation with a server ----

TlsNegotiation::Step TlsNegotiation::resume() {
    if (stream_ != nullptr) {
        return do_handshake();
    }
    return asked_ ? read_response() : send_request();
}

TlsNegotiation::Step TlsNegotiation::fail(std::string why, Step how) {
    problem_ = std::move(why);
    return how;
}

TlsNegotiation::Step TlsNegotiation::send_request() {
    std::string request;
    MessageWriter w(request);
    w.begin_untyped().u32(kSslRequestCode).end();
    // An empty socket buffer takes these eight bytes unless the socket is broken.
    if (send(fd_, request.data(), request.size(), MSG_NOSIGNAL) != static_cast<ssize_t>(request.size())) {
        return fail(fmt::format("could not send SSL negotiation packet: {}", strerror(errno)), Step::lost);
    }
    asked_ = true;
    return Step::wants_to_read;
}

TlsNegotiation::Step TlsNegotiation::read_response() {
    char answer = 0;
    // Read only one byte. Later bytes must go to OpenSSL, so that unencrypted data is never accepted as a reply.
    const ssize_t n = recv(fd_, &answer, 1, 0);
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR)) {
        return Step::wants_to_read;
    }
    if (n <= 0) {
        return fail("server closed the connection unexpectedly", Step::lost);
    }
    switch (answer) {
    case 'S': stream_ = std::make_unique<TlsStream>(with_, fd_); return do_handshake();
    case 'N':
        return with_.mode() == SslMode::prefer ? Step::plain
                                               : fail("server does not support SSL, but SSL was required");
    default: return fail("received invalid response to SSL negotiation");
    }
}

TlsNegotiation::Step TlsNegotiation::do_handshake() {
    switch (stream_->do_handshake()) {
    case TlsStream::Progress::wants_to_read: return Step::wants_to_read;
    case TlsStream::Progress::wants_to_write: return Step::wants_to_write;
    case TlsStream::Progress::done: return Step::encrypted;
    case TlsStream::Progress::failed: break;
    }
    const std::string &why = stream_->problem();
    return why.empty() ? fail("server closed the connection during the SSL handshake", Step::lost)
                       : fail("SSL error: " + why);
}

// ---- TLS by the kernel ----

namespace {

// OpenSSL 3.5.7. Older versions could send wrong data after a partial write (see OpenSSL's change log).
constexpr unsigned long kOpenSslNeeded = 0x30500070;

constexpr size_t kMaxRecordParts = 64; // maximum number of parts in one record

// RFC 8446, B.1 to B.3
constexpr uint8_t kAlert = 21;
constexpr uint8_t kHandshake = 22;
constexpr uint8_t kData = 23;
constexpr uint8_t kWarning = 1;
constexpr uint8_t kCloseNotify = 0;
constexpr uint8_t kUserCanceled = 90;
constexpr uint8_t kKeyUpdate = 24;

// Buffer for the control message that carries a record's type.
union RecordType {
    cmsghdr header;
    char bytes[CMSG_SPACE(sizeof(uint8_t))];
};

} // namespace

TlsRecord classify_record(uint8_t type, std::string_view content) {
    if (type == kData) {
        return TlsRecord::nothing; // an empty data record
    }
    if (type != kAlert || content.size() != 2) {
        return TlsRecord::refused;
    }
    const auto level = static_cast<uint8_t>(content[0]);
    const auto what = static_cast<uint8_t>(content[1]);
    if (what == kCloseNotify) {
        return TlsRecord::end;
    }
    return level == kWarning || what == kUserCanceled ? TlsRecord::nothing : TlsRecord::refused;
}

std::string describe_refused(uint8_t type, uint8_t first) {
    if (type == kAlert) {
        return fmt::format("TLS alert {}", SSL_alert_desc_string_long(first));
    }
    if (type == kData) {
        return "could not decrypt a TLS record";
    }
    return type == kHandshake && first == kKeyUpdate
               ? "a TLS key update requires ssl_ktls = off"
               : fmt::format("a TLS record of type {} requires ssl_ktls = off", type);
}

ssize_t KernelTls::read(std::span<char> room) {
    iovec part{room.data(), room.size()};
    RecordType type;
    msghdr message{};
    message.msg_iov = &part;
    message.msg_iovlen = 1;
    message.msg_control = &type;
    message.msg_controllen = sizeof type;
    const ssize_t n = recvmsg(fd_, &message, 0);
    if (n < 0) {
        record_ = errno == EBADMSG ? kData : 0;
        return n;
    }
    const cmsghdr *control = CMSG_FIRSTHDR(&message);
    if (control == nullptr || control->cmsg_level != SOL_TLS || control->cmsg_type != TLS_GET_RECORD_TYPE) {
        return n; // end of file without close_notify
    }
    const uint8_t record = *CMSG_DATA(control);
    if (record == kData && n > 0) {
        return n;
    }
    const std::string_view content(room.data(), static_cast<size_t>(n));
    switch (classify_record(record, content)) {
    case TlsRecord::end: return 0;
    case TlsRecord::nothing: errno = EAGAIN; return -1;
    case TlsRecord::refused: break;
    }
    record_ = record;
    first_byte_ =
        content.empty() ? uint8_t{0} : static_cast<uint8_t>(record == kAlert ? content.back() : content.front());
    errno = EPROTO;
    return -1;
}

// The kernel ends a record with each call, so this function sends at most kTlsRecordBytes at a time.
ssize_t KernelTls::write(std::span<const iovec> parts) {
    iovec record[kMaxRecordParts];
    size_t count = 0;
    for (size_t room = kTlsRecordBytes; room > 0 && count < std::min(parts.size(), kMaxRecordParts); count++) {
        record[count] = {parts[count].iov_base, std::min(parts[count].iov_len, room)};
        room -= record[count].iov_len;
    }
    msghdr message{};
    message.msg_iov = record;
    message.msg_iovlen = count;
    return sendmsg(fd_, &message, MSG_NOSIGNAL);
}

std::string KernelTls::problem() const { return record_ == 0 ? std::string() : describe_refused(record_, first_byte_); }

// The kernel reports bytes as sent once it has encrypted them. Bytes that did not fit into the socket buffer are lost
// if the socket is closed or shut down. A writable socket has no such bytes.
bool KernelTls::is_flushed() const {
    pollfd state{.fd = fd_, .events = POLLOUT, .revents = 0};
    return poll(&state, 1, 0) != 0;
}

void KernelTls::send_close_notify() {
    char alert[] = {kWarning, kCloseNotify};
    iovec part{alert, sizeof alert};
    RecordType type{};
    msghdr message{};
    message.msg_iov = &part;
    message.msg_iovlen = 1;
    message.msg_control = &type;
    message.msg_controllen = sizeof type;
    type.header.cmsg_level = SOL_TLS;
    type.header.cmsg_type = TLS_SET_RECORD_TYPE;
    type.header.cmsg_len = CMSG_LEN(sizeof kAlert);
    *CMSG_DATA(&type.header) = kAlert;
    (void)sendmsg(fd_, &message, MSG_NOSIGNAL);
}

std::string KernelTls::description() const { return fmt::format("{}, ktls", description_.view()); }

std::string missing_for_kernel_tls(unsigned long openssl, int refusal) {
    if (openssl < kOpenSslNeeded) {
        return fmt::format("OpenSSL 3.5.7 or later is required, but pgbalancer uses {}",
                           OpenSSL_version(OPENSSL_VERSION_STRING));
    }
    if (refusal == ENOENT) {
        return "the kernel module tls is not loaded; run \"modprobe tls\" and add the line \"tls\" to "
               "/etc/modules-load.d/tls.conf";
    }
    return refusal == ENOTCONN ? std::string() : fmt::format("could not enable kernel TLS: {}", strerror(refusal));
}

std::string why_no_kernel_tls(const Config &config) {
    if (!config.ssl_ktls || config.ssl == ClientEncryption::off) {
        return {};
    }
    const UniqueFd probe(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
    const int refusal = setsockopt(probe.get(), SOL_TCP, TCP_ULP, "tls", sizeof "tls") == 0 ? 0 : errno;
    const std::string missing = missing_for_kernel_tls(OpenSSL_version_num(), refusal);
    return missing.empty()
               ? missing
               : fmt::format("ssl_ktls: client connections are encrypted by OpenSSL, not by the kernel: {}", missing);
}

} // namespace pgbalancer
