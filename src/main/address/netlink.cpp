#include "main/address/netlink.h"

#include <array>
#include <cerrno>
#include <sys/socket.h>

namespace pgbalancer {

Netlink::Netlink(int protocol) : socket_(mnl_socket_open2(protocol, SOCK_CLOEXEC | SOCK_NONBLOCK)) {
    if (!socket_ || mnl_socket_bind(socket_.get(), 0, MNL_SOCKET_AUTOPID) < 0) {
        error_ = errno;
    }
}

int Netlink::ask(const nlmsghdr *question, mnl_cb_t take, void *taker) {
    if (error_ != 0) {
        return error_;
    }
    if (mnl_socket_sendto(socket_.get(), question, question->nlmsg_len) < 0) {
        return errno;
    }
    std::array<char, 32768> buffer; // the kernel sends no larger packets
    for (;;) {
        const ssize_t size = mnl_socket_recvfrom(socket_.get(), buffer.data(), buffer.size());
        if (size < 0 && errno == EINTR) {
            continue;
        }
        const int more = size < 0 ? MNL_CB_ERROR
                                  : mnl_cb_run(buffer.data(), static_cast<size_t>(size), question->nlmsg_seq,
                                               mnl_socket_get_portid(socket_.get()), take, taker);
        if (more <= MNL_CB_STOP) {
            return more == MNL_CB_STOP ? 0 : errno;
        }
    }
}

void Netlink::tell(const void *messages, size_t size) {
    if (error_ == 0) {
        (void)mnl_socket_sendto(socket_.get(), messages, size);
    }
}

} // namespace pgbalancer
