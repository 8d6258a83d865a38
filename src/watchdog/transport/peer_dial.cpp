#include "watchdog/transport/peer_dial.h"

#include <algorithm>
#include <cstring>
#include <netinet/in.h>
#include <netinet/tcp.h>

namespace pgbalancer {

namespace {

constexpr size_t kMostAddresses = 8;

// The minimum retransmission timeout. It allows several retries within a lease of half a second. By default the kernel
// would wait 200 ms, then 400 ms, and so on.
constexpr int kRepeatUs = 20'000;
constexpr int kRtoMinUs = 45; // TCP_RTO_MIN_US, since Linux 6.15
// With other algorithms, such as bbr, the kernel never treats the stream as thin, and doubles each retransmit delay.
constexpr std::string_view kCongestionControl = "reno";

bool read_numeric(const PeerHost &host, sockaddr_storage &address) {
    return uv_ip4_addr(host.name.c_str(), host.port, reinterpret_cast<sockaddr_in *>(&address)) == 0 ||
           uv_ip6_addr(host.name.c_str(), host.port, reinterpret_cast<sockaddr_in6 *>(&address)) == 0;
}

} // namespace

// The connect timeout is short: the kernel resends a lost first packet only after a second, so a new attempt is faster.
PeerPatience PeerPatience::within(std::chrono::milliseconds election_timeout) {
    PeerPatience patience;
    patience.address =
        std::clamp(election_timeout / 2, std::chrono::milliseconds(100), std::chrono::milliseconds(1000));
    patience.silence = election_timeout * 3 / 2;
    return patience;
}

void set_peer_socket_options(int fd, const PeerPatience &patience) {
    const int on = 1;
    const int seconds = 1;
    const int probes = 3;
    const auto silence = static_cast<unsigned>(patience.silence.count());
    // Errors are ignored: if the kernel lacks an option, losses are only detected later.
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_THIN_LINEAR_TIMEOUTS, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, kRtoMinUs, &kRepeatUs, sizeof kRepeatUs);
    setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, kCongestionControl.data(), kCongestionControl.size());
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &silence, sizeof silence);
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof seconds);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &seconds, sizeof seconds);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
}

struct PeerDial::Lookup {
    uv_getaddrinfo_t request{};
    PeerDial *dial = nullptr; // null if the PeerDial has been destroyed
};

PeerDial::PeerDial(uv_loop_t *loop, PeerHost &host, const PeerPatience &patience, Done done)
    : loop_(loop), host_(host), patience_(patience), done_(std::move(done)) {
    sockaddr_storage numeric{};
    if (read_numeric(host_, numeric)) {
        addresses_ = {numeric};
        timer_.arm<&PeerDial::try_next>(loop_, std::chrono::milliseconds(0), this);
    } else {
        timer_.arm<&PeerDial::look_up>(loop_, std::chrono::milliseconds(0), this);
    }
}

PeerDial::~PeerDial() {
    if (lookup_ != nullptr) {
        lookup_->dial = nullptr;
        uv_cancel(reinterpret_cast<uv_req_t *>(&lookup_->request));
    }
}

void PeerDial::look_up() {
    auto lookup = std::make_unique<Lookup>();
    lookup->dial = this;
    lookup->request.data = lookup.get();
    addrinfo hints{};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_NUMERICSERV;
    const int status = uv_getaddrinfo(
        loop_, &lookup->request,
        [](uv_getaddrinfo_t *request, int result, addrinfo *found) noexcept {
            const std::unique_ptr<Lookup> done(static_cast<Lookup *>(request->data));
            if (done->dial != nullptr) {
                done->dial->lookup_ = nullptr;
                done->dial->on_found(result, found);
            }
            uv_freeaddrinfo(found);
        },
        host_.name.c_str(), std::to_string(host_.port).c_str(), &hints);
    if (status != 0) {
        on_found(status, nullptr);
        return;
    }
    lookup_ = lookup.release();
    timer_.arm<&PeerDial::on_time_out>(loop_, patience_.lookup, this);
}

void PeerDial::on_found(int status, const addrinfo *found) {
    if (next_ > 0) {
        return; // too late: the previously known addresses are already being tried
    }
    if (status == 0) {
        host_.known.clear();
        for (; found != nullptr && host_.known.size() < kMostAddresses; found = found->ai_next) {
            memcpy(&host_.known.emplace_back(), found->ai_addr, found->ai_addrlen);
        }
    } else {
        why_ = "could not resolve \"" + host_.name + "\": " + uv_strerror(status);
    }
    addresses_ = host_.known;
    try_next();
}

void PeerDial::try_next() {
    socket_.reset();
    timer_.disarm();
    if (next_ >= addresses_.size()) {
        const Done done = std::move(done_); // may destroy this
        done(nullptr, std::string(why_));
        return;
    }
    const sockaddr_storage &address = addresses_[next_++];
    auto socket = std::make_unique<uv_tcp_t>();
    int status = uv_tcp_init_ex(loop_, socket.get(), address.ss_family);
    if (status == 0) {
        socket_.reset(socket.release());
        socket_->data = this;
        uv_os_fd_t fd = -1;
        uv_fileno(reinterpret_cast<uv_handle_t *>(socket_.get()), &fd);
        set_peer_socket_options(fd, patience_);
        auto request = std::make_unique<uv_connect_t>();
        status = uv_tcp_connect(request.get(), socket_.get(), reinterpret_cast<const sockaddr *>(&address),
                                [](uv_connect_t *request, int result) noexcept {
                                    const std::unique_ptr<uv_connect_t> done(request);
                                    if (auto *dial = static_cast<PeerDial *>(request->handle->data); dial != nullptr) {
                                        dial->on_connected(result);
                                    }
                                });
        if (status == 0) {
            (void)request.release(); // the callback frees the request
            timer_.arm<&PeerDial::on_time_out>(loop_, patience_.address, this);
            return;
        }
    }
    why_ = uv_strerror(status);
    timer_.arm<&PeerDial::try_next>(loop_, std::chrono::milliseconds(0), this);
}

void PeerDial::on_connected(int status) {
    if (status != 0) {
        why_ = uv_strerror(status);
        try_next();
        return;
    }
    timer_.disarm();
    socket_->data = nullptr;
    const Done done = std::move(done_); // may destroy this
    done(std::move(socket_), {});
}

void PeerDial::on_time_out() {
    if (next_ == 0) { // the lookup hangs
        why_ = "looking up \"" + host_.name + "\" timed out";
        addresses_ = host_.known;
    } else {
        why_ = "no answer";
    }
    if (next_ > 0 || !addresses_.empty()) {
        try_next();
    }
}

} // namespace pgbalancer
