#include "ipc/control_channel.h"

#include "common/descriptors.h"
#include "common/event_loop.h"

#include <array>
#include <cerrno>
#include <deque>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

constexpr int kSeals = F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE | F_SEAL_SEAL;
// Linux 6.3 and later can be set (vm.memfd_noexec) to add this flag's seal, or to refuse memfds without the flag.
constexpr unsigned kNotExecutable = 0x0008; // MFD_NOEXEC_SEAL
constexpr off_t kMaxTextBytes = 1 << 30;

bool is_known(uint16_t type) {
    switch (static_cast<ControlType>(type)) {
    case ControlType::shut_down:
    case ControlType::reload:
    case ControlType::reopen_logs:
    case ControlType::cancel:
    case ControlType::cancel_done:
    case ControlType::wake_up:
    case ControlType::last_client:
    case ControlType::ready:
    case ControlType::node_suspect:
    case ControlType::facts_changed:
    case ControlType::reload_done:
    case ControlType::reload_refused:
    case ControlType::drained:
    case ControlType::node_report:
    case ControlType::members:
    case ControlType::sync_report:
    case ControlType::server_needed:
    case ControlType::request:
    case ControlType::answer:
    case ControlType::operation_report:
    case ControlType::proceed:
    case ControlType::stop_operation:
    case ControlType::session:
    case ControlType::open_connection:
    case ControlType::tls_client:
    case ControlType::survey_question:
    case ControlType::survey_answer:
    case ControlType::client:
    case ControlType::agreed:
    case ControlType::in_force:
    case ControlType::propose:
    case ControlType::proposed:
    case ControlType::leader_request:
    case ControlType::leader_answer:
    case ControlType::remote_cancel:
    case ControlType::ddl_for_peers:
    case ControlType::upgrade:
    case ControlType::upgrade_order:
    case ControlType::upgrade_report:
    case ControlType::saved_socket:
    case ControlType::saved_state:
    case ControlType::leave: return true;
    }
    return false;
}

// Sets errno on failure.
bool send_control_packet(int socket, ControlType type, std::span<const std::byte> body, int fd) {
    ControlHeader header{
        .type = static_cast<uint16_t>(type), .reserved = 0, .length = static_cast<uint32_t>(body.size())};
    std::array<iovec, 2> parts{iovec{.iov_base = &header, .iov_len = sizeof header},
                               iovec{.iov_base = const_cast<std::byte *>(body.data()), .iov_len = body.size()}};
    return send_with_descriptor(socket, parts, fd) == static_cast<ssize_t>(sizeof header + body.size());
}

bool means_peer_is_gone(int error) { return error == EPIPE || error == ECONNRESET || error == ENOTCONN; }

} // namespace

class ControlChannel::SendQueue {
  public:
    SendQueue(EventLoop &loop, int socket) : loop_(loop), socket_(socket) {}

    bool empty() const { return messages_.empty(); }

    bool send(ControlType type, std::span<const std::byte> body, int fd) {
        if (messages_.empty()) {
            const bool is_sent = send_control_packet(socket_, type, body, fd);
            if (is_sent || means_peer_is_gone(errno)) {
                return is_sent;
            }
        }
        UniqueFd copy(fd < 0 ? -1 : fcntl(fd, F_DUPFD_CLOEXEC, 0));
        if (bytes_ >= kMaxBytes || (fd >= 0 && !copy)) {
            return false;
        }
        messages_.push_back({.type = type, .body = {body.begin(), body.end()}, .fd = std::move(copy)});
        bytes_ += sizeof(ControlMessage) + body.size();
        if (!writable_.armed()) {
            writable_.arm<&SendQueue::on_writable>(loop_, socket_, EV_WRITE, this);
        }
        return true;
    }

  private:
    // Bounds the memory for a peer that hangs and is never replaced.
    static constexpr size_t kMaxBytes = 128 << 20;

    void on_writable(short) {
        for (; !messages_.empty(); messages_.pop_front()) {
            const ControlMessage &next = messages_.front();
            if (!send_control_packet(socket_, next.type, next.body, next.fd.get()) && !means_peer_is_gone(errno)) {
                return;
            }
            bytes_ -= sizeof(ControlMessage) + next.body.size();
        }
        writable_.disarm();
    }

