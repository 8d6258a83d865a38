// endpoint.h: Endpoint is one socket of a worker, together with the bytes that wait to be written to it.
//
// Base class of Session and ServerConnection. The level-triggered read event stays armed. The write event is armed only
// after EAGAIN, so normal traffic needs no event_add or event_del. Output is gathered in the worker's Outgoing. It is
// sent with one system call per event, or together with other sockets at the end of the turn (BatchedSends). Readable
// sockets are likewise read together (BatchedReceives). Only bytes that the kernel refuses are copied to `pending_`.
// An endpoint with pending bytes is *blocked*, and the worker stops reading the source of those bytes. With TLS, bytes
// pass through an EncryptedStream; in sealing mode they are encrypted before they are batched or become pending.
#pragma once

#include "child/protocol/batched_io.h"
#include "common/event_loop.h"
#include "common/state_archive.h"
#include "common/unique_fd.h"
#include "shm/layout.h"
#include "shm/primitives.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <sys/socket.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <utility>

namespace pgbalancer {

// Bytes that could not be processed or written at once. A Buffer allocates memory only while it holds bytes, so idle
// sessions and server connections cost none. The bytes are contiguous, so that a message can be viewed as one span.
class Buffer {
  public:
    Buffer() = default;
    ~Buffer() { clear(); }
    Buffer(const Buffer &) = delete;
    Buffer &operator=(const Buffer &) = delete;

    bool empty() const { return begin_ == end_; }
    size_t size() const { return end_ - begin_; }
    std::string_view view() const { return {data_ + begin_, end_ - begin_}; }
    void append(std::string_view bytes);
    // Drops `n` bytes from the front, and frees the memory if nothing is left.
    void consume(size_t n) {
        begin_ += static_cast<uint32_t>(n);
        if (begin_ == end_) {
            clear();
        }
    }
    void clear();

  private:
    char *data_ = nullptr;
    uint32_t begin_ = 0;
    uint32_t end_ = 0;
    uint32_t capacity_ = 0;
};

// "protocol=TLSv1.3, cipher=…, bits=256", as PostgreSQL logs it. Large enough for OpenSSL's longest cipher name.
using TlsDescription = FixedText<72>;

// Maximum data bytes in an outgoing record, as in PostgreSQL. libpq may have no room for more. Older versions leave the
// rest of a longer record inside OpenSSL, and an asynchronous client then waits on its socket forever.
inline constexpr size_t kTlsRecordBytes = 8192;

// The interface through which an Endpoint reads and writes an encrypted connection.
//
// OpenSSL or the kernel does the encryption (tls_stream.h). read() and write() behave like recv() and
// send(): they return -1 and set errno, and EAGAIN means to wait for the socket. In "sealing" mode the stream only
// converts between bytes and TLS records, and the endpoint does the socket I/O. The Endpoint owns the stream and
// destroys it before the descriptor, which the stream does not close.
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
    virtual std::string take_replies() { return {}; }

    // Describes the last failure. An empty string means that the peer has closed the connection.
    virtual std::string problem() const = 0;
    // True if all written bytes have reached the socket, so that closing it loses nothing. Otherwise the caller must
    // wait until the socket is writable.
    virtual bool is_flushed() const { return true; }
    // Sends the TLS close_notify alert.
    virtual void send_close_notify() = 0;
    virtual std::string description() const = 0;
    // Returns what another process needs to take over this socket, or null if the socket cannot move.
    virtual const TlsDescription *portable_description() const { return nullptr; }
    virtual bool is_relayed() const { return false; } // see relay.h

  protected:
    bool unread_ = false;
};

// A socket that its Endpoint has given up.
struct GivenSocket {
    UniqueFd fd;
    std::unique_ptr<EncryptedStream> tls = {};
    std::string pending = {};
    bool is_sealed = false;
};

class Endpoint {
  public:
    Endpoint() = default;
    Endpoint(const Endpoint &) = delete;
    Endpoint &operator=(const Endpoint &) = delete;

    int descriptor() const { return fd_.get(); }
    bool blocked() const { return frozen_ || !pending_.empty(); }
    // True while writing is suspended. Output is added to the pending bytes meanwhile.
    bool frozen() const { return frozen_; }
    bool broken() const { return broken_; }
    size_t pending_bytes() const { return pending_.size(); }
    // Describes the encryption as PostgreSQL logs it. Returns an empty string for an unencrypted connection.
    std::string encryption() const { return tls_ == nullptr ? std::string() : tls_->description(); }

    // -- Moving the socket to another process.
    // Whether OpenSSL has the connection's keys, which cannot leave this process.
    bool needs_relay() const { return tls_ != nullptr && tls_->portable_description() == nullptr; }
    // Takes the socket without a word to its peer. The endpoint is broken afterwards.
    GivenSocket give_away();

  protected:
    ~Endpoint() = default;

    // Carries the encryption and the pending bytes. `relayed` counts the endpoint while it uses a relay; it may be
    // null.
    void carry_socket(StateArchive &archive, CounterShm *relayed);

