// encrypted_stream.h: the interface through which an Endpoint reads and writes an encrypted connection.
//
// OpenSSL (tls_stream.h) or the kernel (kernel_tls.h) does the encryption. read() and write() behave like recv() and
// send(): they return -1 and set errno, and EAGAIN means to wait for the socket. In "sealing" mode the stream only
// converts between bytes and TLS records, and the endpoint does the socket I/O. The Endpoint owns the stream and
// destroys it before the descriptor, which the stream does not close.
#pragma once

#include "shm/values.h"

#include <span>
#include <string>
#include <sys/types.h>
#include <sys/uio.h>

namespace pgbalancer {

// "protocol=TLSv1.3, cipher=…, bits=256", as PostgreSQL logs it. Large enough for OpenSSL's longest cipher name.
using EncryptionTerms = FixedText<72>;

// Maximum data bytes in an outgoing record, as in PostgreSQL. libpq may have no room for more. Older versions leave the
// rest of a longer record inside OpenSSL, and an asynchronous client then waits on its socket forever.
inline constexpr size_t kTlsRecordBytes = 8192;

class EncryptedStream {
  public:
    EncryptedStream() = default;
    EncryptedStream(const EncryptedStream &) = delete;
    EncryptedStream &operator=(const EncryptedStream &) = delete;
    virtual ~EncryptedStream() = default;

    virtual ssize_t read(std::span<char> room) = 0;
    virtual ssize_t write(std::span<const iovec> parts) = 0; // may write only a part, like send()
    // True if read() may return more at once, even though the socket is not readable.
    bool has_unread() const { return unread_; }
    // Switches to sealing mode, which the next three functions need. Returns false if the stream cannot seal.
    virtual bool begin_sealing() { return false; }
    // Encrypts the bytes and appends the TLS records to the string. Returns false on failure.
    [[nodiscard]] virtual bool seal(std::span<const iovec>, std::string &) { return false; }
    // Like read(), but decrypts bytes that the caller has received. The output span must hold those plus one record.
    virtual ssize_t open(std::span<const char>, std::span<char>) { return -1; }
    // Returns the records that TLS itself generated in reply to input. The caller must send them.
    virtual std::string answers() { return {}; }

    // Describes the last failure. An empty string means that the peer has closed the connection.
    virtual std::string problem() const = 0;
    // True if all written bytes have reached the socket, so that closing it loses nothing. Otherwise the caller must
    // wait until the socket is writable.
    virtual bool has_left() const { return true; }
    // Sends the TLS close_notify alert.
    virtual void say_goodbye() = 0;
    virtual std::string description() const = 0;
    // Returns what another process needs to take over this socket (KernelTls), or null if the socket cannot move.
    virtual const EncryptionTerms *terms() const { return nullptr; }

  protected:
    bool unread_ = false;
};

} // namespace pgbalancer
