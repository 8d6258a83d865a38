#include "watchdog/transport/peer_connection.h"

#include "common/network.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <fmt/core.h>
#include <map>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

constexpr size_t kEncryptAtOnceBytes = 65536;
constexpr size_t kRecordBytes = 16384;
constexpr size_t kHandshakeReadBytes = 4096;
constexpr uint64_t kMaxHandshakeBytes = 40960; // with certificates; a few hundred without

// A reset counts as a normal close, because closing a connection with unread data resets it.
Error network_error(int status) {
    const bool closed = status == UV_EOF || status == UV_ECONNRESET || status == UV_EPIPE;
    return Error{closed ? "" : uv_strerror(status)};
}

std::string other_address(uv_tcp_t *socket) {
    sockaddr_storage address{};
    int size = sizeof address;
    if (uv_tcp_getpeername(socket, reinterpret_cast<sockaddr *>(&address), &size) != 0) {
        return "?";
    }
    const auto read = PeerAddress::from_sockaddr(reinterpret_cast<sockaddr *>(&address), static_cast<socklen_t>(size));
    return read ? read->text() : "?";
}

constexpr size_t kMaxAddresses = 8;

// The minimum retransmission timeout. It allows several retries within a mandate of half a second. By default the
// kernel would wait 200 ms, then 400 ms, and so on.
constexpr int kMinRetransmitUs = 20'000;
constexpr int kTcpRtoMinOption = 45; // TCP_RTO_MIN_US, since Linux 6.15
// With other algorithms, such as bbr, the kernel never treats the stream as thin, and doubles each retransmit delay.
constexpr std::string_view kCongestionControl = "reno";

bool read_numeric(const PeerHost &host, sockaddr_storage &address) {
    return uv_ip4_addr(host.name.c_str(), host.port, reinterpret_cast<sockaddr_in *>(&address)) == 0 ||
           uv_ip6_addr(host.name.c_str(), host.port, reinterpret_cast<sockaddr_in6 *>(&address)) == 0;
}

constexpr int kMaxAcceptsPerTurn = 8; // lets other events run in between

} // namespace

// ---- An open connection ----

TlsLink::TlsLink(UvHandle<uv_tcp_t> socket, TlsSession session, Owner &owner)
    : loop_(socket->loop), socket_(std::move(socket)), session_(std::move(session)), owner_(&owner),
      address_(other_address(socket_.get())), heard_at_ms_(uv_now(loop_)) {
    socket_->data = this;
}

void TlsLink::pause() {
    paused_ = true;
    if (socket_) {
        uv_read_stop(reinterpret_cast<uv_stream_t *>(socket_.get()));
    }
}

void TlsLink::resume() {
    paused_ = false;
    if (!socket_) {
        return;
    }
    uv_read_start(
        reinterpret_cast<uv_stream_t *>(socket_.get()),
        [](uv_handle_t *handle, size_t size, uv_buf_t *room) noexcept {
            const auto *link = static_cast<TlsLink *>(handle->data);
            size = link != nullptr && link->open_ ? size : kHandshakeReadBytes;
            *room = uv_buf_init(static_cast<char *>(malloc(size)), static_cast<unsigned>(size));
        },
        [](uv_stream_t *stream, ssize_t size, const uv_buf_t *bytes) noexcept {
            if (auto *link = static_cast<TlsLink *>(stream->data); link != nullptr) {
                link->on_read(size, bytes->base);
            }
            free(bytes->base);
        });
    deliver(); // data that was already received when the link was paused
}

void TlsLink::on_read(ssize_t size, const char *bytes) {
    if (size < 0) {
        end(network_error(static_cast<int>(size)));
        return;
    }
    received_ += static_cast<uint64_t>(size);
    heard_at_ms_ = uv_now(loop_);
    if (!open_ && received_ > kMaxHandshakeBytes) {
        end(Error{"the handshake is too long"});
        return;
    }
    session_.receive({bytes, static_cast<size_t>(size)});
    deliver();
}

