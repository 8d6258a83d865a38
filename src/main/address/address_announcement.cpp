#include "main/address/address_announcement.h"

#include "common/system_error.h"
#include "main/address/ethernet.h"

#include <cstring>
#include <net/if_arp.h>
#include <netinet/icmp6.h>

namespace pgbalancer {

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
    Advertisement said{};
    said.head.nd_na_type = ND_NEIGHBOR_ADVERT;
    said.head.nd_na_flags_reserved = ND_NA_FLAG_OVERRIDE;
    memcpy(&said.head.nd_na_target, address.bytes.data(), sizeof said.head.nd_na_target);
    said.option = {.nd_opt_type = ND_OPT_TARGET_LINKADDR, .nd_opt_len = 1};
    said.own = own;
    sockaddr_in6 from{};
    from.sin6_family = AF_INET6;
    from.sin6_scope_id = static_cast<uint32_t>(device);
    memcpy(&from.sin6_addr, address.bytes.data(), sizeof from.sin6_addr);
    sockaddr_in6 everybody{};
    everybody.sin6_family = AF_INET6;
    everybody.sin6_scope_id = static_cast<uint32_t>(device);
    everybody.sin6_addr = {{{0xFF, 0x02, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x01}}}; // all nodes of the link
    const int hops = 255; // receivers discard an advertisement with any other hop limit
    if (bind(fd.get(), reinterpret_cast<const sockaddr *>(&from), sizeof from) != 0 ||
        setsockopt(fd.get(), IPPROTO_IPV6, IPV6_MULTICAST_HOPS, &hops, sizeof hops) != 0 ||
        setsockopt(fd.get(), IPPROTO_IPV6, IPV6_MULTICAST_IF, &device, sizeof device) != 0 ||
        sendto(fd.get(), &said, sizeof said, 0, reinterpret_cast<const sockaddr *>(&everybody), sizeof everybody) < 0) {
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

} // namespace pgbalancer