    // gather() enables batching: short sends wait for the end of the turn, and the socket may be read with others.
    // send_at_once() disables batching again and sends what is waiting.
    void gather(BatchedSends &sends) {
        batched_sends_ = &sends;
        sealed_ = sealed_ || (tls_ != nullptr && !blocked() && tls_->begin_sealing());
    }
    void send_at_once() {
        if (BatchedSends *sends = std::exchange(batched_sends_, nullptr); sends != nullptr && waits_) {
            sends->deliver();
        }
    }
    bool waits_to_send() const { return waits_; }
    // Adds this readable socket to the turn's batched read. Returns true if on_received() will follow in this turn.
    bool join_read_batch(BatchedReceives &receives) {
        return batched_sends_ != nullptr && (tls_ == nullptr || (sealed_ && !tls_->has_unread())) &&
               receives.add(*this);
    }
    // Delivers a batched read; `result` is as in SocketRing::Transfer. The bytes have left the socket, even if the
    // endpoint's state has changed since. On -EINTR the endpoint must read by itself. If last_read_was_large(), more
    // may wait.
    virtual void on_received(const char *bytes, ssize_t result) = 0;

    // Called when a send has broken the connection, or the kernel has refused bytes. After a refusal it must arm
    // EV_WRITE. The call can come from outside this endpoint's own callbacks.
    virtual void on_blocked() = 0;
    // Writes the pending bytes, and adds the number written to `written`. Returns false if the connection is broken.
    bool write_pending(CounterShm *written = nullptr);

    // These behave like recv() and send(), through TLS if the connection is encrypted.
    ssize_t receive(std::span<char> room) {
        const ssize_t n = tls_ == nullptr ? recv(fd_.get(), room.data(), room.size(), 0) : receive_encrypted(room);
        last_read_was_large_ = n > BatchedReceives::kBytesPerSocket;
        return n;
    }
    ssize_t transmit(std::span<const iovec> parts) {
        return (tls_ == nullptr || sealed_) && parts.size() == 1
                   ? send(fd_.get(), parts[0].iov_base, parts[0].iov_len, MSG_NOSIGNAL)
                   : transmit_parts(parts);
    }
    bool last_read_was_large() const { return last_read_was_large_; }
    ssize_t receive_encrypted(std::span<char> room);
    ssize_t transmit_parts(std::span<const iovec> parts);
    // True if closing the socket now loses no written bytes. Otherwise wait until the socket is writable.
    bool is_flushed() const { return tls_ == nullptr || tls_->is_flushed(); }

    friend class Outgoing;
    friend class BatchedSends;
    friend class BatchedReceives;
    // Handles the outcome of a batched send. `result` is as in SocketRing::Transfer.
    void on_sent(std::string_view bytes, ssize_t result, CounterShm *written);
    // Passes a batched read to on_received(). TLS records are first decrypted into `room`.
    void deliver_received(const SocketRing::Transfer &received, std::span<char> room);
    void send_tls_replies();
    BatchedSends *batched_sends_ = nullptr; // null if sends are not batched
    UniqueFd fd_;
    std::unique_ptr<EncryptedStream> tls_; // null if the connection is not encrypted
    IoEvent io_;                           // declared after fd_, so that it is destroyed first
    Buffer pending_;
    bool broken_ = false;
    bool frozen_ = false;
    bool waits_ = false; // batched_sends_ holds bytes for this endpoint
    bool in_read_batch_ = false;
    bool last_read_was_large_ = false; // the last read was too large for a batched read
    bool sealed_ = false;              // output is turned into TLS records before it is batched, pending or sent
};

// Gathers the output for one endpoint at a time. Bytes that stay valid until the flush are not copied. A worker has one
// Outgoing per direction. Adding bytes for another endpoint first flushes the previous one. Messages that are adjacent
// in a receive buffer, as most are, are merged into one part.
class Outgoing {
  public:
    // `written` counts the bytes that the kernel has accepted. It is updated once per system call.
    explicit Outgoing(CounterShm *written = nullptr);
    Outgoing(const Outgoing &) = delete;
    Outgoing &operator=(const Outgoing &) = delete;

    // `bytes` must stay valid until flush().
    void add(Endpoint &to, std::string_view bytes) {
        if (to_ == &to && bytes.data() == end_) {
            parts_[count_ - 1].iov_len += bytes.size();
            end_ += bytes.size();
        } else {
            add_part(to, bytes);
        }
    }
    void add_copy(Endpoint &to, std::string_view bytes);
    void flush() {
        if (to_ != nullptr) {
            send_gathered();
        }
    }
    // Discards the bytes gathered for an endpoint that is being closed.
    void forget(const Endpoint &endpoint);

  private:
    void add_part(Endpoint &to, std::string_view bytes);
    void send_gathered();
    std::span<iovec> seal(Endpoint &to, std::span<iovec> parts);
    bool add_to_batch(Endpoint &to, std::span<const iovec> parts);
    void reset();

    static constexpr size_t kMaxParts = 64; // far below IOV_MAX
    static constexpr size_t kArenaBytes = 16384;
    CounterShm *written_;
    Endpoint *to_ = nullptr;    // null if nothing is gathered
    const char *end_ = nullptr; // end of the last part
    size_t count_ = 0;
    std::array<iovec, kMaxParts> parts_;
    std::unique_ptr<char[]> arena_;
    size_t arena_used_ = 0;
    std::string records_; // TLS records from the last seal()
};

} // namespace pgbalancer