void TlsLink::deliver() {
    std::array<char, kRecordBytes> text;
    while (socket_ && !paused_ && !finishing_) {
        const Result<size_t> got = session_.read(text);
        if (!open_ && session_.is_open()) {
            open_ = true;
            owner_->on_open();
            if (!socket_ || finishing_) {
                break;
            }
        }
        if (!got) {
            flush(); // sends the TLS alert with the reason
            end(got.error());
            return;
        }
        if (*got == 0) {
            break;
        }
        owner_->on_bytes({text.data(), *got});
    }
    flush();
}

void TlsLink::write(std::string_view text) {
    if (sent_ > text_.size() / 2) {
        text_.erase(0, sent_);
        sent_ = 0;
    }
    text_ += text;
    flush();
}

void TlsLink::write_frame(std::string_view payload) {
    std::string frame;
    append_frame(frame, payload);
    write(frame);
}

void TlsLink::flush() {
    if (!socket_ || writing_) {
        return;
    }
    if (open_ && waiting_bytes() > 0) {
        const std::string_view piece = std::string_view(text_).substr(sent_, kEncryptAtOnceBytes);
        if (!session_.write(piece)) {
            return; // the next read reports the error
        }
        sent_ += piece.size();
    }
    if (std::string bytes = session_.take_outgoing(); !bytes.empty()) {
        writing_ = start_write<&TlsLink::on_written, TlsLink>(reinterpret_cast<uv_stream_t *>(socket_.get()),
                                                              std::move(bytes));
    }
}

void TlsLink::on_written(int status) {
    writing_ = false;
    if (status < 0) {
        end(network_error(status));
        return;
    }
    flush();
    if (!writing_ && finishing_) {
        retire();
    } else if (!writing_) {
        owner_->on_room();
    }
}

void TlsLink::finish() {
    finishing_ = true;
    pause();
    flush();
    if (!writing_) {
        retire();
    }
}

void TlsLink::end(const Error &why) {
    if (socket_) {
        retire();
        if (!finishing_) {
            owner_->on_end(why);
        }
    }
}

// ---- Connecting by TCP ----

// The connect timeout is short: the kernel resends a lost first packet only after a second, so a new attempt is faster.
PeerTimeouts PeerTimeouts::within(std::chrono::milliseconds election_timeout) {
    PeerTimeouts timeouts;
    timeouts.address =
        std::clamp(election_timeout / 2, std::chrono::milliseconds(100), std::chrono::milliseconds(1000));
    timeouts.silence = election_timeout * 3 / 2;
    return timeouts;
}

void set_peer_socket_options(int fd, const PeerTimeouts &timeouts) {
    const int on = 1;
    const int seconds = 1;
    const int probes = 3;
    const auto silence = static_cast<unsigned>(timeouts.silence.count());
    // Errors are ignored: if the kernel lacks an option, losses are only detected later.
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_THIN_LINEAR_TIMEOUTS, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, kTcpRtoMinOption, &kMinRetransmitUs, sizeof kMinRetransmitUs);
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

PeerDial::PeerDial(uv_loop_t *loop, PeerHost &host, const PeerTimeouts &timeouts, Done done)
    : loop_(loop), host_(host), timeouts_(timeouts), done_(std::move(done)) {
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
    timer_.arm<&PeerDial::on_time_out>(loop_, timeouts_.lookup, this);
}

void PeerDial::on_found(int status, const addrinfo *found) {
    if (next_ > 0) {
        return; // too late: the previously known addresses are already being tried
    }
    if (status == 0) {
        host_.known.clear();
        for (; found != nullptr && host_.known.size() < kMaxAddresses; found = found->ai_next) {
            memcpy(&host_.known.emplace_back(), found->ai_addr, found->ai_addrlen);
        }
    } else {
        why_ = fmt::format("could not resolve \"{}\": {}", host_.name, uv_strerror(status));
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
        set_peer_socket_options(fd, timeouts_);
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
            timer_.arm<&PeerDial::on_time_out>(loop_, timeouts_.address, this);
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
        why_ = fmt::format("looking up \"{}\" timed out", host_.name);
        addresses_ = host_.known;
    } else {
        why_ = "no answer";
    }
    if (next_ > 0 || !addresses_.empty()) {
        try_next();
    }
}

// ---- Calling a peer ----

