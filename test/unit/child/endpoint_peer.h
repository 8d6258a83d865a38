// endpoint_peer.h: an Endpoint with both ends of its socket, whose kernel takes little at a time.
#pragma once

#include "child/protocol/endpoint.h"

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <sys/socket.h>

namespace pgbalancer {

// Bytes that show where they are missing or doubled.
inline std::string pattern(size_t size, unsigned seed) {
    std::string out(size, '\0');
    for (size_t i = 0; i < size; i++) {
        out[i] = static_cast<char>((i * 31 + i / 251 + seed) & 0xff);
    }
    return out;
}

// A kernel that refuses io_uring is said so, and the other way is tried twice.
inline std::shared_ptr<SocketRing> make_ring() {
    auto made = SocketRing::make();
    if (!made) {
        fprintf(stderr, "io_uring: %s\n", made.error().message.c_str());
        return nullptr;
    }
    return *made;
}

class Peer : public Endpoint {
  public:
    virtual ~Peer() = default;
    Peer() {
        int pair[2];
        const int small = 4096;
        if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) != 0 ||
            setsockopt(pair[0], SOL_SOCKET, SO_SNDBUF, &small, sizeof small) != 0) {
            abort();
        }
        fd_ = UniqueFd(pair[0]);
        far_ = UniqueFd(pair[1]);
    }
    bool write_more() { return write_pending(); }
    // Its short sends wait for the end of the turn from now on, or no more.
    void join_turn(BatchedSends &sends) { gather(sends); }
    void leave_turn() { send_at_once(); }
    void hang_up() { far_.reset(); }
    // What has arrived so far, all of it.
    const std::string &received() {
        char bytes[65536];
        for (;;) {
            const ssize_t n = recv(far_.get(), bytes, sizeof bytes, 0);
            if (n <= 0) {
                return received_;
            }
            received_.append(bytes, static_cast<size_t>(n));
        }
    }

    // From the far end.
    void say(std::string_view bytes) {
        if (send(far_.get(), bytes.data(), bytes.size(), MSG_NOSIGNAL) != static_cast<ssize_t>(bytes.size())) {
            abort();
        }
    }
    bool become_readable(BatchedReceives &receives) { return join_read_batch(receives); }
    void read_now() {
        char room[65536];
        const ssize_t n = receive(room);
        read_.append(room, n > 0 ? static_cast<size_t>(n) : 0);
    }
    const std::string &read() const { return read_; }

    int blocked_calls = 0;
    ssize_t last_result = 1; // of on_received()
    std::function<void()> on_read;

  protected:
    UniqueFd far_;

  private:
    void on_blocked() override { blocked_calls++; }
    void on_received(const char *bytes, ssize_t result) override {
        last_result = result;
        if (result > 0) {
            read_.append(bytes, static_cast<size_t>(result));
        }
        if (result == -EINTR || last_read_was_large()) {
            read_now();
        }
        if (on_read) {
            on_read();
        }
    }
    std::string received_;
    std::string read_;
};

} // namespace pgbalancer
