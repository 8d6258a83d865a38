// batched_io.h: reads all sockets that are ready in one turn of the event loop with one system call, and sends the
// output of the turn with another. With many clients, entering the kernel costs more than the work done there.
#pragma once

#include "common/result.h"
#include "shm/layout.h"

#include <array>
#include <cstddef>
#include <memory>
#include <span>
#include <sys/types.h>
#include <sys/uio.h>
#include <utility>

struct io_uring;

namespace pgbalancer {

class Endpoint;

// Sends or receives on many sockets in one system call, with io_uring. No other class uses liburing. Each worker
// creates its own ring after the fork. No operation is still pending when a call returns.
class SocketRing {
  public:
    struct Transfer {
        int fd;
        char *bytes;
        size_t size;
        ssize_t result; // as from send() or recv(), but -errno on failure
    };

    // Fails if the kernel refuses io_uring, as in many containers, or its io_uring cannot send and receive.
    static Result<std::shared_ptr<SocketRing>> make();
    ~SocketRing();
    SocketRing(const SocketRing &) = delete;
    SocketRing &operator=(const SocketRing &) = delete;

    static constexpr size_t kMaxTransfers = 256;
    // An array of kMaxTransfers transfers. It is not initialized, so its pages take no memory until they are used.
    using Transfers = std::unique_ptr<Transfer[]>;
    static Transfers make_transfers() { return std::make_unique_for_overwrite<Transfer[]>(kMaxTransfers); }

    // Run at most kMaxTransfers transfers in order, like send() with MSG_NOSIGNAL and recv(), both with MSG_DONTWAIT.
    // Both return false if the ring has become unusable; transfers that were not done then have the result -EINTR.
    [[nodiscard]] bool send(std::span<Transfer> transfers);
    [[nodiscard]] bool receive(std::span<Transfer> transfers);

  private:
    explicit SocketRing(std::unique_ptr<io_uring> ring);
    template <class Prepare> bool submit(std::span<Transfer> transfers, Prepare prepare);
    void discard();
    std::unique_ptr<io_uring> ring_; // null after discard()
};

// Reads all sockets that are readable in one turn of the event loop with one system call.
//
// The input is handed to the endpoints one after another, as if each had read its own socket. Long input is better read
// separately into a larger buffer. So an endpoint that fills its buffer here reads the rest by itself at once, and also
// reads by itself the next time. One per worker, for clients and servers.
class BatchedReceives {
  public:
    BatchedReceives() : room_(new char[kBytesPerSocket * kMaxTransfers + kDecryptedBytes]) {}
    BatchedReceives(const BatchedReceives &) = delete;
    BatchedReceives &operator=(const BatchedReceives &) = delete;

    void use(std::shared_ptr<SocketRing> ring) { ring_ = std::move(ring); } // with null, each endpoint reads by itself

    bool holds_one_socket() const { return count_ == 1; }
    // Adds the endpoint to the batch. Returns false if the endpoint must read by itself now.
    bool add(Endpoint &from);
    void deliver() {
        if (count_ == 1) {
            receive_one();
        } else if (count_ != 0) {
            receive_all();
        }
    }
    // Removes an endpoint from the batch, because it is closing or is read in another way.
    void forget(Endpoint &endpoint);

    // Buffer size per socket. Not a power of two, or all buffers would compete for the same CPU cache lines.
    static constexpr ssize_t kBytesPerSocket = 8192 + 128;

  private:
    static constexpr size_t kMaxTransfers = SocketRing::kMaxTransfers;
    static constexpr size_t kDecryptedBytes =
        kBytesPerSocket + 16384; // decrypted input: one buffer plus one TLS record
    void receive_one();
    void receive_all();

    std::shared_ptr<SocketRing> ring_;
    std::unique_ptr<char[]> room_; // not initialized, so unused pages take no memory
    size_t count_ = 0;
    bool delivers_ = false;
    std::array<Endpoint *, kMaxTransfers> readable_{}; // an entry is null after forget() or delivery
    SocketRing::Transfers receives_ = SocketRing::make_transfers();
};

// Collects the output of one turn of the event loop, and sends it to all sockets with one system call.
//
// A batch has only one send per socket, because a second send could overtake the rest of a partial send. Outgoing sends
// long output directly, so little is copied. One per worker, for clients and servers.
class BatchedSends {
  public:
    BatchedSends() : arena_(new char[kArenaBytes]) {}
    BatchedSends(const BatchedSends &) = delete;
    BatchedSends &operator=(const BatchedSends &) = delete;

    void use(std::shared_ptr<SocketRing> ring) { ring_ = std::move(ring); } // with null, each send is a system call

    // If `yes`, output is sent at once instead of being batched, for the rest of the turn.
    void send_at_once(bool yes) { at_once_ = yes; }
    bool sends_at_once() const { return at_once_; }

    static constexpr size_t kMaxBatchedBytes = 2048; // longer output is not batched
    // Copies the parts into the batch. `written` counts the bytes sent, as in Outgoing.
    void add(Endpoint &to, std::span<const iovec> parts, size_t size, CounterShm *written);
    bool empty() const { return count_ == 0; }
    void deliver() {
        if (count_ != 0) {
            send_all();
        }
    }
    // Moves the endpoint's batched output to its pending bytes.
    void take_back(Endpoint &endpoint);

  private:
    struct Entry {
        Endpoint *to; // null entries are skipped
        CounterShm *written;
    };
    static constexpr size_t kArenaBytes = 65536;
    void send_all();

    std::shared_ptr<SocketRing> ring_;
    std::unique_ptr<char[]> arena_;
    size_t used_ = 0;
    size_t count_ = 0;
    bool at_once_ = false;
    std::unique_ptr<Entry[]> entries_ = std::make_unique_for_overwrite<Entry[]>(SocketRing::kMaxTransfers);
    SocketRing::Transfers sends_ = SocketRing::make_transfers();
};

} // namespace pgbalancer
