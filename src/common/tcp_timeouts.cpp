#include "common/tcp_timeouts.h"

#include "common/unique_fd.h"

#include <algorithm>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// TCP_RTO_MAX_MS of Linux 6.15 and its range: the longest pause between retransmissions, and between window probes.
constexpr int kTcpLongestPause = 44;
constexpr int64_t kMinPauseMs = 1000;
constexpr int64_t kMaxPauseMs = 120'000;

// A peer is silent only after this many unanswered packets in a row. The last one may still be on its way, and the loss
// of a single packet proves nothing.
constexpr int kUnansweredPackets = 3;

// Sets an option, or restores the system's default if `value` is 0. Errors are ignored: a kernel may lack the option.
void set_tcp_option(int fd, int option, int64_t value) {
    auto number = static_cast<int>(value);
    socklen_t size = sizeof number;
    if (number == 0) {
        const UniqueFd fresh(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
        (void)getsockopt(fresh.get(), IPPROTO_TCP, option, &number, &size);
    }
    (void)setsockopt(fd, IPPROTO_TCP, option, &number, sizeof number);
}

} // namespace

void set_tcp_options(int socket, const TcpTimeouts &timeouts) {
    const int on = 1;
    if (setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) != 0) {
        return;
    }
    set_tcp_option(socket, TCP_KEEPIDLE, timeouts.idle.count());
    set_tcp_option(socket, TCP_KEEPINTVL, timeouts.interval.count());
    set_tcp_option(socket, TCP_KEEPCNT, timeouts.count);
    (void)setsockopt(socket, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    // Enough window probes must fit into the limit. They also keep firewalls from forgetting the connection.
    const int64_t limit_ms = timeouts.user_timeout.count();
    set_tcp_option(socket, kTcpLongestPause,
                   limit_ms == 0 ? 0 : std::clamp(limit_ms / kUnansweredPackets, kMinPauseMs, kMaxPauseMs));
}

void discard_on_close(int socket) {
    constexpr linger kAtOnce{.l_onoff = 1, .l_linger = 0};
    (void)setsockopt(socket, SOL_SOCKET, SO_LINGER, &kAtOnce, sizeof kAtOnce);
}

void SilenceWatch::begin_round(int64_t now_ms, std::chrono::milliseconds limit) {
    last_ = std::exchange(current_, {});
    now_ms_ = now_ms;
    limit_ms_ = limit.count();
}

bool SilenceWatch::is_silent(int socket) {
    tcp_info info{};
    socklen_t size = sizeof info;
    int undelivered = 0;
    if (getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &size) != 0 || ioctl(socket, SIOCOUTQ, &undelivered) != 0) {
        return false;
    }
    const int unanswered = info.tcpi_retransmits + info.tcpi_probes; // keepalives count as probes too
    if (unanswered == 0 && undelivered == 0) {
        return false;
    }
    const auto known = last_.find(socket);
    const int64_t since_ms = unanswered > 0 && known != last_.end() ? known->second : now_ms_;
    const int64_t silent_ms = std::min<int64_t>(now_ms_ - since_ms, info.tcpi_last_ack_recv);
    current_[socket] = now_ms_ - silent_ms;
    return undelivered > 0 && unanswered >= kUnansweredPackets && silent_ms >= limit_ms_;
}

} // namespace pgbalancer
