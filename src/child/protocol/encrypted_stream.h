// encrypted_stream.h: what an Endpoint's bytes go through where its connection is encrypted.
//
// By OpenSSL (tls_stream.h), or by the kernel (kernel_tls.h). Reads and writes as recv() and send() would: -1 with
// errno, of which EAGAIN means that the socket must be readable or writable first. Once it seals it leaves the socket
// to the endpoint, and only turns bytes into records and back. Belongs to an Endpoint and goes before its descriptor,
// which it does not close.
#pragma once

#include "shm/values.h"

#include <span>
#include <string>
#include <sys/types.h>
#include <sys/uio.h>

namespace pgbalancer {

// "protocol=TLSv1.3, cipher=…, bits=256", as PostgreSQL logs it. The longest name that OpenSSL has fits in.
using EncryptionTerms = FixedText<72>;

// Most bytes of data in a record that is sent, as with PostgreSQL. libpq may have room for no more. Older versions
// leave the rest of a longer record inside OpenSSL, and an asynchronous client then waits on its socket for ever.
inline constexpr size_t kTlsRecordBytes = 8192;

class EncryptedStream {
  public:
    EncryptedStream() = default;
    EncryptedStream(const EncryptedStream &) = delete;
    EncryptedStream &operator=(const EncryptedStream &) = delete;
    virtual ~EncryptedStream() = default;

    virtual ssize_t read(std::span<char> room) = 0;
    virtual ssize_t write(std::span<const iovec> parts) = 0; // some of it, as send() may
    // There may be more to read at once, readable socket or not.
    bool has_unread() const { return unread_; }
    // -- Sealing: from now on, if it can.
    virtual bool begin_sealing() { return false; }
    // Adds to `records` what the socket is to be sent for these bytes. False after a failure.
    [[nodiscard]] virtual bool seal(std::span<const iovec>, std::string &) { return false; }
    // As read(), with what the socket has said. `room` has place for that and one more record.
    virtual ssize_t open(std::span<const char>, std::span<char>) { return -1; }
    // Records that reading has called for: TLS answers some things by itself.
    virtual std::string answers() { return {}; }

    // After a failure; empty: the other side has hung up.
    virtual std::string problem() const = 0;
    // What was written has left for the socket, so that this can be closed. No: it will have when the socket is
    // writable.
    virtual bool has_left() const { return true; }
    // Tells the other side that nothing follows.
    virtual void say_goodbye() = 0;
    virtual std::string description() const = 0;
    // What another process needs to go on with this socket (KernelTls). Null: none can.
    virtual const EncryptionTerms *terms() const { return nullptr; }

  protected:
    bool unread_ = false;
};

} // namespace pgbalancer
