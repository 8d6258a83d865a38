#include "main/address/ethernet.h"

#include "common/system_error.h"
#include "main/address/interface_addresses.h"

#include <algorithm>
#include <cstdio>
#include <net/if.h>
#include <net/if_arp.h>
#include <sys/ioctl.h>

namespace pgbalancer {

namespace {

sockaddr_ll everybody_at(int device) {
    sockaddr_ll place{};
    place.sll_family = AF_PACKET;
    place.sll_protocol = htons(ETHERTYPE_ARP);
    place.sll_ifindex = device;
    place.sll_halen = ETH_ALEN;
    memset(place.sll_addr, 0xFF, ETH_ALEN);
    return place;
}

} // namespace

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

std::string text_of(const HardwareAddress &address) {
    std::string text;
    for (const unsigned char byte : address) {
        char digits[4];
        snprintf(digits, sizeof digits, "%02x:", byte);
        text += digits;
    }
    text.pop_back();
    return text;
}

UniqueFd open_arp(int device) {
    UniqueFd fd(socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
    const sockaddr_ll place = everybody_at(device);
    if (fd && bind(fd.get(), reinterpret_cast<const sockaddr *>(&place), sizeof place) != 0) {
        return {};
    }
    return fd;
}

bool send_arp(const UniqueFd &fd, int device, const ArpMessage &message) {
    ether_arp said{};
    said.arp_hrd = htons(ARPHRD_ETHER);
    said.arp_pro = htons(ETHERTYPE_IP);
    said.arp_hln = ETH_ALEN;
    said.arp_pln = sizeof said.arp_spa;
    said.arp_op = htons(message.operation);
    memcpy(said.arp_sha, message.from.data(), message.from.size());
    memcpy(said.arp_spa, message.own.bytes.data(), sizeof said.arp_spa);
    memcpy(said.arp_tpa, message.asked.bytes.data(), sizeof said.arp_tpa);
    const sockaddr_ll everybody = everybody_at(device);
    return sendto(fd.get(), &said, sizeof said, 0, reinterpret_cast<const sockaddr *>(&everybody), sizeof everybody) >=
           0;
}

} // namespace pgbalancer
