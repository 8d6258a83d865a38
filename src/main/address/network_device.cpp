#include "main/address/network_device.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fmt/format.h>
#include <ifaddrs.h>
#include <libmnl/libmnl.h>
#include <linux/if_addr.h>
#include <linux/inet_diag.h>
#include <linux/rtnetlink.h>
#include <linux/sock_diag.h>
#include <net/if.h>
#include <net/if_arp.h>
#include <netinet/icmp6.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

// Sends requests to the kernel (netlink(7)).
class Netlink {
  public:
    // `protocol` is for example NETLINK_ROUTE.
    explicit Netlink(int protocol) : socket_(mnl_socket_open2(protocol, SOCK_CLOEXEC | SOCK_NONBLOCK)) {
        if (!socket_ || mnl_socket_bind(socket_.get(), 0, MNL_SOCKET_AUTOPID) < 0) {
            error_ = errno;
        }
    }

    // Sends a request and passes every message of the answer to `take`. Returns 0 on success, otherwise an errno value.
    int call(const nlmsghdr *request, mnl_cb_t take, void *context) {
        if (error_ != 0) {
            return error_;
        }
        if (mnl_socket_sendto(socket_.get(), request, request->nlmsg_len) < 0) {
            return errno;
        }
        std::array<char, 32768> buffer; // the kernel sends no larger packets
        for (;;) {
            const ssize_t size = mnl_socket_recvfrom(socket_.get(), buffer.data(), buffer.size());
            if (size < 0 && errno == EINTR) {
                continue;
            }
            const int more = size < 0 ? MNL_CB_ERROR
                                      : mnl_cb_run(buffer.data(), static_cast<size_t>(size), request->nlmsg_seq,
                                                   mnl_socket_get_portid(socket_.get()), take, context);
            if (more <= MNL_CB_STOP) {
                return more == MNL_CB_STOP ? 0 : errno;
            }
        }
    }

    // Sends a batch of consecutive messages and ignores their results.
    void send_batch(const void *messages, size_t size) {
        if (error_ == 0) {
            (void)mnl_socket_sendto(socket_.get(), messages, size);
        }
    }

  private:
    CHandle<mnl_socket, mnl_socket_close> socket_; // null if it could not be opened; error_ has the errno
    int error_ = 0;
};

// Writes the header of a netlink request at `at`.
nlmsghdr *begin_request(char *at, uint16_t type, unsigned flags) {
    nlmsghdr *const request = mnl_nlmsg_put_header(at);
    request->nlmsg_type = type;
    request->nlmsg_flags = static_cast<uint16_t>(NLM_F_REQUEST | flags);
    request->nlmsg_seq = 1;
    return request;
}

sockaddr_ll broadcast_address(int device) {
    sockaddr_ll place{};
    place.sll_family = AF_PACKET;
    place.sll_protocol = htons(ETHERTYPE_ARP);
    place.sll_ifindex = device;
    place.sll_halen = ETH_ALEN;
    memset(place.sll_addr, 0xFF, ETH_ALEN);
    return place;
}

constexpr std::chrono::microseconds kProbeTimeout{1000000};

bool is_own(const HardwareAddress &address) {
    ifaddrs *first = nullptr;
    if (getifaddrs(&first) != 0) {
        return true; // when in doubt, report no conflict
    }
    const CHandle<ifaddrs, freeifaddrs> list(first);
    for (const ifaddrs *device = first; device != nullptr; device = device->ifa_next) {
        if (device->ifa_addr != nullptr && device->ifa_addr->sa_family == AF_PACKET) {
            sockaddr_ll own{};
            memcpy(&own, device->ifa_addr, sizeof own);
            if (memcmp(own.sll_addr, address.data(), address.size()) == 0) {
                return true;
            }
        }
    }
    return false;
}

} // namespace

// ---- Addresses of devices (rtnetlink(7)) ----