    EventLoop &loop_;
    int socket_;
    std::deque<ControlMessage> messages_;
    size_t bytes_ = 0;
    IoEvent writable_;
};

ControlChannel::ControlChannel(UniqueFd fd) : fd_(std::move(fd)) {}
ControlChannel::ControlChannel(ControlChannel &&) noexcept = default;
ControlChannel &ControlChannel::operator=(ControlChannel &&) noexcept = default;
ControlChannel::~ControlChannel() = default;

void ControlChannel::queue_when_full(EventLoop &loop) { queue_ = std::make_unique<SendQueue>(loop, fd_.get()); }

bool ControlChannel::has_queued_messages() const { return queue_ != nullptr && !queue_->empty(); }

Result<ControlChannel::Pair> ControlChannel::make_pair() {
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) != 0) {
        return system_error("could not create a control channel");
    }
    return Pair{.supervisor_end = UniqueFd(ends[0]), .child_end = UniqueFd(ends[1])};
}

bool ControlChannel::send(ControlType type, std::span<const std::byte> body, int fd) {
    if (body.size() > kMaxBodyBytes) {
        return false;
    }
    return queue_ != nullptr ? queue_->send(type, body, fd) : send_control_packet(fd_.get(), type, body, fd);
}

Result<std::optional<ControlMessage>> ControlChannel::receive() {
    ControlHeader header{};
    std::array<std::byte, kMaxBodyBytes> body;
    std::array<iovec, 2> parts{iovec{.iov_base = &header, .iov_len = sizeof header},
                               iovec{.iov_base = body.data(), .iov_len = body.size()}};
    ReceivedPacket packet = receive_with_descriptor(fd_.get(), parts);
    if (packet.size < 0) {
        if (errno == EAGAIN || errno == EWOULDBLOCK) {
            return std::optional<ControlMessage>{};
        }
        return system_error("control channel");
    }
    if (packet.size == 0) {
        return Error{"control channel: end of file"};
    }
    const auto size = static_cast<size_t>(packet.size);
    // A process that has no descriptor left loses such a descriptor, but must go on serving its clients.
    const bool may_lack_descriptor = header.type == static_cast<uint16_t>(ControlType::last_client) ||
                                     header.type == static_cast<uint16_t>(ControlType::upgrade) ||
                                     header.type == static_cast<uint16_t>(ControlType::saved_socket);
    if ((packet.truncated && !may_lack_descriptor) || size < sizeof header || size - sizeof header != header.length ||
        !is_known(header.type)) {
        return make_error("control channel: malformed message of type {}", header.type);
    }
    return std::optional(ControlMessage{.type = static_cast<ControlType>(header.type),
                                        .body = std::vector<std::byte>(body.begin(), body.begin() + header.length),
                                        .fd = std::move(packet.fd)});
}

Result<UniqueFd> seal_text(std::string_view text) {
    constexpr const char *kName = "pgbalancer configuration";
    UniqueFd fd(memfd_create(kName, MFD_CLOEXEC | MFD_ALLOW_SEALING | kNotExecutable));
    if (!fd && errno == EINVAL) {
        fd.reset(memfd_create(kName, MFD_CLOEXEC | MFD_ALLOW_SEALING));
    }
    if (!fd) {
        return system_error("memfd_create");
    }
    if (!write_all(fd.get(), text)) {
        return system_error("could not write a memfd");
    }
    if (fcntl(fd.get(), F_ADD_SEALS, kSeals) != 0) {
        return system_error("could not seal a memfd");
    }
    return fd;
}

Result<std::string> read_sealed_text(const UniqueFd &fd) {
    struct stat info{};
    const int seals = fd ? fcntl(fd.get(), F_GET_SEALS) : -1;
    if (seals < 0 || (seals & kSeals) != kSeals || fstat(fd.get(), &info) != 0 || info.st_size > kMaxTextBytes) {
        return Error{"control channel: the message has no sealed memfd"};
    }
    std::string text(static_cast<size_t>(info.st_size), '\0');
    size_t used = 0;
    while (used < text.size()) {
        const ssize_t n = pread(fd.get(), text.data() + used, text.size() - used, static_cast<off_t>(used));
        if (n > 0) {
            used += static_cast<size_t>(n);
        } else if (n == 0 || errno != EINTR) {
            return system_error("could not read a memfd");
        }
    }
    return text;
}

} // namespace pgbalancer
