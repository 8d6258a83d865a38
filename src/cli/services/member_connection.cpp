#include "cli/services/member_connection.h"

#include "common/clock.h"
#include "common/keyed_tls.h"
#include "common/peer_messages.h"
#include "common/tcp_timeouts.h"

#include <algorithm>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>

namespace pgbalancer {

namespace {

// The names of keys are "pgbalancer-member/1 KEY FROM TO" and "pgbalancer-join/1 ID".
constexpr std::string_view kMemberKeyScheme = "pgbalancer-member/1";
constexpr std::string_view kTokenKeyPrefix = "pgbalancer-join/1 ";

constexpr std::chrono::seconds kMemberConnectTime{2};
constexpr std::chrono::seconds kCallerHandshakeTime{2};
constexpr std::chrono::seconds kServiceHandshakeTime{5}; // systemd must start the service first

// In monotonic time; nullopt means no limit.
using LinkDeadline = std::optional<std::chrono::nanoseconds>;

LinkDeadline link_deadline(std::optional<std::chrono::milliseconds> timeout) {
    return timeout ? LinkDeadline(monotonic_now() + *timeout) : std::nullopt;
}

// Returns false, with errno set, if the deadline passes first.
bool await_link(int socket, short events, LinkDeadline deadline) {
    for (;;) {
        const auto left =
            std::chrono::ceil<std::chrono::milliseconds>(deadline.value_or(monotonic_now()) - monotonic_now());
        pollfd watched{.fd = socket, .events = events, .revents = 0};
        const int ready =
            poll(&watched, 1, deadline ? static_cast<int>(std::clamp<int64_t>(left.count(), 0, INT32_MAX)) : -1);
        if (ready == 0) {
            errno = ETIMEDOUT;
        }
        if (ready >= 0 || errno != EINTR) {
            return ready > 0;
        }
    }
}

// Returns an empty descriptor, with errno set, on failure.
UniqueFd connect_member_address(const addrinfo &address, LinkDeadline deadline) {
    UniqueFd fd(socket(address.ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
    int error = 0;
    socklen_t size = sizeof error;
    if (!fd || (connect(fd.get(), address.ai_addr, address.ai_addrlen) != 0 && errno != EINPROGRESS) ||
        !await_link(fd.get(), POLLOUT, deadline) || getsockopt(fd.get(), SOL_SOCKET, SO_ERROR, &error, &size) != 0) {
        error = errno;
    }
    if (error != 0) {
        fd.reset();
        errno = error;
    }
    return fd;
}

// The addresses of the host share the time limit.
Result<UniqueFd> connect_member_host(const std::string &host, uint16_t port) {
    addrinfo wanted{};
    wanted.ai_socktype = SOCK_STREAM;
    addrinfo *first = nullptr;
    if (const int failure = getaddrinfo(host.c_str(), std::to_string(port).c_str(), &wanted, &first); failure != 0) {
        return make_error("could not find the address of \"{}\": {}", printable(host), gai_strerror(failure));
    }
    const CHandle<addrinfo, freeaddrinfo> addresses(first);
    int left = 0;
    for (const addrinfo *address = first; address != nullptr; address = address->ai_next) {
        left++;
    }
    const auto end = monotonic_now() + kMemberConnectTime;
    for (const addrinfo *address = first; address != nullptr; address = address->ai_next) {
        const auto now = monotonic_now();
        if (UniqueFd fd = connect_member_address(*address, now + (end - now) / left--)) {
            return fd;
        }
    }
    const char *reason = strerror(errno);
    return make_error("could not connect to {}: {}", host_and_port(host, port), reason);
}

Key key_of_token(const JoinToken &token) { return expand_key(token.secret, std::string(kTokenKeyPrefix) + token.id); }

// Returns nullopt if this machine has no key of that name.
std::optional<Key> find_caller_key(const Config &config, const PeerKeys &keys, std::string_view name) {
    if (name.starts_with(kTokenKeyPrefix)) {
        const auto token = find_join_token(config.work_dir, name.substr(kTokenKeyPrefix.size()));
        return token && *token ? std::optional(key_of_token(**token)) : std::nullopt;
    }
    const auto member = PeerKeyName::from_text(name, kMemberKeyScheme);
    return member ? keys.secret(*member) : std::nullopt;
}

// `name` is the name of a valid key.
MemberCaller caller_with_key(std::string_view name) {
    if (const auto member = PeerKeyName::from_text(name, kMemberKeyScheme)) {
        return {.kind = MemberCaller::Kind::member, .from = member->from, .to = member->to};
    }
    return {.kind = MemberCaller::Kind::joining, .token_id = std::string(name.substr(kTokenKeyPrefix.size()))};
}

PeerAddress address_of_end(int socket, decltype(getsockname) *get_name) {
    sockaddr_storage address{};
    socklen_t size = sizeof address;
    auto *general = reinterpret_cast<sockaddr *>(&address);
    const auto found = get_name(socket, general, &size) == 0 ? PeerAddress::from_sockaddr(general, size) : std::nullopt;
    return found.value_or(PeerAddress{});
}

} // namespace

// Moves bytes between the socket and the TLS session.
struct MemberConnection::Link {
    Link(UniqueFd connected, TlsSession session);
    // Connects and shakes hands. `rejected` tells whether the other side answered, but does not have the key.
    static Result<MemberConnection> call(const std::string &host, uint16_t port, const std::string &key_name,
                                         const Key &key, bool &rejected);

    Status shake_hands(LinkDeadline deadline);
    Status flush(LinkDeadline deadline);
    // Waits for bytes, and adds their plain text to `frames`.
    Status read_more(LinkDeadline deadline);
    Error failure(std::string_view reason) const {
        return make_error("the connection with {} failed: {}", remote.text(), reason);
    }

    UniqueFd fd;
    TlsSession tls;
    FrameReader frames;
    PeerAddress local;
    PeerAddress remote;
    MemberCaller caller;
    bool tls_failed = false;
};

MemberConnection::Link::Link(UniqueFd connected, TlsSession session)
    : fd(std::move(connected)), tls(std::move(session)), local(address_of_end(fd.get(), getsockname)),
      remote(address_of_end(fd.get(), getpeername)) {
    using std::chrono::seconds;
    const auto limit_ms = static_cast<int>(std::chrono::milliseconds(kMemberSilenceLimit).count());
    set_tcp_options(fd.get(), {.idle = seconds(2), .interval = seconds(1), .user_timeout = kMemberSilenceLimit});
    (void)setsockopt(fd.get(), IPPROTO_TCP, TCP_USER_TIMEOUT, &limit_ms, sizeof limit_ms);
}

Status MemberConnection::Link::flush(LinkDeadline deadline) {
    const std::string bytes = tls.take_outgoing();
    for (std::string_view rest = bytes; !rest.empty();) {
        const ssize_t sent = ::send(fd.get(), rest.data(), rest.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
        if (sent >= 0) {
            rest.remove_prefix(static_cast<size_t>(sent));
        } else if (errno != EAGAIN || !await_link(fd.get(), POLLOUT, deadline)) {
            return failure(strerror(errno));
        }
    }
    return Ok{};
}

Status MemberConnection::Link::read_more(LinkDeadline deadline) {
    char buffer[16384];
    // poll() does not time out while a caller keeps sending, so the deadline is checked here too.
    if (deadline && monotonic_now() > *deadline + std::chrono::seconds(1)) {
        return failure(strerror(ETIMEDOUT));
    }
    if (!await_link(fd.get(), POLLIN, deadline)) {
        return failure(strerror(errno));
    }
    const ssize_t received = recv(fd.get(), buffer, sizeof buffer, MSG_DONTWAIT);
    if (received < 0) {
        return errno == EAGAIN ? Status(Ok{}) : failure(strerror(errno));
    }
    if (received == 0) {
        return make_error("{} closed the connection", remote.text());
    }
    tls.receive({buffer, static_cast<size_t>(received)});
    for (;;) {
        const auto plain = tls.read(buffer);
        if (!plain) {
            tls_failed = true;
            (void)flush(deadline); // the alert
            return failure(plain.error().message.empty() ? "the other side closed it" : plain.error().message);
        }
        if (*plain == 0) {
            return flush(deadline);
        }
        frames.add({buffer, *plain});
    }
}

Status MemberConnection::Link::shake_hands(LinkDeadline deadline) {
    (void)tls.read({}); // the calling side produces its first bytes
    Status status = flush(deadline);
    while (status && !tls.is_open()) {
        status = read_more(deadline);
    }
    if (!status) {
        return status;
    }
    if (!tls.by_key()) {
        return failure("the other side has no key");
    }
    caller = caller_with_key(tls.handshake().key_name);
    return Ok{};
}

Result<MemberConnection> MemberConnection::Link::call(const std::string &host, uint16_t port,
                                                      const std::string &key_name, const Key &key, bool &rejected) {
    rejected = false;
    const auto context = make_keyed_tls_context();
    if (!context) {
        return context.error();
    }
    auto fd = connect_member_host(host, port);
    if (!fd) {
        return fd.error();
    }
    auto link = std::make_unique<Link>(std::move(*fd), call_with_key(**context, key_name, key));
    if (const Status open = link->shake_hands(link_deadline(kServiceHandshakeTime)); !open) {
        // The member service answers every wrong key with an alert. Other programs send something else.
        rejected = link->tls_failed && (SSL_get_shutdown(link->tls.raw()) & SSL_RECEIVED_SHUTDOWN) != 0;
        return make_error("no member service answers at {}: {}", host_and_port(host, port), open.error().message);
    }
    return MemberConnection(std::move(link));
}

MemberConnection::MemberConnection(std::unique_ptr<Link> link) : link_(std::move(link)) {}
MemberConnection::MemberConnection(MemberConnection &&) noexcept = default;
MemberConnection &MemberConnection::operator=(MemberConnection &&) noexcept = default;
MemberConnection::~MemberConnection() = default;

Result<MemberConnection> MemberConnection::connect_as_member(const Config &config, int member) {
    const auto peer = std::ranges::find(config.peers, member, &PeerConfig::id);
    if (peer == config.peers.end()) {
        return make_error("there is no member {0}: hostname{0} is not set", member);
    }
    const PeerKeys keys{config.wd_authkey, config.wd_former_authkey};
    if (keys.count() == 0) {
        return Error{"requests to other members need wd_authkey"};
    }
    for (size_t index = 0; index < keys.count(); index++) {
        PeerKeyName name = keys.name(index, config.pgbalancer_node_id, member);
        name.scheme = kMemberKeyScheme;
        bool rejected = false;
        auto connection = Link::call(peer->hostname, config.wd_service_port, name.text(), *keys.secret(name), rejected);
        if (!rejected) {
            return connection;
        }
    }
    return make_error("{} has a different wd_authkey", peer->hostname);
}

Result<MemberConnection> MemberConnection::connect_with_token(const std::string &host, uint16_t port,
                                                              const JoinToken &token) {
    bool rejected = false;
    auto connection = Link::call(host, port, std::string(kTokenKeyPrefix) + token.id, key_of_token(token), rejected);
    if (rejected) {
        return make_error("{0} does not accept the token: it is mistyped, has expired, was revoked, or was made on "
                          "another machine. Run \"pgbalancer token\" on {0} for a new one",
                          host);
    }
    return connection;
}

Result<MemberConnection> MemberConnection::accept(UniqueFd socket, const Config &config) {
    const auto context = make_keyed_tls_context();
    if (!context) {
        return context.error();
    }
    const PeerKeys keys{config.wd_authkey, config.wd_former_authkey};
    // An unknown name gets a random key. It then fails as a wrong secret does, and does not show which names exist.
    const auto find_key = [&](std::string_view name) -> Result<Key> {
        Key unknown;
        random_bytes(unknown.bytes);
        return find_caller_key(config, keys, name).value_or(unknown);
    };
    auto link = std::make_unique<Link>(std::move(socket), answer_with_keys(**context, find_key));
    if (const Status open = link->shake_hands(link_deadline(kCallerHandshakeTime)); !open) {
        return make_error("{} has no valid key or token", link->remote.text());
    }
    return MemberConnection(std::move(link));
}

Status MemberConnection::send(std::string_view message, std::chrono::milliseconds timeout) {
    if (message.size() > kMaxMemberMessageBytes) {
        return make_error("a message of {} bytes is too long; the limit is {}", message.size(), kMaxMemberMessageBytes);
    }
    std::string frame;
    append_frame(frame, message);
    if (const Status written = link_->tls.write(frame); !written) {
        return link_->failure(written.error().message);
    }
    return link_->flush(link_deadline(timeout));
}

Result<std::string> MemberConnection::receive(std::optional<std::chrono::milliseconds> timeout, size_t max_bytes) {
    const LinkDeadline deadline = link_deadline(timeout);
    for (;;) {
        std::string_view frame;
        switch (link_->frames.next(max_bytes, frame)) {
        case FrameReader::Found::frame: return std::string(frame);
        case FrameReader::Found::too_long:
            return make_error("{} sent a message of more than {} bytes", link_->remote.text(), max_bytes);
        case FrameReader::Found::nothing: break;
        }
        if (const Status read = link_->read_more(deadline); !read) {
            return read.error();
        }
    }
}

int MemberConnection::socket() const { return link_->fd.get(); }
const MemberCaller &MemberConnection::caller() const { return link_->caller; }
PeerAddress MemberConnection::local_address() const { return link_->local; }
PeerAddress MemberConnection::remote_address() const { return link_->remote; }

} // namespace pgbalancer