namespace {

// Large enough for any netlink request built here.
using Buffer = std::array<char, 1024>;

int family_of(const PeerAddress &address) { return address.family == PeerAddress::Family::ipv4 ? AF_INET : AF_INET6; }
size_t size_of(const PeerAddress &address) { return static_cast<size_t>(address.width()) / 8; }

// Netlink callback: copies one attribute of an address into the InterfaceAddress at `context`.
int take_attribute(const nlattr *attribute, void *context) noexcept {
    InterfaceAddress &found = *static_cast<InterfaceAddress *>(context);
    const uint16_t type = mnl_attr_get_type(attribute);
    const size_t size = mnl_attr_get_payload_len(attribute);
    // If both attributes are present, IFA_LOCAL comes last and wins; IFA_ADDRESS is then the far end's address.
    if ((type == IFA_ADDRESS || type == IFA_LOCAL) && size == size_of(found.address)) {
        memcpy(found.address.bytes.data(), mnl_attr_get_payload(attribute), size);
    } else if (type == IFA_CACHEINFO && size >= sizeof(ifa_cacheinfo)) {
        ifa_cacheinfo times{};
        memcpy(&times, mnl_attr_get_payload(attribute), sizeof times);
        if (times.ifa_valid != UINT32_MAX) {
            found.valid_for = std::chrono::seconds(times.ifa_valid);
        }
    }
    return MNL_CB_OK;
}

int take_address(const nlmsghdr *message, void *context) noexcept {
    if (mnl_nlmsg_get_payload_len(message) < sizeof(ifaddrmsg)) {
        return MNL_CB_OK;
    }
    const auto *const header = static_cast<const ifaddrmsg *>(mnl_nlmsg_get_payload(message));
    InterfaceAddress found;
    found.prefix = header->ifa_prefixlen;
    found.device = static_cast<int>(header->ifa_index);
    found.address.family = header->ifa_family == AF_INET ? PeerAddress::Family::ipv4 : PeerAddress::Family::ipv6;
    mnl_attr_parse(message, sizeof(ifaddrmsg), &take_attribute, &found);
    static_cast<std::vector<InterfaceAddress> *>(context)->push_back(found);
    return MNL_CB_OK;
}

nlmsghdr *begin_change(Buffer &buffer, uint16_t type, unsigned flags, const InterfaceAddress &wanted) {
    const PeerAddress &address = wanted.address;
    nlmsghdr *const request = begin_request(buffer.data(), type, NLM_F_ACK | flags);
    auto *const header = static_cast<ifaddrmsg *>(mnl_nlmsg_put_extra_header(request, sizeof(ifaddrmsg)));
    header->ifa_family = static_cast<uint8_t>(family_of(address));
    header->ifa_prefixlen = static_cast<uint8_t>(wanted.prefix);
    header->ifa_index = static_cast<unsigned>(wanted.device);
    // Skip IPv6 duplicate address detection: it takes a second, and no other machine has the address.
    header->ifa_flags = address.family == PeerAddress::Family::ipv6 ? IFA_F_NODAD : 0;
    mnl_attr_put(request, IFA_LOCAL, size_of(address), address.bytes.data());
    mnl_attr_put(request, IFA_ADDRESS, size_of(address), address.bytes.data());
    return request;
}

Status changed(int error) { return error == 0 ? Status(Ok{}) : Error{strerror(error)}; }

} // namespace

Result<std::vector<InterfaceAddress>> list_addresses() {
    std::vector<InterfaceAddress> all;
    int error = EINTR; // EINTR means that the addresses changed during the listing, which is then repeated
    for (int tries = 0; error == EINTR && tries < 3; tries++) {
        all.clear();
        alignas(nlmsghdr) Buffer buffer;
        nlmsghdr *const request = begin_request(buffer.data(), RTM_GETADDR, NLM_F_DUMP);
        mnl_nlmsg_put_extra_header(request, sizeof(ifaddrmsg)); // zeroed: list every address family
        error = Netlink(NETLINK_ROUTE).call(request, &take_address, &all);
    }
    if (error != 0) {
        return make_error("could not list this machine's addresses: {}", strerror(error));
    }
    return all;
}

std::optional<InterfaceAddress> find_own_address(const PeerAddress &address) {
    const auto all = list_addresses();
    const InterfaceAddress *found = all ? find_address(*all, address) : nullptr;
    return found == nullptr ? std::nullopt : std::optional(*found);
}

Status set_address(const PeerAddress &address, int device, std::chrono::seconds lifetime) {
    return set_address({.address = address, .prefix = address.width(), .device = device}, lifetime);
}

Status set_address(const InterfaceAddress &wanted, std::chrono::seconds lifetime) {
    alignas(nlmsghdr) Buffer buffer;
    nlmsghdr *const request = begin_change(buffer, RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, wanted);
    const auto seconds = static_cast<uint32_t>(lifetime.count());
    // An IPv6 address must not be preferred, or outgoing connections would use it as their source. IPv4 never picks an
    // address without a network as the source.
    const ifa_cacheinfo times{.ifa_prefered = wanted.address.family == PeerAddress::Family::ipv4 ? seconds : 0,
                              .ifa_valid = seconds,
                              .cstamp = 0,
                              .tstamp = 0};
    mnl_attr_put(request, IFA_CACHEINFO, sizeof times, &times);
    return changed(Netlink(NETLINK_ROUTE).call(request, nullptr, nullptr));
}