PeerCall::PeerCall(uv_loop_t *loop, const PeerCredentials &credentials, PeerContact &contact, Hello hello,
                   const PeerTimeouts &timeouts, Done done)
    : loop_(loop), credentials_(credentials), contact_(contact), hello_(std::move(hello)), timeouts_(timeouts),
      done_(std::move(done)) {
    dial();
}

void PeerCall::dial() {
    timer_.disarm();
    dial_ = std::make_unique<PeerDial>(
        loop_, contact_.host, timeouts_,
        [this](UvHandle<uv_tcp_t> socket, const std::string &why) { on_dialled(std::move(socket), why); });
}

void PeerCall::on_dialled(UvHandle<uv_tcp_t> socket, const std::string &why) {
    dial_.reset();
    if (!socket) {
        fail(why, false);
        return;
    }
    frames_ = {};
    link_.reset(new TlsLink(std::move(socket), credentials_.call(contact_.config.id, contact_.key_index), *this));
    timer_.arm<&PeerCall::on_time_out>(loop_, timeouts_.greeting, this);
    link_->start();
}

void PeerCall::on_open() {
    if (const Status known = credentials_.check(link_->session(), contact_.config); !known) {
        fail(known.error().message, true);
        return;
    }
    link_->write_frame(hello_.text());
}

void PeerCall::on_bytes(std::string_view bytes) {
    frames_.add(bytes);
    std::string_view frame;
    const FrameReader::Found found = frames_.next(kMaxHelloBytes, frame);
    if (found == FrameReader::Found::nothing) {
        return;
    }
    const auto welcome = found == FrameReader::Found::frame ? Welcome::from_text(frame) : std::nullopt;
    if (!welcome) {
        fail("the answer does not come from a pgbalancer", true);
    } else if (!welcome->refusal.empty()) {
        fail(std::string(kRefusalPrefix) + welcome->refusal, true);
    } else {
        timer_.disarm();
        const Done done = std::move(done_);
        done({.link = std::move(link_), .early = frames_.take_rest(), .problem = {}});
    }
}

// A peer that does not know the key sends a TLS alert. A peer that just closes the connection may be shutting down.
void PeerCall::on_end(const Error &why) {
    if (++keys_tried_ < credentials_.key_count()) {
        contact_.key_index = (contact_.key_index + 1) % credentials_.key_count();
        link_.reset();
        dial();
        return;
    }
    const bool refused = why.message.contains("alert"); // as in OpenSSL's alert messages
    fail((refused ? credentials_.refused_text() : "the peer closed the connection during the handshake") +
             (why.message.empty() ? "" : fmt::format(" ({})", why.message)),
         refused);
}

void PeerCall::on_time_out() { fail("the handshake timed out", true); }

void PeerCall::fail(const std::string &problem, bool refused) {
    timer_.disarm();
    link_.reset();
    const Done done = std::move(done_);
    done({.link = nullptr, .early = {}, .problem = problem, .refused = refused});
}

// ---- Accepting callers ----

class PeerAcceptor::PendingCaller final : private TlsLink::Owner {
  public:
    PendingCaller(PeerAcceptor &acceptor, UvHandle<uv_tcp_t> socket)
        : acceptor_(acceptor), link_(new TlsLink(std::move(socket), acceptor.credentials_->answer(), *this)),
          address_(link_->address()) {
        timer_.arm<&PendingCaller::on_time_out>(acceptor.loop_, acceptor.timeouts_.greeting, this);
        link_->start();
    }
    const std::string &address() const { return address_; }

