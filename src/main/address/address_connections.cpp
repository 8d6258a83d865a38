#include "main/address/address_connections.h"

#include "main/address/netlink.h"

#include <array>
#include <cstring>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr uint32_t bit(int state) { return 1U << state; }
// The TCP states in which the other end may still be waiting for data.
constexpr uint32_t kStates = bit(TCP_SYN_RECV) | bit(TCP_ESTABLISHED) | bit(TCP_FIN_WAIT1) | bit(TCP_FIN_WAIT2) |
                             bit(TCP_CLOSE_WAIT) | bit(TCP_LAST_ACK);

struct Search {
    const PeerAddress &address;
    std::vector<inet_diag_req_v2> found; // the matching sockets, in the form that SOCK_DESTROY needs
};

// Returns the socket's local address. An IPv6 socket may have an IPv4-mapped address.
std::optional<PeerAddress> local_address(const inet_diag_msg &socket) {
    if (socket.idiag_family == AF_INET) {
        sockaddr_in in{};
        in.sin_family = AF_INET;
        memcpy(&in.sin_addr, socket.id.idiag_src, sizeof in.sin_addr);
        return PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&in), sizeof in);
    }
    sockaddr_in6 in6{};
    in6.sin6_family = AF_INET6;
    memcpy(&in6.sin6_addr, socket.id.idiag_src, sizeof in6.sin6_addr);
    return PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&in6), sizeof in6);
}

inet_diag_req_v2 tcp_sockets(uint8_t family) {
    inet_diag_req_v2 asked{};
    asked.sdiag_family = family;
    asked.sdiag_protocol = IPPROTO_TCP;
    asked.idiag_states = kStates;
    return asked;
}

int take_socket(const nlmsghdr *message, void *taker) noexcept {
    Search &search = *static_cast<Search *>(taker);
    if (mnl_nlmsg_get_payload_len(message) >= sizeof(inet_diag_msg)) {
        const auto &socket = *static_cast<const inet_diag_msg *>(mnl_nlmsg_get_payload(message));
        if (local_address(socket) == search.address) {
            search.found.push_back(tcp_sockets(socket.idiag_family));
            search.found.back().id = socket.id;
        }
    }
    return MNL_CB_OK;
}

// Writes a netlink request at `at`, and returns the position after it.
char *put_message(char *at, uint16_t type, uint16_t flags, const inet_diag_req_v2 &asked) {
    nlmsghdr *const message = mnl_nlmsg_put_header(at);
    message->nlmsg_type = type;
    message->nlmsg_flags = static_cast<uint16_t>(NLM_F_REQUEST | flags);
    message->nlmsg_seq = 1;
    memcpy(mnl_nlmsg_put_extra_header(message, sizeof asked), &asked, sizeof asked);
    return at + message->nlmsg_len;
}

} // namespace

void end_connections(const PeerAddress &address) {
    Netlink kernel(NETLINK_SOCK_DIAG);
    Search search{.address = address, .found = {}};
    alignas(nlmsghdr) std::array<char, 16384> messages;
    for (const uint8_t family : {AF_INET, AF_INET6}) {
        put_message(messages.data(), SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, tcp_sockets(family));
        (void)kernel.ask(reinterpret_cast<const nlmsghdr *>(messages.data()), &take_socket, &search);
    }
    char *end = messages.data();
    for (const inet_diag_req_v2 &socket : search.found) {
        end = put_message(end, SOCK_DESTROY, 0, socket);
        if (end + 256 > messages.data() + messages.size() || &socket == &search.found.back()) {
            kernel.tell(messages.data(), static_cast<size_t>(end - messages.data()));
            end = messages.data();
        }
    }
}

} // namespace pgbalancer