Status remove_address(const PeerAddress &address, int device) {
    alignas(nlmsghdr) Buffer buffer;
    const InterfaceAddress unwanted{.address = address, .prefix = address.width(), .device = device};
    const int error = Netlink(NETLINK_ROUTE).call(begin_change(buffer, RTM_DELADDR, 0, unwanted), nullptr, nullptr);
    return changed(error == EADDRNOTAVAIL || error == ENODEV ? 0 : error);
}

std::string device_name(int device) {
    std::array<char, IF_NAMESIZE> name{};
    return if_indextoname(static_cast<unsigned>(device), name.data()) == nullptr ? std::string() : name.data();
}

int device_index(const std::string &name) { return static_cast<int>(if_nametoindex(name.c_str())); }

namespace {

constexpr uint32_t bit(int state) { return 1U << state; }
// The TCP states in which the other end may still be waiting for data.
constexpr uint32_t kStates = bit(TCP_SYN_RECV) | bit(TCP_ESTABLISHED) | bit(TCP_FIN_WAIT1) | bit(TCP_FIN_WAIT2) |
                             bit(TCP_CLOSE_WAIT) | bit(TCP_LAST_ACK);

struct Search {
    const PeerAddress &address;
    std::vector<inet_diag_req_v2> found; // the matching sockets, in the form that SOCK_DESTROY needs
    uint32_t own = 0;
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

int take_socket(const nlmsghdr *message, void *context) noexcept {
    Search &search = *static_cast<Search *>(context);
    if (mnl_nlmsg_get_payload_len(message) >= sizeof(inet_diag_msg)) {
        const auto &socket = *static_cast<const inet_diag_msg *>(mnl_nlmsg_get_payload(message));
        if (local_address(socket) == search.address) {
            search.found.push_back(tcp_sockets(socket.idiag_family));
            search.found.back().id = socket.id;
            // A socket without an inode is closed already, or not accepted yet.
            search.own += socket.idiag_inode != 0 && socket.idiag_uid == geteuid() ? 1 : 0;
        }
    }
    return MNL_CB_OK;
}

// Writes a netlink request at `at`, and returns the position after it.
char *put_message(char *at, uint16_t type, uint16_t flags, const inet_diag_req_v2 &asked) {
    nlmsghdr *const message = begin_request(at, type, flags);
    memcpy(mnl_nlmsg_put_extra_header(message, sizeof asked), &asked, sizeof asked);
    return at + message->nlmsg_len;
}

} // namespace

uint32_t end_connections(const PeerAddress &address) {
    Netlink kernel(NETLINK_SOCK_DIAG);
    Search search{.address = address, .found = {}};
    alignas(nlmsghdr) std::array<char, 16384> messages;
    for (const uint8_t family : {AF_INET, AF_INET6}) {
        put_message(messages.data(), SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, tcp_sockets(family));
        (void)kernel.call(reinterpret_cast<const nlmsghdr *>(messages.data()), &take_socket, &search);
    }
    char *end = messages.data();
    for (const inet_diag_req_v2 &socket : search.found) {
        end = put_message(end, SOCK_DESTROY, 0, socket);
        if (end + 256 > messages.data() + messages.size() || &socket == &search.found.back()) {
            kernel.send_batch(messages.data(), static_cast<size_t>(end - messages.data()));
            end = messages.data();
        }
    }
    return search.own;
}

// ---- ARP (RFC 826) and announcements ----

Result<std::optional<HardwareAddress>> hardware_address(int device) {
    const UniqueFd fd(socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0));
    ifreq asked{};
    const std::string name = device_name(device);
    memcpy(asked.ifr_name, name.data(), std::min(name.size(), sizeof asked.ifr_name - 1));
    if (!fd || ioctl(fd.get(), SIOCGIFHWADDR, &asked) != 0) {
        return system_error("could not get the hardware address of", name);
    }
    if (asked.ifr_hwaddr.sa_family != ARPHRD_ETHER) {
        return std::optional<HardwareAddress>();
    }
    HardwareAddress own;
    memcpy(own.data(), asked.ifr_hwaddr.sa_data, own.size());
    return std::optional(own);
}

std::string text_of(const HardwareAddress &address) { return fmt::format("{:02x}", fmt::join(address, ":")); }

