#include "common/passed_descriptor.h"

#include <cerrno>
#include <cstring>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

// A packet has one dummy byte; the descriptor travels as ancillary data.
struct Packet {
    char byte = 0;
    alignas(cmsghdr) char control[CMSG_SPACE(sizeof(int))] = {};
    iovec part{.iov_base = &byte, .iov_len = 1};
    msghdr header{};

    Packet() {
        header.msg_iov = &part;
        header.msg_iovlen = 1;
        header.msg_control = control;
        header.msg_controllen = sizeof control;
    }
    Packet(const Packet &) = delete;
    Packet &operator=(const Packet &) = delete;
};

} // namespace

bool pass_descriptor(int channel, int fd) {
    Packet packet;
    cmsghdr *c = CMSG_FIRSTHDR(&packet.header);
    c->cmsg_level = SOL_SOCKET;
    c->cmsg_type = SCM_RIGHTS;
    c->cmsg_len = CMSG_LEN(sizeof fd);
    memcpy(CMSG_DATA(c), &fd, sizeof fd);
    ssize_t sent = -1;
    do {
        sent = sendmsg(channel, &packet.header, MSG_DONTWAIT | MSG_NOSIGNAL);
    } while (sent < 0 && errno == EINTR);
    return sent == 1;
}

std::optional<UniqueFd> take_descriptor(int channel) {
    for (;;) {
        Packet packet;
        const ssize_t received = recvmsg(channel, &packet.header, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
        if (received < 0 && errno == EINTR) {
            continue;
        }
        if (received <= 0) {
            return std::nullopt;
        }
        // If the descriptor is missing, this process had too many open files. The kernel has then closed it.
        if (const cmsghdr *c = CMSG_FIRSTHDR(&packet.header); c != nullptr && c->cmsg_type == SCM_RIGHTS) {
            int fd = -1;
            memcpy(&fd, CMSG_DATA(c), sizeof fd);
            return UniqueFd(fd);
        }
    }
}

} // namespace pgbalancer