  private:
    void on_bytes(std::string_view bytes) override {
        frames_.add(bytes);
        std::string_view frame;
        const FrameReader::Found found = frames_.next(kMaxHelloBytes, frame);
        if (found == FrameReader::Found::nothing) {
            return;
        }
        const auto hello = found == FrameReader::Found::frame ? Hello::from_text(frame) : std::nullopt;
        const std::string refusal =
            hello ? acceptor_.owner_.check_caller(*hello, *link_) : "the caller is not a compatible pgbalancer";
        if (!refusal.empty()) {
            refuse(refusal);
            return;
        }
        Accepted caller{.hello = *hello, .link = std::move(link_), .early = frames_.take_rest()};
        PeerAcceptor &acceptor = acceptor_;
        acceptor.remove(*this);
        acceptor.owner_.on_accepted(std::move(caller));
    }
    // Sends the reason to the caller, which has until the greeting timeout to read it.
    void refuse(const std::string &why) {
        link_->write_frame(Welcome{.refusal = why}.text());
        link_->finish();
        refused_ = true;
        acceptor_.owner_.on_refused(address_, why, true);
    }
    void on_end(const Error &why) override {
        const std::string &problem = link_->session().handshake().problem;
        leave(!problem.empty() || why.message.empty() ? problem : fmt::format("the handshake failed: {}", why.message));
    }
    void on_time_out() { leave("the caller did not identify itself in time"); }
    // Drops the caller. `why` is empty if the caller closed the connection itself, as a port check does.
    void leave(const std::string &why) {
        PeerAcceptor &acceptor = acceptor_;
        const std::string address = address_;
        const bool is_new = !refused_ && !why.empty();
        const bool is_peer = link_ && !link_->session().handshake().problem.empty();
        acceptor.remove(*this);
        if (is_new) {
            acceptor.owner_.on_refused(address, why, is_peer);
        }
    }

    PeerAcceptor &acceptor_;
    TlsLinkPtr link_;
    std::string address_;
    FrameReader frames_;
    bool refused_ = false;
    UvTimer timer_;
};

PeerAcceptor::PeerAcceptor(uv_loop_t *loop, const std::vector<int> &listeners, Owner &owner)
    : loop_(loop), owner_(owner), listeners_(listeners) {}

PeerAcceptor::~PeerAcceptor() = default;

void PeerAcceptor::use(const PeerCredentials &credentials, const PeerTimeouts &timeouts) {
    pending_.clear();
    credentials_ = &credentials;
    timeouts_ = timeouts;
    if (polls_.empty()) {
        listen();
    }
}

void PeerAcceptor::listen() {
    for (const int listener : listeners_) {
        auto poll = std::make_unique<uv_poll_t>();
        if (uv_poll_init(loop_, poll.get(), listener) != 0) {
            continue;
        }
        poll->data = this;
        UvHandle<uv_poll_t> &added = polls_.emplace_back(poll.release());
        uv_poll_start(added.get(), UV_READABLE, [](uv_poll_t *ready, int, int) noexcept {
            uv_os_fd_t fd = -1;
            uv_fileno(reinterpret_cast<uv_handle_t *>(ready), &fd);
            if (auto *acceptor = static_cast<PeerAcceptor *>(ready->data); acceptor != nullptr) {
                acceptor->accept_some(fd);
            }
        });
    }
}

void PeerAcceptor::accept_some(int listener) {
    for (int i = 0; i < kMaxAcceptsPerTurn; i++) {
        UniqueFd fd(accept4(listener, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
        if (!fd) {
            if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
                polls_.clear(); // the listener would stay readable, and the loop would spin
                pause_.arm<&PeerAcceptor::listen>(loop_, std::chrono::milliseconds(100), this);
            }
            return;
        }
        make_room();
        set_peer_socket_options(fd.get(), timeouts_);
        auto socket = std::make_unique<uv_tcp_t>();
        if (uv_tcp_init(loop_, socket.get()) != 0) {
            return;
        }
        UvHandle<uv_tcp_t> owned(socket.release());
        if (uv_tcp_open(owned.get(), fd.get()) == 0) {
            fd.release();
            pending_.push_back(std::make_unique<PendingCaller>(*this, std::move(owned)));
        }
    }
}

void PeerAcceptor::make_room() {
    if (pending_.size() < kMaxPendingCallers) {
        return;
    }
    std::map<std::string_view, size_t> count;
    for (const auto &caller : pending_) {
        count[caller->address()]++;
    }
    const auto most = std::ranges::max_element(count, {}, [](const auto &entry) { return entry.second; });
    pending_.erase(
        std::ranges::find_if(pending_, [&](const auto &caller) { return caller->address() == most->first; }));
}

void PeerAcceptor::remove(const PendingCaller &caller) {
    pending_.remove_if([&caller](const auto &other) { return other.get() == &caller; });
}

} // namespace pgbalancer
