#include "main/address/ping.h"

#include "common/system_error.h"

#include <array>
#include <netinet/icmp6.h>
#include <netinet/in.h>
#include <netinet/ip.h>
#include <netinet/ip_icmp.h>

namespace pgbalancer {

namespace {

// Computes the ICMP checksum (RFC 1071). Only a raw IPv4 socket needs it; otherwise the kernel computes it.
uint16_t checksum(const icmphdr &message) {
    std::array<uint16_t, sizeof message / 2> words;
    memcpy(words.data(), &message, sizeof message);
    uint32_t sum = 0;
    for (const uint16_t word : words) {
        sum += word;
    }
    sum = (sum & 0xFFFF) + (sum >> 16);
    return static_cast<uint16_t>(~(sum + (sum >> 16)));
}

UniqueFd open_socket(int family, int type) {
    const int protocol = family == AF_INET ? static_cast<int>(IPPROTO_ICMP) : static_cast<int>(IPPROTO_ICMPV6);
    return UniqueFd(socket(family, type | SOCK_NONBLOCK | SOCK_CLOEXEC, protocol));
}

} // namespace

bool Ping::is_allowed() { return open_socket(AF_INET, SOCK_DGRAM) || open_socket(AF_INET, SOCK_RAW); }

Result<Ping> Ping::open(const sockaddr *address, socklen_t size) {
    const int family = address->sa_family;
    UniqueFd fd = open_socket(family, SOCK_DGRAM);
    const bool raw = !fd;
    if (raw) {
        fd = open_socket(family, SOCK_RAW);
    }
    // After connect(), the socket receives only packets from that address.
    if (!fd || connect(fd.get(), address, size) != 0) {
        return system_error("could not ping");
    }
    return Ping(std::move(fd), family, raw);
}

void Ping::ask() {
    // An echo request has the same eight-byte layout in ICMP and ICMPv6.
    icmphdr message{};
    message.type = family_ == AF_INET ? ICMP_ECHO : ICMP6_ECHO_REQUEST;
    message.un.echo.id = htons(static_cast<uint16_t>(getpid()));
    message.un.echo.sequence = htons(asked_++);
    message.checksum = checksum(message);
    (void)send(fd_.get(), &message, sizeof message, MSG_NOSIGNAL);
}

bool Ping::has_answered() {
    bool answered = false;
    std::array<unsigned char, 1500> packet;
    for (int errors = 0; errors < 10;) {
        const ssize_t size = recv(fd_.get(), packet.data(), packet.size(), 0);
        if (size < 0 && errno == EAGAIN) {
            break;
        }
        if (size <= 0) {
            errors++; // an unreachable host is also reported as a receive error
            continue;
        }
        // A raw IPv4 socket also delivers the IP header, whose length is in its first byte.
        const size_t start = raw_ && family_ == AF_INET ? size_t{4} * (packet[0] & 0x0F) : 0;
        const int answer = family_ == AF_INET ? ICMP_ECHOREPLY : ICMP6_ECHO_REPLY;
        answered = answered || (start < static_cast<size_t>(size) && packet[start] == answer);
    }
    return answered;
}

} // namespace pgbalancer
