#include "child/protocol/kernel_tls.h"

#include "child/kernel_tls_support.h"
#include "common/tls_credentials.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <linux/tls.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

// OpenSSL 3.5.7. Older versions could send wrong data after a partial write (see OpenSSL's change log).
constexpr unsigned long kOpenSslNeeded = 0x30500070;

constexpr size_t kMostParts = 64; // maximum number of parts in one record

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

TlsRecord judge_record(uint8_t type, std::string_view content) {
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

std::string describe_refused(uint8_t type, uint8_t said) {
    if (type == kAlert) {
        return std::string("TLS alert ") + SSL_alert_desc_string_long(said);
    }
    if (type == kData) {
        return "could not decrypt a TLS record";
    }
    return type == kHandshake && said == kKeyUpdate
               ? "a TLS key update requires ssl_ktls = off"
               : "a TLS record of type " + std::to_string(type) + " requires ssl_ktls = off";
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
    const cmsghdr *said = CMSG_FIRSTHDR(&message);
    if (said == nullptr || said->cmsg_level != SOL_TLS || said->cmsg_type != TLS_GET_RECORD_TYPE) {
        return n; // end of file without close_notify
    }
    const uint8_t record = *CMSG_DATA(said);
    if (record == kData && n > 0) {
        return n;
    }
    const std::string_view content(room.data(), static_cast<size_t>(n));
    switch (judge_record(record, content)) {
    case TlsRecord::end: return 0;
    case TlsRecord::nothing: errno = EAGAIN; return -1;
    case TlsRecord::refused: break;
    }
    record_ = record;
    said_ = content.empty() ? uint8_t{0} : static_cast<uint8_t>(record == kAlert ? content.back() : content.front());
    errno = EPROTO;
    return -1;
}

// The kernel ends a record with each call, so this function sends at most kTlsRecordBytes at a time.
ssize_t KernelTls::write(std::span<const iovec> parts) {
    iovec record[kMostParts];
    size_t count = 0;
    for (size_t room = kTlsRecordBytes; room > 0 && count < std::min(parts.size(), kMostParts); count++) {
        record[count] = {parts[count].iov_base, std::min(parts[count].iov_len, room)};
        room -= record[count].iov_len;
    }
    msghdr message{};
    message.msg_iov = record;
    message.msg_iovlen = count;
    return sendmsg(fd_, &message, MSG_NOSIGNAL);
}

std::string KernelTls::problem() const { return record_ == 0 ? std::string() : describe_refused(record_, said_); }

// The kernel reports bytes as sent once it has encrypted them. Bytes that did not fit into the socket buffer are lost
// if the socket is closed or shut down. A writable socket has no such bytes.
bool KernelTls::has_left() const {
    pollfd state{.fd = fd_, .events = POLLOUT, .revents = 0};
    return poll(&state, 1, 0) != 0;
}

void KernelTls::say_goodbye() {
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

std::string KernelTls::description() const { return std::string(terms_.view()) + ", ktls"; }

std::string missing_for_kernel_tls(unsigned long openssl, int refusal) {
    if (openssl < kOpenSslNeeded) {
        return std::string("OpenSSL 3.5.7 or later is required, but pgbalancer uses ") +
               OpenSSL_version(OPENSSL_VERSION_STRING);
    }
    if (refusal == ENOENT) {
        return "the kernel module tls is not loaded; run \"modprobe tls\" and add the line \"tls\" to "
               "/etc/modules-load.d/tls.conf";
    }
    return refusal == ENOTCONN ? std::string() : std::string("could not enable kernel TLS: ") + strerror(refusal);
}

std::string kernel_tls_obstacle(const Config &config) {
    if (!config.ssl_ktls || config.ssl == ClientEncryption::off) {
        return {};
    }
    const UniqueFd probe(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
    const int refusal = setsockopt(probe.get(), SOL_TCP, TCP_ULP, "tls", sizeof "tls") == 0 ? 0 : errno;
    const std::string missing = missing_for_kernel_tls(OpenSSL_version_num(), refusal);
    return missing.empty() ? missing
                           : "ssl_ktls: client connections are encrypted by OpenSSL, not by the kernel: " + missing;
}

} // namespace pgbalancer