UniqueFd open_arp(int device) {
    UniqueFd fd(socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
    const sockaddr_ll place = broadcast_address(device);
    if (fd && bind(fd.get(), reinterpret_cast<const sockaddr *>(&place), sizeof place) != 0) {
        return {};
    }
    return fd;
}

bool send_arp(const UniqueFd &fd, int device, const ArpMessage &message) {
    ether_arp packet{};
    packet.arp_hrd = htons(ARPHRD_ETHER);
    packet.arp_pro = htons(ETHERTYPE_IP);
    packet.arp_hln = ETH_ALEN;
    packet.arp_pln = sizeof packet.arp_spa;
    packet.arp_op = htons(message.operation);
    memcpy(packet.arp_sha, message.from.data(), message.from.size());
    memcpy(packet.arp_spa, message.own.bytes.data(), sizeof packet.arp_spa);
    memcpy(packet.arp_tpa, message.asked.bytes.data(), sizeof packet.arp_tpa);
    const sockaddr_ll broadcast = broadcast_address(device);
    return sendto(fd.get(), &packet, sizeof packet, 0, reinterpret_cast<const sockaddr *>(&broadcast),
                  sizeof broadcast) >= 0;
}

namespace {

Status announce_by_arp(const PeerAddress &address, int device, const HardwareAddress &own) {
    const UniqueFd fd = open_arp(device);
    if (!fd) {
        return system_error("could not open a packet socket");
    }
    // Send both forms: some neighbours accept only the request, others only the reply.
    for (const uint16_t operation : {ARPOP_REQUEST, ARPOP_REPLY}) {
        if (!send_arp(fd, device, {.operation = operation, .from = own, .own = address, .asked = address})) {
            return system_error("could not send a gratuitous ARP");
        }
    }
    return Ok{};
}

struct Advertisement {
    nd_neighbor_advert head;
    nd_opt_hdr option;
    HardwareAddress own;
};
static_assert(sizeof(Advertisement) == 32);

Status announce_by_advertisement(const PeerAddress &address, int device, const HardwareAddress &own) {
    const UniqueFd fd(socket(AF_INET6, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_ICMPV6));
    if (!fd) {
        return system_error("could not open a raw socket");
    }
    Advertisement packet{};
    packet.head.nd_na_type = ND_NEIGHBOR_ADVERT;
    packet.head.nd_na_flags_reserved = ND_NA_FLAG_OVERRIDE;
    memcpy(&packet.head.nd_na_target, address.bytes.data(), sizeof packet.head.nd_na_target);
    packet.option = {.nd_opt_type = ND_OPT_TARGET_LINKADDR, .nd_opt_len = 1};
    packet.own = own;
    sockaddr_in6 from{};
    from.sin6_family = AF_INET6;
    from.sin6_scope_id = static_cast<uint32_t>(device);
    memcpy(&from.sin6_addr, address.bytes.data(), sizeof from.sin6_addr);
    sockaddr_in6 broadcast{};
    broadcast.sin6_family = AF_INET6;
    broadcast.sin6_scope_id = static_cast<uint32_t>(device);
    broadcast.sin6_addr = {{{0xFF, 0x02, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x01}}}; // all nodes of the link
    const int hops = 255; // receivers discard an advertisement with any other hop limit
    if (bind(fd.get(), reinterpret_cast<const sockaddr *>(&from), sizeof from) != 0 ||
        setsockopt(fd.get(), IPPROTO_IPV6, IPV6_MULTICAST_HOPS, &hops, sizeof hops) != 0 ||
        setsockopt(fd.get(), IPPROTO_IPV6, IPV6_MULTICAST_IF, &device, sizeof device) != 0 ||
        sendto(fd.get(), &packet, sizeof packet, 0, reinterpret_cast<const sockaddr *>(&broadcast), sizeof broadcast) <
            0) {
        return system_error("could not send a neighbour advertisement");
    }
    return Ok{};
}

} // namespace

Status announce_address(const PeerAddress &address, int device) {
    const auto own = hardware_address(device);
    if (!own) {
        return own.error();
    }
    if (!*own) {
        return Ok{};
    }
    return address.family == PeerAddress::Family::ipv4 ? announce_by_arp(address, device, **own)
                                                       : announce_by_advertisement(address, device, **own);
}

void ConflictProbe::send_probe(const PeerAddress &address, int device, int64_t now_us) {
    fd_.reset();
    const auto own = hardware_address(device);
    if (address.family != PeerAddress::Family::ipv4 || !own || !*own) {
        return;
    }
    address_ = address;
    sent_us_ = now_us;
    UniqueFd fd = open_arp(device);
    if (fd && send_arp(fd, device, {.operation = ARPOP_REQUEST, .from = **own, .own = {}, .asked = address})) {
        fd_ = std::move(fd);
    }
}

std::string ConflictProbe::find(int64_t now_us) {
    ether_arp reply{};
    while (fd_ && recv(fd_.get(), &reply, sizeof reply, 0) >= 0) {
        HardwareAddress from;
        memcpy(from.data(), reply.arp_sha, from.size());
        if (memcmp(reply.arp_spa, address_.bytes.data(), sizeof reply.arp_spa) == 0 && !is_own(from)) {
            fd_.reset();
            return text_of(from);
        }
    }
    if (now_us - sent_us_ >= kProbeTimeout.count()) {
        fd_.reset();
    }
    return {};
}

} // namespace pgbalancer
