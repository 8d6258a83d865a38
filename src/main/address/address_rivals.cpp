#include "main/address/address_rivals.h"

#include "main/address/ethernet.h"

#include <algorithm>
#include <chrono>
#include <cstring>
#include <ifaddrs.h>
#include <memory>
#include <net/if_arp.h>
#include <netinet/in.h>

namespace pgbalancer {

namespace {

constexpr std::chrono::microseconds kAnswersCome{1000000};

bool is_own(const HardwareAddress &address) {
    ifaddrs *first = nullptr;
    if (getifaddrs(&first) != 0) {
        return true; // when in doubt, report no rival
    }
    const std::unique_ptr<ifaddrs, decltype([](ifaddrs *list) { freeifaddrs(list); })> list(first);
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

void AddressRivals::ask(const PeerAddress &address, int device, int64_t now_us) {
    fd_.reset();
    const auto own = hardware_address(device);
    if (address.family != PeerAddress::Family::ipv4 || !own || !*own) {
        return;
    }
    address_ = address;
    asked_us_ = now_us;
    UniqueFd fd = open_arp(device);
    if (fd && send_arp(fd, device, {.operation = ARPOP_REQUEST, .from = **own, .own = {}, .asked = address})) {
        fd_ = std::move(fd);
    }
}

std::string AddressRivals::find(int64_t now_us) {
    ether_arp heard{};
    while (fd_ && recv(fd_.get(), &heard, sizeof heard, 0) >= 0) {
        HardwareAddress from;
        memcpy(from.data(), heard.arp_sha, from.size());
        if (memcmp(heard.arp_spa, address_.bytes.data(), sizeof heard.arp_spa) == 0 && !is_own(from)) {
            fd_.reset();
            return text_of(from);
        }
    }
    if (now_us - asked_us_ >= kAnswersCome.count()) {
        fd_.reset();
    }
    return {};
}

} // namespace pgbalancer
