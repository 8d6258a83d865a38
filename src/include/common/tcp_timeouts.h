// tcp_timeouts.h: how a process notices that the machine at the other end of a TCP connection is gone. Any process.
//
// The kernel's keepalives watch an idle connection. They pause while data waits for its acknowledgement, and
// SilenceWatch covers that time. The socket option TCP_USER_TIMEOUT is not used for it, because that option also
// closes the connection of a living peer that reads nothing.
#pragma once

#include <chrono>
#include <cstdint>
#include <unordered_map>

namespace pgbalancer {

// The parameters tcp_keepalives_* and tcp_user_timeout. 0 means the operating system's default.
struct TcpTimeouts {
    std::chrono::seconds idle{0};
    std::chrono::seconds interval{0};
    int count = 0;
    std::chrono::milliseconds user_timeout{0};
    bool operator==(const TcpTimeouts &) const = default;
};

// Turns on keepalives and TCP_NODELAY. An accepted socket inherits the options from its listener. Has no effect on a
// Unix-domain socket.
void set_tcp_options(int socket, const TcpTimeouts &timeouts);

// Makes close() discard the bytes that the peer has not acknowledged, and reset the connection.
void discard_on_close(int socket);

// Finds silent sockets: data is waiting, and the peer has acknowledged nothing for too long. A peer that does not read
// still answers the kernel's window probes, so it is not silent. The owner of the sockets examines them in rounds.
class SilenceWatch {
  public:
    // Begins a round, and forgets the sockets that the last round did not examine.
    void begin_round(int64_t now_ms, std::chrono::milliseconds limit);
    // Returns true if the socket has undelivered data, and its peer has answered no packet within the limit. Costs two
    // system calls.
    bool is_silent(int socket);
    // True if the socket had undelivered data in the last round, so that this round should examine it again.
    bool is_watched(int socket) const { return !last_.empty() && last_.contains(socket); }

  private:
    // By descriptor: since when the socket's packets have been unanswered. A new socket with the same descriptor does
    // no harm, because its peer has answered since then.
    using Unanswered = std::unordered_map<int, int64_t>;
    Unanswered last_;
    Unanswered current_;
    int64_t now_ms_ = 0;
    int64_t limit_ms_ = 0;
};

} // namespace pgbalancer
