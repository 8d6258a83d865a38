#include "ipc/control_channel.h"

#include "common/descriptors.h"

#include <array>
#include <cerrno>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

constexpr int kSeals = F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE | F_SEAL_SEAL;
// Linux 6.3 and later can be set (vm.memfd_noexec) to add this flag's seal, or to refuse memfds without the flag.
constexpr unsigned kNotExecutable = 0x0008; // MFD_NOEXEC_SEAL
constexpr off_t kMaxTextBytes = 64 << 20;

bool is_known(uint16_t type) {
    switch (static_cast<ControlType>(type)) {
    case ControlType::shut_down:
    case ControlType::reload:
    case ControlType::reopen_logs:
    case ControlType::cancel:
    case ControlType::cancel_done:
    case ControlType::wake_up:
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
    case ControlType::session:
    case ControlType::open_connection:
    case ControlType::tls_client:
    case ControlType::console:
    case ControlType::client:
    case ControlType::agreed:
    case ControlType::in_force:
    case ControlType::propose:
    case ControlType::proposed:
    case ControlType::leader_request:
    case ControlType::leader_answer:
    case ControlType::remote_cancel:
    case ControlType::leave: return true;
    }
    return false;
}

} // namespace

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
    ControlHeader header{
        .type = static_cast<uint16_t>(type), .reserved = 0, .length = static_cast<uint32_t>(body.size())};
    std::array<iovec, 2> parts{iovec{.iov_base = &header, .iov_len = sizeof header},
                               iovec{.iov_base = const_cast<std::byte *>(body.data()), .iov_len = body.size()}};
    return send_with_descriptor(fd_.get(), parts, fd) == static_cast<ssize_t>(sizeof header + body.size());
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
    if (packet.truncated || size < sizeof header || size - sizeof header != header.length || !is_known(header.type)) {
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
    struct stat info {};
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
