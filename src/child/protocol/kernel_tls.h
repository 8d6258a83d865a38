// kernel_tls.h: TLS on one socket, done by the kernel after the handshake (Linux documentation: Kernel TLS).
//
// OpenSSL has given the keys to the socket and has been freed (TlsStream::give_to_kernel()). The worker then sends and
// receives plain bytes. So the client costs little more than one without TLS, and its socket can move to another
// process. Control records arrive with their type, but cannot be answered: a client that updates its keys is
// disconnected.
#pragma once

#include "child/protocol/encrypted_stream.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

class KernelTls final : public EncryptedStream {
  public:
    KernelTls(int fd, const EncryptionTerms &terms) : fd_(fd), terms_(terms) {}

    ssize_t read(std::span<char> room) override;
    ssize_t write(std::span<const iovec> parts) override;
    std::string problem() const override;
    bool has_left() const override;
    void say_goodbye() override;
    std::string description() const override;
    const EncryptionTerms *terms() const override { return &terms_; }

  private:
    int fd_;
    uint8_t record_ = 0; // type of the record that ended the connection, or 0
    uint8_t said_ = 0;   // that record's alert code or first byte
    EncryptionTerms terms_;
};

// How to treat a record that carries no data (RFC 8446, 5.1 and 6).
enum class TlsRecord : uint8_t {
    nothing, // ignore the record
    end,     // the peer has sent close_notify
    refused, // close the connection; describe_refused() says why
};
TlsRecord judge_record(uint8_t type, std::string_view content);
std::string describe_refused(uint8_t type, uint8_t first);

// Returns a message that says why kernel TLS is unavailable, or an empty string if it is available. `openssl` is
// OpenSSL_version_num(). `refusal` is the errno from enabling kernel TLS on an unconnected socket.
std::string missing_for_kernel_tls(unsigned long openssl, int refusal);

} // namespace pgbalancer
