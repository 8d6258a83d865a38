#include "main/address/interface_addresses.h"

#include "main/address/netlink.h"

#include <array>
#include <cerrno>
#include <cstring>
#include <linux/if_addr.h>
#include <linux/rtnetlink.h>
#include <net/if.h>

namespace pgbalancer {

namespace {

// Large enough for any netlink request built here.
using Buffer = std::array<char, 1024>;

int family_of(const PeerAddress &address) { return address.family == PeerAddress::Family::ipv4 ? AF_INET : AF_INET6; }
size_t size_of(const PeerAddress &address) { return static_cast<size_t>(address.width()) / 8; }

// Netlink callback: copies one attribute of an address into the InterfaceAddress at `taker`.
int take_attribute(const nlattr *attribute, void *taker) noexcept {
    InterfaceAddress &found = *static_cast<InterfaceAddress *>(taker);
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

int take_address(const nlmsghdr *message, void *taker) noexcept {
    if (mnl_nlmsg_get_payload_len(message) < sizeof(ifaddrmsg)) {
        return MNL_CB_OK;
    }
    const auto *const header = static_cast<const ifaddrmsg *>(mnl_nlmsg_get_payload(message));
    InterfaceAddress found;
    found.prefix = header->ifa_prefixlen;
    found.device = static_cast<int>(header->ifa_index);
    found.address.family = header->ifa_family == AF_INET ? PeerAddress::Family::ipv4 : PeerAddress::Family::ipv6;
    mnl_attr_parse(message, sizeof(ifaddrmsg), &take_attribute, &found);
    static_cast<std::vector<InterfaceAddress> *>(taker)->push_back(found);
    return MNL_CB_OK;
}

nlmsghdr *begin_change(Buffer &buffer, uint16_t type, unsigned flags, const InterfaceAddress &wanted) {
    const PeerAddress &address = wanted.address;
    nlmsghdr *const question = mnl_nlmsg_put_header(buffer.data());
    question->nlmsg_type = type;
    question->nlmsg_flags = static_cast<uint16_t>(NLM_F_REQUEST | NLM_F_ACK | flags);
    question->nlmsg_seq = 1;
    auto *const header = static_cast<ifaddrmsg *>(mnl_nlmsg_put_extra_header(question, sizeof(ifaddrmsg)));
    header->ifa_family = static_cast<uint8_t>(family_of(address));
    header->ifa_prefixlen = static_cast<uint8_t>(wanted.prefix);
    header->ifa_index = static_cast<unsigned>(wanted.device);
    // Skip IPv6 duplicate address detection: it takes a second, and no other machine has the address.
    header->ifa_flags = address.family == PeerAddress::Family::ipv6 ? IFA_F_NODAD : 0;
    mnl_attr_put(question, IFA_LOCAL, size_of(address), address.bytes.data());
    mnl_attr_put(question, IFA_ADDRESS, size_of(address), address.bytes.data());
    return question;
}

Status changed(int error) { return error == 0 ? Status(Ok{}) : Error{strerror(error)}; }

} // namespace

Result<std::vector<InterfaceAddress>> list_addresses() {
    std::vector<InterfaceAddress> all;
    int error = EINTR; // EINTR means that the addresses changed during the listing, which is then repeated
    for (int tries = 0; error == EINTR && tries < 3; tries++) {
        all.clear();
        alignas(nlmsghdr) Buffer buffer;
        nlmsghdr *const question = mnl_nlmsg_put_header(buffer.data());
        question->nlmsg_type = RTM_GETADDR;
        question->nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP;
        question->nlmsg_seq = 1;
        mnl_nlmsg_put_extra_header(question, sizeof(ifaddrmsg)); // zeroed: list every address family
        error = Netlink(NETLINK_ROUTE).ask(question, &take_address, &all);
    }
    if (error != 0) {
        return Error{std::string("could not list this machine's addresses: ") + strerror(error)};
    }
    return all;
}

Status set_address(const PeerAddress &address, int device, std::chrono::seconds lifetime) {
    return set_address({.address = address, .prefix = address.width(), .device = device}, lifetime);
}

Status set_address(const InterfaceAddress &wanted, std::chrono::seconds lifetime) {
    alignas(nlmsghdr) Buffer buffer;
    nlmsghdr *const question = begin_change(buffer, RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, wanted);
    const auto seconds = static_cast<uint32_t>(lifetime.count());
    // An IPv6 address must not be preferred, or outgoing connections would use it as their source. IPv4 never picks an
    // address without a network as the source.
    const ifa_cacheinfo times{.ifa_prefered = wanted.address.family == PeerAddress::Family::ipv4 ? seconds : 0,
                              .ifa_valid = seconds,
                              .cstamp = 0,
                              .tstamp = 0};
    mnl_attr_put(question, IFA_CACHEINFO, sizeof times, &times);
    return changed(Netlink(NETLINK_ROUTE).ask(question, nullptr, nullptr));
}

Status remove_address(const PeerAddress &address, int device) {
    alignas(nlmsghdr) Buffer buffer;
    const InterfaceAddress unwanted{.address = address, .prefix = address.width(), .device = device};
    const int error = Netlink(NETLINK_ROUTE).ask(begin_change(buffer, RTM_DELADDR, 0, unwanted), nullptr, nullptr);
    return changed(error == EADDRNOTAVAIL || error == ENODEV ? 0 : error);
}

std::string device_name(int device) {
    std::array<char, IF_NAMESIZE> name{};
    return if_indextoname(static_cast<unsigned>(device), name.data()) == nullptr ? std::string() : name.data();
}

int device_index(const std::string &name) { return static_cast<int>(if_nametoindex(name.c_str())); }

} // namespace pgbalancer
